"""A small real mesh in a folder: a bare origin, an operator's clone, three nodes and a controller.

It calls the functions below the CLI with a simulated clock. Start with `world = World.begin(tmp_path)`, then
call `world.deploy()` and `world.pull("athens")`.
"""

from __future__ import annotations

import base64
import os
import shutil
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from gitmesh.app.keys.first_keys import CONTROLLER_KEY, install_node_identity, run_genesis, write_node_keys
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.deploy.remote_state import newest_root
from gitmesh.deploy.run import Controller, DeployResult
from gitmesh.host.node.installation import Installation, read_installation
from gitmesh.host.pull.glance import glance
from gitmesh.host.pull.pipeline import pull
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.repo.git.objects import read_files, write_commit
from gitmesh.repo.git.transport import Update, init_bare, push
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.document_bytes import read_slice, unsigned_bytes
from gitmesh.trust.documents import Confirm, Root
from gitmesh.trust.keys import SigningKey, raw_sealing_key, read_key
from tests.template import TEMPLATE
from tests.trust.confirms import seal_confirms
from tests.whole_documents import declaration_blob

NOW = 1_800_000_000
"""The initial Unix time of a world."""
DAY = 86_400
NODES = ("delphi", "sparta", "athens")
"""The nodes in pull order. delphi runs the vault, sparta PostgreSQL, and athens gitea."""
ASSIGNMENTS = {
    "athens/gitea": "pins: {database: postgres@sparta}\nvalues: {web.name: git.example.org}\n",
    "sparta/postgres": "holds: [mesh-store]\n",
    "delphi/caddy": "holds: [mesh-edge]\nvalues: {acme: ops@example.org}\n",
    "delphi/gitmesh-vault": "holds: [mesh-vault]\n",
}
DATABASE = "gitea@athens.database"
"""The id of the one shared secret: sparta applies it, athens reads it."""
CONTROLLER_SEAT = "mesh-controller"


@dataclass
class World:
    """A mesh in `folder`: `origin.git`, the clone `mesh`, and each machine's root in `nodes/<name>`.

    `now` is the default time of deploys and pulls. Advance it with `pass_time`.
    """

    folder: Path
    now: int = NOW

    @classmethod
    def begin(cls, folder: Path, now: int = NOW, enrolled: tuple[str, ...] = NODES) -> World:
        """Create a mesh, run genesis, enrol the given nodes and push, without deploying."""
        world = cls(folder, now)
        shutil.copytree(TEMPLATE, world.mesh)
        git(folder, "init", "-q", "--bare", "-b", "main", "origin.git")
        shutil.rmtree(world.mesh / "assignments")
        for name, text in ASSIGNMENTS.items():
            world.write(f"assignments/{name}.yaml", text)
        for key in ("origin", "mailbox"):
            world.edit("mesh.yaml", [key], world.origin)
        git(world.mesh, "init", "-q", "-b", "main")
        git(world.mesh, "remote", "add", "origin", world.origin)
        run_genesis(open_mesh(world.mesh), world.root("delphi"), None, now)
        for node in enrolled:
            world.enrol(node)
        world.commit_push("the mesh begins")
        return world

    # --- Paths ---

    @property
    def mesh(self) -> Path:
        """The operator's clone."""
        return self.folder / "mesh"

    @property
    def bare(self) -> Path:
        """The bare repo that is origin and mailbox."""
        return self.folder / "origin.git"

    @property
    def origin(self) -> str:
        """The URL of the bare repository."""
        return self.bare.as_uri()

    def root(self, node: str) -> Path:
        """Return the folder that serves as the node's `/`."""
        return self.folder / "nodes" / node

    def installed(self, node: str) -> Installation:
        """Return the node's installation, which provides its keys."""
        return read_installation(self.root(node))

    def store(self) -> Path:
        """Return the vault's store directory on delphi."""
        return next(self.root("delphi").glob("var/lib/mesh/gitmesh-vault/*"))

    # --- Operator actions ---

    def write(self, path: str, text: str) -> None:
        """Write a file in the clone, creating parent directories."""
        file = self.mesh / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def edit(self, path: str, keys: list[str], value: object) -> None:
        """Set one value in a YAML file of the clone, as `gitmesh set` would."""
        file = self.mesh / path
        file.write_bytes(put(file.read_bytes(), keys, value))

    def enrol(self, node: str) -> None:
        """Generate the node's keys, and write the public keys to the clone."""
        first = (self.mesh / "trust/1.root.json").read_bytes()
        digest = newest_root({"trust/1.root.json": first}).digest
        keys = install_node_identity(node, self.root(node), self.origin, self.origin, digest)
        write_node_keys(self.mesh / "nodes" / f"{node}.yaml", keys)

    def commit_push(self, message: str = "a change") -> str:
        """Commit all changes, push them to main, and return the commit."""
        git(self.mesh, "add", "-A")
        git(self.mesh, "commit", "-q", "--allow-empty", "-m", message)
        git(self.mesh, "push", "-q", "origin", "main")
        return git(self.mesh, "rev-parse", "HEAD")

    # --- Controller and nodes ---

    def pass_time(self, seconds: int) -> int:
        """Advance the clock, and return the new time."""
        self.now += seconds
        return self.now

    def deploy(self, now: int | None = None, cache: Path | None = None) -> DeployResult:
        """Run a deploy. A different `cache` simulates another controller machine."""
        return self.controller(now, cache).deploy()

    def controller(self, now: int | None = None, cache: Path | None = None) -> Controller:
        """Return the controller, for tests that need to configure it."""
        key = read_key(self.root("delphi") / CONTROLLER_KEY, SigningKey)
        return Controller(cache or self.folder / "controller.git", self.origin, key, now or self.now)

    def pull(self, node: str, now: int | None = None) -> PullResult:
        """Run a full pull. If the fast check found no change, assert that the pull agrees (E1)."""
        glanced = glance(self.root(node), now or self.now)
        pulled = pull(self.installed(node), now or self.now)
        if glanced is not None:
            for name in ("seq", "new", "stale", "paused", "waiting", "failed", "conditions", "remarks"):
                assert getattr(pulled, name) == getattr(glanced, name)
        return pulled

    def use_manual_moves(self, *modules: str) -> None:
        """Make the modules eligible for the controller's seat, so that the operator copies their data."""
        for module in modules:
            self.edit(f"modules/{module}/module.yaml", ["seats"], [*self._seats_of(module), CONTROLLER_SEAT])

    def has_manual_moves(self, module: str) -> bool:
        return CONTROLLER_SEAT in self._seats_of(module)

    def _seats_of(self, module: str) -> list[str]:
        file = self.mesh / f"modules/{module}/module.yaml"
        return list(read(str(file), file.read_bytes())[0].get("seats", ()))

    def round(self, now: int | None = None) -> dict[str, PullResult]:
        """Pull once on each enrolled node, starting with the vault's."""
        there = [node for node in NODES if (self.root(node) / "etc/gitmesh/node.yaml").exists()]
        return {node: self.pull(node, now) for node in there}

    def confirm(
        self, node: str, versions: Mapping[str, int], seq: int = 1, authenticated: bool = True
    ) -> None:
        """Publish the node's confirmation that it applied these secret versions."""
        installed, root = self.installed(node), self.trusted_root()
        confirms = {
            secret: Confirm(slot="a", version=version, applied=True, authenticated=authenticated)
            for secret, version in versions.items()
        }
        blob = seal_confirms(
            confirms,
            root.mesh,
            self.now,
            node=node,
            epoch=1,
            seq=seq,
            key=installed.sign(),
            vault=raw_sealing_key(root.roles.vault.seal),
        )
        self.send(f"refs/gitmesh/confirms/{node}", {"confirms.json": blob})

    # --- Origin ---

    def trusted_root(self) -> Root:
        """Return the newest root on main."""
        return newest_root(open_tree(self.bare, "main").files).root

    def refs(self, prefix: str = "refs/") -> dict[str, str]:
        """Return the commit of each ref on origin under `prefix`."""
        lines = git(self.bare, "for-each-ref", "--format=%(refname) %(objectname)", prefix).splitlines()
        return dict(line.split(" ") for line in lines)

    def files(self, ref: str) -> dict[str, bytes]:
        """Return the files of a ref on origin, or an empty dict if it is missing."""
        commit = self.refs(ref).get(ref)
        return {} if commit is None else read_files(self.bare, commit)

    def deployed(self) -> dict[str, bytes]:
        """Return the files of the deploy branch."""
        return self.files("refs/heads/deploy")

    def joined(self) -> dict[str, bytes]:
        """Return the deploy branch's declarations and slices, each joined with its parts into one file."""
        files, found = self.deployed(), {}
        for path, blob in files.items():
            match path.split("/"):
                case ["nodes", node, "declaration.json"]:
                    found[path] = declaration_blob(read_declaration(blob, files, f"nodes/{node}/"))
                case ["nodes", node, "slice.json"]:
                    found[path] = unsigned_bytes(read_slice(blob, files, f"nodes/{node}/"))
        return found

    def send(self, ref: str, files: Mapping[str, bytes] | None) -> None:
        """Force-push `files` to a ref on origin, or delete the ref if `files` is None."""
        cache = self.folder / "anyone.git"
        if not cache.exists():
            init_bare(cache)
        commit = (
            None
            if files is None
            else write_commit(cache, files, (), message="anyone", when=self.now, author="anyone")
        )
        push(cache, self.origin, [Update(ref, commit, None, force=True)])


def git(where: Path, *arguments: str) -> str:
    """Run git, and return its output without trailing newlines."""
    names = {"GIT_AUTHOR_NAME": "Ada", "GIT_AUTHOR_EMAIL": "ada@example.org"}
    names |= {key.replace("AUTHOR", "COMMITTER"): value for key, value in names.items()}
    result = subprocess.run(
        ["git", *arguments],
        cwd=where,
        check=True,
        env={**os.environ, **names},
        capture_output=True,
        text=True,
    )
    return result.stdout.rstrip("\n")


def git_object_bytes(repo: Path) -> bytes:
    """Return the decompressed content of every object in the repository."""
    command = ["git", f"--git-dir={repo}", "cat-file", "--batch-all-objects", "--batch", "--unordered"]
    return subprocess.run(command, capture_output=True, check=True).stdout


def encoded_forms(value: str) -> set[bytes]:
    """Return the forms in which a secret could leak: plain, base64 at any offset, hex and URL-quoted."""
    raw = value.encode()
    # Keep only the base64 characters that are independent of the surrounding bytes.
    shifted = (base64.b64encode(b"\0" * shift + raw)[4:-4] for shift in range(3))
    return {raw, raw.hex().encode(), raw.hex().upper().encode(), quote(value, safe="").encode(), *shifted}


def with_api_at_a_port(caddy: str) -> str:
    """Convert the `caddy` module to its 0.1.0 form, which meshes in the oldest formats need."""
    changes = {
        "requires:\n": "requires:\n  api: {host: port, listens: 2019, reach: local}\n",
        "admin unix//config/admin.sock": "admin 0.0.0.0:2019",
        "publish: [": "publish: [api, ",
        "port: metrics, path: /metrics": "port: api, path: /config/",
        "at: config}": "at: api}",
    }
    for now, before in changes.items():
        assert now in caddy
        caddy = caddy.replace(now, before)
    return caddy
