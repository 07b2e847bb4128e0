"""Restoring the git host from a backup causes no false alarms."""

from __future__ import annotations

import json
import shutil

import pytest
from msgspec.structs import replace

from gitmesh.deploy.agenda import UnsignableError
from gitmesh.deploy.audit import audit
from gitmesh.deploy.remote_state import RESTORE_GAP
from tests.cli.commands.test_next_step_hints import DAY, clock, output_of
from tests.cli.commands.test_revocation import running, world
from tests.cli.commands.test_revocation_races import require_approvals
from tests.deploy.operators import (
    ADA,
    BOB,
    always_confirm,
    approve,
    deployed_approval,
    operator,
    push_web_name,
)
from tests.world import World, git

pytestmark = pytest.mark.system

__all__ = ["clock", "running", "world"]


@pytest.mark.rule("S8")
@pytest.mark.parametrize("backup", ["as it stood", "with an approval that waits", "and main says the same"])
def test_approval_after_restore_skips_used_numbers(world: World, backup: str) -> None:
    require_approvals(world)
    if backup == "with an approval that waits":
        push_web_name(world, "first.example.org")
        approve(world, ADA, BOB)
    shutil.copytree(world.bare, kept := world.folder / "backup.git")
    world.deploy()
    if backup != "and main says the same":
        push_web_name(world)
    approve(world, ADA, BOB, renew=backup == "and main says the same")
    world.deploy()
    world.pull("sparta")
    for lost in (world.bare, world.folder / "operators"):
        shutil.rmtree(lost)
    kept.rename(world.bare)
    git(world.mesh, "push", "origin", "main")
    cache = world.folder / "another.git"
    replace(world.controller(cache=cache), restored=True).deploy()
    world.pass_time(DAY)
    held = world.deploy(cache=cache).held
    assert held is not None and "approve main again" in held.message
    approve(world, ADA, BOB)
    assert world.deploy(cache=cache).held is None and deployed_approval(world).seq > RESTORE_GAP
    assert world.pull("sparta").stale == ""
    assert "no pending approvals" in output_of(world, "approve")


def restore_origin_backup(world: World) -> None:
    shutil.rmtree(world.bare)
    shutil.rmtree(world.folder / "operators", ignore_errors=True)
    shutil.copytree(world.folder / "backup.git", world.bare)


@pytest.mark.rule("S8")
def test_restoring_twice_reuses_no_number(world: World) -> None:
    shutil.copytree(world.bare, world.folder / "backup.git")
    for cache in ("one.git", "other.git"):
        restore_origin_backup(world)
        world.pass_time(3600)
        replace(world.controller(cache=world.folder / cache), restored=True).deploy()
        assert world.pull("sparta").stale == ""


@pytest.mark.rule("S8", "G1")
def test_operators_sign_rebuilt_record(world: World) -> None:
    require_approvals(world)
    shutil.copytree(world.bare, world.folder / "backup.git")
    base = git(world.mesh, "rev-parse", "HEAD").strip()
    for place in ("/srv/one", "/srv/two"):
        git(world.mesh, "checkout", base, "assignments")
        world.edit("assignments/sparta/postgres.yaml", ["place", "data"], place)
        if place == "/srv/one":
            world.edit("assignments/sparta/postgres.yaml", ["moved"], ["data"])
        world.commit_push()
        approve(world, ADA, BOB)
        world.deploy()
    before = json.loads(world.deployed()["record.json"])
    restore_origin_backup(world)
    # A protected main is restored through a pull request.
    tip = git(world.mesh, "rev-parse", "HEAD").strip()
    git(world.mesh, "reset", "--hard", base)
    git(world.mesh, "merge", "--no-ff", "-m", "main again", tip)
    git(world.mesh, "push", "origin", "main")
    cache = world.folder / "another.git"
    replace(world.controller(cache=cache), restored=True).deploy()
    with pytest.raises(UnsignableError, match="comes from a backup"):
        approve(world, ADA, renew=True)
    approve(world, ADA, BOB)
    assert world.deploy(cache=cache).held is None
    assert json.loads(world.deployed()["record.json"])["assignments"] == before["assignments"]
    assert audit(operator(world, ADA).origin).differs == ()


@pytest.mark.rule("G1")
def test_record_is_rebuilt_if_only_main_survives(world: World) -> None:
    world.use_manual_moves("postgres")
    require_approvals(world)
    world.edit("assignments/sparta/postgres.yaml", ["place", "data"], "/srv/one")
    world.commit_push()
    approve(world, ADA, BOB)
    world.deploy()
    before = json.loads(world.deployed()["record.json"])
    assert before["assignments"]["postgres@sparta"]["moving"], "an empty record would not know of it"
    for ref in world.refs().keys() - {"refs/heads/main"}:
        git(world.bare, "update-ref", "-d", ref)
    for each in (operator(world, ADA), operator(world, BOB)):
        replace(each, origin=replace(each.origin, restored=True)).approve(always_confirm)
    assert replace(world.controller(cache=world.folder / "another.git"), restored=True).deploy().held is None
    assert json.loads(world.deployed()["record.json"])["assignments"] == before["assignments"]
    assert audit(operator(world, ADA).origin).differs == ()
