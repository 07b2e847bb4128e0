"""Nodes follow a changed origin and mailbox, but only after they have used both."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.deploy.poll import poll_origin
from tests.world import NODES, World, git

pytestmark = pytest.mark.integration


def announce_move(world: World) -> tuple[Path, Path]:
    origin, mailbox = world.folder / "new.git", world.folder / "mailbox.git"
    world.edit("mesh.yaml", ["origin"], origin.as_uri())
    world.edit("mesh.yaml", ["mailbox"], mailbox.as_uri())
    world.commit_push()
    world.deploy()
    return origin, mailbox


def mirror(world: World, target: Path) -> None:
    git(world.folder, "init", "-q", "--bare", str(target))
    git(world.bare, "push", "-q", "--mirror", str(target))


def test_node_stays_until_origin_is_current_and_the_mailbox_is_writable(world: World) -> None:
    for name in ("new.git", "mailbox.git"):
        mirror(world, world.folder / name)
    origin, mailbox = announce_move(world)

    def stays() -> bool:
        reported = world.pull("athens", world.pass_time(60)).remotes
        return bool(reported and reported.problem) and world.installed("athens").origin == world.origin

    assert stays()  # the copy lacks the latest deploy
    mirror(world, origin)
    git(mailbox, "config", "receive.maxInputSize", "1")
    assert stays()
    git(mailbox, "config", "--unset", "receive.maxInputSize")
    world.bare.rename(world.folder / "gone.git")
    world.pull("athens")
    assert world.installed("athens").mailbox == mailbox.as_uri()
    assert not world.pull("athens").stale


@pytest.mark.parametrize("order", [NODES, NODES[::-1]], ids=["vault-first", "vault-last"])
@pytest.mark.system(except_for=["vault-last"])
def test_services_are_untouched_and_an_empty_mailbox_is_refilled(
    world: World, order: tuple[str, ...]
) -> None:
    origin, mailbox = announce_move(world)
    mirror(world, origin)
    git(world.folder, "init", "-q", "--bare", str(mailbox))
    for node in order:
        for result in (world.pull(node), world.pull(node)):
            assert result.runs
            assert not any(each.changed or each.removed or each.started for each in result.outcomes)
    refilled = git(mailbox, "for-each-ref", "--format=%(refname)").split()
    for kind in ("report", "sealed", "backup"):
        assert world.refs(f"refs/gitmesh/{kind}").keys() <= set(refilled)


def test_node_keeps_its_own_url_while_the_declared_one_is_unchanged(world: World) -> None:
    assert open_mesh(world.mesh).mesh.origin != world.origin
    assert world.pull("athens").remotes is None
    assert world.installed("athens").origin == world.origin


def test_plan_shows_a_new_origin_without_its_password(world: World) -> None:
    before = open_mesh(world.mesh).resolve()[0]
    world.edit("mesh.yaml", ["origin"], "https://ada:hunter2@git.example.org/mesh.git")
    (step,) = plan_mesh(before, open_mesh(world.mesh).resolve()[0]).everywhere
    assert step.subject == "origin" and "git.example.org" in str(step.why) and "hunter2" not in str(step.why)


def test_controller_polls_slow_down_until_origin_changes(world: World) -> None:
    cache = world.folder / "controller.git"

    def deploys(now: int) -> bool:
        if poll := poll_origin(cache, world.origin, None, now):
            poll.save(cache)
        return poll is not None

    assert [now for now in (0, 30, 9000, 9030, 9299, 9300) if deploys(now)] == [0, 30, 9000, 9300]
    world.commit_push()
    assert deploys(9301)
