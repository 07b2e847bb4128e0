"""Typed times have one grammar, and a restore never guesses what an ambiguous one means."""

import re
import time
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from gitmesh.app.backup import extract, restore_point
from gitmesh.app.backup.select_point import named_second, restore_time, select_point
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.nodes.lifecycle import parse_pause_end, settle_pause_end
from gitmesh.cli.main import cli
from gitmesh.cli.output import prompts
from gitmesh.core.model.backup import Point
from tests.stubs import stub


def utc(text):
    return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp())


NOW = utc("2027-01-04 23:30:10")
FORMS = {
    "15:19:06": [
        *(f"2027-01-04{each}15:19:06" for each in (*"Tt_-/+@\N{NO-BREAK SPACE}", "  ", ", ")),
        *(f"2027-01-04 15:19:06{each}" for each in ("Z", " Z", "UTC", " utc", "+00", " +0000 UTC")),
        *("2027-01-04 15.19.06", "20270104T151906Z", "2027-W01-1T15:19:06", "2027-01-04 10:19:06-05"),
        *("2027-01-04 15:19:07,5", "2027-01-04T16:19:07.000000001+01:00", "15:19:06", "10:19:06-05:00"),
    ],
    "15:19:59": ["2027-01-04 15.19", "2027-01-04-15:19", "2027-01-04T1019-0500", "15:19", "15:19 UTC"],
    "15:00:59": ["2027-01-04 15", "2027-01-04T15Z", "2027-01-04T16+01:00"],  # as in 0.6.0
    "09:05:59": ["9:05", "2027-01-04 9.05"],
    "23:20:10": ["10 minutes ago", "10m ago", "600 s ago"],
    "22:30:10": ["1 hour ago"],
    "23:59:59": ["2027-01-04", "20270104", "2027-01-04 UTC"],
}


def requested(monkeypatch):
    point = Point(generation=1, time=1, id="abcd")
    chosen = restore_point.PointRestore(
        assignment="shop@athens",
        point=point,
        parts=[],
        skipped=[],
        places={},
        images=[],
        last_consistent=None,
    )
    return stub(monkeypatch, restore_point, request_restore=(chosen, None)).request_restore


@pytest.fixture
def new_york(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "EST5")
        patch.setattr(time, "time", lambda: NOW)
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(("at", "clock"), [(at, clock) for clock, forms in FORMS.items() for at in forms])
def test_a_time_means_the_end_of_its_period_in_utc(new_york, at, clock):
    typed = restore_time("shop", at, NOW)
    assert typed.last_second == utc(f"2027-01-04 {clock}")
    assert clock == "23:59:59" or named_second(str(typed)) == typed.last_second


@pytest.mark.parametrize(
    "at",
    [
        *(f"2027-01-04{each}" for each in (" 15-19", "_15-05", " 15-19-06", "+01", "+01:00", " 15:19.06")),
        *("2027-01-04 15:19-30", "2027-01-04 15:19 CET", "2027-02-30", "2027-01-04 24:00", "04/01/2027"),
        *("15-19", "04.01", "23:31", "10 minutes", "1 month ago", "9999999999999 days ago", "yesterday"),
    ],
)
def test_an_ambiguous_time_is_refused(new_york, at):
    with pytest.raises(UsageError):
        select_point("shop", [Point(generation=1, time=1, id="a")], at)


def test_a_points_own_timestamp_selects_it():
    points = [Point(generation=1, time=each, id="a") for each in (59, 60, 61)]
    for at in ("1970-01-01T00:01:00.000Z", "1970-01-01T00:01:00.9Z", "19700101T000100"):
        assert select_point("shop", points, at).time == 60


@pytest.mark.parametrize(
    ("options", "answer", "expected"),
    [
        (["--at=15:19"], "l\n", "2027-01-04T20:19+00:00"),
        (["--at=15:19"], "\nu\n", "2027-01-04T15:19+00:00"),
        (["--at=15:19-05:00", "--yes"], "", "2027-01-04T20:19+00:00"),
        (["--at=2027-01-04Z", "--yes"], "", "2027-01-04Z"),
        (["--at=1 min ago", "--yes"], "", "2027-01-04T23:29:10+00:00"),
        (["--at=latest", "--yes"], "", "latest"),
        (["--at=15:19Z"], "l\n", "2027-01-04T15:19+00:00"),
        (["--at=1 min ago"], "", "2027-01-04T23:29:10+00:00"),
        (["--at=2027-01-04"], "", "2027-01-04"),
        (["--at=20270104a1519"], "", "20270104a1519"),
    ],
)
def test_a_terminal_in_another_zone_asks(example_mesh, monkeypatch, new_york, options, answer, expected):
    monkeypatch.setattr(prompts, "is_interactive", lambda: True)
    request, read = requested(monkeypatch), Mock(side_effect=CommandError("no route"))
    monkeypatch.setattr(extract, "open_extraction", read)
    for more in ([], ["--extract=/"]):
        arguments = ["restore", "shop", f"--repo={example_mesh}", "--wait=0", *options, *more]
        CliRunner().invoke(cli, arguments, input=answer)
    assert request.call_args.args[2].at == read.call_args.args[0].at == expected


@pytest.mark.parametrize("at", ["15:19", "2027-01-04 15:19:06", "2027-01-04"])
@pytest.mark.parametrize(
    ("is_terminal", "option"), [(True, "--yes"), (True, "--format=json"), (False, "--dry-run")]
)
def test_a_script_in_another_zone_must_name_one(example_mesh, monkeypatch, new_york, at, is_terminal, option):
    monkeypatch.setattr(prompts, "is_interactive", lambda: is_terminal)
    request = requested(monkeypatch)
    arguments = ["restore", "shop", f"--repo={example_mesh}", "--wait=0", option]
    refused = CliRunner().invoke(cli, [*arguments, f"--at={at}"], input="l\n")
    assert refused.exit_code == 2 and not request.called
    suggested = re.findall(r"--at (2027[^\s;\"]+)", refused.output)
    assert suggested
    for each in suggested:
        assert CliRunner().invoke(cli, [*arguments, f"--at={each}"]).exit_code == 0


def test_the_plan_has_the_age_the_local_time_and_the_way_to_stop_writes(example_mesh, monkeypatch, new_york):
    request = requested(monkeypatch)
    request.side_effect = lambda *given, **_: given[3](request.return_value[0]) or request.return_value
    plan = CliRunner().invoke(cli, ["restore", "shop", f"--repo={example_mesh}", "--yes", "--wait=0"]).output
    assert f"{NOW // 86400} d" in plan and "1969-12-31 19:00:01" in plan
    assert "gitmesh stop shop@athens" in plan


@pytest.mark.parametrize(
    "until", ["2099-01-31T18", "2099-01-31 18:00", "2099-01-31T19:00+01:00", "2099-01-31T18:00:00Z"]
)
def test_a_pause_ends_at_the_start_of_its_time(until):
    assert settle_pause_end(until) == "2099-01-31T18:00:00Z"
    assert parse_pause_end(until) == utc("2099-01-31 18:00")
