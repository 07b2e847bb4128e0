"""Recovering the vault on another node preserves every secret (C9)."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from gitmesh.app.keys.first_keys import CONTROLLER_KEY, RECOVERY_KEY, ROOT_KEY
from gitmesh.cli.main import cli
from gitmesh.core.model.refusal import Code
from gitmesh.trust.keys import AgeKey, write_key
from gitmesh.vault.sops import SopsReadError
from gitmesh.vault.store import Store
from tests.vault.helpers import (
    OWN,
    SUPERUSER,
    read_with_sops,
    sealed_files,
    sealed_secret_ids,
    store_files,
    stored_values,
    unseal,
    versions,
)
from tests.vault.test_outdated_store import deliver_second_version, recover_backup, restore_store
from tests.vault.test_supplied_secrets import TOKEN, VALUE, supply_token
from tests.world import DATABASE, DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

BACKUP = "refs/gitmesh/backup"


def run_vault(*arguments: str) -> Result:
    return CliRunner().invoke(cli, ["vault", *arguments])


def lose_delphi(world: World) -> Path:
    """Wipe the vault's node, and return a folder with the keys that operators had saved."""
    safe = world.folder / "safe"
    safe.mkdir(mode=0o700)
    for key in (RECOVERY_KEY, ROOT_KEY, CONTROLLER_KEY):
        shutil.copy2(world.root("delphi") / key, safe / Path(key).name)
    shutil.rmtree(world.root("delphi"))
    controller = world.root("delphi") / CONTROLLER_KEY
    controller.parent.mkdir(parents=True, mode=0o700)
    shutil.copy2(safe / "deploy.key", controller)
    return safe


def break_glass(world: World, safe: Path, keys: dict[str, str], state: str = "revoked") -> None:
    """Move the vault to athens as in docs/how-to/recover-vault.md, and set delphi's `state` (B13)."""
    said = safe / "vault.json"
    said.write_text(json.dumps(keys))
    arguments = ["--node", "athens", "--public", str(said), "--key", str(safe / "root.key"), "--yes"]
    result = CliRunner().invoke(cli, ["trust", "vault", *arguments, "--repo", str(world.mesh)])
    assert result.exit_code == 0, result.output
    world.edit("nodes/delphi.yaml", ["state"], state)
    (world.mesh / "assignments/delphi/gitmesh-vault.yaml").unlink()
    world.write("assignments/athens/gitmesh-vault.yaml", "holds: [mesh-vault]\nfresh: true\n")
    world.commit_push("another vault")
    assert world.deploy(world.pass_time(DAY)).refusals == ()
    assert world.trusted_root().roles.vault.epoch == 2


def files_with(world: World, node: str, values: dict[str, str]) -> dict[Path, bytes]:
    """Return the node's files that contain any of the values, by file name."""
    encoded = [each.encode() for each in values.values()]
    found = {}
    for file in world.root(node).rglob("*"):
        if file.is_file() and any(each in file.read_bytes() for each in encoded):
            found[Path(file.name)] = file.read_bytes()
    return found


@pytest.mark.rule("S50", "B13", "G5")
def test_row_50_ordinary_commit_cannot_move_the_vault(world: World) -> None:
    world.pull("delphi")
    before = sealed_files(world)
    (world.mesh / "assignments/delphi/gitmesh-vault.yaml").unlink()
    world.write("assignments/athens/gitmesh-vault.yaml", "holds: [mesh-vault]\n")
    world.commit_push("the vault is to be on athens")
    found = world.deploy(world.pass_time(DAY)).refusals
    (refusal,) = [each for each in found if each.code is Code.SEAT_BREAK_GLASS]
    assert "gitmesh explain seat-break-glass" in [each.command for each in refusal.answers]
    world.pull("delphi")
    world.pull("athens")
    assert sealed_files(world) == before, "what was approved is renewed, and the vault runs where it did"
    assert not [*world.root("athens").rglob("_state.json")]


@pytest.mark.rule("C9", "B13")
@pytest.mark.parametrize("first", ["recover", "pull"])
@pytest.mark.system
def test_lost_vault_is_recovered_on_another_node(world: World, first: str) -> None:
    supply_token(world)
    world.pull("delphi")
    world.pull("sparta")
    world.confirm("sparta", {DATABASE: 1}, seq=9)
    for node in ("delphi", "athens", "delphi"):
        world.pull(node)
    values, numbers = stored_values(world), versions(world, "sparta") | versions(world, "athens")
    assert values[TOKEN] == VALUE and DATABASE in sealed_secret_ids(world, "athens")
    before = {node: files_with(world, node, values) for node in ("athens", "sparta")}
    assert all(before.values())

    safe, root = lose_delphi(world), str(world.root("athens"))
    arguments = ["recover", "--key", str(safe / "recovery.age"), "--root", root]
    keys = json.loads(run_vault("keys", "--root", root, "--format", "json").output)
    if first == "recover":
        result = run_vault(*arguments, "--repo", str(world.mesh))
        assert result.exit_code == 0, result.output
        assert f"{len(values)} secrets" in result.output and keys["sign"] in result.output
        assert not any(value in result.output for value in values.values())
        break_glass(world, safe, keys)
    else:
        break_glass(world, safe, keys)
        told = [each.message for each in world.pull("athens").failed if each.subject == "vault"]
        assert "gitmesh vault recover" in told[0], "an empty vault makes nothing anew"
        result = run_vault(*arguments, "--format", "json")
        assert json.loads(result.output)["in-root"] is True, result.output

    pulled = world.pull("athens")
    assert "the vault switched to the recovered store" in pulled.new
    assert not [each for each in pulled.failed if each.subject == "vault"]
    for node in ("sparta", "athens", "sparta", "athens"):
        assert world.pull(node).stale == ""
    assert set(sealed_files(world)) == {"athens", "sparta"}
    assert versions(world, "sparta") | versions(world, "athens") == numbers
    assert all(unseal(world, "athens", each) == values[each] for each in {*OWN, DATABASE})
    assert all(unseal(world, "sparta", each) == values[each] for each in (DATABASE, SUPERUSER))
    assert {node: files_with(world, node, values) for node in before} == before

    # The recovered vault generates new secrets and backs up its store.
    world.edit("modules/gitea/module.yaml", ["requires", "late"], {"module": "secret"})
    place = ["containers", "gitea", "env", "LATE__FILE"]
    world.edit("modules/gitea/module.yaml", place, {"file": "${late:value}"})
    world.commit_push("one secret more")
    world.deploy(world.pass_time(DAY))
    world.pull("athens")
    assert "gitea@athens.late" in sealed_secret_ids(world, "athens")
    (store,) = world.root("athens").glob("var/lib/mesh/gitmesh-vault/*")
    assert world.files(BACKUP)["store/athens.json"] == (store / "athens.json").read_bytes()
    assert not [*world.root("athens").glob("var/lib/gitmesh/recovered/*")]


@pytest.mark.rule("C9", "B13")
def test_a_vault_moves_to_another_machine_and_its_old_one_stays_a_node(world: World) -> None:
    for node in ("delphi", "sparta", "delphi"):
        world.pull(node)
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    values, numbers = stored_values(world), versions(world, "sparta") | versions(world, "athens")
    delphi, athens = world.root("delphi"), str(world.root("athens"))
    world.pull("athens")
    keys = json.loads(run_vault("keys", "--root", athens, "--format", "json").output)
    result = run_vault(
        "recover", "--key", str(delphi / RECOVERY_KEY), "--root", athens, "--repo", str(world.mesh)
    )
    assert result.exit_code == 0, result.output
    (world.folder / "safe").mkdir(mode=0o700)
    shutil.copy2(delphi / ROOT_KEY, world.folder / "safe/root.key")
    break_glass(world, world.folder / "safe", keys, state="active")
    assert "the vault switched to the recovered store" in world.pull("athens").new
    for node in ("delphi", "sparta", "athens"):
        pulled = world.pull(node)
        assert (pulled.stale, [each for each in pulled.failed if each.subject == "vault"]) == ("", [])
    assert versions(world, "sparta") | versions(world, "athens") == numbers
    assert unseal(world, "athens", DATABASE) == values[DATABASE]


@pytest.mark.rule("C9", "S49")
def test_row_49_new_vault_reissues_old_values_with_higher_versions(world: World) -> None:
    world.pull("delphi")
    saved, value = world.files(BACKUP), stored_values(world)[DATABASE]
    deliver_second_version(world)
    for node in ("sparta", "athens"):
        world.pull(node)
    world.send(BACKUP, saved)
    safe, root = lose_delphi(world), str(world.root("athens"))
    keys = json.loads(run_vault("keys", "--root", root, "--format", "json").output)
    result = run_vault(
        "recover", "--key", str(safe / "recovery.age"), "--root", root, "--repo", str(world.mesh)
    )
    assert result.exit_code == 0, result.output
    break_glass(world, safe, keys)
    # sparta saw version 2, so the backup's version 1 is reissued as version 3.
    assert "the vault switched to the recovered store" in world.pull("athens").new
    assert versions(world, "sparta") == {DATABASE: 3, SUPERUSER: 1}
    assert unseal(world, "sparta", DATABASE) == value
    pulled = world.pull("sparta")
    assert pulled.stale == "" and not [each for each in pulled.failed if each.subject == "vault"]
    world.confirm("sparta", {DATABASE: 3}, seq=99)
    world.pull("athens")
    assert unseal(world, "athens", DATABASE) == value


@pytest.mark.rule("C9")
def test_plain_sops_and_the_recovery_key_read_the_backup(world: World) -> None:
    world.pull("delphi")
    found: dict[str, str] = {}
    for node in ("athens", "sparta"):
        file = world.folder / f"{node}.json"
        file.write_bytes(world.files(BACKUP)[f"store/{node}.json"])
        found |= read_with_sops(world, file)
    assert found == stored_values(world)


@pytest.mark.rule("C9")
def test_recovered_store_opens_with_vault_and_recovery_keys(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.pull("delphi")
    values, safe = stored_values(world), lose_delphi(world)
    root = world.folder / "empty"
    monkeypatch.chdir(safe)  # use a relative key path, as the help does
    result = run_vault("recover", "--key", "recovery.age", "--repo", str(world.mesh), "--root", "../empty")
    assert result.exit_code == 0, result.output
    for key in (root / "etc/gitmesh/vault/age", safe / "recovery.age"):
        store = Store(root / "var/lib/gitmesh/recovered", key, ())
        kept = {each: slots for node in store.nodes() for each, slots in store.read(node).items()}
        assert {each: slots["a"].value.text() for each, slots in kept.items()} == values


@pytest.mark.rule("C9")
def test_previous_recovery_key_opens_an_older_backup(world: World) -> None:
    world.pull("delphi")
    values, safe = stored_values(world), lose_delphi(world)
    new, root = AgeKey.generate(), world.folder / "empty"
    write_key(safe / "new.age", new)
    old = world.trusted_root().recovery.age[0]
    words = ["trust", "recovery", "--add", new.public_text, "--remove", old, "--yes"]
    words += ["--key", str(safe / "root.key"), "--repo", str(world.mesh)]
    result = CliRunner().invoke(cli, words)
    assert result.exit_code == 0, result.output
    arguments = ["--repo", str(world.mesh), "--root", str(root)]
    assert (
        "not encrypted to this key" in run_vault("recover", "--key", str(safe / "new.age"), *arguments).output
    )
    result = run_vault("recover", "--key", str(safe / "recovery.age"), *arguments)
    assert result.exit_code == 0, result.output
    for key, reads in ((safe / "new.age", True), (safe / "recovery.age", False)):
        store = Store(root / "var/lib/gitmesh/recovered", key, ())
        if reads:
            kept = {each: slots for node in store.nodes() for each, slots in store.read(node).items()}
            assert {each: slots["a"].value.text() for each, slots in kept.items()} == values
        else:
            with pytest.raises(SopsReadError):
                store.read("athens")


WRONG = {
    "not a recovery key of trust root 1": "another key",
    "--repo is required": "no clone",
    "has no refs/gitmesh/backup": "no backup",
    "is not the file that the vault saved": "another store",
    "does not exist": "no key",
}


@pytest.mark.parametrize("message", WRONG)
def test_failed_recovery_reports_why_and_leaves_no_files(world: World, message: str) -> None:
    world.pull("delphi")
    key, root = world.root("delphi") / RECOVERY_KEY, world.folder / "empty"
    arguments = ["--repo", str(world.mesh)]
    match WRONG[message]:
        case "another key":
            key = world.folder / "other.age"
            write_key(key, AgeKey.generate())
        case "no clone":
            arguments = []
        case "no backup":
            world.send(BACKUP, None)
        case "another store":
            files = world.files(BACKUP)
            world.send(BACKUP, {**files, "store/athens.json": files["store/sparta.json"]})
        case _:
            key = world.folder / "nowhere.age"
    result = run_vault("recover", "--key", str(key), "--root", str(root), *arguments)
    assert result.exit_code in (1, 2) and message in result.output and "Traceback" not in result.output
    assert not [*root.glob("var/lib/gitmesh/recovered/*.json")]


@pytest.mark.rule("C9", "S49")
def test_a_newer_store_stays_and_one_that_is_replaced_is_set_aside(world: World) -> None:
    world.pull("delphi")
    old = world.files(BACKUP)
    before = deliver_second_version(world)
    values, newest = stored_values(world), world.files(BACKUP)
    root = world.root("delphi")
    arguments = ("recover", "--key", str(root / RECOVERY_KEY), "--root", str(root))

    world.send(BACKUP, old)  # the git host was restored
    result = run_vault(*arguments)
    assert (
        result.exit_code == 1
        and f"the store in {world.store()} was kept because it is newer" in result.output
    )
    world.pull("delphi")
    assert stored_values(world) == values and world.files(BACKUP) != old, "and it is saved again"

    # The recovered store is already outdated when the vault finds it.
    recover_backup(world, old)
    assert any("kept its store, which is newer" in each for each in world.pull("delphi").new)
    assert stored_values(world) == values

    world.send(BACKUP, newest)
    restore_store(world, before)
    lost = store_files(world)
    assert run_vault(*arguments).exit_code == 0
    (told,) = [each for each in world.pull("delphi").new if "switched to" in each]
    aside = Path(told.rpartition(" is in ")[2])
    assert stored_values(world) == values
    found = {each.name: each.read_bytes() for each in aside.iterdir()}
    assert found == {name: blob for name, blob in lost.items() if "/" not in name}


@pytest.mark.rule("C9", "C3")
def test_recovered_store_on_another_node_warns_until_removed(world: World) -> None:
    for node in ("delphi", "sparta"):
        world.pull(node)
    root, key = world.root("sparta"), str(world.root("delphi") / RECOVERY_KEY)
    result = run_vault("recover", "--key", key, "--root", str(root))
    where = root / "var/lib/gitmesh/recovered"
    first, fix, *_, last = result.output.splitlines()
    assert first.startswith("warning:") and "to sparta, although trust root 1 names delphi" in first
    assert where.is_dir()
    assert fix.endswith(f"sudo rm -r {where}") and last.endswith(f"sudo rm -r {where}")
    assert any(str(where) in each for each in world.pull("sparta").remarks)
    shutil.rmtree(where)
    assert not any(str(where) in each for each in world.pull("sparta").remarks)
