"""An expired root blocks publishing until it is renewed (S14)."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.deploy import run
from gitmesh.trust.root import LIFETIME
from tests.deploy.operators import ADA, BOB, approve, create_approved_world, renew_root
from tests.world import DAY, NODES, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def all_nodes_accept(world: World) -> bool:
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
        result = world.deploy()
        assert result.held is not None and result.held.refused
        assert result.held.message.startswith("trust root 1 has expired")
        assert result.held.command == "gitmesh trust renew --key FILE"
        assert (result.seq, result.pushed) == (1, ()) and world.refs() == before
        world.pass_time(DAY)
    assert not all_nodes_accept(world), "nodes keep what runs, and say so"
    renew_root(world)
    assert (world.deploy().held, world.deploy().seq) == (None, 2)
    assert all_nodes_accept(world)


@pytest.mark.rule("S14")
def test_renewal_recovers_from_a_deploy_under_an_expired_root(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as earlier:
        earlier.setattr(run, "_is_root_expired", lambda *_: False)
        assert world.deploy().seq == 2
    assert not all_nodes_accept(world)
    assert world.deploy().held is not None, "it stays where it is, and says what helps"
    renew_root(world)
    world.pass_time(DAY)
    assert world.deploy().seq == 3
    assert all_nodes_accept(world)


@pytest.mark.rule("S14", "F3")
@pytest.mark.parametrize("first", ["root", "approval"])
def test_expired_root_and_approval_renew_in_any_order(tmp_path: Path, first: str) -> None:
    world = create_approved_world(tmp_path)
    world.round()
    world.pass_time(LIFETIME)
    steps = [lambda: renew_root(world), lambda: approve(world, ADA, BOB, renew=True)]
    for step in steps if first == "root" else reversed(steps):
        step()
        world.deploy()
        world.pass_time(DAY)
    assert world.deploy().seq > 2
    assert {node: each.stale for node, each in world.round().items()} == dict.fromkeys(NODES, "")
