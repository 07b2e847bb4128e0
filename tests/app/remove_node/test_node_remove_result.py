"""`gitmesh node remove` checks the result of all its stages in advance."""

from __future__ import annotations

import pytest

from gitmesh.app.edits.save_edits import write_changes
from gitmesh.app.remove_node.plan import _move_conflicts
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.roles.seats import CONTROLLER, GIT, take_seat
from gitmesh.app.workspace.checkout import open_mesh
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G8")]


def conflicts(world: World, old: str, new: str) -> list[str]:
    world.edit("nodes/sparta.yaml", ["public"], "sparta.example.org")
    world.commit_push()
    assert not world.deploy(world.pass_time(1)).refusals
    removal = Removal.of(open_mesh(world.mesh).fetched(), old, new)
    return list(_move_conflicts(removal, removal.with_services_moved()))


def test_node_with_every_role_has_no_conflict(world: World) -> None:
    for seat in (GIT, CONTROLLER):
        draft = take_seat(checkout := open_mesh(world.mesh), seat, "delphi")
        if seat == GIT:
            draft.put_each("place", {"repo": "/srv/old.git", "ssh": "/srv/ssh"})
        write_changes(checkout, checkout.differing(draft.after().files))
    assert not conflicts(world, "delphi", "sparta")


def test_provider_that_would_end_with_the_node_is_a_conflict(world: World) -> None:
    (world.mesh / "assignments/sparta/postgres.yaml").unlink()
    world.write("spreads/postgres.yaml", "module: postgres\nevery: true\n")
    world.edit("assignments/athens/gitea.yaml", ["pins", "database"], "postgres@sparta")
    assert any("postgres@sparta" in each for each in conflicts(world, "sparta", "delphi"))


@pytest.mark.rule("G18")
def test_stopped_service_is_no_conflict(world: World) -> None:
    world.edit("assignments/athens/gitea.yaml", ["stopped"], True)
    assert conflicts(world, "athens", "sparta") == []
