"""How much an application can lose follows from the reports, never from the settings alone."""

from unittest.mock import Mock

import pytest
from msgspec import convert
from msgspec.structs import replace

from gitmesh.assess.backups import Protection, backups_of, data_at_risk, with_declared_backups
from gitmesh.assess.expectation import Expectation
from gitmesh.assess.gaps import GapKind, _backup_gaps
from gitmesh.assess.status import APPLIED, MeshStatus, NodeStatus
from gitmesh.core.model.backup import DAY, BackupReport, BackupStatus, Point
from gitmesh.core.model.declaration_outline import DeclarationOutline
from gitmesh.core.model.wal import LogSpan, LogState, LogStatus
from gitmesh.host.pull.reporting.metrics import _backup_metrics
from gitmesh.report.status.backups import backup_summary, describe_loss, log_lines, loss_table, set_table
from gitmesh.report.status.mesh import _backups_json
from gitmesh.text.wording import in_utc

APP, SERVER, NOW = "shop@athens", "postgres@sparta", 100 * DAY
SAVED = BackupStatus(points=(Point(generation=1, time=NOW - 3600, id="a"),), due=NOW + 3600)
OPEN, ENDED = LogSpan(start=NOW - DAY), LogSpan(start=NOW - DAY, end=NOW - 600)
SAVING = LogStatus(state=LogState.SAVING, spans=(OPEN,))


def status_with(log, saved=SAVED):
    shop = {"directories": {"media": []}, "databases": {"db": {"engine": "postgres", "provider": SERVER}}}
    declared = [{"backup": {"sets": {APP: shop}}}, {"backup": {"logs": {SERVER: {}}}}]
    nodes = [
        NodeStatus("athens", 1, assignments={APP: APPLIED}, backups=BackupReport({APP: saved})),
        NodeStatus(
            "sparta", 1, assignments={SERVER: APPLIED}, backups=BackupReport(logs=log and {SERVER: log})
        ),
    ]
    status = MeshStatus("hellas", 1, "", nodes, now=NOW)
    return with_declared_backups(status, convert(declared, list[DeclarationOutline]))


def losses(status):
    return {each.kind: (each.protection, each.seconds) for each in data_at_risk(status)}


@pytest.mark.parametrize(
    ("log", "expected", "waits"),
    [
        (SAVING, (Protection.CONTINUOUS, 120), False),
        (replace(SAVING, unsaved_since=NOW - 150), (Protection.CONTINUOUS, 150), False),
        (None, (Protection.POINTS, DAY), True),
        (LogStatus(state=LogState.STARTING), (Protection.POINTS, DAY), True),
        (LogStatus(state=LogState.FAILING, spans=(ENDED,)), (Protection.CONTINUOUS, 600), True),
        (LogStatus(state=LogState.STOPPED), (Protection.POINTS, DAY), False),
        (
            LogStatus(state=LogState.STOPPED, spans=(ENDED,), message="gap"),
            (Protection.CONTINUOUS, 600),
            False,
        ),
        (LogStatus(state=LogState.UNCOVERED, spans=(ENDED,)), (Protection.POINTS, DAY), False),
    ],
)
def test_database_is_protected_only_by_a_reported_log(log, expected, waits):
    status = status_with(log)
    assert losses(status) == {"database": expected, "files": (Protection.POINTS, DAY)}
    gaps = _backup_gaps(Expectation(first_backups=True), status)
    assert [each.kind for each in gaps] == [GapKind.NO_BASE] * waits


@pytest.mark.parametrize("age", [100, 3000, DAY // 2])
def test_a_node_can_lose_everything_since_the_upload_that_it_last_confirmed(age):
    status = status_with(SAVING)
    status = replace(status, nodes=[status.nodes[0], replace(status.nodes[1], age=age)])
    assert losses(status)["database"] == (Protection.CONTINUOUS, age + 120)


@pytest.mark.parametrize(
    ("seconds", "shown"), [(60, "1 min"), (119, "2 min"), (7000, "2 h"), (DAY, "1 d"), (DAY + 1, "25 h")]
)
def test_a_loss_is_never_rounded_down(seconds, shown):
    assert describe_loss(replace(data_at_risk(status_with(SAVING))[0], seconds=seconds)).endswith(f" {shown}")


def test_late_and_missing_points_raise_the_loss():
    late = BackupStatus(points=(Point(generation=1, time=NOW - 3 * DAY, id="a"),), due=NOW - 2 * DAY)
    assert losses(status_with(SAVING, late))["files"] == (Protection.POINTS, 3 * DAY)
    assert losses(status_with(SAVING, BackupStatus(due=NOW)))["files"] == (Protection.NONE, None)


def test_status_of_one_application_includes_its_server():
    status = status_with(SAVING)
    narrowed = replace(status, nodes=status.nodes[:1])
    assert losses(narrowed) == losses(status) and backups_of(narrowed).logs == {SERVER: SAVING}


def test_healthy_status_gains_two_lines():
    status = status_with(SAVING)
    assert len(list(loss_table(data_at_risk(status)))) == 2
    assert len(list(backup_summary(status))) == 3


def test_late_uploads_of_a_lost_node_end_where_its_successor_begins():
    spans = (LogSpan(start=NOW - DAY, end=NOW - 60), LogSpan(generation=2, start=NOW - 600))
    status = status_with(replace(SAVING, spans=spans))
    (saved,) = log_lines(status, status.logs)
    assert in_utc(NOW - 659) in saved and in_utc(NOW - 119) not in saved


def test_status_shows_gaps_and_unlogged_tables():
    spans = (ENDED, LogSpan(start=NOW - 300))
    status = status_with(replace(SAVING, spans=spans, unlogged=("shop_athens",)))
    saved, unlogged = log_lines(status, status.logs)
    assert "gap" in saved and in_utc(NOW - 659) in saved and in_utc(NOW - 300) in saved
    assert "shop_athens" in unlogged and unlogged in backup_summary(status)
    assert "gap" not in next(log_lines(status, {SERVER: SAVING}))
    log = _backups_json(status)["logs"][SERVER]
    assert [(each["start"], each.get("end")) for each in log["spans"]] == [
        (each.start, each.end) for each in spans
    ]
    assert log["unlogged"] == ["shop_athens"]


def test_metrics_tell_current_logs_from_failing_ones():
    failing = LogStatus(state=LogState.FAILING, unsaved_since=NOW)
    logs = {"a": SAVING, "b": failing, "c": LogStatus(state=LogState.UNCOVERED)}
    lines = set(_backup_metrics(Mock(backups=Mock(report=BackupReport(logs=logs), is_unknown=False)), ""))
    saved = {each for each in lines if each.startswith("gitmesh_backup_log_saved")}
    assert saved == {'gitmesh_backup_log_saved{name="a"} 1', 'gitmesh_backup_log_saved{name="b"} 0'}
    assert f'gitmesh_backup_log_unsaved_since_timestamp_seconds{{name="b"}} {NOW}' in lines


@pytest.mark.parametrize(("logs", "is_listed"), [({SERVER: SAVING}, False), (None, True)])
def test_table_of_points_omits_a_server_that_has_only_a_log(logs, is_listed):
    table = "\n".join(set_table(BackupReport({APP: SAVED, SERVER: BackupStatus()}, logs=logs), NOW))
    assert APP in table
    assert (SERVER in table) == is_listed
