"""Supplied secrets reach their readers unchanged, with increasing versions (C4)."""

from __future__ import annotations

import pytest

from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.secret import Secret
from gitmesh.trust.vault_index import INDEX
from gitmesh.vault.handed_secrets import seal_handed
from tests.vault.helpers import (
    OWN,
    deploy_handed,
    hand,
    sealed_files,
    unseal,
    usable_secret_ids,
    versions,
)
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

TOKEN = "gitea@athens.internal"
VALUE = "GMCANARYhanded0123456789012345678901234567"
NEWER = VALUE.replace("0", "9")


def supply_token(world: World, value: str = VALUE) -> bytes:
    """Supply and deploy gitea's internal token, and return the encrypted file."""
    requirement = {"module": "secret", "source": "operator"}
    world.edit("modules/gitea/module.yaml", ["requires", "internal"], requirement)
    blob = hand(world, TOKEN, value)
    deploy_handed(world, {TOKEN: blob})
    return blob


def sealed_values(world: World) -> dict[str, dict[str, bytes]]:
    """Leave out the indexes, which also confirm or reject each supplied file."""
    return {node: {**files, INDEX: b""} for node, files in sealed_files(world).items()}


def rejections(world: World) -> dict:
    index = sealed_files(world)["athens"][INDEX]
    return read_unverified(index, DocumentKind.VAULT_INDEX).payload.get("rejected", {})


@pytest.mark.rule("C4", "S51")
@pytest.mark.smoke
def test_row_51_each_supplied_value_gets_a_new_version(world: World) -> None:
    supply_token(world)
    world.pull("delphi")
    assert usable_secret_ids(world, "athens") == OWN
    assert (unseal(world, "athens", TOKEN), versions(world, "athens")[TOKEN]) == (VALUE, 1)
    before = sealed_values(world)
    deploy_handed(world, {TOKEN: hand(world, TOKEN, VALUE)})
    world.pull("delphi")
    assert sealed_values(world) == before, "encrypted anew it is no other value"
    deploy_handed(world, {TOKEN: hand(world, TOKEN, NEWER)})
    world.pull("delphi")
    assert (unseal(world, "athens", TOKEN), versions(world, "athens")[TOKEN]) == (NEWER, 2)
    world.pull("sparta")
    assert world.pull("athens").stale == ""


@pytest.mark.rule("C4", "G6", "S51")
def test_row_51_revert_does_not_restore_an_old_value(world: World) -> None:
    first = supply_token(world)
    world.pull("delphi")
    deploy_handed(world, {TOKEN: hand(world, TOKEN, NEWER)})
    world.pull("delphi")
    before = sealed_values(world)
    hand(world, TOKEN, "", first)
    deploy_handed(world, {TOKEN: first})
    (remark,) = [each for each in world.pull("delphi").remarks if each.startswith(f"{TOKEN}: ")]
    assert "older than the last accepted one" in remark and f"gitmesh hand {TOKEN}" in remark
    assert sealed_values(world) == before and unseal(world, "athens", TOKEN) == NEWER
    assert rejections(world).keys() == {TOKEN}
    # An old value is accepted if it is supplied again.
    deploy_handed(world, {TOKEN: hand(world, TOKEN, VALUE)})
    world.pull("delphi")
    assert (unseal(world, "athens", TOKEN), versions(world, "athens")[TOKEN]) == (VALUE, 3)
    assert not rejections(world)


def wrong_recipient(world: World) -> bytes:
    return seal_handed(TOKEN, Secret(NEWER), world.trusted_root().recovery.age)


def another_name(world: World) -> bytes:
    return seal_handed("relay", Secret(NEWER), [world.trusted_root().roles.vault.age])


def two_lines(world: World) -> bytes:
    return seal_handed(TOKEN, Secret(f"{NEWER}\n"), [world.trusted_root().roles.vault.age])


WRONG = {
    "is not on the deploy branch": None,
    "not encrypted to this key": wrong_recipient,
    "under a different name": another_name,
    "more than one line": two_lines,
}


@pytest.mark.rule("C4", "S51", "G9")
@pytest.mark.parametrize("said", [*WRONG, "does not match the approval"])
def test_row_51_invalid_supplied_file_blocks_only_its_secret(world: World, said: str) -> None:
    approved = supply_token(world)
    make = WRONG.get(said)
    if said in WRONG:
        blob = None if make is None else make(world)
        approved = approved if blob is None else blob
        hand(world, TOKEN, "", approved)
        deploy_handed(world, {TOKEN: blob})
    else:
        hand(world, TOKEN, NEWER)
        deploy_handed(world, {TOKEN: approved})
    pulled = world.pull("delphi")
    (remark,) = [each for each in pulled.remarks if each.startswith(f"{TOKEN}: handed/{TOKEN}.yaml: ")]
    assert said in remark and "GMCANARY" not in remark
    assert rejections(world)[TOKEN]["why"] in remark
    assert usable_secret_ids(world, "athens") == OWN - {TOKEN}
    # Once a valid file is accepted, a later invalid file does not remove the value.
    deploy_handed(world, {TOKEN: hand(world, TOKEN, VALUE)})
    world.pull("delphi")
    before = sealed_values(world)
    hand(world, TOKEN, NEWER)
    deploy_handed(world, {TOKEN: None})
    world.pull("delphi")
    assert sealed_values(world) == before and unseal(world, "athens", TOKEN) == VALUE


@pytest.mark.rule("C4", "G9")
def test_a_registrys_credential_reaches_the_nodes_that_pull_from_it(world: World) -> None:
    world.edit("mesh.yaml", ["registries"], {"docker.io": {"credential": "hub"}})
    for login in ("someone:GMCANARY-hub", "someone:GMCANARY-anew"):
        deploy_handed(world, {"hub": hand(world, "hub", login)})
        world.pull("delphi")
        for node in ("athens", "sparta", "delphi"):
            assert unseal(world, node, f"mesh@{node}.hub") == login
