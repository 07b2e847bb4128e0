"""A real PostgreSQL server with segments of 1 MiB, whose log the real uploader saves into a folder."""

import shutil
import signal
import subprocess
import time
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from gitmesh.app.demo.postgres import find_postgres
from gitmesh.core.model.backup import BackupSettings
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.backup.wal import upload as wal
from gitmesh.host.backup.wal.base import take_base
from gitmesh.host.backup.wal.state import LogTarget, load_progress, load_target, save_target
from gitmesh.host.backup.wal.store import list_logs
from gitmesh.host.node.home import ETC
from gitmesh.trust.keys import SealingKey, write_key
from gitmesh.trust.secret import Secret
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.servers import ADDRESS, ADMIN, CopiedPostgres, free_port, model_cluster, temporary_server
from tests.real import require

IDENTITY, PASSWORD = "postgres_sparta", "the-repository-password"
_SETTINGS = ("fsync=off", "autovacuum=off", "shared_buffers=16MB", "min_wal_size=2MB", "max_wal_size=32MB")


@dataclass
class LoggedServer:
    """`root` is the node, and `storage` the folder with the repository. It starts without a base."""

    server: CopiedPostgres
    root: RootDir
    storage: Path

    @property
    def data(self):
        return self.server.log.with_name("data")

    @property
    def target(self):
        return load_target(self.root, IDENTITY)

    @property
    def progress(self):
        return load_progress(self.root, self.target)

    @property
    def repository(self):
        return self.target.repository(self.root)

    def session(self, database="postgres"):
        return PostgresSession(ADDRESS, self.server.port, "postgres", Secret(ADMIN), database)

    def sql(self, *statements, database="postgres"):
        """Run each statement in its own transaction, and return the rows of the last."""
        with self.session(database) as session:
            return [session.run(each) for each in statements][-1]

    def take_base(self):
        take_base(self.root, IDENTITY)
        return self.progress.last

    def tick(self):
        """Do what the timer does, and return the error, if any."""
        return wal.run_uploader(self.root, IDENTITY)

    def save_now(self):
        return wal.save_now(self.root, IDENTITY)

    def snapshots(self):
        return list_logs(self.repository)

    def crash(self):
        """Stop the server without a checkpoint."""
        self.server._running.send_signal(signal.SIGQUIT)
        self.server._running.wait()
        self.server._running = None

    def copy_data(self, name):
        """Return a copy of the stopped server's data directory."""
        subprocess.run(["cp", "-a", self.data, self.data.with_name(name)], check=True)
        return self.data.with_name(name)


def next_second():
    """Wait for the next second to begin, and return the one that has ended."""
    ended = int(time.time())
    time.sleep(ended + 1.01 - time.time())
    return ended


def _replicating_server(folder):
    (folder / "password").write_text(ADMIN)
    arguments = (find_postgres(), folder / "data", folder / "password", ADDRESS, free_port())
    return CopiedPostgres(model_cluster(), *arguments, log=folder / "log", settings=_SETTINGS)


@contextmanager
def logged_server(folder, monkeypatch):
    require(find_postgres() and shutil.which("restic"), "this needs PostgreSQL and restic")
    monkeypatch.setenv("PATH", str(find_postgres()), prepend=":")
    use_cheap_keys(monkeypatch, folder / "storage")
    (folder / "node" / ETC / "keys").mkdir(parents=True)
    write_key(folder / "node" / ETC / "keys/seal", SealingKey.generate())
    with temporary_server(_replicating_server) as server, RootDir(folder / "node") as root:
        logged = LoggedServer(server, root, folder / "storage")
        with (logged.data / "pg_hba.conf").open("a") as rules:
            rules.write("host replication all all scram-sha-256\n")
        logged.sql("SELECT pg_reload_conf()")
        target = LogTarget(
            identity=IDENTITY,
            generation=1,
            settings=BackupSettings(str(logged.storage), continuous="7d"),
            address=ADDRESS,
            port=server.port,
            login="postgres",
            secrets={"admin": ADMIN, "credential": "backup:the-storage-password", "password": PASSWORD},
        )
        save_target(root, target)
        logged.repository.ensure()
        yield logged


@pytest.fixture
def logged(tmp_path, monkeypatch):
    with logged_server(tmp_path, monkeypatch) as server:
        yield server
