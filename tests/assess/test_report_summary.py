"""Deriving each assignment's state and its reason from a node's report (G7, G10)."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.assess.overview import Overview
from gitmesh.assess.report_summary import read_report, with_provider_reports
from gitmesh.assess.status import MeshStatus, NodeStatus, RotationProgress
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.core.model.record import EMPTY, AssignmentRecord, DataOrigin, Orphan, Record
from gitmesh.core.model.rotation import Phase
from gitmesh.trust.documents import (
    ApplyFailure,
    ApplyReport,
    AssignmentNote,
    NodeState,
    Report,
    ReportedPause,
    ReportedWait,
    RunState,
)
from tests.trust import world
from tests.trust.world import MESH, NOW

APP = "app@athens"
SLICE = world.slice_of("athens")
REPORT = Report(
    MESH, NOW, "athens", 1, 1, 1, "a" * 64, (), (), (), (), "0.1.0",
    applied=ApplyReport(SLICE.declaration_sha256, "applied"),
)  # fmt: skip
WAIT = ReportedWait(APP, "store@sparta", f"{APP}.database", NOW)
FAILED = ApplyFailure(APP, "does not work as of deploy 4, and what worked before runs in its place: HTTP 503")
BACK = AssignmentNote(APP, RunState.ROLLED_BACK, NOW, "HTTP 503")


def read(report: Report = REPORT, now: int = NOW, record: Record = EMPTY, **approved: Any) -> NodeStatus:
    return read_report(report, replace(SLICE, **approved), [APP], record=record, now=now)


@pytest.mark.rule("G10")
@pytest.mark.parametrize(
    ("said", "state", "why"),
    [
        ({}, "applied", ""),
        ({"applied": None}, "behind", ""),
        ({"waiting": (WAIT,)}, "waiting", "on store@sparta for database since "),
        ({"failed": (ApplyFailure(APP, "disk full"),)}, "failed", "disk full"),
        ({"failed": (FAILED,), "stands": (BACK,)}, "rolled-back", "HTTP 503"),
        ({"stands": (AssignmentNote(APP, RunState.STARTING, NOW),)}, "starting", "since 20"),
        (
            {"stands": (AssignmentNote(APP, RunState.HELD, why="until it has worked on delphi"),)},
            "held",
            "on delphi",
        ),
        ({"stale": "deploy: expired"}, "stale", "deploy: expired"),
        ({"issued": NOW - SILENT_AFTER_SECONDS - 1}, "stale", "has not reported since 20"),
        ({"paused": ReportedPause("new disk", NOW + 1, here=True), "failed": (FAILED,)}, "paused", ""),
        ({"paused": ReportedPause("new disk", NOW)}, "applied", ""),
    ],
)
def test_report_maps_to_assignment_state(said: dict[str, Any], state: str, why: str) -> None:
    found = read(replace(REPORT, **said))
    assert found.assignments == {APP: state}
    assert why in "".join(found.why.get(APP, ()))


@pytest.mark.rule("G10")
def test_provider_failure_is_shown_on_consumer() -> None:
    gone = "store@sparta had the database app_athens for it, which is gone since 2027-01-02 03:04 UTC"
    report = replace(
        REPORT, node="sparta", failed=(ApplyFailure(f"{APP}.database", gone),), remarks=("a remark",)
    )
    app = NodeStatus("athens", assignments={APP: "applied"})
    store = read_report(report, SLICE, ["store@sparta"], record=EMPTY, now=NOW)
    athens, sparta = with_provider_reports([app, store])
    assert (athens.assignments, athens.why) == ({APP: "failed"}, {APP: [gone]})
    assert (sparta.assignments, sparta.all_notes) == ({"store@sparta": "applied"}, ["a remark"])
    stranger = read_report(replace(report, node="delphi"), SLICE, [], record=EMPTY, now=NOW)
    assert with_provider_reports([app, stranger]) == [app, stranger], "it has no such provider"
    silent = NodeStatus("athens", assignments={APP: "stale"})
    assert with_provider_reports([silent, store]) == [silent, store], "nothing is known of it"


@pytest.mark.rule("G7")
def test_pause_shows_reason_and_expires() -> None:
    here = read(replace(REPORT, paused=ReportedPause("new disk", NOW + 60, here=True)))
    assert here.paused.startswith("paused on the machine until 20") and here.paused.endswith(" UTC: new disk")
    # A pause in git applies even before the node has pulled it.
    approved: dict[str, Any] = {"state": NodeState.PAUSED, "pause": ReportedPause("repair", NOW + 60)}
    assert read(**approved).paused.endswith(": repair") and read(**approved).assignments == {APP: "paused"}
    assert read(now=NOW + 60, **approved).assignments == {APP: "applied"}


@pytest.mark.rule("G10", "E5")
def test_drift_and_orphans_are_reported() -> None:
    drifted = AssignmentNote(APP, RunState.DRIFTED, NOW, "/etc/a, container web")
    orphan = Orphan("directory", "old@athens", "data", "athens", "/srv/old")
    record = Record(orphans={"o3": orphan, "o4": replace(orphan, node="sparta")})
    report = replace(REPORT, stands=(drifted,), drift=("/etc/a",), orphans=("/srv/old", "/srv/older"))
    found = read(report, record=record)
    assert found.assignments == {APP: "applied"}
    (first,), rest = found.remarks[APP], found.notes
    assert first.startswith("drift repaired at 20") and first.endswith("/etc/a, container web")
    assert rest == [
        "orphaned: o3, /srv/old on athens, was old@athens's data",
        "kept, but not used by any assignment: /srv/older",
    ]


def test_old_data_is_not_orphaned_while_service_lacks_data() -> None:
    record = Record(
        assignments={APP: AssignmentRecord("app_athens", places={"data": "/srv/new"})},
        orphans={"o1": Orphan("directory", APP, "data", "athens", "/srv/old", as_="app_athens")},
    )
    lacks = replace(REPORT, conditions=(Condition(APP, Reason.DATA_MISSING, "lacks its data"),))
    assert read(REPORT, record=record).notes[0].startswith("orphaned: o1")
    assert read(lacks, record=record).notes[0].endswith(f"may be the only copy: {APP} is missing its data")


@pytest.mark.rule("G10", "E5")
def test_directory_in_use_is_not_reported_as_orphan() -> None:
    """A directory left under an old name may be, or contain, another assignment's data."""
    has = AssignmentRecord("app_old", places={"data": "/srv/app", "films": "/srv/media/films"})
    moving = {"data": DataOrigin("athens", "/srv/moving")}
    away = AssignmentRecord("app_sparta", places={"data": "/srv/old"}, moving=moving)
    record = Record({APP: has, "app@sparta": away})
    report = replace(REPORT, orphans=("/srv/app", "/srv/media", "/srv/old", "/srv/app2", "/srv/moving"))
    assert read(report, record=record).notes == [
        "kept, but not used by any assignment: /srv/old",
        "kept, but not used by any assignment: /srv/app2",
    ]


@pytest.mark.rule("G10", "S7")
@pytest.mark.usefixtures("checked_clocks")
def test_report_from_the_future_shows_no_health() -> None:
    assert not read(replace(REPORT, issued=NOW + 60)).silent
    ahead = read(replace(REPORT, issued=NOW + 600))
    assert ahead.silent and ahead.assignments == {APP: "stale"}


@pytest.mark.rule("G10")
def test_a_vault_that_does_not_run_has_failed() -> None:
    failed = replace(REPORT, failed=(ApplyFailure("vault", "it did not run: its store is gone"),))
    found = read(failed, record=Record(holders={"mesh-vault": APP}))
    assert (found.assignments, found.why) == ({APP: "failed"}, {APP: ["it did not run: its store is gone"]})


@pytest.mark.rule("G10")
@pytest.mark.parametrize(
    ("subject", "fails"), [("vault", True), ("o3", True), ("gitea@sparta.database", False)]
)
def test_node_level_failure_makes_status_fail(subject: str, fails: bool) -> None:
    found = read(replace(REPORT, failed=(ApplyFailure(subject, "no space"),)))
    node = NodeStatus("athens", 1, assignments={APP: "applied"}, conditions=found.conditions)
    assert Overview.of(MeshStatus("hellas", 1, "0" * 40, [node])).wrong is fails


@pytest.mark.rule("D3", "G10")
def test_provider_move_is_cancelled_by_pinning_old_provider() -> None:
    database = "gitea@athens.database"
    moves = RotationProgress(database, Phase.ENSURE, 0, {}, leaves="postgres@sparta")
    assert [each.command for each in moves.hints] == ["gitmesh pin gitea@athens database postgres@sparta"]
    assert [each.command for each in replace(moves, leaves="").hints] == [
        f"gitmesh rotate {database} --abandon"
    ]
