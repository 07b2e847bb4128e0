"""Valid and invalid job schedules."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from gitmesh.core.model.refusal import Code
from gitmesh.core.model.schedule import SHORTHANDS, job_timeout, schedule_problem
from tests.core.definitions import IMAGE, refused_once
from tests.core.resolve.support import base_at, declarations
from tests.core.resolve.test_host_requirements import app
from tests.formats import CURRENT_RELEASE
from tests.real import require

CALENDARS = [
    *SHORTHANDS,
    "02:30",
    "Mon..Fri 02:30",
    "sat,sun *-*-* 04:00:00",
    "Monday",
    "*-*-1",
    "*-*~1 03:00",
    "2026-01-01 00:00 UTC",
    "*-*-01,07..15 12:00",
    "*-1..6-* 00/4:05",
    "*:0/15",
    "daily Europe/Berlin",
    "Mon 02:30 America/Argentina/Buenos_Aires",
]


@pytest.mark.parametrize(
    "text", ["init", "every 30s", "every 5m", "every 12h", "every 2d", "every 1w", *CALENDARS]
)
def test_valid_schedule_is_accepted(text: str) -> None:
    assert schedule_problem(text) is None


@pytest.mark.real
@pytest.mark.parametrize("text", CALENDARS)
def test_systemd_accepts_calendar(text: str) -> None:
    require(shutil.which("systemd-analyze"), "systemd-analyze is not installed")
    done = subprocess.run(["systemd-analyze", "calendar", text], capture_output=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("dayly", "did you mean `daily`?"),
        ("Daily", "did you mean `daily`?"),
        ("every 5 minutes", "one duration"),
        ("every 0m", "one duration"),
        ("every", "one duration"),
        ("0 3 * * *", "cron syntax"),
        ("*/5 * * * *", "cron syntax"),
        ("25:00", "hour must be between 0 and 23"),
        ("02:60", "minute must be between"),
        ("*-13-1", "month must be between"),
        ("*-*-0", "day must be between"),
        ("*:0/0", "a range must ascend"),
        ("20/4:00", "a range must ascend"),
        ("Fri..Mon 02:30", "range of days is empty"),
        ("*-*~1..3", "from the end of the month"),
        ("5..2:00", "a range must ascend"),
        ("*:x", "invalid minute"),
        ("Mun 02:30", "invalid day of the week"),
        ("02:30 Mon", "invalid calendar expression"),
        ("02:30 Berlin", "invalid calendar expression"),
        ("UTC", "invalid day of the week"),
        ("at night", "invalid day of the week"),
        ("", "invalid calendar expression"),
        ("02:30  ", "invalid calendar expression"),
    ],
)
def test_invalid_schedule_is_explained(text: str, says: str) -> None:
    assert says in str(schedule_problem(text))


def test_refusal_points_at_schedule_value() -> None:
    text = (
        f"module: app\ncontainers: {{app: {{{IMAGE}}}}}\njobs: {{it: {{at: dayly, in: app, command: [x]}}}}\n"
    )
    refusal = refused_once(text, Code.SCHEMA, "jobs", "it", "at")
    assert refusal.at.value
    assert "such as `Mon..Fri *-*-* 02:30`" in refusal.answers[0].text


def test_unknown_time_zone_is_refused() -> None:
    job = "{at: 02:30 Europe/Berln, in: app, command: [x]}"
    text = f"module: app\ncontainers: {{app: {{{IMAGE}}}}}\njobs: {{it: {job}}}\n"
    assert "`Europe/Berlin`" in refused_once(text, Code.SCHEMA, "jobs", "it", "at").answers[0].text


@pytest.mark.parametrize(
    ("at", "declared"),
    [
        ("02:30", "02:30 Asia/Tokyo"),
        ("daily", "daily Asia/Tokyo"),
        ("02:30 UTC", "02:30 UTC"),
        ("every 5m", "every 5m"),
    ],
)
def test_calendar_uses_mesh_time_zone(at: str, declared: str) -> None:
    files = app()
    files["modules/app/module.yaml"] += f"jobs: {{it: {{at: '{at}', in: app, command: [x], within: 5m}}}}\n"
    files |= base_at(CURRENT_RELEASE, "timezone: Asia/Tokyo\n")
    job = declarations(files)["athens"].assignments["app@athens"].jobs["it"]
    assert (job.schedule, job_timeout(job.schedule, job.spec.plain)) == (declared, "5m")


def test_every_job_has_default_timeout() -> None:
    limits = {"init": "1h", "every 5m": "1h", "every 2d": "2d", "daily UTC": "12h"}
    assert {at: job_timeout(at, {}) for at in limits} == limits
