"""Select a restore point by its ID or time."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Sequence
from datetime import UTC, tzinfo

from gitmesh.app.errors import UsageError
from gitmesh.app.times import HOUR, TypedTime, read_time
from gitmesh.core.model.backup import Point
from gitmesh.text.wording import in_utc

LATEST = "latest"
PointQuestion = Callable[[str, Sequence[Point]], str]
"""A function that gets an application's name and points, and returns the operator's value for `--at`."""
_POINT_ID = re.compile(r"[0-9a-f]{4,}")
_COMPACT_DATE = re.compile(r"20\d\d[01]\d[0-3]\d")


def is_point_id(at: str) -> bool:
    return bool(_POINT_ID.fullmatch(at)) and not _COMPACT_DATE.fullmatch(at)


def restore_time(name: str, at: str, now: float, zone: tzinfo | None = UTC) -> TypedTime:
    """Return the period to whose end a restore returns. Raises `UsageError`."""
    if (typed := read_time(at, now, zone)) is None:
        raise UsageError(
            f"--at: `{at}` is ambiguous or not a time\n"
            "pass `latest`, at least four characters of an ID, a date, or a time such as 18:04, "
            "'10 minutes ago', '2027-01-31 18:04' (UTC) or '2027-01-31 19:04:30+01:00'",
            f"gitmesh backup list {name}",
        )
    if not typed.has_date and typed.first_second > now:
        raise UsageError(
            f"{at} is later today; it is {in_utc(int(now))}\nadd the date, or an offset such as +01:00"
        )
    return typed


def named_second(at: str) -> int | None:
    """Return the last whole second of the time `at`, or None for a point's ID, a date and anything else."""
    typed = None if is_point_id(at) else read_time(at, time.time())
    return typed.last_second if typed and typed.seconds < HOUR else None


def select_point(name: str, points: Sequence[Point], at: str) -> Point:
    """Return the point whose ID starts with `at`, or the last one up to that time. Raises `UsageError`."""
    if at == LATEST:
        return max(points)
    if named := [each for each in points if len(at) >= 4 and each.id.startswith(at)]:
        if len(named) > 1:
            raise UsageError(f"several restore points start with `{at}`", f"gitmesh backup list {name}")
        return named[0]
    if is_point_id(at):
        raise UsageError(f"{name} has no restore point with the ID `{at}`", f"gitmesh backup list {name}")
    typed = restore_time(name, at, time.time())
    end = max(typed.first_second, typed.last_second)
    if not (earlier := [each for each in points if each.time <= end]):
        raise UsageError(f"no restore point is that old; the oldest is from {in_utc(min(points).time)}")
    return max(earlier)
