"""The three-node mesh of `gitmesh demo`, in one folder on this machine."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Collection, Iterator
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.remote.access import DEMO_MARKER
from gitmesh.assets import asset
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.request_log import REQUEST_LOG
from gitmesh.repo.git.transport import FORMATS, environment
from gitmesh.repo.yaml.edit import drop, put

CADDY, POSTGRES, GUESTBOOK = "caddy@delphi", "postgres@sparta", "guestbook@athens"
NODES = {"delphi": CADDY, "sparta": POSTGRES, "athens": GUESTBOOK}
"""The service of each node, in the order of their pulls. delphi also holds the vault."""
SITE = "guestbook.example.org"
_MODULES = Path(__file__).with_name("modules")
_OWNER_SETTINGS = (
    ("caddy", "containers", "caddy", "files", "/etc/caddy/caddy.json", "owner"),
    ("caddy", "requires", "data", "owner"),
    ("gitmesh-vault", "requires", "store", "owner"),
    ("guestbook", "containers", "guestbook", "files", "/app/guestbook.py", "owner"),
    ("guestbook", "containers", "guestbook", "user"),
    ("postgres", "containers", "postgres", "user"),
    ("postgres", "requires", "data", "owner"),
)
"""The module and keys of each setting that decides who owns a file."""
_FIRST_PORT = 30000
"""Below the template's range, where other local meshes would mistake the demo's servers for their own."""


class DemoMesh(Struct, frozen=True):
    """A `folder` with origin.git, a clone and each node's files.

    `caddy` is Caddy's program and `postgres` is PostgreSQL's program directory. None leaves that server out.
    """

    folder: Path
    caddy: Path | None
    postgres: Path | None

    @property
    def clone(self) -> Path:
        """Return the operator's clone."""
        return self.folder / "mesh"

    @property
    def origin(self) -> str:
        """Return the URL of the bare repository that serves as origin and mailbox."""
        return (self.folder / "origin.git").as_uri()

    def node(self, name: str) -> Path:
        """Return the root directory of a node's files."""
        return self.folder / "nodes" / name

    def create(self, first_port: int) -> None:
        """Create the mesh repository. The guestbook still lacks its database and its public name."""
        shutil.copytree(asset("mesh-repo-template"), self.clone, ignore=shutil.ignore_patterns("assignments"))
        without_bytecode = shutil.ignore_patterns("__pycache__")
        shutil.copytree(_MODULES, self.clone / "modules", ignore=without_bytecode, dirs_exist_ok=True)
        self._set_yaml("mesh.yaml", ["origin"], self.origin)
        self._set_yaml("mesh.yaml", ["mailbox"], self.origin)
        self._set_yaml("mesh.yaml", [REQUEST_LOG], True)
        # A node checks its proxy's certificates on this address.
        self._set_yaml("nodes/delphi.yaml", ["address"], "127.0.0.1")
        for name in NODES:
            self._set_yaml(f"nodes/{name}.yaml", ["ports"], {"from": first_port, "to": first_port + 999})
            (self.clone / "assignments" / name).mkdir(parents=True)
        (self.clone / "assignments/delphi/gitmesh-vault.yaml").write_text("holds: [mesh-vault]\n")
        (self.clone / "assignments/athens/guestbook.yaml").write_text("# Runs the guestbook on athens.\n")

        # Only root can give files to another user, so the modules ask for the current one.
        user = f"{os.geteuid()}:{os.getegid()}"
        for name, *keys in _OWNER_SETTINGS:
            self._set_yaml(f"modules/{name}/module.yaml", keys, user)

        module = self.clone / "modules/guestbook/module.yaml"
        if self.caddy:
            (self.clone / "assignments/delphi/caddy.yaml").write_text("holds: [mesh-edge]\n")
        else:
            module.write_bytes(drop(module.read_bytes(), ["requires", "web"]))
        if not self.postgres:
            text = drop(module.read_bytes(), ["requires", "database"])
            module.write_bytes(put(text, ["containers", "guestbook", "env"], {"LISTEN": "${http:address}"}))

        _git(self.folder, "init", "-q", "--bare", "-b", "main", "origin.git")
        _git(self.clone, "init", "-q", "-b", "main")
        _git(self.clone, "remote", "add", "origin", self.origin)
        (self.clone / DEMO_MARKER).touch()

    def enrol_nodes(self) -> None:
        """Generate the trust root on delphi, and each node's keys in its own directory."""
        self.run("genesis", "--root", str(self.node("delphi")))
        digest = self.run("genesis", "--show").stdout.strip()
        options = ("--origin", self.origin, "--root-sha256", digest, "--repo", str(self.clone))
        for name in NODES:
            self.run("enrol", name, "--root", str(self.node(name)), *options)

    def commit_and_push(self, subject: str) -> None:
        _git(self.clone, "add", "-A")
        _git(self.clone, "commit", "-q", "-m", subject)
        _git(self.clone, "push", "-q", "-u", "origin", "main")

    def pull(self, node: str) -> Json:
        """Run one pull on a node and return its JSON result."""
        done = self.run(
            "pull", "--root", str(self.node(node)), "--format", "json", expect=(0, os.EX_TEMPFAIL)
        )
        return json.loads(done.stdout)

    def run(self, *arguments: str, expect: Collection[int] = (0,)) -> subprocess.CompletedProcess[str]:
        """Run gitmesh in the clone. Raises `CommandError` unless its exit code is in `expect`."""
        command = [sys.executable, "-m", "gitmesh", *arguments]
        done = subprocess.run(
            command, cwd=self.clone, text=True, capture_output=True, stdin=subprocess.DEVNULL, check=False
        )
        if done.returncode not in expect:
            raise CommandError(
                f"`gitmesh {arguments[0]}` exited with {done.returncode}:\n{done.stdout}{done.stderr}"
            )
        return done

    def _set_yaml(self, file: str, keys: list[str], value: Json) -> None:
        path = self.clone / file
        path.write_bytes(put(path.read_bytes(), keys, value))


@contextlib.contextmanager
def reserve_ports() -> Iterator[int]:
    """Reserve 1,000 ports that no other demo uses, and yield the first, which each node's service takes."""
    for first in range(_FIRST_PORT, 1024, -1000):
        with socket.socket(socket.AF_UNIX) as reservation:
            try:
                reservation.bind(f"\0gitmesh-demo-{first}")
                with socket.socket() as probe:
                    probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    probe.bind(("", first))
            except OSError:
                continue
            yield first
            return
    raise CommandError("all ports from 2000 to 30999 are in use", "ss -tln")


def _git(where: Path, *arguments: str) -> None:
    names = {"GIT_AUTHOR_NAME": "gitmesh demo", "GIT_AUTHOR_EMAIL": "demo@example.org"}
    names |= {key.replace("AUTHOR", "COMMITTER"): value for key, value in names.items()}
    # Ignore the user's git configuration, so that commits are unsigned and run no hooks.
    subprocess.run(["git", *arguments], cwd=where, check=True, env={**environment(), **FORMATS, **names})
