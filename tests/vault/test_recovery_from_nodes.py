"""If vault and mailbox are both restored, only nodes still have the newer secrets (S49)."""

from __future__ import annotations

import shutil

import pytest
from msgspec.structs import replace

from gitmesh.fsops import RootDir
from gitmesh.host.node.state import StateStore
from gitmesh.repo.yaml.edit import drop
from gitmesh.trust.secret import Secret
from tests.vault.helpers import stored_values
from tests.vault.test_outdated_store import BACKUP, NEWER, open_store, recover_backup, restore_store
from tests.world import DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("S49")]
KEY = "gitea@athens.late"
REFS = (BACKUP, *(f"refs/gitmesh/sealed/{node}" for node in ("athens", "sparta")))


def pull_rounds(world: World, *nodes: str) -> None:
    for _ in range(3):
        world.pass_time(60)
        for node in nodes or ("delphi", "athens", "sparta"):
            world.pull(node)


def deploy(world: World, why: str) -> None:
    world.commit_push(why)
    assert world.deploy(world.pass_time(60)).refusals == ()


def accepted_sealed_keys(world: World) -> list[bytes]:
    """Return the sealed copies of `KEY` that athens has accepted."""
    with RootDir(world.root("athens")) as root:
        return [blob for name, blob in (StateStore(root).accepted() or {}).items() if f"sealed/{KEY}" in name]


def vault_failures(world: World) -> str:
    return " ".join(each.message for each in world.pull("athens").failed if each.subject == "vault")


def lose_new_key(world: World, *, unassigned: bool = False) -> str:
    """Deliver a new key to athens, restore the vault to before that, and return the lost key."""
    pull_rounds(world)
    shutil.copytree(world.store(), world.folder / "old")
    then = {ref: world.files(ref) for ref in REFS}
    world.edit("modules/gitea/module.yaml", ["requires", "late"], {"module": "secret", "takes": "never"})
    env = ["containers", "gitea", "env", "LATE__FILE"]
    world.edit("modules/gitea/module.yaml", env, {"file": "${late:value}"})
    deploy(world, "a key")
    pull_rounds(world)
    key, assigned = stored_values(world)[KEY], world.mesh / "assignments/athens/gitea.yaml"
    if unassigned:
        content = assigned.read_bytes()
        assigned.unlink()
        world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
        deploy(world, "gitea goes")
        pull_rounds(world)
        assert not accepted_sealed_keys(world)
        assigned.write_bytes(content)
        (world.mesh / "mesh.yaml").write_bytes(drop((world.mesh / "mesh.yaml").read_bytes(), ["allow"]))
        deploy(world, "gitea comes again")
    restore_store(world, world.folder / "old")
    for ref, files in then.items():
        world.send(ref, files)
    world.pull("delphi")
    assert stored_values(world)[KEY] != key
    return key


def recover_and_pull(world: World) -> None:
    recover_backup(world, world.files(BACKUP))
    pull_rounds(world)


def test_node_keeps_its_key_despite_higher_versions(world: World) -> None:
    key = lose_new_key(world)
    had = accepted_sealed_keys(world)
    assert KEY in vault_failures(world) and accepted_sealed_keys(world) == had
    # The vault misses the node's confirmation and issues higher versions.
    world.send("refs/gitmesh/confirms/athens", None)
    entries = open_store(world).read("athens")
    entries[KEY] = {"a": replace(entries[KEY]["a"], value=Secret(NEWER), version=2)}
    open_store(world).write("athens", entries)
    world.pull("delphi")
    recover_backup(world, world.files(BACKUP))
    world.pull("delphi")
    assert KEY in vault_failures(world) and accepted_sealed_keys(world) == had
    world.pass_time(2 * 3600)
    pull_rounds(world)
    assert stored_values(world)[KEY] == key and not vault_failures(world)


def test_node_values_are_accepted_for_a_day_after_recovery(world: World) -> None:
    key = lose_new_key(world)
    recover_backup(world, world.files(BACKUP))
    world.pull("delphi")
    world.pass_time(DAY)
    pull_rounds(world)
    assert stored_values(world)[KEY] != key and "gitmesh vault recover" in vault_failures(world)
    content = world.refs("refs/gitmesh/confirms/athens")
    pull_rounds(world)
    assert world.refs("refs/gitmesh/confirms/athens") == content, "the same is not pushed again"
    recover_and_pull(world)
    assert stored_values(world)[KEY] == key and not vault_failures(world)


def test_a_key_is_kept_for_data_whose_service_was_unassigned(world: World) -> None:
    key = lose_new_key(world, unassigned=True)
    pull_rounds(world)
    assert KEY in vault_failures(world) and not accepted_sealed_keys(world)
    recover_and_pull(world)
    assert stored_values(world)[KEY] == key and not vault_failures(world) and accepted_sealed_keys(world)


def test_outdated_confirmations_are_reported_as_temporary(world: World) -> None:
    world.pull("delphi")
    for seq in (4, 2):
        world.confirm("sparta", {}, seq=seq)
        remarks = world.pull("delphi").remarks
    assert [each for each in remarks if "4, which was seen before; this clears when sparta resends" in each]


def test_a_key_that_a_recovery_displaces_is_kept(world: World) -> None:
    """The backup's key may be the correct one if the node received another by mistake."""
    key = lose_new_key(world)
    displaced = open_store(world).read("athens")[KEY]["a"].value
    recover_and_pull(world)
    assert stored_values(world)[KEY] == key
    assert open_store(world).read("athens")[KEY]["a"].replaced == (displaced,)
