"""Settle which point or time a restore returns to, without guessing it or its zone."""

from __future__ import annotations

import time
from collections.abc import Sequence
from datetime import datetime

import click
from msgspec.structs import replace

from gitmesh.app.backup.select_point import LATEST, is_point_id, restore_time
from gitmesh.app.errors import UsageError
from gitmesh.app.times import DAY, TypedTime, read_time
from gitmesh.assess.status import format_age
from gitmesh.cli.output.given_options import change_options
from gitmesh.core.model.backup import BackupStatus, Point
from gitmesh.report.status.backups import point_table
from gitmesh.text.safe import safe

_POINTS_IN_ERROR = 5


def ask_for_point(name: str, points: Sequence[Point]) -> str:
    """List the points, and return the operator's value for `--at`. Raises `UsageError` if unattended."""
    advice = "a restore point has any damage that was done before its time"
    if not _is_attended():
        problem = f"--at is required: pass a point's ID, a time or `{LATEST}`"
        lines = [problem, advice, *_point_lines(name, sorted(points)[-_POINTS_IN_ERROR:])]
        raise UsageError("\n".join(lines), f"gitmesh backup list {name}")
    click.echo("\n".join([*_point_lines(name, sorted(points)), f"note: {advice}"]), err=True)
    answer = str(click.prompt(f"Restore which point? Enter an ID, a time or `{LATEST}`", err=True)).strip()
    return settle_time(name, answer) or answer


def _point_lines(name: str, points: Sequence[Point]) -> list[str]:
    return list(map(safe, point_table({name: BackupStatus(points=tuple(points))}))) if points else []


def _is_attended() -> bool:
    return change_options().can_ask and not change_options().yes


def settle_time(name: str, at: str | None) -> str | None:
    """Return `at` with its date and zone, so that it means the same later and on a node.

    Raises `UsageError`.
    """
    now = time.time()
    typed = None if at is None or is_point_id(at) else read_time(at, now)
    if at is None or typed is None:
        return at
    local = read_time(at, now, zone=None)
    if local and local != typed and not _is_attended():
        raise _no_zone_error(at, typed, local)
    if typed.seconds == DAY:
        return at
    if local and local != typed:
        question = f"Is {at} in [u]tc or in [l]ocal time ({local.start.astimezone():%Z, UTC%z})?"
        choices = click.Choice(["u", "l", "utc", "local"], case_sensitive=False)
        if click.prompt(question, type=choices, show_choices=False, err=True).startswith("l"):
            return str(restore_time(name, at, now, zone=None))
    return str(restore_time(name, at, now))


def _no_zone_error(at: str, in_utc: TypedTime, local: TypedTime) -> UsageError:
    if in_utc.seconds == DAY:
        fix = f"for the end of that day in UTC, pass --at {in_utc.start:%F}Z; or pass a time with an offset"
    else:
        with_offset = replace(local, start=local.start.astimezone())
        fix = f"for local time, pass --at {with_offset}; for UTC, pass --at {in_utc}"
    return UsageError(f"--at: `{at}` has no zone, and this machine is not on UTC\n{fix}")


def describe_age(second: int) -> str:
    """Return how long ago `second` was, and its local time unless that is UTC."""
    age, local = format_age(max(0, int(time.time()) - second)), datetime.fromtimestamp(second).astimezone()
    return f"{age} ago" + (f", at {local:%F %T %Z} local time" if local.utcoffset() else "")
