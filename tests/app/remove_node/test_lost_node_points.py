"""Which restore point `gitmesh node remove --lost` uses if main already has a restore request."""

from __future__ import annotations

import time

import pytest
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.edits.assignment_draft import open_assignment
from gitmesh.app.edits.restore_request import put_restore_request
from gitmesh.app.remove_node.lost_plan import plan_loss
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.backup import Point
from tests.cli.commands.backup_setup import URL, backup, deploy
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G8")]
GITEA = "gitea@athens"
ALL_PARTS = ("data", "config", "database")
CONFIRMED = Point(generation=1, time=1_700_000_000, id="aaaaaaaa")
NEWER = Point(generation=1, time=1_700_003_600, id="bbbbbbbb")


@pytest.fixture(scope="module")
def main(tmp_path_factory):
    world = World.begin(tmp_path_factory.mktemp("lost"), int(time.time()))
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.edit("nodes/sparta.yaml", ["public"], "sparta.example.org")
    world.commit_push()
    assert not world.deploy().refusals
    backup(world, "enable", URL, "--wait=0")
    deploy(world)
    return open_mesh(world.mesh, "HEAD").fetched()


def plan(checkout, offered):
    return plan_loss(Removal.of(checkout, "athens", "sparta", is_lost=True), lambda _: offered)


def final_request(loss):
    assert not loss.refusals and not loss.skipped
    request = loss.restored.mesh.assignments["gitea@sparta"].restore
    return request and (request.point, request.generation, request.request, tuple(request.only))


def with_request(checkout, number, parts):
    draft, _ = open_assignment(checkout, GITEA)
    put_restore_request(draft, CONFIRMED, number, parts)
    return draft.after()


@pytest.mark.parametrize("offered", [NEWER, None], ids=["newer-point", "no-report"])
def test_resumed_removal_restores_the_confirmed_point(main, offered):
    resumed = plan(plan(main, CONFIRMED).revoked, offered)
    assert final_request(resumed) == (CONFIRMED.id, 1, 1, ALL_PARTS)
    assert not resumed.needs_consent


def test_resumed_removal_keeps_the_number_and_parts_of_a_pending_request(main):
    parts = ("data", "config")  # the database is on a surviving node
    revoked = with_request(plan(main, CONFIRMED).revoked, 4, parts)
    assert final_request(plan(revoked, NEWER)) == (CONFIRMED.id, 1, 4, parts)


def test_finished_restore_does_not_hide_newer_points(main):
    record = replace(main.record, restored={main.record.of(GITEA).as_: 4})
    restored = replace(with_request(main, 4, ["data"]), record=record)
    assert final_request(plan(restored, NEWER)) == (NEWER.id, 1, 5, ALL_PARTS)
