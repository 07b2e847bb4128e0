"""`gitmesh status` while main awaits operator approval."""

from __future__ import annotations

import pytest

from tests.cli.commands.test_next_step_hints import DAY, clock, output_of
from tests.cli.commands.test_revocation import run, running, world
from tests.cli.commands.test_revocation_races import require_approvals
from tests.deploy.operators import ADA, BOB, approve, push_web_name, renew_root
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

__all__ = ["clock", "running", "world"]


@pytest.mark.rule("G10")
def test_overdue_timer_starts_at_last_signature(world: World) -> None:
    require_approvals(world)
    push_web_name(world)
    approve(world, ADA)
    world.pass_time(3600)
    approve(world, BOB)
    status = output_of(world, "status")
    assert "waiting  main is 1 commit ahead" in status and "0 more" not in status
    world.pass_time(600)
    assert "overdue  main is 1 commit ahead" in output_of(world, "status")


@pytest.mark.rule("G10")
def test_unsignable_approval_is_reported(world: World) -> None:
    require_approvals(world)
    push_web_name(world)
    world.now += 30 * DAY
    approve(world, ADA)
    world.now -= 30 * DAY
    status = output_of(world, "status")
    assert "failed   main " in status and "gitmesh approve --anew" in status and "clock" in status


@pytest.mark.rule("G14")
def test_unapproved_revocation_is_reported(world: World) -> None:
    require_approvals(world)
    run(world, "node", "revoke", "athens")
    world.commit_push()
    assert "athens is revoked on main, but its keys and passwords work until" in output_of(world, "status")
    approve(world, ADA, BOB)
    world.deploy()
    assert "keys and passwords work until" not in output_of(world, "status")


def test_undeployed_renewed_root_is_reported(world: World) -> None:
    require_approvals(world)
    world.now = world.trusted_root().expires + DAY
    renew_root(world)
    assert "root 3 is on main but is not deployed yet" in output_of(world, "status")
