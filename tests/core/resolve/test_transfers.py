"""Automatic moves, upgrades and restores, from the commit to the receipt."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.assess.what_if import losses_of
from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.data.orphans import purge_warning
from gitmesh.core.data.receipts import receipt_of
from gitmesh.core.model.record import DataOrigin, PurgedResource, Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.transfer import Endpoint, Storage, TransferPhase, TransferProgress, replaced_paths
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.transfer_plan import transfer_steps
from gitmesh.core.resolve.backups import borrowed_passwords
from tests.core.commit_sequence import (
    MOVED,
    STORE,
    declared,
    resolve_next,
)
from tests.core.data.histories import BASE, NODES
from tests.core.resolve.support import APP
from tests.core.resolve.transfer_setup import (
    CLUSTER,
    DATA,
    MOVE,
    MOVE_SERVER,
    PIN,
    PLACE,
    SERVER,
    SETTINGS,
    START,
    UPGRADE,
    deploy,
    end,
    restore,
    revoke,
    transfers,
)


def orphans(record: Record) -> list[tuple[str, str]]:
    return [(each.node, each.where) for each in record.orphans.values()]


@pytest.fixture(scope="module")
def first() -> Record:
    return deploy(Record()).record


@pytest.mark.parametrize(
    ("change", "nodes", "old"),
    [
        (MOVE, NODES, ("athens", DATA)),
        (PLACE, ["athens"], ("athens", DATA)),
        (PIN, NODES, ("sparta", "postgres@sparta")),
    ],
)
def test_one_commit_declares_a_transfer_and_its_receipt_orphans_the_old_copy(first, change, nodes, old):
    started = deploy(first, change)
    (transfer,) = transfers(started.record)
    for node in NODES:
        assert declared(started, node).transfers == ({transfer.id: transfer} if node in nodes else {})
    spec = declared(started, transfer.leader).assignments[transfer.assignment]
    assert transfer.writer == "app@athens"
    assert not (spec.moving or spec.bring or spec.ran_as or spec.directories["data"].moving)
    assert not apply_confirmations(started.record, [f"{transfer.assignment}.database"]).orphans

    done = deploy(end(started.record, "done"), change).record
    assert not done.transfers and orphans(done) == [old]
    assert purge_warning(done, done.orphans["o1"]) is None
    assert declared(deploy(done, change, {"purges.yaml": "[o1]"}), old[0]).purging.keys() == {"o1"}
    (back,) = transfers(deploy(done).record)
    assert not back.undoes and back.parts[0].source == transfer.parts[0].target


def test_what_if_counts_the_source_until_the_receipt(first):
    loss = losses_of(["athens"], (), deploy(first, MOVE).record, ())["athens"]
    assert [each.requirement for each in loss.kept] == ["data"]


def test_consumers_hold_while_their_server_moves(first):
    (transfer,) = transfers(deploy(first, MOVE_SERVER).record, "postgres_sparta")
    assert transfer.holds == ("app@athens",) and transfer.nodes.keys() == {*NODES}


@pytest.mark.parametrize(
    "change",
    [
        {**MOVE, **revoke("athens")},
        {**MOVE, MOVED: SETTINGS + "moved: [data]\n"},
        {**MOVE, MOVED: SETTINGS + "fresh: [data]\n"},
        {APP: SETTINGS + f"place: {{data: {DATA}/inner}}\n"},
        {"assignments/delphi/vault.yaml": "holds: [mesh-vault]\nplace: {store: /srv/vault}\n"},
    ],
)
def test_manual_moves_declare_no_transfer(first, change):
    assert not deploy(first, change).record.transfers


@pytest.mark.parametrize("change", [MOVE, PLACE, PIN])
@pytest.mark.parametrize("outcome", ["done", "cancelled"])
def test_revert_before_the_receipt_cancels_and_reverses(first, change, outcome):
    reverted = deploy(deploy(first, change).record).record
    forward, back = transfers(reverted)
    assert forward.cancelled and back.undoes == forward.id and not back.cancelled
    assert end(reverted, outcome) == reverted and not reverted.orphans
    ended = deploy(end(reverted, outcome, outcome)).record
    entry, target = ended.of("app@athens"), forward.parts[0].target
    assert not (ended.transfers or entry.moving or entry.leaving or entry.ran_as)
    assert orphans(ended) == [(target.node, target.provider or target.location)]


@pytest.mark.parametrize(
    ("change", "then"),
    [
        (MOVE, {MOVED: None, "assignments/sparta/app.yaml": SETTINGS}),
        (MOVE, {MOVED: restore()}),
        (PLACE, PIN),
        (PIN, UPGRADE),
    ],
)
def test_conflicting_change_waits_for_the_receipt(first, change, then):
    record = deploy(first, change).record
    both = {path: text for path, text in {**change, **then}.items() if text is not None or path in BASE}
    assert resolve_next(record, START, both)[1] == {Code.TRANSFER_PENDING}
    assert deploy(end(record, "done"), both).record.transfers


def test_restore_during_its_servers_move_names_the_move(first):
    record = deploy(first, MOVE_SERVER).record
    restored = {**MOVE_SERVER, APP: restore().replace("@sparta", "@athens")}
    (refusal,) = resolve_next(record, START, restored)[0].refusals
    assert refusal.code is Code.TRANSFER_PENDING and "app@athens" not in refusal.message


@pytest.mark.parametrize(("outcome", "latest"), [("done", "delphi"), ("cancelled", "athens")])
def test_unassign_cancels_and_keeps_both_copies(first, outcome, latest):
    record = deploy(deploy(first, MOVE).record, {APP: None}).record
    assert transfers(record)[0].cancelled and orphans(record) == [("sparta", "postgres@sparta")]
    record = deploy(end(record, outcome), {APP: None}).record
    assert {("athens", DATA), ("delphi", DATA)} < {*orphans(record)}
    assert record.unassigned["app_athens"].moving == {"data": DataOrigin(latest, DATA)}


def test_revoked_source_cancels_and_leaves_a_manual_move(first):
    record = deploy(deploy(first, MOVE).record, MOVE, revoke("athens")).record
    (transfer,) = transfers(record)
    assert transfer.cancelled and "athens" not in transfer.nodes
    after = declared(deploy(end(record, "cancelled"), MOVE, revoke("athens")), "delphi")
    assert not after.transfers and after.assignments["app@delphi"].directories["data"].lost


def test_revert_with_a_revoked_target_needs_no_receipt(first):
    record = deploy(deploy(first, MOVE).record, revoke("delphi")).record
    assert not (record.transfers or record.of("app@athens").moving or record.of("app@athens").ran_as)


def test_revoked_follower_is_left_out(first):
    (transfer,) = transfers(deploy(deploy(first, MOVE).record, MOVE, revoke("sparta")).record)
    assert not transfer.cancelled and transfer.nodes.keys() == {"athens", "delphi"}


def test_moved_takes_over_from_a_transfer(first):
    manual = {**MOVE, MOVED: SETTINGS + "moved: [data]\n"}
    record = deploy(deploy(first, MOVE).record, manual).record
    assert transfers(record)[0].cancelled
    assert deploy(end(record, "cancelled"), manual).record.of("app@delphi").came["data"].node == "athens"


def test_major_upgrade_needs_only_the_image(first):
    started = deploy(first, UPGRADE)
    (transfer,) = transfers(started.record, "postgres_sparta")
    assert (
        transfer.parts[0].source == transfer.parts[0].target == Endpoint(Storage.CLUSTER, "sparta", CLUSTER)
    )
    assert declared(started, "sparta").assignments["postgres@sparta"].directories["data"].earlier == "17"
    done = end(started.record, "done,data=0", identity="postgres_sparta")
    (old,) = deploy(done, UPGRADE).record.orphans.values()
    assert (old.where, old.versions) == (replaced_paths(CLUSTER, transfer.id)[0], {"postgres": "17"})


@pytest.mark.parametrize(("outcome", "codes"), [("cancelled", set()), ("done", {Code.UPGRADE_UNSAID})])
def test_reverted_upgrade_is_refused_if_it_completed(first, outcome, codes):
    record = deploy(deploy(first, UPGRADE).record).record
    assert [each.cancelled for each in transfers(record, "postgres_sparta")] == [True]
    assert resolve_next(end(record, outcome, identity="postgres_sparta"), START)[1] == codes


def test_restore_request_is_consumed_once(first):
    started = deploy(first, {APP: restore()})
    (transfer,) = declared(started, "sparta").transfers.values()
    assert [each.name for each in transfer.parts] == ["data", "database"]
    assert transfer.parts[1].source == Endpoint(Storage.POINT, "athens", "4f2a9c1e", generation=1)
    inside = replaced_paths(DATA, transfer.id)[1]
    progress = {
        "athens": TransferProgress(phase=TransferPhase.DONE, kept={"data": inside}),
        "sparta": TransferProgress(kept={"database": "app_athens_until_17"}),
    }
    record = apply_confirmations(started.record, [receipt_of(transfer, progress)])
    assert (record.orphans["o1"].where, record.orphans["o2"].as_) == (inside, "app_athens_until_17")
    assert purge_warning(record, record.orphans["o1"]) is None
    for settings in (restore(), SETTINGS, None, restore()):
        record = deploy(record, {APP: settings}).record
        assert not record.transfers
    assert deploy(record, {APP: restore(2)}).record.transfers.keys() == {"app_athens-r2"}


LOG = "server: postgres_sparta, until: '2027-01-31T18:04:59Z'"


def replay(log=LOG, *, name="database", more="", backup="continuous: 7d, "):
    request = f"restore: {{request: 1, logs: {{{name}: {{{log}}}}}, {more}}}\n"
    settings = {"mesh.yaml": START["mesh.yaml"].replace("{url", f"{{{backup}url")}
    return resolve_next(deploy(Record(), settings).record, START, settings, {APP: SETTINGS + request})


@pytest.mark.parametrize(("more", "readers"), [("", ["sparta"]), ("point: 4f2a9c1e", ["athens", "sparta"])])
def test_only_the_servers_node_reads_its_log(more, readers):
    started, refusals = replay(more=more)
    (transfer,) = declared(started, "sparta").transfers.values()
    assert not refusals and [each.source.node for each in transfer.parts] == readers
    assert [each.name for each in transfer.parts if each.source.log] == ["database"]
    steps = {each.subject: each.why for each in transfer_steps(Record(), started)}
    assert "2027-01-31T18:04:59Z" in steps["app@athens.database"][0]


@pytest.mark.parametrize(
    "request_",
    [
        {"log": "server: postgres_sparta"},
        {"log": LOG.replace("01-31", "02-31")},
        {"log": LOG + ", generation: 2"},
        {"log": LOG.replace("postgres_sparta", "app_athens")},
        {"log": LOG + ", database: neighbour_athens"},
        {"backup": ""},
        {"name": "data"},
        {"more": "only: [data, database]"},
        {"more": "point: 4f2a9c1e, only: [data]"},
    ],
)
def test_a_replay_that_no_node_could_do_is_refused(request_):
    assert replay(**request_)[1] == {Code.RESTORE_REFUSED}


def test_the_plan_names_the_database_that_a_replay_reads():
    started, refusals = replay(LOG + ", database: app_athens")
    (step,) = transfer_steps(Record(), started)
    assert not refusals and "app_athens" in step.why[-1]


LEFT_BEHIND = LOG + ", database: app_athens"


def after_a_move(log=LEFT_BEHIND, *, more=""):
    """Return the record after the database has left sparta, and the files that then request its log."""
    mesh = START["mesh.yaml"].replace("{url", "{continuous: 7d, url")
    moved = {"mesh.yaml": mesh, **PIN}
    record = deploy(deploy(Record(), {"mesh.yaml": mesh}).record, moved).record
    request = f"restore: {{request: 1, logs: {{database: {{{log}}}}}, {more}}}\n"
    return deploy(end(record, "done"), moved).record, {**moved, APP: PIN[APP] + request}


def test_a_former_servers_log_stays_on_its_node():
    record, files = after_a_move()
    started = deploy(record, files).record
    (part,) = transfers(started)[0].parts
    assert part.source.node == "sparta" != part.target.node and not borrowed_passwords(started)
    assert Code.TRANSFER_PENDING in resolve_next(started, START, files, {SERVER: None})[1]


@pytest.mark.parametrize(
    "request_",
    [{"log": LOG}, {"log": LOG + ", database: neighbour"}, {"more": "point: 4f2a9c1e"}],
)
def test_a_former_servers_log_is_refused_for_other_databases_and_with_a_point(request_):
    record, files = after_a_move(**request_)
    assert resolve_next(record, START, files)[1] == {Code.RESTORE_REFUSED}


@pytest.mark.parametrize(
    ("purged", "refusals"),
    [
        ((), {Code.RESTORE_REFUSED}),
        (("app_athens",), set()),
        (("other",), {Code.RESTORE_REFUSED}),
        (("app_athens", "other"), {Code.RESTORE_REFUSED}),
    ],
)
def test_a_former_server_must_have_had_that_database_for_this_service_alone(purged, refusals):
    record, files = after_a_move()
    owners = tuple(PurgedResource("sql", each, f"{each}@athens.database", "app_athens") for each in purged)
    record = replace(record, orphans={}, purged={"postgres_sparta": owners})
    assert resolve_next(record, START, files)[1] == refusals


def test_receipt_needs_the_leader_and_ignores_foreign_names(first):
    (transfer,) = transfers(deploy(first, {APP: restore()}).record)
    done = TransferProgress(
        phase=TransferPhase.DONE, kept={"data": "/srv/other", "database": "other_until_1"}
    )
    assert (
        receipt_of(transfer, {"athens": TransferProgress(phase=TransferPhase.ABORTED), "sparta": done})
        is None
    )
    assert receipt_of(transfer, {"athens": done, "sparta": done}) == "app_athens-r1:done"


def test_open_restore_is_superseded_or_withdrawn(first):
    record = deploy(first, {APP: restore()}).record
    assert deploy(record, {APP: restore(2)}).record.transfers.keys() == {"app_athens-r2"}
    assert transfers(deploy(record).record)[0].cancelled


def test_restore_replaces_the_move_from_a_lost_node(first):
    started = deploy(first, {APP: None, MOVED: restore()}, revoke("athens"))
    (transfer,) = transfers(started.record)
    assert not (transfer.writer or transfer.cancelled) and transfer.nodes.keys() == {"delphi", "sparta"}
    directory = declared(started, "delphi").assignments["app@delphi"].directories["data"]
    assert directory.moved and not directory.moving


def test_restore_allows_the_older_image_of_its_point():
    record = deploy(Record(), UPGRADE).record
    request = "restore: {point: 4f2a9c1e, request: 1}\n"
    record = deploy(record, {SERVER: BASE[SERVER] + request, STORE: request}).record
    assert record.of("postgres@sparta").versions == {"postgres": "17"}


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (MOVE, {("move-data", "app@delphi.data"), ("change-address", "app@delphi.http")}),
        (PIN, {("move-data", "app@athens.database"), ("change-address", "app@athens.database")}),
        (
            MOVE_SERVER,
            {
                ("move-data", "postgres@athens.data"),
                ("change-address", "postgres@athens.sql"),
                ("change-address", "app@athens.database"),
            },
        ),
        ({APP: restore()}, {("restore-data", "app@athens.data"), ("restore-data", "app@athens.database")}),
    ],
)
def test_plan_names_the_data_and_the_addresses(first, change, expected):
    started = deploy(first, change)
    assert {(each.verb, each.subject) for each in plan_mesh(deploy(first), started).kept} == expected
    assert not plan_mesh(started, deploy(started.record, change)).kept
    assert "cancel-transfer" in {each.verb for each in plan_mesh(started, deploy(started.record)).kept}


def restore_to(path: str, request: int = 1) -> dict[str, str]:
    return {APP: restore(request) + f"place: {{data: {path}}}\n"}


def test_restore_onto_another_disk_orphans_the_previous_directory(first):
    change = restore_to("/mnt/large", 2)
    record = deploy(deploy(first, restore_to("/mnt/small")).record, change).record
    assert transfers(record)[0].parts[0].target.location == "/mnt/large"
    assert ("athens", DATA) not in orphans(record)
    done = deploy(end(record, "done"), change).record
    assert ("athens", DATA) in orphans(done) and ("athens", "/mnt/large") not in orphans(done)
    assert not (done.transfers or done.of("app@athens").moving)


def test_reverted_restore_onto_another_disk_keeps_the_directory(first):
    record = deploy(deploy(first, restore_to("/mnt/small")).record).record
    record = deploy(end(record, "cancelled")).record
    assert not (record.transfers or record.of("app@athens").moving or ("athens", DATA) in orphans(record))


@pytest.mark.parametrize("path", ["/mnt/app/data/inner", "/mnt/app"])
def test_restore_is_refused_inside_or_around_the_replaced_directory(path):
    record = deploy(Record(), {APP: SETTINGS + "place: {data: /mnt/app/data}\n"}).record
    assert resolve_next(record, START, restore_to(path))[1] == {Code.RESTORE_REFUSED}
