"""PostgreSQL servers with default settings, and a node that saves the log of one of them."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.continuous.worker import DATABASE
from benchmarks.measure import PROJECT, BenchmarkError
from gitmesh.app.demo.postgres import PostgresServer
from gitmesh.core.model.backup import BackupSettings
from gitmesh.core.model.wal import LogSnapshot
from gitmesh.fsops import RootDir
from gitmesh.host.backup.restic import Repository
from gitmesh.host.backup.wal.state import LogTarget, save_target
from gitmesh.host.backup.wal.store import list_logs
from gitmesh.host.node.home import ETC, HOME
from gitmesh.trust.keys import SealingKey, write_key
from tests.host.servers import ADDRESS, free_port, temporary_server

PROGRAMS = PROJECT / ".venv/forge/bin"
_IDENTITY, _PASSWORD = "postgres_sparta", "the-password"


def run(*command: str | Path, **variables: str) -> str:
    """Return the output of `command`. Raises `BenchmarkError`."""
    done = subprocess.run(command, env=os.environ | variables, cwd=PROJECT, capture_output=True, text=True)
    if done.returncode:
        raise BenchmarkError(f"{command[0]} exited with code {done.returncode}:\n{done.stderr[-2000:]}")
    return done.stdout


def login(server: PostgresServer) -> dict[str, str]:
    return {"PGHOST": ADDRESS, "PGPORT": str(server.port), "PGUSER": "postgres", "PGPASSWORD": _PASSWORD}


def sql(server: PostgresServer, *statements: str, database: str = DATABASE) -> str:
    return run("psql", "-XqAt", database, *(f"--command={each}" for each in statements), **login(server))


def pgbench(server: PostgresServer, *options: str) -> str:
    return run("pgbench", *options, DATABASE, **login(server))


def _postgres_in(folder: Path) -> PostgresServer:
    """The tests' servers have small segments and no fsync, which would change the figures."""
    (folder / "password").write_text(_PASSWORD)
    arguments = (PROGRAMS, folder / "data", folder / "password", ADDRESS, free_port())
    return PostgresServer(*arguments, log=folder / "log")


@contextmanager
def postgres(scale: int = 0) -> Iterator[PostgresServer]:
    """Yield a server whose database has pgbench's tables at `scale`, or else is empty."""
    with temporary_server(_postgres_in) as server:
        with (server.log.with_name("data") / "pg_hba.conf").open("a") as rules:
            rules.write("host replication all all scram-sha-256\n")
        create = (f"CREATE ROLE {DATABASE}", f"CREATE DATABASE {DATABASE} OWNER {DATABASE}")
        sql(server, "SELECT pg_reload_conf()", *create, database="postgres")
        if scale:
            pgbench(server, "--initialize", "--quiet", f"--scale={scale}")
        sql(server, "CHECKPOINT")
        yield server


@dataclass
class SavingNode:
    """A node in `folder`. `peaks` has the most MiB that each of its steps has needed."""

    folder: Path
    repository: Repository
    peaks: dict[str, float] = field(default_factory=dict)

    def step(self, name: str, *arguments: str, **variables: str) -> dict[str, float]:
        """Run a step of `worker`, and return its figures with the elapsed `total`."""
        started = time.monotonic()
        command = (sys.executable, "-m", "benchmarks.continuous.worker", name, self.folder, _IDENTITY)
        figures = json.loads(run(*command, *arguments, PYTHONDONTWRITEBYTECODE="", **variables))
        self.peaks[name] = max(self.peaks.get(name, 0), figures.pop("memory"))
        return {"total": time.monotonic() - started, **figures}

    def newest(self) -> LogSnapshot:
        return max(list_logs(self.repository), key=lambda each: each.sequence)


@contextmanager
def saving_node(server: PostgresServer) -> Iterator[SavingNode]:
    """Yield a node that has taken a base of `server`, in a repository with restic's own costly key."""
    with TemporaryDirectory(prefix="gitmesh-bench-") as name:
        folder = Path(name, "node")
        for each in (f"{ETC}/keys", HOME):
            (folder / each).mkdir(parents=True, exist_ok=True)
        write_key(folder / ETC / "keys/seal", SealingKey.generate())
        target = LogTarget(
            identity=_IDENTITY,
            generation=1,
            settings=BackupSettings(f"{name}/storage", continuous="7d"),
            address=ADDRESS,
            port=server.port,
            login="postgres",
            secrets={"admin": _PASSWORD, "credential": "unused", "password": _PASSWORD},
        )
        with RootDir(folder) as root:
            save_target(root, target)
            node = SavingNode(folder, target.repository(root))
        node.repository.ensure()
        node.step("base")
        yield node
