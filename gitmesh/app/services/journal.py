"""Select entries of this node's journal.

Depending on its version, journalctl counts entries before it filters them, or shows the oldest ones. gitmesh
therefore reads backwards and counts by itself.
"""

from __future__ import annotations

import json
import re
import subprocess
import time
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing
from typing import Any

from gitmesh.app.errors import CommandError
from gitmesh.app.services.log_query import LogQuery, missing_journal_errors
from gitmesh.text.safe import safe

Entry = Mapping[str, Any]
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")


def plain_command(matches: Sequence[str], query: LogQuery, *, as_json: bool) -> list[str] | None:
    """Return the journalctl command for a query that has only a start or a count. Otherwise None."""
    if query.pattern or query.until is not None or (query.since is not None and query.count is not None):
        return None
    start = _time_options(query) or [f"--lines={query.count}"]
    output = "--output=json" if as_json else "--no-hostname"
    return ["journalctl", "--no-pager", *start, output, *["--follow"] * query.follow, *matches]


def select_entries(matches: Sequence[str], query: LogQuery) -> Iterator[Entry]:
    """Yield the entries that `query` selects, oldest first. Raises `CommandError`."""
    start = _time_options(query)
    if query.count is not None:
        last, cursor = _last_entries([*start, *matches], query)
        yield from last
        if not query.follow:
            return
        start = [f"--after-cursor={cursor}"] if cursor else start
    following = ["--follow", "--no-tail"] if query.follow else []
    with closing(_read([*start, *following, *matches])) as entries:
        yield from (each for each in entries if query.matches(_message(each)))


def format_entry(entry: Entry) -> str:
    """Return an entry in journalctl's short format, without the host name."""
    when = time.strftime("%b %d %H:%M:%S", time.localtime(int(entry["__REALTIME_TIMESTAMP"]) // 1_000_000))
    process = f"[{entry['_PID']}]" if "_PID" in entry else ""
    prefix = safe(f"{when} {entry.get('SYSLOG_IDENTIFIER') or entry.get('_COMM', 'unknown')}{process}: ")
    return prefix + f"\n{' ' * len(prefix)}".join(map(safe, _message(entry).expandtabs().split("\n")))


def _last_entries(arguments: Sequence[str], query: LogQuery) -> tuple[list[Entry], str]:
    """Return the last matching entries, and the cursor of the newest entry, or "" if there is none."""
    found: list[Entry] = []
    cursor = ""
    with closing(_read(["--reverse", *arguments])) as entries:
        for each in entries:
            cursor = cursor or each["__CURSOR"]
            if len(found) == query.count:
                break
            if query.matches(_message(each)):
                found.append(each)
    return found[::-1], cursor


def _time_options(query: LogQuery) -> list[str]:
    limits = {"since": query.since, "until": query.until}
    return [f"--{name}={at}" for name, at in limits.items() if at is not None]


def _read(arguments: Sequence[str]) -> Generator[Entry, None, None]:
    command = ["journalctl", "--no-pager", "--quiet", "--all", "--output=json", *arguments]
    with missing_journal_errors():
        process = subprocess.Popen(command, stdout=subprocess.PIPE)
    with process:
        try:
            yield from map(json.loads, process.stdout or ())
            if process.wait():
                raise CommandError("journalctl failed", "gitmesh logs --help")  # it has printed why
        finally:
            process.kill()


def _message(entry: Entry) -> str:
    """Return the message without colours. The journal gives bytes for text with control characters."""
    message = entry.get("MESSAGE") or ""
    text = bytes(message).decode(errors="replace") if isinstance(message, list) else message
    return _COLOUR.sub("", text).rstrip()
