"""An expired root blocks publishing until it is renewed (S14)."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.deploy import run
from gitmesh.trust.root import LIFETIME
from tests.deploy.operators import ADA, BOB, approve, governed, renew_root
from tests.world import DAY, NODES, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def settled(world: World) -> bool:
    """Pull on every node, and return whether all accept the current deploy."""
    return {each.stale for each in world.round().values()} == {""}


@pytest.fixture
def world(tmp_path: Path) -> World:
    """A deployed mesh whose root has expired."""
    world = World.begin(tmp_path)
    world.deploy()
    world.round()
    world.pass_time(LIFETIME)
    return world


@pytest.mark.rule("S14", "G5")
def test_under_an_expired_root_nothing_is_published_until_it_is_renewed(world: World) -> None:
    before = world.refs()
    for _ in range(2):
        done = world.deploy()
        assert done.held is not None and done.held.refused
        assert done.held.message.startswith("trust root 1 has expired")
        assert done.held.command == "gitmesh trust renew --key FILE"
        assert (done.seq, done.pushed) == (1, ()) and world.refs() == before
        world.pass_time(DAY)
    assert not settled(world), "nodes keep what runs, and say so"
    renew_root(world)
    assert (world.deploy().held, world.deploy().seq) == (None, 2)
    assert settled(world)


@pytest.mark.rule("S14")
def test_what_an_earlier_release_published_under_an_expired_root_is_forgiven(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as earlier:
        earlier.setattr(run, "_expired", lambda *_: False)
        assert world.deploy().seq == 2
    assert not settled(world)
    assert world.deploy().held is not None, "it stays where it is, and says what helps"
    renew_root(world)
    world.pass_time(DAY)
    assert world.deploy().seq == 3
    assert settled(world)


@pytest.mark.rule("S14", "F3")
@pytest.mark.parametrize("first", ["root", "approval"])
def test_root_and_approval_that_both_expired_are_renewed_in_any_order(tmp_path: Path, first: str) -> None:
    world = governed(tmp_path)
    world.round()
    world.pass_time(LIFETIME)
    steps = [lambda: renew_root(world), lambda: approve(world, ADA, BOB, renew=True)]
    for step in steps if first == "root" else reversed(steps):
        step()
        world.deploy()
        world.pass_time(DAY)
    assert world.deploy().seq > 2
    assert {node: each.stale for node, each in world.round().items()} == dict.fromkeys(NODES, "")
