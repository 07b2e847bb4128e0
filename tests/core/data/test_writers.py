"""Which server takes a database's writes during a move, and when that is unknown."""

import pytest
from msgspec.structs import replace

from gitmesh.core.data.writers import is_first_arrival, may_be_outdated, past_writer, writing_server
from gitmesh.core.model.record import AssignmentRecord, Orphan, Record, RecordedTransfer, Resource
from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer, TransferProgress
from gitmesh.core.model.transfer import TransferPhase as Phase

pytestmark = pytest.mark.rule("G8")
SHOP, OLD, NEW = "shop@app", "postgres@old", "postgres@new"


def copy_at(server):
    return Orphan("resource", SHOP, "db", server.partition("@")[2], server, "postgres-database", "shop")


def record_with(server, **state):
    resources = {"db": Resource("postgres-database", "shop")}
    shop = AssignmentRecord("shop", providers={"db": server}, resources=resources, **state)
    return Record({SHOP: shop, OLD: AssignmentRecord("old"), NEW: AssignmentRecord("new")})


PART = Part(
    "db", Endpoint(Storage.DATABASE, "old", "shop", OLD), Endpoint(Storage.DATABASE, "new", "shop", NEW)
)
SPEC = Transfer(id="t1", as_="shop", assignment=SHOP, writer=SHOP, parts=(PART,))
MOVE = RecordedTransfer(SPEC, {"db": copy_at(OLD)}, {"db": copy_at(NEW)})
BEFORE, AFTER = record_with(OLD), record_with(NEW)
MOVING = replace(AFTER, transfers={"t1": MOVE})


@pytest.mark.parametrize(
    ("app", "old", "new", "writer"),
    [
        (None, None, None, OLD),
        (Phase.STAGED, Phase.RELEASED, Phase.STAGED, OLD),
        (Phase.RELEASED, Phase.STAGED, Phase.STAGED, None),
        (Phase.COMMITTED, Phase.STAGED, Phase.STAGED, None),
        (Phase.ABORTED, Phase.STAGED, Phase.STAGED, OLD),
        (Phase.DONE, Phase.STAGED, Phase.PROMOTED, NEW),
    ],
)
def test_reports_show_the_side_of_the_handover(app, old, new, writer):
    phases = {"app": app, "old": old, "new": new}
    reported = {node: {"t1": TransferProgress(phase=each)} if each else {} for node, each in phases.items()}
    assert writing_server(MOVING, SHOP, "db", reported) == writer


@pytest.mark.parametrize(("phase", "writer"), [(Phase.STAGED, OLD), (Phase.COMMITTED, None)])
def test_lost_leader_has_handed_over_only_if_it_has_said_so(phase, writer):
    phases = {"app": phase, "old": Phase.STAGED, "new": Phase.STAGED}
    reported = {node: {"t1": TransferProgress(phase=each)} for node, each in phases.items()}
    assert writing_server(MOVING, SHOP, "db", reported, gone=["app"]) == writer


def test_missing_report_does_not_rule_out_a_handover():
    voted = {"app": {}, "new": {"t1": TransferProgress(phase=Phase.STAGED)}}
    assert [writing_server(MOVING, SHOP, "db", each) for each in ({}, voted)] == [None, None]


def test_record_alone_names_a_writer_only_outside_a_handover():
    uncopied, unconfirmed = record_with(NEW, data_at={"db": OLD}), record_with(NEW, leaving={"db": OLD})
    records = (Record(), BEFORE, MOVING, uncopied, unconfirmed, AFTER)
    assert [past_writer(each, AFTER.of(SHOP), "db") for each in records] == [
        "",
        "old",
        None,
        "old",
        None,
        "new",
    ]


def test_log_that_may_end_before_a_move_back_is_outdated():
    with_old_copy = replace(BEFORE, orphans={"o1": copy_at(NEW)})
    histories = ([BEFORE], [MOVING, with_old_copy], [MOVING, BEFORE], [AFTER, MOVING, with_old_copy], [])
    found = [may_be_outdated(each, AFTER.of(SHOP), "db", "new") for each in histories]
    assert found == [True, True, False, False, False]


def test_only_a_destination_without_an_old_copy_is_read_during_a_move():
    with_old_copy = replace(BEFORE, orphans={"o1": copy_at(NEW)})
    leaving_new = record_with(OLD, leaving={"db": NEW})
    cases = (
        ([MOVING, BEFORE], "new"),
        ([MOVING, BEFORE], "old"),
        ([MOVING, BEFORE], "third"),
        ([MOVING, with_old_copy], "new"),
        ([leaving_new, MOVING, BEFORE], "new"),
        ([MOVING], "new"),
    )
    found = [is_first_arrival(past, AFTER.of(SHOP), "db", server) for past, server in cases]
    assert found == [True, False, False, False, False, False]
