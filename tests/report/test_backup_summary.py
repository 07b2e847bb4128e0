"""The backup lines of `gitmesh status`."""

from gitmesh.assess.status import MeshStatus, NodeStatus
from gitmesh.core.model.backup import BackupReport, BackupStatus, Point
from gitmesh.core.model.codec import decode, encode
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.report.status.backups import backup_summary, point_table

CADDY, GITEA = "caddy@athens", "gitea@athens"
POINTS = (Point(generation=1, time=60, id="5f2c09ab"),)


def summary(sets: dict[str, BackupStatus], *conditions: Condition) -> list[str]:
    states = dict.fromkeys(sets, "healthy")
    node = NodeStatus("athens", assignments=states, conditions=conditions, backups=BackupReport(sets))
    return list(backup_summary(MeshStatus("hellas", 1, "", [node], now=600)))


def test_unverified_application_does_not_hide_other_verifications() -> None:
    verified, unverified = summary(
        {CADDY: BackupStatus(points=POINTS, due=1, verified=300), GITEA: BackupStatus(points=POINTS, due=1)}
    )
    assert CADDY in verified and "5 min" in verified and GITEA not in verified
    assert GITEA in unverified and CADDY not in unverified


def test_moving_application_is_not_listed_as_lacking_backups() -> None:
    sets = dict.fromkeys((CADDY, GITEA), BackupStatus(due=1))
    (missing,) = summary(sets, Condition(GITEA, Reason.TRANSFERRING, ""))
    assert CADDY in missing and GITEA not in missing


def test_stopped_application_keeps_its_backups_listed() -> None:
    sets = {CADDY: BackupStatus(), GITEA: BackupStatus(points=POINTS)}
    node = NodeStatus("athens", assignments=dict.fromkeys(sets, "stopped"), backups=BackupReport(sets))
    (saved,) = backup_summary(MeshStatus("hellas", 1, "", [node], now=600))
    assert GITEA in saved and CADDY not in saved


def test_fallback_point_is_labelled_until_a_consistent_one_follows() -> None:
    fallback = Point(generation=1, time=90, id="0a0b0c0d", fallback=True)
    for points, expected in (((*POINTS, fallback), True), ((fallback, *POINTS), False)):
        sets = {GITEA: BackupStatus(points=points, due=1)}
        assert any("fallback" in line for line in summary(sets)) is expected
        assert [fallback.id in row for row in point_table(sets) if "fallback" in row] == [True]


def test_points_in_reports_of_0_3_keep_their_encoding() -> None:
    old = {"generation": 1, "time": 60, "id": "a", "files": "", "size": 0, "reason": "manual", "commit": ""}
    assert encode(decode(Point, old, strict=True), strict=True) == old
