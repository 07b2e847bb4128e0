"""A mesh with three deploys, a crashed service and untrusted text, and its overview."""

from __future__ import annotations

from collections.abc import Iterator
from threading import Thread
from unittest import mock

import pytest
from msgspec.structs import replace

from gitmesh.app.overview.collect import collect_snapshot
from gitmesh.app.overview.serve import OverviewServer
from gitmesh.core.model.backup import BackupReport, BackupStatus, Point
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.report.web.model import MeshSnapshot
from gitmesh.trust.document_bytes import sign_document, unverified_document
from gitmesh.trust.documents import Report
from tests.host.settled_mesh import copy_of
from tests.world import DAY, World

MARKUP = '</pre><img id="injected" src="x"><script>document.title = "ran"</script> {{ 7 * 7 }}'
PASSWORD = "correct-horse-battery"


def snapshot_of(world: World, previous: MeshSnapshot | None = None) -> MeshSnapshot:
    with mock.patch("time.time", return_value=world.now):
        return collect_snapshot(world.mesh, None, previous)


@pytest.fixture(scope="module")
def troubled(settled: World, tmp_path_factory: pytest.TempPathFactory) -> World:
    """Deploy 2 changes gitea, and deploy 3 renews it. Only athens has reported since."""
    world = copy_of(settled, tmp_path_factory.mktemp("troubled"))
    world.edit("assignments/athens/gitea.yaml", ["values", "env.GREETING"], PASSWORD)
    world.commit_push(MARKUP)
    world.deploy()
    world.pass_time(2 * DAY)
    world.deploy()
    world.pull("athens")
    ref = "refs/gitmesh/report/athens"
    lines = (MARKUP, "\u202ereversed")
    crash = Condition(
        "gitea@athens", Reason.CONTAINER_ENDED, "exited", Severity.FAILED, world.now, lines=lines
    )
    backup = BackupStatus(
        points=(
            Point(generation=1, time=world.now - DAY, id="0a0b0c0d"),
            Point(generation=1, time=world.now, id="1a2b3c4d"),
        )
    )
    report = replace(
        unverified_document(Report, world.files(ref)["report.json"]),
        conditions=(crash,),
        waiting=(),
        backups=BackupReport({"gitea@athens": backup}),
    )
    world.send(ref, {"report.json": sign_document(report, [world.installed("athens").sign()])})
    return world


@pytest.fixture(scope="module")
def snapshot(troubled: World) -> MeshSnapshot:
    return snapshot_of(troubled)


@pytest.fixture
def server(snapshot: MeshSnapshot) -> Iterator[OverviewServer]:
    with OverviewServer(0, snapshot, None, interval=1) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()
