"""If vault and mailbox are both restored, only nodes still have the newer secrets (S49)."""

from __future__ import annotations

import shutil

import pytest
from msgspec.structs import replace

from gitmesh.fsops import RootDir
from gitmesh.host.node.state import StateStore
from gitmesh.repo.yaml.edit import drop
from gitmesh.trust.secret import Secret
from tests.vault.test_restored import BACKUP, NEWER, bring_back, restore, store_of
from tests.vault.vaulted import stored
from tests.world import DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("S49")]
KEY = "gitea@athens.late"
REFS = (BACKUP, *(f"refs/gitmesh/sealed/{node}" for node in ("athens", "sparta")))


def pulls(world: World, *nodes: str) -> None:
    for _ in range(3):
        world.pass_time(60)
        for node in nodes or ("delphi", "athens", "sparta"):
            world.pull(node)


def deploy(world: World, why: str) -> None:
    world.commit_push(why)
    assert world.deploy(world.pass_time(60)).refusals == ()


def goes_by(world: World) -> list[bytes]:
    """Return the sealed copies of `KEY` that athens has accepted."""
    with RootDir(world.root("athens")) as root:
        return [blob for name, blob in (StateStore(root).accepted() or {}).items() if f"sealed/{KEY}" in name]


def complaint(world: World) -> str:
    return " ".join(each.message for each in world.pull("athens").failed if each.subject == "vault")


def forgets(world: World, *, unassigned: bool = False) -> str:
    """Deliver a new key to athens, restore the vault to before that, and return the lost key."""
    pulls(world)
    shutil.copytree(world.store(), world.folder / "old")
    then = {ref: world.files(ref) for ref in REFS}
    world.edit("modules/gitea/module.yaml", ["requires", "late"], {"module": "secret", "takes": "never"})
    env = ["containers", "gitea", "env", "LATE__FILE"]
    world.edit("modules/gitea/module.yaml", env, {"file": "${late:value}"})
    deploy(world, "a key")
    pulls(world)
    key, assigned = stored(world)[KEY], world.mesh / "assignments/athens/gitea.yaml"
    if unassigned:
        said = assigned.read_bytes()
        assigned.unlink()
        world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
        deploy(world, "gitea goes")
        pulls(world)
        assert not goes_by(world)
        assigned.write_bytes(said)
        (world.mesh / "mesh.yaml").write_bytes(drop((world.mesh / "mesh.yaml").read_bytes(), ["allow"]))
        deploy(world, "gitea comes again")
    restore(world, world.folder / "old")
    for ref, files in then.items():
        world.send(ref, files)
    world.pull("delphi")
    assert stored(world)[KEY] != key
    return key


def recovers(world: World) -> None:
    bring_back(world, world.files(BACKUP))
    pulls(world)


def test_no_later_number_makes_a_node_give_up_its_key(world: World) -> None:
    key = forgets(world)
    had = goes_by(world)
    assert KEY in complaint(world) and goes_by(world) == had
    # The vault misses the node's confirmation and issues higher versions.
    world.send("refs/gitmesh/confirms/athens", None)
    entries = store_of(world).read("athens")
    entries[KEY] = {"a": replace(entries[KEY]["a"], value=Secret(NEWER), version=2)}
    store_of(world).write("athens", entries)
    world.pull("delphi")
    bring_back(world, world.files(BACKUP))
    world.pull("delphi")
    assert KEY in complaint(world) and goes_by(world) == had
    world.pass_time(2 * 3600)
    pulls(world)
    assert stored(world)[KEY] == key and not complaint(world)


def test_a_node_decides_a_value_only_for_a_day_after_operators_said_so(world: World) -> None:
    key = forgets(world)
    bring_back(world, world.files(BACKUP))
    world.pull("delphi")
    world.pass_time(DAY)
    pulls(world)
    assert stored(world)[KEY] != key and "gitmesh vault recover" in complaint(world)
    said = world.refs("refs/gitmesh/confirms/athens")
    pulls(world)
    assert world.refs("refs/gitmesh/confirms/athens") == said, "the same is not pushed again"
    recovers(world)
    assert stored(world)[KEY] == key and not complaint(world)


def test_a_key_is_kept_for_data_whose_service_was_unassigned(world: World) -> None:
    key = forgets(world, unassigned=True)
    pulls(world)
    assert KEY in complaint(world) and not goes_by(world)
    recovers(world)
    assert stored(world)[KEY] == key and not complaint(world) and goes_by(world)


def test_old_confirms_in_a_restored_mailbox_are_said_to_end_by_themselves(world: World) -> None:
    world.pull("delphi")
    for seq in (4, 2):
        world.confirm("sparta", {}, seq=seq)
        remarks = world.pull("delphi").remarks
    assert [each for each in remarks if "4, which was seen before; this clears when sparta resends" in each]


def test_a_key_that_a_recovery_displaces_is_kept(world: World) -> None:
    """The backup's key may be the correct one if the node received another by mistake."""
    key = forgets(world)
    displaced = store_of(world).read("athens")[KEY]["a"].value
    recovers(world)
    assert stored(world)[KEY] == key
    assert store_of(world).read("athens")[KEY]["a"].replaced == (displaced,)
