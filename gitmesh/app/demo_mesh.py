"""The three-node mesh of `gitmesh demo`, in one folder on this machine."""

from __future__ import annotations

import contextlib
import json
import shutil
import socket
import subprocess
import sys
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.assets import asset
from gitmesh.core.model.mesh import Json
from gitmesh.repo.git.transport import FORMATS, environment
from gitmesh.repo.yaml.edit import put

NODES = ("delphi", "sparta", "athens")
_FIRST_PORT = 31000
"""The start of the template's range of 1,000 ports."""


class DemoMesh(Struct):
    """A `folder` with origin.git, a clone and each node's files. `ports` holds the port reservation."""

    folder: Path
    ports: socket.socket | None = None

    @property
    def mesh(self) -> Path:
        """Return the operator's clone."""
        return self.folder / "mesh"

    @property
    def origin(self) -> str:
        """Return the URL of the bare repository that serves as origin and mailbox."""
        return (self.folder / "origin.git").as_uri()

    def node(self, name: str) -> Path:
        """Return the root directory of a node's files."""
        return self.folder / "nodes" / name

    def create(self) -> None:
        """Create the mesh repository from the template, with three deliberate omissions."""
        shutil.copytree(asset("mesh-repo-template"), self.mesh)
        _git(self.folder, "init", "-q", "--bare", "-b", "main", "origin.git")
        self._set_yaml("mesh.yaml", ["origin"], self.origin)
        self._set_yaml("mesh.yaml", ["mailbox"], self.origin)
        first, self.ports = reserve_ports()
        if first != _FIRST_PORT:
            for name in NODES:
                self._set_yaml(f"nodes/{name}.yaml", ["ports"], {"from": first, "to": first + 999})
        for each in sorted((self.mesh / "assignments").glob("*/*.yaml")):
            if f"{each.parent.name}/{each.stem}" not in {
                "athens/gitea",
                "sparta/postgres",
                "delphi/caddy",
                "delphi/gitmesh-vault",
            }:
                each.unlink()
        (self.mesh / "assignments/delphi/gitmesh-vault.yaml").write_text("")
        (self.mesh / "assignments/delphi/postgres.yaml").write_text("")
        (self.mesh / "assignments/athens/gitea.yaml").write_text(
            "# the team's forge; ask Ada before moving it\n"
        )
        _git(self.mesh, "init", "-q", "-b", "main")
        _git(self.mesh, "remote", "add", "origin", self.origin)

    def commit_and_push(self) -> None:
        _git(self.mesh, "add", "-A")
        _git(self.mesh, "commit", "-q", "-m", "gitea on athens")
        _git(self.mesh, "push", "-q", "-u", "origin", "main")

    def pull_node(self, name: str) -> Json:
        """Run one pull on a node and return its JSON result. Raises `CommandError`."""
        done = run_gitmesh(self.folder, "pull", "--root", str(self.node(name)), "--format", "json")
        if done.returncode not in (0, 75):
            raise CommandError(f"the pull on {name} failed:\n{done.stdout}")
        return json.loads(done.stdout)

    def container_settings(self, node: str, assignment: str) -> dict[str, list[dict[str, str]]]:
        """Return the settings that the node wrote for the assignment's container."""
        found = next(self.node(node).glob(f"var/lib/gitmesh/files/{assignment}/*.json"))
        described: dict[str, list[dict[str, str]]] = json.loads(found.read_bytes())
        return described

    def container_environment(self, node: str, assignment: str) -> dict[str, str]:
        """Return the environment variables of the assignment's container, or {} if it is still waiting."""
        found = next(self.node(node).glob(f"var/lib/gitmesh/files/{assignment}/*.environment"), None)
        lines = [] if found is None else found.read_text("utf-8").splitlines()
        return dict(line.split("=", 1) for line in lines)

    def log_in(self, environment: dict[str, str]) -> tuple[str, str, str, str]:
        """Log in with Gitea's settings and password. Return the address, user, active role and database."""
        import pg8000.native

        host, _, port = environment["GITEA__database__HOST"].rpartition(":")
        name = environment["GITEA__database__PASSWD__FILE"].rpartition("/")[2]
        password = next(self.node("athens").glob(f"run/gitmesh/secrets/gitea@athens/**/{name}")).read_text()
        address = self._host_addresses("athens")[host]
        user, database = environment["GITEA__database__USER"], environment["GITEA__database__NAME"]
        with pg8000.native.Connection(user, address, database, int(port), password) as connection:
            row = connection.run("select session_user, current_user, current_database()")
        return f"{host}:{port}", row[0][0], row[0][1], row[0][2]

    def _host_addresses(self, node: str) -> dict[str, str]:
        """Return the addresses of the mesh's host names, from the node's accepted declaration."""
        found = next(self.node(node).glob("var/lib/gitmesh/accepted/*/declaration.json"))
        hosts: dict[str, str] = json.loads(found.read_bytes())["hosts"]
        return hosts

    def _set_yaml(self, file: str, keys: list[str], value: Json) -> None:
        path = self.mesh / file
        path.write_bytes(put(path.read_bytes(), keys, value))


def reserve_ports() -> tuple[int, socket.socket]:
    """Reserve 1,000 ports that no other demo uses. Raises `CommandError` if no range is free.

    Return the first port, and a socket that holds the reservation until it is closed.
    """
    for first in range(_FIRST_PORT, 1024, -1000):
        name = socket.socket(socket.AF_UNIX)
        with socket.socket() as port, contextlib.suppress(OSError):
            port.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            name.bind(f"\0gitmesh-demo-{first}")
            port.bind(("", first))
            return first, name
        name.close()
    raise CommandError("all ports from 2000 to 31999 are in use", "ss -tln")


def run_gitmesh(where: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run gitmesh in the folder `where`, capturing both output streams together."""
    return subprocess.run(
        [sys.executable, "-m", "gitmesh", *arguments],
        cwd=where,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        stdin=subprocess.DEVNULL,
        check=False,
    )


def _git(where: Path, *arguments: str) -> None:
    names = {"GIT_AUTHOR_NAME": "Ada", "GIT_AUTHOR_EMAIL": "ada@example.org"}
    names |= {key.replace("AUTHOR", "COMMITTER"): value for key, value in names.items()}
    # Ignore the user's git configuration, so that commits are unsigned and run no hooks.
    subprocess.run(["git", *arguments], cwd=where, check=True, env={**environment(), **FORMATS, **names})
