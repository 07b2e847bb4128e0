"""Reports carry disk, memory and load figures, but are never sent because of them."""

from __future__ import annotations

import os
import subprocess

import pytest

from gitmesh.core.model.heartbeat import HEARTBEAT_SECONDS
from gitmesh.trust.document_bytes import unverified_document
from gitmesh.trust.documents import Report
from tests.host.settled_mesh import report_ref
from tests.world import World

pytestmark = pytest.mark.integration


def report_after_pull(world: World, seconds: int) -> Report:
    world.pull("delphi", world.pass_time(seconds))
    return unverified_document(Report, world.files(report_ref("delphi"))["report.json"])


def test_figures_agree_with_df_and_the_kernel(world: World) -> None:
    capacity = report_after_pull(world, HEARTBEAT_SECONDS).capacity
    command = ["df", "-m", "--output=used,avail,target", world.root("delphi")]
    *_, used, free, mount = subprocess.check_output(command, text=True).split()
    assert capacity.mount == mount
    assert capacity.disk.total_mib == pytest.approx(int(used) + int(free), rel=0.01)
    assert capacity.memory.total_mib == os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") >> 20
    assert 0 < capacity.memory.used_mib < capacity.memory.total_mib


def test_new_figures_wait_for_the_heartbeat(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    before = report_after_pull(world, HEARTBEAT_SECONDS)
    monkeypatch.setattr(os, "getloadavg", lambda: (0, 0, 123.45))
    assert report_after_pull(world, 1800) == before
    assert report_after_pull(world, 1800).capacity.load_hundredths == 12345
