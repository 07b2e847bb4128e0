"""With hooks and operator approval, pushing the last signature triggers the deploy."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.ci.launchers import install_hooks
from tests.ci.test_bare_repo import deploy_log, wait_until
from tests.deploy.operators import ADA, BOB, appoint_approvers, approve, deployed_approval
from tests.world import World


@pytest.fixture
def world(tmp_path: Path) -> World:
    """A mesh with operator approval whose origin has both hooks."""
    (tmp_path / "world").mkdir()
    world = World.begin(tmp_path / "world", now=int(time.time()))
    appoint_approvers(world)
    install_hooks(world, tmp_path)
    return world


@pytest.mark.integration
@pytest.mark.rule("F1", "F5")
def test_a_push_of_main_waits_and_the_last_signature_deploys(world: World) -> None:
    commit = world.commit_push("merged")
    wait_until(lambda: "waiting for operator approval" in deploy_log(world))
    assert not world.deployed()
    approve(world, ADA)
    wait_until(lambda: "needs 1 more" in deploy_log(world))
    assert not world.deployed()
    approve(world, BOB)
    wait_until(lambda: world.deployed())
    assert deployed_approval(world).source.commit == commit
    wait_until(lambda: "deploy 1: published for " in deploy_log(world))
    assert not (world.bare / "gitmesh/failed").exists()
