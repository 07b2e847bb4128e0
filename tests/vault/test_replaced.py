"""The vault retains and reports replaced values."""

from __future__ import annotations

import pytest

from gitmesh.trust.secret import Secret
from gitmesh.vault.store import StoredValue
from tests.vault.test_hashes import HASH, hashing, recovered
from tests.vault.test_witness import deploy
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

MODULE, KEY = "modules/gitea/module.yaml", "gitea@athens.key"


def newest(world: World, secret: str) -> StoredValue:
    return max(recovered(world).read("athens")[secret].values(), key=lambda each: each.version)


def noted(world: World) -> list[str]:
    """Pull twice on delphi, and return the secrets reported as having a new value."""
    world.pull("delphi")
    return [each.split()[0] for each in world.pull("delphi").remarks if "has a new value" in each]


@pytest.mark.rule("G8")
@pytest.mark.parametrize("at_once", [True, False])
def test_a_key_is_kept_when_its_module_stops_saying_that_it_is_one(world: World, at_once: bool) -> None:
    world.pull("delphi")
    world.edit(MODULE, ["requires", "key"], {"module": "secret", "takes": "start"})
    if not at_once:
        deploy(world, "it takes another")
        assert not noted(world)
    earlier: tuple[Secret, ...] = ()
    for generation in (1, 2):
        earlier = (newest(world, KEY).value, *earlier)
        world.write("rotations.yaml", f"{KEY}: {generation}\n")
        deploy(world, "rotated")
        assert noted(world) == [KEY]
        assert newest(world, KEY).replaced == earlier


@pytest.mark.rule("C2")
def test_a_hash_that_is_made_anew_is_no_other_value(world: World) -> None:
    world.edit(MODULE, ["requires", "database", "takes"], "first-start")
    hashing(world)
    world.pull("delphi")
    before = newest(world, HASH).value
    hashing(world, "sha512-crypt")
    assert not noted(world)
    assert newest(world, HASH).value != before and not newest(world, HASH).replaced
