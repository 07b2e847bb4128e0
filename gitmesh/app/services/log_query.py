"""The times, pattern and count that select log entries."""

from __future__ import annotations

import math
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

from msgspec import Struct

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.times import DAY, read_time
from gitmesh.text.safe import safe

DEFAULT_COUNT = 100
_DURATION = re.compile(r"(\d+ ?[a-z]+ ?)+")
_UNIX_TIME = re.compile(r"UNIX seconds: @([\d.]+)")


class LogQuery(Struct, frozen=True):
    """The times have journalctl's syntax. `count` keeps the last matching entries, and None keeps all."""

    since: str | None = None
    until: str | None = None
    pattern: re.Pattern[str] | None = None
    count: int | None = DEFAULT_COUNT
    follow: bool = False

    def matches(self, text: str) -> bool:
        return self.pattern is None or self.pattern.search(text) is not None

    def unix_times(self) -> tuple[float, float]:
        """Return the start and the end, for a log that journalctl does not read. Raises `CommandError`."""
        start = 0 if self.since is None else _unix_time("--since", self.since)
        end = math.inf if self.until is None else _unix_time("--until", self.until)
        if start > end:
            raise UsageError("--since is later than --until", "gitmesh logs … --since 2h --until 1h")
        return start, end


def build_query(
    since: str | None, until: str | None, pattern: re.Pattern[str] | None, tail: int | None, follow: bool
) -> LogQuery:
    """Return the query for the options of `logs`."""
    count = DEFAULT_COUNT if tail is None and since is None else tail
    return LogQuery(_absolute_or_past(since), _absolute_or_past(until), pattern, count, follow)


def compile_pattern(text: str) -> re.Pattern[str]:
    """Compile --grep's pattern, which ignores case unless it has a capital. Raises `UsageError`."""
    letters = re.sub(r"\\.", "", text)  # an escape such as \S is no capital
    try:
        return re.compile(text, re.IGNORECASE if letters == letters.lower() else 0)
    except (re.error, OverflowError) as error:
        raise UsageError(
            f"--grep: invalid regular expression: {safe(str(error))}\n"
            "to search for a character such as ( or *, put a backslash before it"
        ) from None


@contextmanager
def missing_journal_errors() -> Iterator[None]:
    """Convert the `FileNotFoundError` for a program of systemd into a `CommandError`."""
    try:
        yield
    except FileNotFoundError:
        raise CommandError(
            "this machine has no systemd journal, so gitmesh runs no services on it", "gitmesh doctor"
        ) from None


def _absolute_or_past(text: str | None) -> str | None:
    """Return a time in journalctl's syntax, in which a duration before now needs a sign."""
    typed = read_time(text or "", time.time())
    if typed and typed.has_zone:  # systemd 252 reads neither a `T` nor an offset
        return f"@{typed.start.timestamp():.6f}"
    if typed and typed.has_date and typed.seconds != DAY:  # in the node's zone, like its log entries
        return str(typed.start.replace(tzinfo=None))
    return f"-{text}" if text and _DURATION.fullmatch(text) and not text.endswith("ago") else text


def _unix_time(option: str, text: str) -> float:
    command = ["systemd-analyze", "timestamp", "--", text]
    with missing_journal_errors():
        done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode or not (found := _UNIX_TIME.search(done.stdout)):
        raise UsageError(
            f"{option}: `{safe(text)}` is not a time\n"
            "pass a duration such as 10m or 2h, or a time such as 12:30, yesterday or '2027-01-31 12:30'"
        )
    return float(found[1])
