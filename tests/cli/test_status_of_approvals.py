"""`gitmesh status` while main awaits operator approval."""

from __future__ import annotations

import pytest

from tests.cli.test_overtaken import govern
from tests.cli.test_put_out import run, running, world
from tests.cli.test_way_on import DAY, clock, said
from tests.deploy.operators import ADA, BOB, approve, rename, renew_root
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

__all__ = ["clock", "running", "world"]


@pytest.mark.rule("G10")
def test_the_controller_is_awaited_from_the_last_signature(world: World) -> None:
    govern(world)
    rename(world)
    approve(world, ADA)
    world.pass_time(3600)
    approve(world, BOB)
    status = said(world, "status")
    assert "waiting  main is 1 commit ahead" in status and "0 more" not in status
    world.pass_time(600)
    assert "overdue  main is 1 commit ahead" in said(world, "status")


@pytest.mark.rule("G10")
def test_status_tells_of_an_approval_that_nobody_may_sign(world: World) -> None:
    govern(world)
    rename(world)
    world.now += 30 * DAY
    approve(world, ADA)
    world.now -= 30 * DAY
    status = said(world, "status")
    assert "failed   main " in status and "gitmesh approve --anew" in status and "clock" in status


@pytest.mark.rule("G14")
def test_status_tells_that_a_revoke_does_not_count_yet(world: World) -> None:
    govern(world)
    run(world, "node", "revoke", "athens")
    world.commit_push()
    assert "athens is revoked on main, but its keys and passwords work until" in said(world, "status")
    approve(world, ADA, BOB)
    world.deploy()
    assert "keys and passwords work until" not in said(world, "status")


def test_a_renewed_root_is_said_to_wait_for_a_deploy(world: World) -> None:
    govern(world)
    world.now = world.trusted_root().expires + DAY
    renew_root(world)
    assert "root 3 is on main but is not deployed yet" in said(world, "status")
