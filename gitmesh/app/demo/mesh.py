"""The three-node mesh of `gitmesh demo`, in one folder on this machine."""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Collection, Iterator
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.workspace.checkout import open_settings
from gitmesh.app.workspace.demo_clone import DEMO_MARKER
from gitmesh.assets import asset
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.request_log import REQUEST_LOG
from gitmesh.host.node.installation import CONTROLLER_KEY
from gitmesh.repo.git.transport import FORMATS, environment
from gitmesh.repo.yaml.edit import drop, put

CADDY, POSTGRES, GUESTBOOK = "caddy@delphi", "postgres@sparta", "guestbook@athens"
NODES = ("delphi", "sparta", "athens")
"""The nodes in the order of their pulls: first the vault's, then the database's."""
SITE = "guestbook.example.org"
_OWNER_SETTINGS = (
    ("caddy", "containers", "caddy", "files", "/etc/caddy/caddy.json", "owner"),
    ("caddy", "requires", "data", "owner"),
    ("gitmesh-vault", "requires", "store", "owner"),
    ("greeter", "containers", "greeter", "files", "/app/greeter.py", "owner"),
    ("greeter", "containers", "greeter", "user"),
    ("guestbook", "containers", "guestbook", "files", "/app/guestbook.py", "owner"),
    ("guestbook", "containers", "guestbook", "user"),
    ("postgres", "containers", "postgres", "user"),
    ("postgres", "requires", "data", "owner"),
)
"""The module and keys of each setting that decides who owns a file."""
_FIRST_PORT = 30000
"""Below the template's range, where other local meshes would mistake the demo's servers for their own."""
_DATABASE_VARIABLES = ("HOST", "PORT", "NAME", "USER", "PASSWORD_FILE")
_HOOK_SECONDS = 10
"""How long pulls wait for the hook, which keeps running for as long as a rollout does."""
_DEPLOY_TIMEOUT_SECONDS = 120
_AUTHOR = {"name": "gitmesh demo", "email": "demo@example.org"}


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
    def bare(self) -> Path:
        """Return the repository that serves as origin and mailbox."""
        return self.folder / "origin.git"

    @property
    def origin(self) -> str:
        return self.bare.as_uri()

    def node(self, name: str) -> Path:
        """Return the root directory of a node's files."""
        return self.folder / "nodes" / name

    def create(self, first_port: int) -> None:
        """Create the mesh repository. The guestbook still lacks its database and its title."""
        shutil.copytree(asset("mesh-repo-template"), self.clone, ignore=shutil.ignore_patterns("assignments"))
        without_bytecode = shutil.ignore_patterns("__pycache__")
        for name in ("contracts", "modules"):
            source = Path(__file__).with_name(name)
            shutil.copytree(source, self.clone / name, ignore=without_bytecode, dirs_exist_ok=True)
        (self.clone / "README.md").write_text("The mesh of `gitmesh demo`. See `gitmesh help local-mesh`.\n")
        self._set_yaml("mesh.yaml", ["origin"], self.origin)
        self._set_yaml("mesh.yaml", ["mailbox"], self.origin)
        self._set_yaml("mesh.yaml", [REQUEST_LOG], True)
        self._set_yaml("mesh.yaml", ["ask-to-deploy"], True)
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
            self._set_yaml("assignments/athens/guestbook.yaml", ["values", "web.name"], SITE)
        else:
            module.write_bytes(drop(module.read_bytes(), ["requires", "web"]))
        if not self.postgres:
            text = drop(module.read_bytes(), ["requires", "database"])
            for name in _DATABASE_VARIABLES:
                text = drop(text, ["containers", "guestbook", "env", f"DATABASE_{name}"])
            module.write_bytes(text)

        _git(self.folder, "init", "-q", "--bare", "-b", "main", "origin.git")
        _git(self.clone, "init", "-q", "-b", "main")
        _git(self.clone, "remote", "add", "origin", self.origin)
        (self.clone / DEMO_MARKER).touch()
        self._set_missing_author()
        self.install_hooks()

    def install_hooks(self) -> None:
        """Make origin check and deploy each push, with the same hooks as a real git host."""
        hooks = self.bare / "hooks"
        hooks.mkdir(exist_ok=True)
        for name in ("pre-receive", "post-receive"):
            shutil.copyfile(asset("hooks") / name, hooks / name)
            (hooks / name).chmod(0o755)
        # The hooks must run this installation, which may not be on PATH.
        program = hooks / "gitmesh"
        program.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -P -m gitmesh "$@"\n')
        program.chmod(0o755)
        if not os.access(program, os.X_OK):
            problem = f"git cannot run hooks in {self.folder}, whose file system is mounted with noexec"
            raise CommandError(problem, "gitmesh demo --keep ~/hellas")
        _git(self.bare, "config", "core.hooksPath", str(hooks))  # the user may have set another globally
        _git(self.bare, "config", "gitmesh.program", str(program))
        _git(self.bare, "config", "gitmesh.key", str(self._controller_key))

    def read_first_port(self) -> int:
        """Return the first port of an existing demo. Raises `CommandError` if the demo cannot resume."""
        mesh = open_settings(self.clone).mesh
        if mesh.origin == self.origin and self._deploy_commit() and "delphi" in mesh.nodes:
            return mesh.nodes["delphi"].first
        problem = f"the demo in {self.folder} was moved, or interrupted before its first deployment"
        raise CommandError(problem, f"gitmesh demo --serve --keep {shlex.quote(f'{self.folder}-2')}")

    def enrol_nodes(self) -> None:
        """Generate the trust root on delphi, and each node's keys in its own directory."""
        self.run("genesis", "--root", str(self.node("delphi")))
        digest = self.run("genesis", "--show").stdout.strip()
        options = ("--origin", self.origin, "--root-sha256", digest, "--repo", str(self.clone))
        for name in NODES:
            self.run("enrol", name, "--root", str(self.node(name)), *options)

    def commit_and_push(self, subject: str) -> subprocess.CompletedProcess[str]:
        """Push all changes, and return git's result. If origin accepts them, wait until they are deployed."""
        before = self._deploy_commit()
        _git(self.clone, "add", "-A")
        _git(self.clone, "commit", "-q", "-m", subject)
        pushed = _git(self.clone, "push", "-q", "-u", "origin", "main", check=False)
        deadline = time.monotonic() + _DEPLOY_TIMEOUT_SECONDS
        while pushed.returncode == 0 and self._deploy_commit() == before:
            if (self.bare / "gitmesh/failed").exists() or time.monotonic() > deadline:
                log = shlex.quote(str(self.bare / "gitmesh/deploy.log"))
                raise CommandError("the controller did not publish the push", f"cat {log}")
            time.sleep(0.2)
        return pushed

    def renew_deployment(self) -> None:
        """Run the controller like the hook, because a deployment expires while the demo is stopped."""
        cache = self.bare / "gitmesh/controller.git"
        options = ("--origin", self.origin, "--key", str(self._controller_key), "--cache", str(cache))
        self.run("deploy", *options, expect=(0, RefusedError.exit_code))

    def await_hook(self) -> None:
        """Wait briefly for the deployment that a push has started."""
        if (lock := self.bare / "gitmesh/lock").exists():
            subprocess.run(["flock", "--shared", "--wait", str(_HOOK_SECONDS), lock, "true"], check=False)

    def list_refs(self) -> str:
        """Return origin's refs with their commits, which change with every deployment, secret and report."""
        return _git(self.bare, "for-each-ref").stdout

    def run(self, *arguments: str, expect: Collection[int] = (0,)) -> subprocess.CompletedProcess[str]:
        """Run gitmesh in the clone. Raises `CommandError` unless its exit code is in `expect`."""
        command = [sys.executable, "-P", "-m", "gitmesh", *arguments]
        done = subprocess.run(
            command, cwd=self.clone, text=True, capture_output=True, stdin=subprocess.DEVNULL, check=False
        )
        if done.returncode not in expect:
            raise CommandError(
                f"`gitmesh {arguments[0]}` exited with {done.returncode}:\n{done.stdout}{done.stderr}"
            )
        return done

    @property
    def _controller_key(self) -> Path:
        return self.node("delphi") / CONTROLLER_KEY

    def _deploy_commit(self) -> str:
        return _git(self.bare, "for-each-ref", "refs/heads/deploy").stdout

    def _set_missing_author(self) -> None:
        """Let the user commit in this clone, even on a machine where they have not set up git."""
        for key, value in _AUTHOR.items():
            query = ["git", "config", f"user.{key}"]
            if subprocess.run(query, cwd=self.clone, capture_output=True, check=False).returncode:
                _git(self.clone, "config", f"user.{key}", value)

    def _set_yaml(self, file: str, keys: list[str], value: Json) -> None:
        path = self.clone / file
        path.write_bytes(put(path.read_bytes(), keys, value))


@contextlib.contextmanager
def reserve_ports(required: int | None = None) -> Iterator[int]:
    """Reserve 1,000 ports that no other demo uses, and yield the first, which may be `required`."""
    for first in [required] if required else range(_FIRST_PORT, 1024, -1000):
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
    if required:
        raise CommandError(f"this demo needs port {required}, which another demo or program uses", "ss -tlnp")
    raise CommandError("all ports from 2000 to 30999 are in use", "ss -tln")


def _git(where: Path, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
    roles = ("AUTHOR", "COMMITTER")
    names = {f"GIT_{role}_{key.upper()}": value for role in roles for key, value in _AUTHOR.items()}
    # Ignore the user's git configuration, so that commits are unsigned and run no hooks.
    variables = {**environment(), **FORMATS, **names}
    command = ["git", "-C", str(where), *arguments]
    done = subprocess.run(command, env=variables, text=True, capture_output=True, check=False)
    if check and done.returncode:
        raise CommandError(f"`git {arguments[0]}` failed in {where}:\n{done.stderr.strip()}")
    return done
