"""A node reports a crossed threshold at once, also when it is idle, and otherwise pushes nothing."""

from __future__ import annotations

import json
import os
from pathlib import Path

import jsonschema
import pytest

from gitmesh.app.overview.collect import collect_snapshot
from gitmesh.assets import asset
from gitmesh.core.model.heartbeat import HEARTBEAT_SECONDS
from gitmesh.core.model.node_warning import MEMORY_WARN_SECONDS, NodeWarning, WarningKind
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import Inventory
from gitmesh.host.adapters.edge import expiry as edge_expiry
from gitmesh.host.adapters.edge.adapter import CaddyEdge
from gitmesh.host.backup.locks import lock_now
from gitmesh.host.node import warning_state
from gitmesh.host.node.disks import mount_of
from gitmesh.host.providers import sign_in
from gitmesh.host.pull.glance import glance
from gitmesh.host.pull.reporting import node_warnings
from gitmesh.report.web.pages import SiteRenderer
from gitmesh.trust.document_bytes import unverified_document
from gitmesh.trust.documents import Report
from tests.cli.mesh_setup import gitmesh
from tests.host.settled_mesh import report_ref
from tests.real import require
from tests.world import DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


class Gauges:
    """The figures that the kernel shows to athens, in percent."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.disk, self._meminfo, self._statvfs = 50, folder / "meminfo", os.statvfs
        self.set_memory(50)
        monkeypatch.setattr(warning_state, "MEMINFO", self._meminfo)
        monkeypatch.setattr(os, "statvfs", self._disk_figures)
        monkeypatch.setattr(node_warnings, "has_systemd", lambda _: True)

    def set_memory(self, percent: int) -> None:
        self._meminfo.write_text(f"MemTotal: {100 << 20} kB\nMemAvailable: {100 - percent << 20} kB\n")

    def _disk_figures(self, path) -> os.statvfs_result:
        real, free = self._statvfs(path), 100 - self.disk << 18
        return os.statvfs_result((4096, 4096, 100 << 18, free, free, *real[5:]))


@pytest.fixture
def gauges(world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Gauges:
    require(os.geteuid() == 0, "this mesh reaches the idle-pull shortcut only as root")
    made = Gauges(tmp_path, monkeypatch)
    monkeypatch.setattr(sign_in, "authenticate", lambda *_, **__: None)
    monkeypatch.setattr("time.time", lambda: float(world.now))
    world.pull("athens")
    world.pull("athens")
    assert glance(world.root("athens"), world.now)
    return made


def after_timer(world: World, seconds: int = 60) -> tuple[bool, list[WarningKind]]:
    """Pull as the timer does. Return whether a report was pushed, and the reported warnings."""
    before = world.refs(report_ref("athens"))
    if glance(world.root("athens"), world.pass_time(seconds)) is None:
        world.pull("athens")
    report = unverified_document(Report, world.files(report_ref("athens"))["report.json"])
    return world.refs(report_ref("athens")) != before, [each.kind for each in report.warnings or ()]


def test_disk_is_reported_once_until_it_is_clearly_below_the_threshold(world: World, gauges: Gauges) -> None:
    disk = [WarningKind.DISK]
    steps = [(85, False, []), (86, True, disk), (84, False, disk), (95, False, disk), (80, True, [])]
    for gauges.disk, is_pushed, warnings in steps:
        assert after_timer(world) == (is_pushed, warnings), gauges.disk
        assert is_pushed or glance(world.root("athens"), world.now), "a node stays idle while it warns"


def test_only_lasting_low_memory_is_reported(world: World, gauges: Gauges) -> None:
    memory, wait = [WarningKind.MEMORY], MEMORY_WARN_SECONDS
    peak = [(95, 60, False, []), (95, wait - 1, False, []), (88, 60, False, [])]
    lasting = [(95, 60, False, []), (95, wait, True, memory), (88, 60, False, memory), (85, 60, True, [])]
    for percent, seconds, is_pushed, warnings in peak + lasting:
        gauges.set_memory(percent)
        assert after_timer(world, seconds) == (is_pushed, warnings), (percent, seconds)


def test_memory_of_a_running_backup_is_not_reported(world: World, gauges: Gauges) -> None:
    gauges.set_memory(95)
    with RootDir(world.root("athens")) as root, lock_now(root, "gitea_athens"):
        for _ in range(2):
            assert not world.pull("athens", world.pass_time(MEMORY_WARN_SECONDS - 1)).warnings.warnings
        assert not world.pull("athens", world.pass_time(60)).warnings.warnings


def test_status_and_overview_show_the_command_and_keep_their_result(world: World, gauges: Gauges) -> None:
    def status() -> tuple[int, dict]:
        done = gitmesh("status", "athens", "--repo", world.mesh, "--format=json")
        jsonschema.validate(
            json.loads(done.stdout), json.loads((asset("schemas") / "status.json").read_text())
        )
        return done.exit_code, json.loads(done.stdout)

    code, before = status()
    gauges.disk = 90
    after_timer(world, 0)
    code_after, after = status()
    (warning,) = after.pop("health-warnings")
    assert before.pop("health-warnings") == [] and (code_after, after) == (code, before)
    assert warning["key"].startswith("athens ") and mount_of(world.root("athens")) in warning["command"]
    pages = SiteRenderer(collect_snapshot(world.mesh, None))
    shown = {page: warning["text"] in pages.render(page).decode() for page in pages.paths}
    assert {page for page in shown if shown[page]} == {"index.html", "nodes/athens.html"}
    text = gitmesh("status", "--repo", world.mesh).stdout
    assert warning["text"] in text and warning["command"].partition("  #")[0] in text


def test_certificates_are_read_hourly_and_outlast_a_silent_edge(world: World, monkeypatch) -> None:
    """Reading is tested against Caddy with the adapter. `asked` has the limits on automatic names."""
    late = NodeWarning(WarningKind.AUTOMATIC_CERTIFICATE, "a.org", "caddy@delphi", "a@b.web", world.now + DAY)
    answers, asked = [[late], None, [], []], []
    monkeypatch.setattr(CaddyEdge, "inventory", lambda *_: Inventory())
    monkeypatch.setattr(
        edge_expiry, "expiring_certificates", lambda *given: asked.append(given[-1]) or answers.pop(0)
    )
    reported = []
    for seconds in (60, 60, 60, HEARTBEAT_SECONDS):
        world.pull("delphi", world.pass_time(seconds))
        reported.append(
            unverified_document(Report, world.files(report_ref("delphi"))["report.json"]).warnings
        )
    assert (reported, asked) == ([(late,), (late,), None, None], [None, {"a.org"}, {"a.org"}, None])
