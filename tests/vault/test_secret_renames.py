"""Secrets follow their application through moves and renames, until its data is purged."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.cli.main import cli
from gitmesh.core.model.record import AssignmentRecord, Orphan, Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.rotation import Phase
from gitmesh.host.node.consumers import ServedConsumers
from gitmesh.host.node.state import StateStore
from gitmesh.repo.yaml.edit import drop
from gitmesh.trust.vault_index import NextValue
from gitmesh.vault.secret_renames import follow_secret_renames
from gitmesh.vault.state import SecretState, VaultState
from gitmesh.vault.store import ORPHANED, Store
from tests.cli.mesh_setup import gitmesh
from tests.vault.helpers import (
    OWN,
    SUPERUSER,
    Killed,
    killed_after,
    sealed_secret_ids,
    stored_values,
    unseal,
    versions,
)
from tests.vault.test_outdated_store import BACKUP, recover_backup
from tests.vault.test_store import Key, stored_value
from tests.world import ASSIGNMENTS, DATABASE, DAY, World, git

KEY = "gitea@athens.key"
AS = "as: gitea_athens\nmoved: {data: true}\n"


# --- With a full mesh ---


def replace_assignment(world: World, old: str | None, new: str | None, said: str = "") -> None:
    """Replace assignment `old` with `new`, each `node/module` or None, and deploy without pulling."""
    if old is not None:
        (world.mesh / f"assignments/{old}.yaml").unlink()
    if new is not None:
        world.write(f"assignments/{new}.yaml", said)
    deploy(world)


def deploy(world: World) -> None:
    world.commit_push("another mesh")
    result = world.deploy(world.pass_time(DAY))
    assert result.refusals == (), result.refusals


def values_by_requirement(world: World, node: str, secrets: set[str]) -> dict[str, str]:
    return {each.rpartition(".")[2]: unseal(world, node, each) for each in secrets}


@pytest.mark.integration
@pytest.mark.rule("G8")
def test_own_secrets_follow_a_move_in_both_directions(world: World) -> None:
    world.pull("delphi")
    values, there = (
        values_by_requirement(world, "athens", OWN),
        {each.replace("athens", "delphi") for each in OWN},
    )
    replace_assignment(world, "athens/gitea", "delphi/gitea", AS + ASSIGNMENTS["athens/gitea"])
    world.pull("delphi")
    assert values_by_requirement(world, "delphi", there) == values
    assert not OWN & sealed_secret_ids(world, "athens") and not OWN & stored_values(world).keys()
    replace_assignment(
        world, "delphi/gitea", "athens/gitea", "as: gitea_athens\n" + ASSIGNMENTS["athens/gitea"]
    )
    world.pull("delphi")
    assert values_by_requirement(world, "athens", OWN) == values
    assert not there & sealed_secret_ids(world, "delphi") and not there & stored_values(world).keys()


@pytest.mark.integration
@pytest.mark.rule("G8")
def test_node_rename_keeps_all_secrets(world: World) -> None:
    world.pull("delphi")
    values = {id_.replace("athens", "attica"): value for id_, value in stored_values(world).items()}
    result = CliRunner().invoke(cli, ["node", "rename", "athens", "attica", "--repo", str(world.mesh)])
    assert result.exit_code == 0, result.output
    deploy(world)
    world.pull("delphi")
    assert stored_values(world) == values


@pytest.mark.integration
@pytest.mark.rule("G8")
def test_moved_server_keeps_its_administrator_password(world: World) -> None:
    world.pull("delphi")
    before = unseal(world, "sparta", SUPERUSER)
    world.edit("assignments/athens/gitea.yaml", ["pins", "database"], "postgres@delphi")
    said = "as: postgres_sparta\nmoved: {data: true}\nholds: [mesh-store]\n"
    replace_assignment(world, "sparta/postgres", "delphi/postgres", said)
    world.pull("delphi")
    assert unseal(world, "delphi", "postgres@delphi.superuser") == before


@pytest.mark.integration
@pytest.mark.rule("G8", "D5")
def test_reassigned_service_keeps_keys_but_gets_a_new_login(world: World) -> None:
    world.pull("delphi")
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    values, login = values_by_requirement(world, "athens", OWN), stored_values(world)[DATABASE]
    world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    replace_assignment(world, "athens/gitea", None)
    world.pull("delphi")
    assert login not in stored_values(world).values(), "a login that was retired is not kept"
    told = CliRunner().invoke(cli, ["vault", "status", "--root", str(world.root("delphi"))]).output
    assert "kept for orphaned data: gitea_athens.admin, gitea_athens.internal," in told
    shutil.rmtree(world.store())
    recover_backup(world, world.files(BACKUP))
    (world.mesh / "mesh.yaml").write_bytes(drop((world.mesh / "mesh.yaml").read_bytes(), ["allow"]))
    replace_assignment(world, None, "athens/gitea", ASSIGNMENTS["athens/gitea"])
    world.pull("delphi")
    assert values_by_requirement(world, "athens", OWN) == values
    assert DATABASE in versions(world, "sparta") and login not in all_slot_values(world)


@pytest.mark.integration
@pytest.mark.rule("G8", "D7")
def test_key_is_replaced_only_with_fresh(world: World) -> None:
    world.pull("delphi")
    before, module = stored_values(world)[KEY], world.mesh / "modules/gitea/module.yaml"
    text = module.read_text().replace("  key: ", "  signing: ").replace("${key:value}", "${signing:value}")
    module.write_text(text)
    world.commit_push("a catalogue's update")
    assert [each.code for each in world.deploy(world.pass_time(DAY)).refusals] == [Code.MOVE_UNSAID]
    module.write_text(text.replace("takes: never}", "takes: never, was: key}"))
    deploy(world)
    world.pull("delphi")
    signing = "gitea@athens.signing"
    assert unseal(world, "athens", signing) == before
    git(world.mesh, "fetch", "-q")
    words = ["assign", "gitea", "athens", "--fresh", "signing", "--repo", str(world.mesh)]
    result = CliRunner().invoke(cli, words)
    assert result.exit_code == 0, result.output
    for _ in range(2):
        deploy(world)
        world.pull("delphi")
        assert versions(world, "athens")[signing] == 2, "once"
    assert unseal(world, "athens", signing) != before


def all_slot_values(world: World) -> set[str]:
    store = Store(world.store(), world.root("delphi") / "etc/gitmesh/vault/age", ())
    slots = [each for node in store.nodes() for each in store.read(node).values()]
    return {each.value.text() for held in slots for each in held.values()}


def report_purged(world: World, node: str, *ids: str) -> None:
    """Mark the orphans as purged by the node's provider, which does not run here, and pull."""
    with fsops.RootDir(world.root(node)) as root:
        StateStore(root).save_served(ServedConsumers(purged=ids))
    world.pull(node)


@pytest.mark.integration
@pytest.mark.rule("D5", "G8")
def test_key_is_deleted_only_after_all_its_data_is_purged(
    world: World,
) -> None:
    world.pull("delphi")
    before = stored_values(world)[KEY]
    world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    replace_assignment(world, "athens/gitea", None)
    world.pull("delphi")
    orphans = json.loads(world.deployed()["record.json"])["orphans"]
    assert len(orphans) == 3, "two directories and a database"

    def purge(*ids: str) -> dict[str, object]:
        """Deploy these purges, pull only on the vault's node, and return the remaining orphans."""
        world.write("purges.yaml", f"[{', '.join(ids)}]\n")
        if not ids:
            (world.mesh / "purges.yaml").unlink()
        deploy(world)
        world.pull("delphi")
        return dict(json.loads(world.deployed()["record.json"]).get("orphans", {}))

    assert not purge(*orphans)
    assert before in stored_values(world).values(), "nobody has removed anything yet"
    assert purge() == orphans, "the purge was taken back"
    assert before in stored_values(world).values()

    assert not purge(*orphans)
    directories = [id_ for id_, each in orphans.items() if each["kind"] == "directory"]
    world.pull("athens")
    assert purge(*orphans) == {} and before in stored_values(world).values(), "the database is still there"
    report_purged(world, "sparta", *(orphans.keys() - directories))
    assert purge() == {}, "all of it is gone"
    assert before not in stored_values(world).values()
    (world.mesh / "mesh.yaml").write_bytes(drop((world.mesh / "mesh.yaml").read_bytes(), ["allow"]))
    replace_assignment(world, None, "athens/gitea", ASSIGNMENTS["athens/gitea"])
    world.pull("delphi")
    assert unseal(world, "athens", KEY) != before and versions(world, "athens")[KEY] == 2


# --- With only a store ---


class Vault:
    """A store of gitea secrets, built from `node=(identity, {requirement: value})`.

    Values that start with `login` are applied by a provider.
    """

    def __init__(self, folder: Path, **said: tuple[str, dict[str, str]]) -> None:
        key = Key(folder, "age")
        self.folder, self.store = folder, Store(folder / "store", key.file, [key.recipient])
        secrets = {}
        for node, its in said.items():
            as_, values = its
            entries = {f"gitea@{node}.{name}": {"a": stored_value(value)} for name, value in values.items()}
            self.store.write(node, entries)
            for name, value in values.items():
                by = "postgres@sparta" if value.startswith("login") else None
                secrets[f"gitea@{node}.{name}"] = SecretState(
                    1, Phase.CURRENT, current=NextValue("a", 1), by=by, identity=f"{as_}.{name}"
                )
        self.store.write_state(VaultState(secrets).to_json())

    def state(self) -> VaultState:
        return VaultState.from_json(self.store.read_state())

    def follow(self, record: Record, *names: str, logins: tuple[str, ...] = ()) -> dict[str, str]:
        """Follow renames for a record whose assignments have these secrets, and return the values."""
        secrets = {
            f"{id_}.{name}": SimpleNamespace(
                assignment=id_, applier="postgres@sparta" if name in logins else None
            )
            for id_ in record.assignments
            for name in (*names, *logins)
        }
        orders: Any = SimpleNamespace(secrets=secrets, record=record)
        follow_secret_renames(orders, self.store, self.state())
        return self.values()

    def values(self) -> dict[str, str]:
        """Return every secret's value, asserting that state and store agree on its version."""
        found = {}
        for id_, each in self.state().secrets.items():
            value = each.rotation_state.current or each.rotation_state.next
            slots = self.store.read(id_.partition("@")[2].partition(".")[0]).get(id_, {})
            assert value is not None and slots[value.slot].version == value.version
            found[id_] = slots[value.slot].value.text()
        return found


def gitea_record(**said: str | AssignmentRecord) -> Record:
    """Return a record with gitea on each node, given its identity or full entry."""
    return Record(
        {
            f"gitea@{node}": AssignmentRecord(as_) if isinstance(as_, str) else as_
            for node, as_ in said.items()
        },
    )


@pytest.mark.rule("G8")
def test_renamed_requirement_keeps_its_secret(tmp_path: Path) -> None:
    vault = Vault(tmp_path, athens=("one", {"key": "GMCANARY"}))
    renamed = AssignmentRecord("one", was={"signing": "key"})
    for _ in range(2):
        assert vault.follow(gitea_record(athens=renamed), "signing") == {"gitea@athens.signing": "GMCANARY"}
    assert vault.follow(gitea_record(athens="one"), "key") == {KEY: "GMCANARY"}, "and back"


@pytest.mark.rule("G8")
def test_late_rename_declaration_keeps_the_newer_value(tmp_path: Path) -> None:
    vault = Vault(tmp_path, athens=("one", {"signing": "GMCANARY newer"}))
    renamed = gitea_record(athens=AssignmentRecord("one", was={"signing": "key"}))
    for _ in range(2):
        assert vault.follow(renamed, "signing") == {"gitea@athens.signing": "GMCANARY newer"}


@pytest.mark.rule("G8", "S41")
def test_row_41_swapped_assignments_keep_secrets_after_any_crash(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """While the vault is offline, two assignments swap nodes and a new one replaces one that moved."""
    said = {
        name: (name, {"key": f"GMCANARY {name}", "db": f"login {name}"}) for name in ("one", "two", "three")
    }
    vault = Vault(tmp_path, athens=said["one"], delphi=said["two"], sparta=said["three"])
    shutil.copytree(tmp_path / "store", tmp_path / "before")
    record = gitea_record(athens="two", delphi="one", thebes="three", sparta="four")
    killed_at = 0
    while True:
        shutil.rmtree(tmp_path / "store")
        shutil.copytree(tmp_path / "before", tmp_path / "store")
        with killed_after(killed_at, monkeypatch):
            try:
                vault.follow(record, "key", logins=("db",))
            except Killed:
                killed_at += 1
            else:
                break
        assert vault.follow(record, "key", logins=("db",)) == {
            f"gitea@{node}.{name}": value
            for node, who in (("athens", "two"), ("delphi", "one"), ("thebes", "three"))
            for name, value in said[who][1].items()
        }
        assert not vault.state().orphans and not vault.store.read(ORPHANED)
    assert killed_at >= 6


def orphan(node: str, assignment: str) -> Orphan:
    return Orphan("directory", assignment, "data", node, "/var/lib/mesh/gitea/data")


@pytest.mark.rule("D5", "G8")
def test_keys_stay_as_long_as_any_copy_of_their_data(tmp_path: Path) -> None:
    """gitea moved from athens to delphi, where it is unassigned; its first directory is still on athens."""
    vault = Vault(tmp_path, athens=("one", {"key": "GMCANARY", "db": "login"}))
    vault.follow(gitea_record(delphi="one"), "key", logins=("db",))
    copies = {"o1": orphan("athens", "gitea@delphi"), "o2": orphan("delphi", "gitea@delphi")}
    vault.follow(replace(gitea_record(), orphans=copies))
    assert vault.store.read(ORPHANED).keys() == {"one.key"}, "and no login"
    vault.follow(replace(gitea_record(), orphans={"o1": copies["o1"]}, purging={"o2": copies["o2"]}))
    assert vault.store.read(ORPHANED).keys() == {"one.key"}
    vault.follow(replace(gitea_record(), purging={"o1": copies["o1"]}))
    assert vault.store.read(ORPHANED).keys() == {"one.key"}, "athens has not said that it is gone"
    vault.follow(replace(gitea_record(), purging={"o1": replace(copies["o1"], gone=True)}))
    assert not vault.store.read(ORPHANED) and not vault.state().orphans


@pytest.mark.rule("G8")
def test_data_reused_under_another_identity_keeps_its_keys(tmp_path: Path) -> None:
    """gitea moved to delphi and was unassigned. Reassigning it there gives it a new identity."""
    vault = Vault(tmp_path, athens=("one", {"key": "GMCANARY", "db": "login"}))
    vault.follow(gitea_record(delphi="one"), "key", logins=("db",))
    vault.follow(gitea_record())
    assert vault.follow(gitea_record(delphi="two"), "key", logins=("db",)) == {"gitea@delphi.key": "GMCANARY"}
    # A new assignment inherits nothing from one that moved away.
    assert vault.follow(gitea_record(delphi="new", thebes="two"), "key") == {"gitea@thebes.key": "GMCANARY"}


@pytest.mark.rule("G8", "D5")
def test_login_stored_in_application_data_is_kept(tmp_path: Path) -> None:
    vault = Vault(tmp_path, athens=("one", {"db": "login"}))
    state = vault.state()
    fixed = {id_: replace(each, fixed=True) for id_, each in state.secrets.items()}
    vault.store.write_state(replace(state, secrets=fixed).to_json())
    vault.follow(gitea_record())
    assert vault.follow(gitea_record(athens="one"), logins=("db",)) == {"gitea@athens.db": "login"}
    assert vault.state().secrets["gitea@athens.db"].phase is Phase.ENSURE, "its provider has removed it"


def remove_identities(vault: Vault) -> None:
    """Write the state as gitmesh 0.1.0 does."""
    state = vault.state().to_json()
    for each in state["secrets"].values():
        as_ = each.pop("identity").partition(".")[0]
        if "by" in each:
            each["login"] = f"{as_}_a"
    vault.store.write_state(state)


@pytest.mark.rule("G8", "D5")
@pytest.mark.parametrize("as_", ["gitea_athens", "forge"], ids=["minted", "said"])
def test_old_state_is_matched_by_names_and_logins(tmp_path: Path, as_: str) -> None:
    vault = Vault(tmp_path, athens=(as_, {"key": "GMCANARY", "db": "login"}))
    remove_identities(vault)
    moved = {"gitea@delphi.key": "GMCANARY", "gitea@delphi.db": "login"}
    assert vault.follow(gitea_record(delphi=as_), "key", logins=("db",)) == moved


@pytest.mark.rule("G8")
def test_key_left_by_an_old_move_is_kept_as_an_orphan(tmp_path: Path) -> None:
    """0.1.0 generated a second key after a move, but the data may need the first."""
    vault = Vault(
        tmp_path,
        athens=("gitea_athens", {"key": "GMCANARY first"}),
        delphi=("gitea_athens", {"key": "GMCANARY second"}),
    )
    remove_identities(vault)
    assert vault.follow(gitea_record(delphi="gitea_athens"), "key") == {"gitea@delphi.key": "GMCANARY second"}
    assert vault.store.read(ORPHANED)[KEY]["a"].value.text() == "GMCANARY first"
    assert vault.follow(gitea_record(sparta="gitea_athens"), "key") == {"gitea@sparta.key": "GMCANARY second"}


@pytest.mark.integration
@pytest.mark.rule("G8")
def test_orphaned_key_survives_a_node_rename(world):
    world.pull("delphi")
    before = stored_values(world)[KEY]
    world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    replace_assignment(world, "athens/gitea", None)
    world.write("purges.yaml", "[o1]\n")
    deploy(world)
    world.pull("delphi")
    assert gitmesh("node", "rename", "athens", "corinth", "--repo", world.mesh).exit_code == 0
    deploy(world)
    world.pull("delphi")
    assert before in stored_values(world).values()
