"""Three nodes with real PostgreSQL servers and backup storage, on one simulated clock.

This adds timers, outages and a snapshot to `tests/years/backed_up_mesh.py`, which replaces the machines.
"""

from __future__ import annotations

import os
import re
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from gitmesh.app.demo import postgres
from gitmesh.fsops import RootDir
from gitmesh.host.backup.wal import base as wal_base
from gitmesh.host.backup.wal import upload as wal
from gitmesh.host.backup.wal.state import load_target, uploaded_servers
from gitmesh.host.pull.backups import log_uploaders
from gitmesh.host.pull.pipeline import pull
from gitmesh.host.pull.pull_result import PullResult
from tests.conftest import GITCONFIG
from tests.host.backup.replay_containers import replay_containers
from tests.host.backup.storage_servers import rest_storage
from tests.host.servers import free_port
from tests.in_process_git import in_process_git
from tests.in_process_queries import in_process_queries
from tests.real import require
from tests.shared_modules import shared_modules
from tests.simulation.data.applications import PARTS, add_file, add_row
from tests.simulation.data.upgrades import install_upgrades
from tests.simulation.machines.clock import START
from tests.simulation.machines.machines import import_gitmesh
from tests.world import World, git
from tests.years.backed_up_mesh import BackedUpMesh
from tests.years.initial_mesh import AppModule, create_world
from tests.years.service_ledger import Ledger
from tests.years.simulated_containers import NODE_PROGRAMS, Addresses
from tests.years.year import restore_snapshot

_REPLICATION = "host replication all all scram-sha-256\n"
_FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"), None)


class ClockedWorld(World):
    """PostgreSQL reads this clock from a file, so its commits have simulated times."""

    @property
    def clock_file(self) -> Path:
        return self.folder / "clock"

    def pass_time(self, seconds: int) -> int:
        super().pass_time(seconds)
        new = self.clock_file.with_suffix(".new")
        new.write_text(time.strftime("%F %T\n", time.gmtime(self.now)))
        new.chmod(0o644)
        new.rename(self.clock_file)
        return self.now

    def pull(self, node: str, now: int | None = None) -> PullResult:
        return pull(self.installed(node), self.now, clock=lambda: self.now)


@dataclass
class DataMesh(BackedUpMesh):
    """`on_wait` fills each pause of a command. `uploads` has the next run of each node's uploaders."""

    port: int = 0
    on_wait: Callable[[], None] | None = None
    uploads: dict[tuple[str, str], int] = field(default_factory=dict)
    pulled_at: dict[str, int] = field(default_factory=dict)
    is_storage_up: bool = False
    _storage: ExitStack = field(default_factory=ExitStack)

    def power_on(self, stack: ExitStack) -> None:
        """Start the storage and the servers, until `stack` closes."""
        self.world.pass_time(0)
        patch = self.install(stack)
        patch.setenv("PATH", str(NODE_PROGRAMS), prepend=":")
        with pytest.MonkeyPatch.context() as inner:
            self._replays = stack.enter_context(replay_containers(inner, postgres.find_postgres())).parent
        stack.enter_context(self._storage)
        self.start_storage()
        self.wake()

    def _replace_machines(self, patch: pytest.MonkeyPatch) -> None:
        super()._replace_machines(patch)
        command = wal_base._client_command

        def redirected_base(target, *arguments):
            server = self.addresses.servers[target.address, target.port]
            return command(replace(target, address=server.address, port=server.port), *arguments)

        def start_timer(root: RootDir, identity: str) -> None:
            self.uploads.setdefault((root.path.name, identity), self.world.now + 1)

        def sleep(seconds: float) -> None:
            self.world.pass_time(int(seconds))

        patch.setattr(wal_base, "_client_command", redirected_base)
        patch.setattr(log_uploaders, "_schedule", start_timer)
        patch.setattr(wal, "time", SimpleNamespace(time=time.time, sleep=sleep))
        patch.setattr("gitmesh.app.waiting.poller.monotonic", lambda: self.world.now)
        variables = {"LD_PRELOAD": _FAKETIME, "FAKETIME_TIMESTAMP_FILE": self.world.clock_file, "TZ": "UTC"}
        variables |= dict.fromkeys(("FAKETIME_NO_CACHE", "FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"), 1)
        for name, value in variables.items():
            patch.setitem(postgres._ENVIRONMENT, name, str(value))
        install_upgrades(patch, self)

    # --- Storage ---

    def start_storage(self) -> None:
        if not self.is_storage_up:
            served = rest_storage(self.world.folder / "storage", port=self.port)
            self.storage, self.is_storage_up = self._storage.enter_context(served), True

    def stop_storage(self) -> None:
        self._storage.close()
        self.is_storage_up = False

    # --- Timers ---

    def upload(self) -> None:
        """Run the uploaders that are due."""
        for (node, identity), due in sorted(self.uploads.items()):
            if node in self.nodes and due <= self.world.now:
                self.uploads[node, identity] = self.world.now + wal.UPLOAD_SECONDS
                with RootDir(self.world.root(node)) as root:
                    if load_target(root, identity):
                        wal.run_uploader(root, identity)

    def pull(self, node: str) -> bool:
        self.pulled_at[node] = self.world.now
        return super().pull(node)

    def busy_nodes(self) -> list[str]:
        """Return the nodes whose next pull may do something."""
        self._notice_transfers()
        return [node for node in self.nodes if node in self._unsettled or self._has_news(node)]

    @property
    def is_at_rest(self) -> bool:
        return not (self.busy_nodes() or self._has_transfers)

    def _wait(self) -> None:
        (self.on_wait or super()._wait)()

    # --- Containers ---

    def password_on(self, node: str) -> Path:
        """Return the file with the password of the node's last server."""
        return Path((self._servers / node).read_text().split()[-1])

    @contextmanager
    def _containers_of(self, node: str) -> Iterator[None]:
        with super()._containers_of(node), pytest.MonkeyPatch.context() as patch:
            patch.setenv("PATH", f"{self._replays}:{os.environ['PATH']}")
            yield

    def _start(self, id_, root, said):
        """Allow replication over the network, since no container has the server's socket."""
        self.world.pass_time(1)  # the start's time identifies a run of the server
        server = super()._start(id_, root, said)
        rules = self.cluster(id_) / "pg_hba.conf"
        if _REPLICATION not in rules.read_text():
            rules.write_text(rules.read_text() + _REPLICATION)
            server.stop()
            server = super()._start(id_, root, said)
        return server


class DataMachines:
    """A settled mesh with continuous backups, of which each history gets a copy."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._port = folder, free_port()
        (folder / "lived/world").mkdir(parents=True)
        world = ClockedWorld(_create_services(folder / "lived/world").folder, START)
        with ExitStack() as stack:
            mesh = self._mesh(world, stack)
            mesh.take_keys()
            mesh.power_on(stack)
            mesh.settle()
            for service, part in PARTS:
                (application,) = Ledger(mesh).running(service)
                (add_file if part == "files" else add_row)(application, 0)
            mesh.run("backup", "enable", mesh.storage.url, "--continuous=off", "--wait=0")
            world.edit("mesh.yaml", ["backup", "continuous"], "7d")
            mesh.merge("Save the log")
            mesh.run("status")
            self._point_times = mesh.point_times
        self._snapshot = World(world.folder.rename(folder / "begun"), world.now)
        shutil.rmtree(folder / "lived")

    def _mesh(self, world: ClockedWorld, stack: ExitStack) -> DataMesh:
        addresses = stack.enter_context(Addresses().played())
        return DataMesh(world, addresses, self._folder / "model", port=self._port)

    @contextmanager
    def copy(self) -> Iterator[DataMesh]:
        with ExitStack() as stack:
            world = restore_snapshot(self._snapshot, stack)
            mesh = self._mesh(ClockedWorld(world.folder, world.now), stack)
            mesh.point_times = dict(self._point_times)
            mesh.pulled_at = dict.fromkeys(mesh.nodes, world.now)
            for node in mesh.nodes:
                with RootDir(world.root(node)) as root:
                    mesh.uploads |= {(node, each): world.now for each in uploaded_servers(root)}
            mesh.power_on(stack)
            yield mesh


def _create_services(folder: Path) -> World:
    """`notes` has files and a database, and `orders` only a database. Their server is on athens."""
    world = create_world(folder, START)
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/sparta", "modules/tasks")
    git(world.mesh, "rm", "-q", "assignments/delphi/postgres.yaml")
    AppModule("orders").write(world)
    module = world.mesh / "modules/orders/module.yaml"
    module.write_text(re.sub(r"  files: .*\n|    mounts:\n.*\n", "", module.read_text()))
    world.write("assignments/athens/postgres.yaml", "")
    for file in ("sparta/notes", "delphi/orders"):
        world.write(f"assignments/{file}.yaml", "pins: {database: postgres@athens}\n")
    world.commit_push("Add the services")
    return world


@contextmanager
def data_machines() -> Iterator[DataMachines]:
    require(postgres.find_postgres() and _FAKETIME, "this needs PostgreSQL and faketime")
    require(shutil.which("rsync"), "rsync is not installed")
    import_gitmesh()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="gitmesh-data-")))
        folder.chmod(0o755)  # for the servers' user
        for shortcut in (in_process_git, in_process_queries, shared_modules):
            stack.enter_context(shortcut())
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        (folder / ".gitconfig").write_text(GITCONFIG)
        variables = {"HOME": folder, "GIT_CONFIG_GLOBAL": folder / ".gitconfig", "TZ": "UTC"}
        for name, value in variables.items():
            patch.setenv(name, str(value))
        patch.setattr("gitmesh.host.node.memory.protect_process_memory", lambda: None)
        yield DataMachines(folder)
