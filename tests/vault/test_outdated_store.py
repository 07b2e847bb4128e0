"""The vault's store is lost or restored from an outdated backup (S49, C9)."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.deploy.remote_state import newest_root
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.yaml.edit import drop
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.secret import Secret
from gitmesh.trust.vault_index import INDEX
from gitmesh.vault.approved_secrets import vault_signers
from gitmesh.vault.backup import recover
from gitmesh.vault.handed_secrets import seal_handed
from gitmesh.vault.store import Store
from tests.vault.helpers import (
    OWN,
    SUPERUSER,
    sealed_files,
    sealed_secret_ids,
    store_files,
    stored_values,
    unseal,
    usable_secret_ids,
    versions,
)
from tests.world import DATABASE, DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

BACKUP = "refs/gitmesh/backup"
NEWER = "GMCANARY" + "n3wer" * 7


def without_index(files: dict[str, dict[str, bytes]]) -> dict[str, dict[str, bytes]]:
    return {
        node: {name: blob for name, blob in held.items() if name != INDEX} for node, held in files.items()
    }


def sealed_values(world: World) -> dict[str, dict[str, bytes]]:
    return without_index(sealed_files(world))


def open_store(world: World) -> Store:
    root = world.trusted_root()
    keys = world.root("delphi") / "etc/gitmesh/vault/age"
    return Store(world.store(), keys, (root.roles.vault.age, *root.recovery.age))


def deliver_second_version(world: World) -> Path:
    """Deliver version 2 of the database password, and return a copy of the store from before."""
    world.pull("delphi")
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    old = world.folder / "old-store"
    shutil.copytree(world.store(), old)
    store = open_store(world)
    entries = store.read("athens")
    entries[DATABASE] = {"a": replace(entries[DATABASE]["a"], value=Secret(NEWER), version=2)}
    store.write("athens", entries)
    world.pass_time(2 * DAY)
    world.pull("delphi")
    world.confirm("sparta", {DATABASE: 2}, seq=2)
    world.pull("delphi")
    assert versions(world, "athens")[DATABASE] == versions(world, "sparta")[DATABASE] == 2
    return old


def restore_store(world: World, old: Path) -> None:
    """Replace the store with an old copy, as a manual restore would."""
    place = world.store()
    shutil.rmtree(place)
    shutil.copytree(old, place)


def recover_backup(world: World, files: dict[str, bytes]) -> None:
    """Do the work of `gitmesh vault recover` on the vault's node."""
    main = open_tree(world.bare, "main").files
    trusted = newest_root(main)
    roots = {1: main["trust/1.root.json"]}
    root, role = world.root("delphi"), trusted.root
    recipients = (role.roles.vault.age, *role.recovery.age)
    own = root / "etc/gitmesh/vault/age"
    recovery = root / "etc/gitmesh/recovery.age"
    recover(
        files,
        role.mesh,
        vault_signers(roots, trusted),
        key_file=recovery,
        own=own,
        recipients=recipients,
        root_folder=root,
    )


@pytest.mark.rule("S49")
def test_row_49_outdated_store_reuses_no_version(world: World) -> None:
    old = deliver_second_version(world)
    before, backup = sealed_files(world), world.refs(BACKUP)
    restore_store(world, old)
    # Unrelated secrets are still generated.
    world.edit("modules/gitea/module.yaml", ["requires", "late"], {"module": "secret"})
    env = ["containers", "gitea", "env", "LATE__FILE"]
    world.edit("modules/gitea/module.yaml", env, {"file": "${late:value}"})
    world.commit_push("one secret more")
    assert world.deploy(world.pass_time(DAY)).refusals == ()
    pulled = world.pull("delphi")
    (remark,) = [each for each in pulled.remarks if each.startswith(f"{DATABASE}: ")]
    assert "version 2" in remark and "version 1" in remark
    assert "gitmesh vault recover" in remark
    assert usable_secret_ids(world, "athens") == {*OWN, DATABASE, "gitea@athens.late"}
    assert unseal(world, "athens", DATABASE) == NEWER, "what was sealed when the store had it stays"
    assert sealed_files(world)["sparta"] == before["sparta"]
    assert [each for each in pulled.failed if "newer than this store" in each.message] and world.refs(
        BACKUP
    ) == backup
    # The newest backup restores the lost version.
    recover_backup(world, world.files(BACKUP))
    pulled = world.pull("delphi")
    assert not [each for each in pulled.remarks if "vault recover" in each]
    assert stored_values(world)[DATABASE] == NEWER and versions(world, "athens")[DATABASE] == 2
    assert "gitea@athens.late" in stored_values(world) and world.refs(BACKUP) != backup


@pytest.mark.rule("S49")
def test_row_49_old_backup_is_reissued_with_a_higher_version(world: World) -> None:
    world.pull("delphi")
    saved = world.files(BACKUP)
    value = stored_values(world)[DATABASE]
    old = deliver_second_version(world)
    restore_store(world, old)
    world.send(BACKUP, None)
    world.pull("delphi")
    assert versions(world, "sparta")[DATABASE] == 2
    recover_backup(world, saved)
    world.pull("delphi")
    assert versions(world, "sparta")[DATABASE] == 3
    assert unseal(world, "sparta", DATABASE) == stored_values(world)[DATABASE] == value
    assert versions(world, "sparta")[SUPERUSER] == 1
    # Later claims by a node do not raise the version again.
    world.confirm("sparta", {DATABASE: 9}, seq=3)
    world.pull("delphi")
    assert max(versions(world, "athens").get(DATABASE, 0), versions(world, "sparta")[DATABASE]) == 3


@pytest.mark.rule("S49")
def test_row_49_confirmations_reveal_versions_that_the_mailbox_lost(world: World) -> None:
    old = deliver_second_version(world)
    restore_store(world, old)
    for ref in (BACKUP, "refs/gitmesh/sealed/athens", "refs/gitmesh/sealed/sparta"):
        world.send(ref, None)
    pulled = world.pull("delphi")
    assert [each for each in pulled.remarks if each.startswith("no secrets were sealed for sparta")]
    assert "sparta" not in sealed_files(world)
    assert sealed_secret_ids(world, "athens") >= OWN, "who has seen nothing newer goes on"


@pytest.mark.rule("S49", "C9")
def test_row_49_lost_store_regenerates_nothing(world: World) -> None:
    world.pull("delphi")
    before = sealed_files(world)
    values = stored_values(world)
    shutil.rmtree(world.store())
    pulled = world.pull("delphi")
    (failed,) = [each for each in pulled.failed if each.subject == "vault"]
    assert "gitmesh vault recover" in failed.message
    assert sealed_files(world) == before and not [*world.root("delphi").rglob("_state.json")]
    recover_backup(world, world.files(BACKUP))
    world.pull("delphi")
    assert (sealed_values(world), stored_values(world)) == (without_index(before), values)


@pytest.mark.rule("S3", "S49", "C9")
def test_row_03_nodes_accept_an_index_rebuilt_from_an_old_backup(world: World) -> None:
    world.pull("delphi")
    refs = (BACKUP, *(f"refs/gitmesh/sealed/{node}" for node in ("athens", "sparta")))
    then = {ref: world.files(ref) for ref in refs}
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    world.pull("athens")
    world.pull("sparta")
    world.pass_time(60)
    for ref, files in then.items():
        world.send(ref, files)
    shutil.rmtree(world.store())
    recover_backup(world, world.files(BACKUP))
    world.pull("delphi")
    for node in ("athens", "sparta"):
        pulled = world.pull(node)
        assert not [each for each in pulled.failed if each.subject == "vault"], pulled.failed
        assert pulled.stale == ""


@pytest.mark.rule("S49", "C9")
@pytest.mark.parametrize("lost", ["nothing", "the store", "the store and its last backup"])
def test_row_49_versions_continue_after_loss_and_reassignment(world: World, lost: str) -> None:
    world.pull("delphi")
    saved = world.files(BACKUP)
    deliver_second_version(world)
    content = (world.mesh / "assignments/athens/gitea.yaml").read_bytes()
    (world.mesh / "assignments/athens/gitea.yaml").unlink()
    world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    world.commit_push("gitea goes")
    assert world.deploy(world.pass_time(DAY)).refusals == ()
    for node in ("delphi", "sparta"):
        world.pull(node)
    assert DATABASE not in sealed_secret_ids(world, "sparta")
    if lost != "nothing":
        shutil.rmtree(world.store())
        recover_backup(world, world.files(BACKUP) if lost == "the store" else saved)
        world.pull("delphi")
    (world.mesh / "assignments/athens").mkdir(exist_ok=True)
    (world.mesh / "assignments/athens/gitea.yaml").write_bytes(content)
    (world.mesh / "mesh.yaml").write_bytes(drop((world.mesh / "mesh.yaml").read_bytes(), ["allow"]))
    world.commit_push("gitea comes again")
    assert world.deploy(world.pass_time(DAY)).refusals == ()
    world.pull("delphi")
    least = 3 if lost == "the store and its last backup" else 2
    assert versions(world, "sparta")[DATABASE] >= least
    pulled = world.pull("sparta")
    assert not [each for each in pulled.failed if each.subject == "vault"], pulled.failed


@pytest.mark.rule("C9")
def test_backup_mirrors_the_store(world: World) -> None:
    world.pull("delphi")
    first = world.files(BACKUP)
    held = {
        f"store/{name}": blob for name, blob in store_files(world).items() if not name.startswith("sealed/")
    }
    assert {name: blob for name, blob in first.items() if name != "backup.json"} == held
    assert b"value" in first["store/athens.json"], "the names of what it holds, and no value"
    world.pull("delphi")
    assert world.files(BACKUP) == first
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    assert world.files(BACKUP) != first
    world.send(BACKUP, None)
    world.pull("delphi")
    assert set(world.files(BACKUP)) == set(first)


@pytest.mark.rule("C9", "S52")
@pytest.mark.parametrize("said", ["a stranger's store", "a file less", "no list"])
def test_row_52_tampered_backup_is_rejected(world: World, said: str) -> None:
    world.pull("delphi")
    files = world.files(BACKUP)
    match said:
        case "a stranger's store":
            recipients = (world.trusted_root().roles.vault.age, *world.trusted_root().recovery.age)
            files["store/athens.json"] = seal_handed("athens", Secret("GMCANARY"), recipients)
        case "a file less":
            del files["store/sparta.json"]
        case _:
            del files["backup.json"]
    with pytest.raises(VerificationError):
        recover_backup(world, files)
    assert not [*world.root("delphi").glob("var/lib/gitmesh/recovered/*")]
