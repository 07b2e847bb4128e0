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
from tests.cli.begun import gitmesh
from tests.vault.test_restored import BACKUP, bring_back
from tests.vault.test_store import Key, kept
from tests.vault.vaulted import OWN, SUPERUSER, Killed, given, killed_after, opened, stored, versions
from tests.world import ASSIGNMENTS, DATABASE, DAY, World, git

KEY = "gitea@athens.key"
AS = "as: gitea_athens\nmoved: {data: true}\n"


# --- With a full mesh ---


def assign(world: World, old: str | None, new: str | None, said: str = "") -> None:
    """Replace assignment `old` with `new`, each `node/module` or None, and deploy without pulling."""
    if old is not None:
        (world.mesh / f"assignments/{old}.yaml").unlink()
    if new is not None:
        world.write(f"assignments/{new}.yaml", said)
    deploy(world)


def deploy(world: World) -> None:
    world.commit_push("another mesh")
    done = world.deploy(world.pass_time(DAY))
    assert done.refusals == (), done.refusals


def readable(world: World, node: str, secrets: set[str]) -> dict[str, str]:
    return {each.rpartition(".")[2]: opened(world, node, each) for each in secrets}


@pytest.mark.integration
@pytest.mark.rule("G8")
def test_what_a_module_has_for_itself_moves_with_it_there_and_back(world: World) -> None:
    world.pull("delphi")
    values, there = readable(world, "athens", OWN), {each.replace("athens", "delphi") for each in OWN}
    assign(world, "athens/gitea", "delphi/gitea", AS + ASSIGNMENTS["athens/gitea"])
    world.pull("delphi")
    assert readable(world, "delphi", there) == values
    assert not OWN & given(world, "athens") and not OWN & stored(world).keys()
    assign(world, "delphi/gitea", "athens/gitea", "as: gitea_athens\n" + ASSIGNMENTS["athens/gitea"])
    world.pull("delphi")
    assert readable(world, "athens", OWN) == values
    assert not there & given(world, "delphi") and not there & stored(world).keys()


@pytest.mark.integration
@pytest.mark.rule("G8")
def test_whatever_a_renamed_node_has_keeps_its_secrets(world: World) -> None:
    world.pull("delphi")
    values = {id_.replace("athens", "attica"): value for id_, value in stored(world).items()}
    done = CliRunner().invoke(cli, ["node", "rename", "athens", "attica", "--repo", str(world.mesh)])
    assert done.exit_code == 0, done.output
    deploy(world)
    world.pull("delphi")
    assert stored(world) == values


@pytest.mark.integration
@pytest.mark.rule("G8")
def test_a_database_server_keeps_its_administrators_password_where_it_moves(world: World) -> None:
    world.pull("delphi")
    before = opened(world, "sparta", SUPERUSER)
    world.edit("assignments/athens/gitea.yaml", ["pins", "database"], "postgres@delphi")
    said = "as: postgres_sparta\nmoved: {data: true}\nholds: [mesh-store]\n"
    assign(world, "sparta/postgres", "delphi/postgres", said)
    world.pull("delphi")
    assert opened(world, "delphi", "postgres@delphi.superuser") == before


@pytest.mark.integration
@pytest.mark.rule("G8", "D5")
def test_what_comes_back_to_its_data_has_its_keys_and_no_login_of_before(world: World) -> None:
    world.pull("delphi")
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    values, login = readable(world, "athens", OWN), stored(world)[DATABASE]
    world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    assign(world, "athens/gitea", None)
    world.pull("delphi")
    assert login not in stored(world).values(), "a login that was retired is not kept"
    told = CliRunner().invoke(cli, ["vault", "status", "--root", str(world.root("delphi"))]).output
    assert "kept for orphaned data: gitea_athens.admin, gitea_athens.internal," in told
    shutil.rmtree(world.store())
    bring_back(world, world.files(BACKUP))
    (world.mesh / "mesh.yaml").write_bytes(drop((world.mesh / "mesh.yaml").read_bytes(), ["allow"]))
    assign(world, None, "athens/gitea", ASSIGNMENTS["athens/gitea"])
    world.pull("delphi")
    assert readable(world, "athens", OWN) == values
    assert DATABASE in versions(world, "sparta") and login not in stored_anywhere(world)


@pytest.mark.integration
@pytest.mark.rule("G8", "D7")
def test_a_key_is_replaced_only_where_a_commit_says_so(world: World) -> None:
    world.pull("delphi")
    before, module = stored(world)[KEY], world.mesh / "modules/gitea/module.yaml"
    text = module.read_text().replace("  key: ", "  signing: ").replace("${key:value}", "${signing:value}")
    module.write_text(text)
    world.commit_push("a catalogue's update")
    assert [each.code for each in world.deploy(world.pass_time(DAY)).refusals] == [Code.MOVE_UNSAID]
    module.write_text(text.replace("takes: never}", "takes: never, was: key}"))
    deploy(world)
    world.pull("delphi")
    signing = "gitea@athens.signing"
    assert opened(world, "athens", signing) == before
    git(world.mesh, "fetch", "-q")
    words = ["assign", "gitea", "athens", "--fresh", "signing", "--repo", str(world.mesh)]
    done = CliRunner().invoke(cli, words)
    assert done.exit_code == 0, done.output
    for _ in range(2):
        deploy(world)
        world.pull("delphi")
        assert versions(world, "athens")[signing] == 2, "once"
    assert opened(world, "athens", signing) != before


def stored_anywhere(world: World) -> set[str]:
    store = Store(world.store(), world.root("delphi") / "etc/gitmesh/vault/age", ())
    slots = [each for node in store.nodes() for each in store.read(node).values()]
    return {each.value.text() for held in slots for each in held.values()}


def has_purged(world: World, node: str, *ids: str) -> None:
    """Mark the orphans as purged by the node's provider, which does not run here, and pull."""
    with fsops.RootDir(world.root(node)) as root:
        StateStore(root).save_served(ServedConsumers(purged=ids))
    world.pull(node)


@pytest.mark.integration
@pytest.mark.rule("D5", "G8")
def test_a_key_goes_once_its_data_is_gone_and_stays_with_data_whose_purge_was_taken_back(
    world: World,
) -> None:
    world.pull("delphi")
    before = stored(world)[KEY]
    world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    assign(world, "athens/gitea", None)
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
    assert before in stored(world).values(), "nobody has removed anything yet"
    assert purge() == orphans, "the purge was taken back"
    assert before in stored(world).values()

    assert not purge(*orphans)
    directories = [id_ for id_, each in orphans.items() if each["kind"] == "directory"]
    world.pull("athens")
    assert purge(*orphans) == {} and before in stored(world).values(), "the database is still there"
    has_purged(world, "sparta", *(orphans.keys() - directories))
    assert purge() == {}, "all of it is gone"
    assert before not in stored(world).values()
    (world.mesh / "mesh.yaml").write_bytes(drop((world.mesh / "mesh.yaml").read_bytes(), ["allow"]))
    assign(world, None, "athens/gitea", ASSIGNMENTS["athens/gitea"])
    world.pull("delphi")
    assert opened(world, "athens", KEY) != before and versions(world, "athens")[KEY] == 2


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
            entries = {f"gitea@{node}.{name}": {"a": kept(value)} for name, value in values.items()}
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
            value = each.stands.current or each.stands.next
            slots = self.store.read(id_.partition("@")[2].partition(".")[0]).get(id_, {})
            assert value is not None and slots[value.slot].version == value.version
            found[id_] = slots[value.slot].value.text()
        return found


def mesh(**said: str | AssignmentRecord) -> Record:
    """Return a record with gitea on each node, given its identity or full entry."""
    return Record(
        {
            f"gitea@{node}": AssignmentRecord(as_) if isinstance(as_, str) else as_
            for node, as_ in said.items()
        }
    )


@pytest.mark.rule("G8")
def test_a_renamed_requirement_has_the_secret_of_its_first_name(tmp_path: Path) -> None:
    vault = Vault(tmp_path, athens=("one", {"key": "GMCANARY"}))
    renamed = AssignmentRecord("one", was={"signing": "key"})
    for _ in range(2):
        assert vault.follow(mesh(athens=renamed), "signing") == {"gitea@athens.signing": "GMCANARY"}
    assert vault.follow(mesh(athens="one"), "key") == {KEY: "GMCANARY"}, "and back"


@pytest.mark.rule("G8")
def test_a_requirement_that_has_a_value_of_its_own_by_now_keeps_that(tmp_path: Path) -> None:
    vault = Vault(tmp_path, athens=("one", {"signing": "GMCANARY newer"}))
    renamed = mesh(athens=AssignmentRecord("one", was={"signing": "key"}))
    for _ in range(2):
        assert vault.follow(renamed, "signing") == {"gitea@athens.signing": "GMCANARY newer"}


@pytest.mark.rule("G8", "S41")
def test_row_41_killed_at_any_write_each_has_its_own_whoever_takes_whose_place(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """While the vault is offline, two assignments swap nodes and a new one replaces one that moved."""
    said = {
        name: (name, {"key": f"GMCANARY {name}", "db": f"login {name}"}) for name in ("one", "two", "three")
    }
    vault = Vault(tmp_path, athens=said["one"], delphi=said["two"], sparta=said["three"])
    shutil.copytree(tmp_path / "store", tmp_path / "before")
    record = mesh(athens="two", delphi="one", thebes="three", sparta="four")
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
    vault.follow(mesh(delphi="one"), "key", logins=("db",))
    copies = {"o1": orphan("athens", "gitea@delphi"), "o2": orphan("delphi", "gitea@delphi")}
    vault.follow(replace(mesh(), orphans=copies))
    assert vault.store.read(ORPHANED).keys() == {"one.key"}, "and no login"
    vault.follow(replace(mesh(), orphans={"o1": copies["o1"]}, purging={"o2": copies["o2"]}))
    assert vault.store.read(ORPHANED).keys() == {"one.key"}
    vault.follow(replace(mesh(), purging={"o1": copies["o1"]}))
    assert vault.store.read(ORPHANED).keys() == {"one.key"}, "athens has not said that it is gone"
    vault.follow(replace(mesh(), purging={"o1": replace(copies["o1"], gone=True)}))
    assert not vault.store.read(ORPHANED) and not vault.state().orphans


@pytest.mark.rule("G8")
def test_data_that_is_taken_up_under_another_identity_has_its_keys(tmp_path: Path) -> None:
    """gitea moved to delphi and was unassigned. Reassigning it there gives it a new identity."""
    vault = Vault(tmp_path, athens=("one", {"key": "GMCANARY", "db": "login"}))
    vault.follow(mesh(delphi="one"), "key", logins=("db",))
    vault.follow(mesh())
    assert vault.follow(mesh(delphi="two"), "key", logins=("db",)) == {"gitea@delphi.key": "GMCANARY"}
    # A new assignment inherits nothing from one that moved away.
    assert vault.follow(mesh(delphi="new", thebes="two"), "key") == {"gitea@thebes.key": "GMCANARY"}


@pytest.mark.rule("G8", "D5")
def test_a_login_stays_that_lies_in_the_data_of_its_application(tmp_path: Path) -> None:
    vault = Vault(tmp_path, athens=("one", {"db": "login"}))
    state = vault.state()
    fixed = {id_: replace(each, fixed=True) for id_, each in state.secrets.items()}
    vault.store.write_state(replace(state, secrets=fixed).to_json())
    vault.follow(mesh())
    assert vault.follow(mesh(athens="one"), logins=("db",)) == {"gitea@athens.db": "login"}
    assert vault.state().secrets["gitea@athens.db"].phase is Phase.ENSURE, "its provider has removed it"


def before_identities(vault: Vault) -> None:
    """Write the state as gitmesh 0.1.0 does."""
    state = vault.state().to_json()
    for each in state["secrets"].values():
        as_ = each.pop("identity").partition(".")[0]
        if "by" in each:
            each["login"] = f"{as_}_a"
    vault.store.write_state(state)


@pytest.mark.rule("G8", "D5")
@pytest.mark.parametrize("as_", ["gitea_athens", "forge"], ids=["minted", "said"])
def test_a_state_without_identities_is_followed_by_names_and_logins(tmp_path: Path, as_: str) -> None:
    vault = Vault(tmp_path, athens=(as_, {"key": "GMCANARY", "db": "login"}))
    before_identities(vault)
    moved = {"gitea@delphi.key": "GMCANARY", "gitea@delphi.db": "login"}
    assert vault.follow(mesh(delphi=as_), "key", logins=("db",)) == moved


@pytest.mark.rule("G8")
def test_what_a_move_had_left_behind_before_identities_is_kept_apart(tmp_path: Path) -> None:
    """0.1.0 generated a second key after a move, but the data may need the first."""
    vault = Vault(
        tmp_path,
        athens=("gitea_athens", {"key": "GMCANARY first"}),
        delphi=("gitea_athens", {"key": "GMCANARY second"}),
    )
    before_identities(vault)
    assert vault.follow(mesh(delphi="gitea_athens"), "key") == {"gitea@delphi.key": "GMCANARY second"}
    assert vault.store.read(ORPHANED)[KEY]["a"].value.text() == "GMCANARY first"
    assert vault.follow(mesh(sparta="gitea_athens"), "key") == {"gitea@sparta.key": "GMCANARY second"}


@pytest.mark.integration
@pytest.mark.rule("G8")
def test_a_key_stays_with_the_rest_of_its_data_when_their_machine_is_renamed(world):
    world.pull("delphi")
    before = stored(world)[KEY]
    world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    assign(world, "athens/gitea", None)
    world.write("purges.yaml", "[o1]\n")
    deploy(world)
    world.pull("delphi")
    assert gitmesh("node", "rename", "athens", "corinth", "--repo", world.mesh).exit_code == 0
    deploy(world)
    world.pull("delphi")
    assert before in stored(world).values()
