"""The vault retains and reports replaced values."""

from __future__ import annotations

import pytest

from gitmesh.trust.secret import Secret
from gitmesh.vault.store import StoredValue
from tests.vault.test_hash_delivery import HASH, deploy_password_hash, open_store
from tests.vault.test_recovery_from_nodes import deploy
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

MODULE, KEY = "modules/gitea/module.yaml", "gitea@athens.key"


def newest(world: World, secret: str) -> StoredValue:
    return max(open_store(world).read("athens")[secret].values(), key=lambda each: each.version)


def reported_replacements(world: World) -> list[str]:
    """Pull twice on delphi, and return the secrets reported as having a new value."""
    world.pull("delphi")
    return [each.split()[0] for each in world.pull("delphi").remarks if "has a new value" in each]


@pytest.mark.rule("G8")
@pytest.mark.parametrize("at_once", [True, False])
def test_old_keys_are_kept_after_takes_never_is_removed(world: World, at_once: bool) -> None:
    world.pull("delphi")
    world.edit(MODULE, ["requires", "key"], {"module": "secret", "takes": "start"})
    if not at_once:
        deploy(world, "it takes another")
        assert not reported_replacements(world)
    earlier: tuple[Secret, ...] = ()
    for generation in (1, 2):
        earlier = (newest(world, KEY).value, *earlier)
        world.write("rotations.yaml", f"{KEY}: {generation}\n")
        deploy(world, "rotated")
        assert reported_replacements(world) == [KEY]
        assert newest(world, KEY).replaced == earlier


@pytest.mark.rule("C2")
def test_recomputed_hash_is_not_a_replacement(world: World) -> None:
    world.edit(MODULE, ["requires", "database", "takes"], "first-start")
    deploy_password_hash(world)
    world.pull("delphi")
    before = newest(world, HASH).value
    deploy_password_hash(world, "sha512-crypt")
    assert not reported_replacements(world)
    assert newest(world, HASH).value != before and not newest(world, HASH).replaced
