"""Nodes whose settings have the key `releases`, with which gitmesh before 0.8.0 upgraded itself."""

from __future__ import annotations

import pytest

from gitmesh.host.node.enrolment import unit_texts
from gitmesh.host.node.home import SERVICE, UNITS
from gitmesh.host.node.settings import SETTINGS_FILE, Settings, read_settings
from tests.cli.mesh_setup import gitmesh
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def test_pull_installs_no_release(world: World) -> None:
    root = world.root("athens")
    (root / SETTINGS_FILE).write_text(f"releases: {root}\nlast-lines: off\n")
    world.edit("mesh.yaml", ["gitmesh"], "9.0.0")
    world.commit_push()
    world.deploy()
    world.pull("delphi")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("time.time", lambda: float(world.now))
        done = gitmesh("pull", "--root", root)
    assert done.exit_code == 0 and "9.0.0" in done.stdout, done.output
    assert not (root / "opt/gitmesh").exists()
    assert read_settings(root) == Settings(last_lines="off")


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("releases: pip\nmetrics: off  # no exporter\n", "metrics: off  # no exporter\n"),
        ("# Upgrades\nreleases: /srv/gitmesh\n", None),
        ("releases: [\n", "releases: [\n"),
    ],
)
def test_timer_installation_removes_the_key(world: World, before: str, after: str | None) -> None:
    root = world.root("athens")
    settings, service = root / SETTINGS_FILE, root / UNITS / SERVICE
    settings.write_text(before)
    service.parent.mkdir(parents=True, exist_ok=True)
    service.write_text("[Service]\nExecStart=/opt/gitmesh/0.7.0/bin/gitmesh pull\n")
    assert gitmesh("enrol", "--timer", "--root", root).exit_code == 0
    assert (settings.read_text() if settings.exists() else None) == after
    assert service.read_text() == unit_texts()[SERVICE]
