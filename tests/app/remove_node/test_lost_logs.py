"""Where `node remove --lost` and `recover` take each database from, and what the operator may choose."""

from __future__ import annotations

import time
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.edits.data_outcomes import DatabaseChoice, advance_steps, data_outcomes
from gitmesh.app.edits.lost_data import plan_lost_services
from gitmesh.app.edits.lost_logs import LostLogQuery, LostLogs, SavedLog, UnreadableLogError
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.recover import plan as recovery
from gitmesh.app.recover.journal import RecoveryPlan
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import HostDownError
from gitmesh.app.remove_node import lost_preview, lost_run
from gitmesh.app.remove_node.lost_plan import plan_loss, with_next_record
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.status.query import read_status
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.findings import dead_node_findings
from gitmesh.assess.hint import lost_node_command
from gitmesh.assess.report_summary import _trusted_conditions
from gitmesh.assess.watchlist import build_watchlist
from gitmesh.assess.what_if import losses_of
from gitmesh.cli.output import data_outcomes as offers
from gitmesh.core.model.backup import DAY, Point
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.transfer import LogSelection
from gitmesh.core.resolve.backups import borrowed_passwords
from gitmesh.vault.local_reveal import kept_passwords, value_in_use
from gitmesh.vault.mailbox import BACKUP
from tests.cli.commands.backup_setup import MODULE, URL, backup, declared, deploy, gitmesh
from tests.cli.json_output import validated_json
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G8")]
GITEA, SHOP, SERVER = "gitea@athens", "shop@delphi", "postgres@sparta"
SHOP_MODULE = f"""\
module: shop
requires:
  database: {{module: postgres-database}}
containers:
  app:
    image: docker.io/library/shop:1.0@sha256:{"a" * 64}
    files: {{/sql: '${{database:url}}'}}
"""
POINT = Point(generation=1, time=1_700_000_000, id="aaaaaaaa")
LOG = SavedLog(LogSelection("postgres_sparta", snapshot="bbbbbbbb"), POINT.time + 3600)
LATER = SavedLog(LogSelection("postgres_sparta", snapshot="cccccccc"), LOG.time + 60)
FILES = {"data", "config"}


def begin(folder):
    world = World.begin(folder, int(time.time()))
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.edit("nodes/sparta.yaml", ["public"], "sparta.example.org")
    world.write("modules/shop/module.yaml", SHOP_MODULE)
    world.write("assignments/delphi/shop.yaml", f"pins: {{database: {SERVER}}}\n")
    world.commit_push()
    assert not world.deploy().refusals
    backup(world, "enable", URL, "--wait=0")
    world.edit("mesh.yaml", ["backup", "continuous"], "7d")
    deploy(world)
    return world


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    return begin(tmp_path_factory.mktemp("logs"))


@pytest.fixture(scope="module")
def main(world):
    return open_mesh(world.mesh, "HEAD").fetched()


def services(checkout, *lost, point=POINT, read=lambda _: LOG):
    find_logs = partial(LostLogs(gone=lost, read=read).of_service, checkout)
    found = plan_lost_services(checkout, "delphi", lost, lambda _: point, is_intact=True, find_logs=find_logs)
    return {each.id: each for each in found}


def sources(service):
    return {name: each.source for each in data_outcomes(service, 0) for name in each.names}


def removal(checkout, old="sparta", new="delphi", *, read=lambda _: LOG, point=POINT, **options):
    find_logs = partial(LostLogs(gone=[old], read=read).of_service, checkout)
    plan = plan_loss(
        Removal.of(checkout, old, new, is_lost=True), lambda _: point, find_logs=find_logs, **options
    )
    assert not plan.refusals
    return plan


@pytest.mark.parametrize("point", [POINT, None])
def test_lost_server_is_replayed_from_one_snapshot_and_files_stay(main, point):
    read = Mock(side_effect=[LOG, LATER])
    plan = removal(main, read=read, point=point)
    read.assert_called_once_with(LostLogQuery(SERVER, "postgres_sparta", 1))
    transfers = plan.restored.resolve()[0].record.transfers.values()
    parts = {
        each.spec.assignment: [(part.name, part.source.log) for part in each.spec.parts] for each in transfers
    }
    assert parts == {id_: [("database", LOG.selection)] for id_ in (GITEA, SHOP)}
    assert not any(each.missing or each.has_later_database for each in plan.services)

    resumed = removal(plan.revoked, read=read, point=point)
    assert not resumed.needs_consent and resumed.restored.files == plan.restored.files


def test_only_a_replayed_database_with_unlogged_tables_gets_a_warning(main):
    log = replace(LOG, unlogged=("shop_delphi",))
    found = services(main, "sparta", read=lambda _: log)
    shop, gitea = (data_outcomes(found[each], 0)[:1] for each in (SHOP, GITEA))
    assert (shop[0].empties_unlogged, gitea[0].empties_unlogged) == (True, False)
    assert [len(list(offers.describe_outcomes(each))) for each in (shop, gitea)] == [2, 1]


def test_point_is_used_if_it_is_newer_than_the_log(main):
    gitea = services(main, "sparta", read=lambda _: replace(LOG, time=POINT.time - 1))[GITEA]
    assert sources(gitea) == {"database": "point", "data": "current", "config": "current"}


def test_whole_point_is_used_without_a_log(main):
    assert set(sources(services(main, "sparta", read=lambda _: None)[GITEA]).values()) == {"point"}


def test_lost_files_take_the_database_back_unless_the_operator_objects(main):
    found = services(main, "athens", "sparta")
    assert sources(found[SHOP]) == {"database": "log"}
    assert set(sources(found[GITEA]).values()) == {"point"} and found[GITEA].has_later_database
    database = data_outcomes(found[GITEA], 0)[0]
    assert database.expires == LOG.time + 7 * DAY
    assert (
        database.command
        == "gitmesh restore gitea@delphi --only database --at 2023-11-14T23:13:20Z --keep-images"
    )

    latest = found[GITEA].with_latest_database()
    assert sources(latest) == {"database": "log", "data": "point", "config": "point"}
    assert len([*advance_steps([*found.values()])]) == 1 and not [*advance_steps([latest])]


def test_database_returns_although_the_files_have_no_point(main):
    gitea = services(main, "athens", "sparta", point=None)[GITEA]
    assert sources(gitea) == {"database": "log"} and set(gitea.missing) == FILES


def test_log_of_the_empty_replacement_is_never_used(main):
    """The new node is lost too, before its restores have finished."""
    moved = with_next_record(removal(main, new="athens").restored)
    assert len(moved.record.backups["postgres_sparta"]) == 2
    shop = services(moved, "athens", read=lambda _: LATER)[SHOP]
    assert shop.logs["database"].selection == LOG.selection and shop.replayed

    finished = replace(moved, record=replace(moved.record, transfers={}))
    read = Mock(return_value=LATER)
    assert services(finished, "athens", read=read)[SHOP].logs["database"].time == LATER.time
    assert read.call_args.args[0].generation == 2


def test_unreadable_log_is_replaced_by_points_only_on_request(main):
    logs = partial(LostLogs, gone=["sparta"], read=Mock(side_effect=UnreadableLogError("damaged")))
    with pytest.raises(CommandError):
        logs().of_service(main, SHOP, POINT)
    assert logs(allows_fallback=True).of_service(main, SHOP, POINT) == {}


@pytest.mark.parametrize("keeps", [False, True])
def test_surviving_database_is_kept_on_request(main, keeps):
    plan = removal(main, "athens", "sparta", wants_latest=lambda _: keeps)
    resumed = removal(plan.revoked, "athens", "sparta")
    (transfer,) = resumed.restored.resolve()[0].record.transfers.values()
    assert {each.name for each in transfer.spec.parts} == (FILES if keeps else {*FILES, "database"})
    assert not resumed.needs_consent


def test_database_of_a_skipped_service_has_not_survived_on_the_empty_server(main, monkeypatch):
    files = {"assignments/sparta/shop.yaml": b"{}\n"}  # delphi has this name already
    start = with_next_record(main.with_files(files))
    first = removal(start)
    assert list(first.skipped) == ["shop@sparta"]
    monkeypatch.setattr(Removal, "at_start", lambda self: replace(self, checkout=start))
    (shop,) = removal(with_next_record(first.restored), new="athens").services
    assert sources(shop) == {"database": "log"} and shop.logs["database"].selection == LOG.selection


@pytest.mark.parametrize(("server", "subject"), [(SERVER, SHOP), ("other@sparta", "sparta")])
def test_failed_replay_counts_for_the_service_if_its_own_server_reports_it(main, server, subject):
    failure = Condition(SHOP, Reason.TRANSFER_FAILED, "is stuck", Severity.FAILED)
    (trusted,) = _trusted_conditions([failure], "sparta", [server], main.record, is_current=True)
    assert trusted.subject == subject


@pytest.fixture
def remove(world, monkeypatch):
    """Run the removal of a node that does not respond, and whose services have `POINT`."""
    monkeypatch.setattr(ShellStep, "run", Mock(side_effect=HostDownError("no answer", "timed out", "ssh")))
    monkeypatch.setattr(lost_run, "choose_point", lambda *_: POINT)
    return lambda old, *options: gitmesh(world, "node", "remove", old, "--to=delphi", "--lost", *options)


def test_plan_states_what_happens_to_a_surviving_database(remove):
    def database(*options):
        plan = validated_json("node-remove", remove("athens", "--dry-run", "--format=json", *options))["plan"]
        (loss,) = plan["losses"]
        return loss["has_later_database"], *(loss["data"][0][key] for key in ("survived", "source", "time"))

    assert database() == (True, True, "point", POINT.time)
    assert database("--latest-database=gitea") == (False, True, "current", 0)
    assert remove("athens", "--yes", "--latest-database=gittea").exit_code == 2


def test_log_that_the_vault_cannot_list_stops_the_removal(world, remove):
    commit = git(world.bare, "rev-parse", "main")
    refused = remove("sparta", "--yes")
    assert refused.exit_code == 1 and git(world.bare, "rev-parse", "main") == commit
    assert "gitmesh node remove sparta --to delphi --lost --allow-fallback" in refused.stderr


def test_unattended_removal_does_not_rewind_a_surviving_database(world, remove):
    commit = git(world.bare, "rev-parse", "main")
    for options in ([], ["--rewind-database=gittea"], ["--rewind-database=gitea", "--latest-database=gitea"]):
        refused = remove("athens", "--yes", *options)
        assert refused.exit_code == 2 and "--rewind-database" in refused.stderr
    assert git(world.bare, "rev-parse", "main") == commit


@pytest.mark.parametrize(("is_terminal", "yes"), [(True, False), (True, True), (False, False)])
def test_only_a_terminal_gets_the_offer(main, monkeypatch, is_terminal, yes):
    def accepted(latest=(), rewind=()):
        choice = offers.database_choice(latest, rewind, may_ask=not yes)
        return choice.accepted_offers([*services(main, "athens").values()])

    monkeypatch.setattr(offers, "is_interactive", lambda: is_terminal)
    monkeypatch.setattr("click.confirm", lambda *_, default, **__: default is None)
    assert not accepted(latest=["gitea"]) and not accepted(rewind=["gitea"])
    if is_terminal and not yes:
        assert accepted() == {GITEA}
    else:
        with pytest.raises(UsageError):
            accepted()


def test_recovery_saves_its_choice_and_its_snapshot(world, main, monkeypatch, tmp_path):
    def options(*names):
        return recovery.RecoverOptions(
            url=URL, host="root@new.invalid", keys=(), recovery_key=Path(), address="10.0.0.1",
            lost=["athens", "sparta"], folder=tmp_path, choice=DatabaseChoice(names),
        )  # fmt: skip

    def saved(*names):
        plan = recovery._plan(options(*names), main, reader, 0, ("new.invalid", "22"))
        plan.save(tmp_path)
        assert msgspec.convert(msgspec.to_builtins(plan), RecoveryPlan) == plan
        return {each.id: sources(each).get("database") for each in plan.services if each.databases}

    reader = Mock(points=lambda *_: iter([POINT]), last_log=lambda *_: LOG)
    monkeypatch.setattr(recovery, "is_gone", lambda *_: True)
    git(world.mesh, "update-ref", BACKUP, "HEAD")
    (tmp_path / ".git").mkdir()
    assert saved() == {GITEA: "point", SHOP: "log"}
    with pytest.raises(UsageError):
        recovery.find_unfinished(options("gitea"))
    assert saved("gitea") == {GITEA: "log", SHOP: "log"} and recovery.find_unfinished(options("gitea"))


def test_merged_server_lends_its_password_until_the_restores_end(tmp_path, monkeypatch):
    def vault():
        return world.root("delphi"), world.files("refs/gitmesh/node/delphi")

    def publish(checkout):
        for path in open_mesh(world.mesh).files.keys() - checkout.files.keys():
            (world.mesh / path).unlink()
        for path, blob in open_mesh(world.mesh).differing(checkout.files).items():
            world.write(path, blob.decode())
        deploy(world)
        world.pull("delphi")
        return open_mesh(world.mesh, "HEAD").fetched()

    monkeypatch.setattr("gitmesh.host.backup.job.BackupJob.due_times", lambda _: {})
    monkeypatch.setattr("gitmesh.host.pull.backups.removed_backup.RemovedBackup.due_times", lambda _: {})
    world = begin(tmp_path)
    world.write("assignments/athens/postgres.yaml", "{}\n")
    plan = removal(publish(open_mesh(world.mesh)), new="athens")
    password = value_in_use(*vault(), f"{SERVER}.mesh-backup-1")
    assert not any(log.expires for each in plan.services for log in each.logs.values())
    publish(plan.revoked)
    (borrowed,) = borrowed_passwords(publish(plan.restored).record)
    assert borrowed in declared(world, "athens").secrets and value_in_use(*vault(), borrowed) == password
    kept = kept_passwords(*vault(), "postgres_sparta")
    assert (kept.assignment, kept.passwords) == (SERVER, {1: password})

    for path in ("athens/gitea", "delphi/shop"):
        world.edit(f"assignments/{path}.yaml", ["restore"], {"point": POINT.id, "request": 2})
    publish(open_mesh(world.mesh))
    assert borrowed not in declared(world, "athens").secrets
    assert kept_passwords(*vault(), "postgres_sparta") == kept


@pytest.mark.parametrize(
    ("state", "to"),
    [("at-rest", "athens"), ("moving", "athens"), ("path-taken", "delphi"), ("has-servers", "athens")],
)
@pytest.mark.system(except_for=["at-rest-*"])
def test_what_if_status_and_the_alert_print_one_complete_repair(tmp_path, monkeypatch, state, to):
    world = begin(tmp_path)
    if state == "path-taken":
        world.write("modules/notes/module.yaml", MODULE)
        world.write("assignments/athens/notes.yaml", "place: {data: /var/lib/mesh/postgres/data}\n")
    if state == "moving":
        assert gitmesh(world, "move", "postgres", "delphi").exit_code == 0
    for node in ("athens", "delphi") if state == "has-servers" else ():
        world.write(f"assignments/{node}/postgres.yaml", "{}\n")
    deploy(world)
    world.pull("sparta")
    status = read_status(world.mesh, all_repairs=True).status  # an alert does not wait until it is silent
    (alert,) = dead_node_findings(
        build_watchlist(status, open_mesh(world.mesh).mesh, "delphi"), ["sparta"], "delphi"
    )
    later, repair = time.time() + 86400, lost_node_command("sparta", to)
    monkeypatch.setattr(time, "time", lambda: later)
    printed = (gitmesh(world, *words).output for words in (["what-if", "sparta"], ["status"]))
    assert [repair in each for each in (*printed, "\n".join(alert.commands))] == [True] * 3
    assert not removal(open_mesh(world.mesh).fetched(), new=to).skipped


def test_repair_avoids_a_silent_node(tmp_path, monkeypatch):
    world = begin(tmp_path)
    world.pull("athens")
    later = time.time() + 86400
    monkeypatch.setattr(time, "time", lambda: later)
    assert lost_node_command("sparta", "delphi") in gitmesh(world, "what-if", "sparta").output


@pytest.mark.parametrize(
    ("files", "to"), [(["athens/postgres"], "athens"), (["athens/shop", "sparta/shop"], None)]
)
def test_repair_names_only_a_node_that_can_take_every_service(main, files, to):
    after = with_next_record(main.with_files({f"assignments/{each}.yaml": b"{}\n" for each in files}))
    losses = losses_of(["sparta"], ["athens", "sparta"], after.record, (), mesh=after.mesh)
    assert losses["sparta"].repair == lost_node_command("sparta", to)


def test_consumers_of_a_skipped_server_are_named_with_it(main):
    start = with_next_record(main.with_files({"assignments/athens/postgres.yaml": b"environment: staging\n"}))
    plan = plan_loss(Removal(start, "sparta", "athens"), lambda _: POINT)
    assert SERVER in plan.skipped and lost_preview._without_providers(plan).keys() >= {GITEA, SHOP}
