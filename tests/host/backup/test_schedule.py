"""When backups are due and overdue, with systemd's calendar parser."""

from __future__ import annotations

import shutil
from datetime import datetime

import pytest

from gitmesh.host.backup import state
from tests.real import require

pytestmark = pytest.mark.real


@pytest.fixture(autouse=True)
def calendar_parser() -> None:
    require(shutil.which("systemd-analyze"), "systemd-analyze is missing")


def epoch(time: str) -> int:
    return int(datetime.fromisoformat(f"2027-{time}").timestamp())


@pytest.mark.parametrize(
    ("schedule", "after", "expected"),
    [
        ("02:00 Europe/Berlin", "03-27 02:00+01", "03-28 03:00+02"),
        ("02:00 Europe/Berlin", "03-28 03:00+02", "03-29 02:00+02"),
        ("Sun 02:30 America/New_York", "03-07 02:30-05", "03-14 03:30-04"),
        ("02:00 Europe/Berlin", "10-31 02:00+02", "11-01 02:00+01"),
        ("*:30 Europe/Berlin", "10-31 02:10+01", "10-31 02:30+01"),
        ("hourly Asia/Kolkata", "01-01 10:00+05:30", "01-01 11:00+05:30"),
    ],
)
def test_schedule_follows_the_local_clock(schedule: str, after: str, expected: str) -> None:
    assert state.next_backup(schedule, epoch(after)) == epoch(expected)


@pytest.mark.parametrize(("schedule", "hours"), [("hourly UTC", 2), ("every 6h", 6), ("02:00 UTC", 12)])
def test_frequent_backups_are_overdue_sooner(schedule: str, hours: int) -> None:
    due = epoch("01-01 02:00Z")
    assert not state.is_backup_overdue(schedule, due, due + hours * 3600)
    assert state.is_backup_overdue(schedule, due, due + hours * 3600 + 1)
