"""Supplied secrets are copied unchanged to the deploy branch if an approved slice names them."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.trust.documents import WHOLE_REF
from gitmesh.trust.errors import VerificationError, VerificationReason
from tests.vault.helpers import hand
from tests.world import DAY, NODES, World

pytestmark = pytest.mark.integration

TOKEN = "gitea@athens.internal"
PLACE = f"handed/{TOKEN}.yaml"


@pytest.fixture
def world(tmp_path: Path) -> World:
    """A deployed mesh in which an operator supplied gitea's token."""
    world = World.begin(tmp_path)
    requirement = {"module": "secret", "source": "operator"}
    world.edit("modules/gitea/module.yaml", ["requires", "internal"], requirement)
    hand(world, TOKEN, "GMCANARYhanded0123456789012345678901234567")
    hand(world, "unread", "GMCANARY-nobody-reads-this")
    world.commit_push("handed over")
    assert world.deploy().refusals == ()
    return world


def break_main(world: World) -> None:
    """Push a commit that does not resolve."""
    world.write("assignments/athens/gitea.yaml", "values: {}\n")
    world.commit_push("broken")


@pytest.mark.rule("C4")
def test_supplied_file_is_published_only_for_the_vault(world: World) -> None:
    deployed = world.deployed()
    assert [path for path in deployed if path.startswith("handed/")] == [PLACE]
    assert deployed[PLACE] == (world.mesh / PLACE).read_bytes()
    for node in NODES:
        assert all(
            path.startswith(("slice", "declaration")) for path in world.files(f"refs/gitmesh/node/{node}")
        )
    assert PLACE not in world.files("refs/gitmesh/fresh")


@pytest.mark.rule("C4", "G17")
def test_registry_credential_is_published(world: World) -> None:
    world.edit("mesh.yaml", ["registries"], {"docker.io": {"credential": "unread"}})
    world.commit_push()
    world.deploy()
    assert {path for path in world.deployed() if path.startswith("handed/")} == {PLACE, "handed/unread.yaml"}


@pytest.mark.rule("C4", "G5")
def test_renewal_keeps_the_supplied_file(world: World) -> None:
    held = world.deployed()[PLACE]
    break_main(world)
    hand(world, TOKEN, "GMCANARYanother012345678901234567890123456")
    world.commit_push()
    assert world.deploy(world.pass_time(DAY)).seq == 2
    assert world.deployed()[PLACE] == held


@pytest.mark.rule("S51", "F3")
def test_row_51_renewal_rejects_a_swapped_file_but_allows_none(world: World) -> None:
    deployed = world.deployed()
    other = hand(world, TOKEN, "GMCANARYanother012345678901234567890123456")
    break_main(world)
    world.send(WHOLE_REF, {**deployed, PLACE: other})
    with pytest.raises(VerificationError) as refused:
        world.deploy(world.pass_time(DAY))
    assert refused.value.why is VerificationReason.DIGEST and PLACE in refused.value.message
    world.send(WHOLE_REF, {path: blob for path, blob in deployed.items() if path != PLACE})
    assert world.deploy().seq == 2, "what was deployed before handed files were published has none"
    assert PLACE not in world.files(WHOLE_REF)
