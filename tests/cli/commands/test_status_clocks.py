"""`gitmesh status` notices a node whose clock is wrong, and never takes its report for a fresh one."""

import time

import pytest

from gitmesh.app.status.mesh_status import collect_status
from tests.world import World

pytestmark = [
    pytest.mark.integration,
    pytest.mark.in_process_git,
    pytest.mark.rule("G10", "S7"),
    pytest.mark.usefixtures("checked_clocks"),
]
HOUR = 3600


@pytest.fixture
def world(tmp_path, monkeypatch):
    made = World.begin(tmp_path, int(time.time()))
    made.commit_push()
    made.deploy()
    made.pull("delphi")
    monkeypatch.setattr("time.time", lambda: float(made.now))
    return made


def nodes(world, offset=0):
    world.pass_time(offset)
    found = {each.node: each for each in collect_status(world.mesh, None).nodes}
    world.pass_time(-offset)
    return found


def test_dead_node_stays_silent_when_the_date_of_its_report_comes(world):
    world.pull("athens", world.now + 8 * HOUR)
    for hours in (6, 2):
        world.pull("delphi", world.pass_time(hours * HOUR))
        assert nodes(world)["athens"].silent and not nodes(world)["delphi"].silent
    world.pull("athens", world.pass_time(HOUR))
    assert not nodes(world)["athens"].silent


def test_wrong_local_clock_leaves_no_trace(world):
    assert nodes(world, -HOUR)["delphi"].silent
    assert not nodes(world)["delphi"].silent


@pytest.mark.parametrize(("lag", "is_noted"), [(60, False), (600, True)])
def test_report_that_predates_its_deployment_is_noted(world, lag, is_noted):
    world.pull("athens", world.now - lag)
    assert any("clock" in each for each in nodes(world)["athens"].notes) == is_noted
