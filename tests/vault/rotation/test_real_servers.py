"""A reconnecting client is never rejected while real servers rotate logins and nodes crash."""

from __future__ import annotations

import os
import random
import signal
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from msgspec.structs import replace

from gitmesh.app.demo.postgres import PostgresServer
from gitmesh.host.adapters.base import Consumer
from tests.host.adapter_benches import PostgresBench
from tests.host.adapters.test_rotation_under_load import BENCHES, Real, logins_of
from tests.host.server_benches import RabbitMQBench
from tests.host.servers import Servers
from tests.host.steady_consumer import SteadyConsumer
from tests.vault.rotation.crashing_mesh import KINDS, LOGIN, CrashingMesh, KillableServer, SimulatedRuntime
from tests.world import NODES, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.real]

ROTATIONS = int(os.environ.get("GITMESH_ROTATIONS_REAL", "3"))
"""Rotations per server. A long run uses 30."""


@dataclass
class KillablePostgres:
    """A PostgreSQL server that can simulate a power failure."""

    server: PostgresServer

    def start(self) -> None:
        """Start and recover from the write-ahead log."""
        self.server.start()

    def die(self) -> None:
        """Stop without a checkpoint. SIGKILL would leave child processes behind."""
        os.kill(int((self.server.log.parent / "data/postmaster.pid").read_text().split()[0]), signal.SIGQUIT)
        self.server.stop()


def killable_server(bench: Real) -> KillableServer:
    if isinstance(bench, PostgresBench):
        return KillablePostgres(bench.server)
    if isinstance(bench, RabbitMQBench):
        # Like the image, create the administrator only at the first start.
        (bench.server.folder / "definitions.json").write_text("{}")
    return bench.server


def ports_of(bench: Real) -> tuple[int, ...]:
    """Return the server's ports in module order. RabbitMQ also has a management port."""
    assert bench.backend.port is not None
    return (
        (bench.server.port, bench.backend.port) if isinstance(bench, RabbitMQBench) else (bench.backend.port,)
    )


@pytest.fixture(scope="module")
def servers() -> Iterator[Servers]:
    with Servers() as running:
        yield running


@pytest.fixture
def consumer() -> Iterator[Path]:
    """A file that represents the application's memory."""
    with TemporaryDirectory(dir="/dev/shm") as folder:
        yield Path(folder) / "credential"


@pytest.mark.rule("D2", "D4", "S44", "S47")
@pytest.mark.parametrize("check", KINDS)
@pytest.mark.system
def test_crashes_during_rotation_lose_no_logins_or_rows(
    check: str,
    request: pytest.FixtureRequest,
    tmp_path: Path,
    consumer: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        "gitmesh.host.runtimes.files.create", lambda root, *_: SimulatedRuntime(root, consumer)
    )
    bench = BENCHES[check](request)
    mesh = CrashingMesh(
        World.begin(tmp_path), KINDS[check], killable_server(bench), consumer, random.Random(check)
    )
    mesh.declare(ports_of(bench))
    for node in NODES:
        mesh.pull(node)
    assert bench.backend.admin is not None
    # A container would have started with this password, but the server is already running.
    bench.adapter.apply(bench.backend, mesh.admin())
    mesh.settles()
    with SteadyConsumer(check, mesh.fields(), consumer) as steady:
        for generation in range(1, ROTATIONS + 1):
            mesh.rotates(generation)
            assert steady.refused == [], generation
            steady.goes_on()
        mesh.settles()
        steady.goes_on()
    print(
        f"{check}: {ROTATIONS} rotations, {len(steady.written)} connections, {steady.unreached} while it was "
        f"off; killed {dict(mesh.killed)}, rebooted {dict(mesh.rebooted)}"
    )
    assert steady.refused == []
    assert steady.lost() == set()
    assert steady.unreached == 0 or mesh.rebooted["sparta"]
    assert mesh.killed.total() >= ROTATIONS
    bench.backend = replace(bench.backend, admin=mesh.admin())
    assert logins_of(bench, Consumer(LOGIN, "ledger_athens")) == {mesh.fields()["user"]}
