"""A stand-in for the temporary containers of a major upgrade. The transfer around them is real.

Both versions are the machine's PostgreSQL. The new cluster has another system identifier, and only what
`pg_dumpall` has written.
"""

from __future__ import annotations

import os
import subprocess
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest

from gitmesh.app.demo.postgres import PostgresServer, find_postgres
from gitmesh.host.data.drivers import cluster
from gitmesh.host.pull.transfers import drivers
from tests.host.servers import ADDRESS, free_port
from tests.years.simulated_containers import QUICK

if TYPE_CHECKING:
    from tests.simulation.data.machines import DataMesh


@dataclass
class _Servers:
    """Acts as `IsolatedServers`, from the directory `old` to the staging area `new`."""

    old: Path
    new: Path
    password: Path
    service = SimpleNamespace(container="postgres", checkpoint=lambda: None)

    def start_new(self) -> None:
        """The new server starts only for the migration."""

    def rehearse(self) -> None:
        """A rehearsal leaves nothing behind."""

    def files_left_behind(self) -> list[str]:
        return []

    def migrate(self, _progress: object) -> list[str]:
        # The server's user cannot enter the staging area, which a container would mount.
        binaries, outside = find_postgres(), self.old.with_name("upgraded")
        with ExitStack() as stack:
            source, target = (
                stack.enter_context(
                    PostgresServer(
                        binaries,
                        data,
                        self.password,
                        ADDRESS,
                        free_port(),
                        log=Path(os.devnull),
                        settings=QUICK,
                    )
                )
                for data in (self.old / "pgdata", outside)
            )
            dump = self._run(source, "pg_dumpall").replace(b"CREATE ROLE postgres;", b"")
            self._run(target, "psql", "--set=ON_ERROR_STOP=1", stdin=dump)
        found = self.old.stat()
        self.new.mkdir(exist_ok=True)
        os.chown(self.new, found.st_uid, found.st_gid)
        outside.rename(self.new / "pgdata")
        return []

    def _run(self, server: PostgresServer, program: str, *options: str, stdin: bytes = b"") -> bytes:
        login = {"PGHOST": server.address, "PGPORT": str(server.port), "PGUSER": "postgres"}
        script = 'PGPASSWORD=$(cat "$0") exec "$@"'
        command = ["/bin/sh", "-c", script, self.password, find_postgres() / program, *options]
        return subprocess.run(command, input=stdin, env=login, stdout=subprocess.PIPE, check=True).stdout


def install_upgrades(patch: pytest.MonkeyPatch, mesh: DataMesh) -> None:
    def servers(target: cluster.ClusterTarget) -> _Servers:
        target.versions()  # it waits for the new version's secrets
        root, part = target.context.root.path, target.context.part
        return _Servers(root / part.source.location.lstrip("/"), target.inbox(), mesh.password_on(root.name))

    patch.setattr(cluster.ClusterTarget, "_servers", servers)
    patch.setattr(cluster, "check_free_space", lambda *_: None)
    patch.setattr(cluster, "remove_servers", lambda *_: None)
    patch.setattr(cluster, "unit_state", lambda _: "active")
    patch.setattr(drivers, "image_exists", lambda _: True)
    patch.setattr(drivers, "await_image", lambda *_: None)
