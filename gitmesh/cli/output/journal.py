"""Print a pull's result for the systemd journal, with sd-daemon(3) priority prefixes.

A pull runs every minute. Its actions are always logged. An ongoing failure, wait or remark is logged when it
starts, once an hour, and when it ends.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from gitmesh import fsops
from gitmesh.core.model import codec
from gitmesh.core.model.notices import NoticeHistory, NoticeTiming, due_notices
from gitmesh.text.safe import safe

if TYPE_CHECKING:
    from gitmesh.host.pull.pull_result import PullResult

ERROR, WARNING, NOTICE = 3, 4, 5
"""Priorities of syslog(3)."""
HISTORY_FILE = "run/gitmesh/journal.json"
"""The ongoing problems that were logged. A reboot clears the file, so they are logged again."""
_REPEAT_TIMING = NoticeTiming(again=3600)
"""Ongoing problems are repeated only hourly, so that pulls do not fill the journal."""


def write_journal(
    root: Path, actions: Iterable[str], problems: Iterable[tuple[int, str]], now: int, failed: bool = False
) -> None:
    """Print the pull's `actions` and those (priority, text) `problems` that are due, and record them.

    If the pull `failed`, its first error is always printed last, because systemd logs every failure and would
    bury the cause.
    """
    problems = list(problems)
    path = root / HISTORY_FILE
    before = _load_history(path)
    # The whole text is the key, so a changed message is logged as new.
    notices = due_notices(
        {f"{priority} {text}": text for priority, text in problems}, before, now, _REPEAT_TIMING
    )
    lines = [journal_line(NOTICE, each) for each in actions]
    lines += [journal_line(int(key[0]), each.text) for key, each in {**notices.new, **notices.again}.items()]
    lines += [journal_line(NOTICE, f"resolved: {each.text}") for each in notices.over.values()]
    errors = [journal_line(priority, text) for priority, text in problems if priority == ERROR]
    if failed and errors:
        lines = [each for each in lines if each != errors[0]] + errors[:1]
    for each in lines:
        print(each)
    if notices.kept != before:
        _save_history(path, notices.kept)


def journal_line(priority: int, text: str) -> str:
    """Return `text` as one escaped journal line."""
    return f"<{priority}>{safe(text)}"


def open_problems(result: PullResult) -> Iterator[tuple[int, str]]:
    """Yield (priority, text) for each ongoing problem that a pull found."""
    if result.paused is not None:
        from gitmesh.assess.report_summary import describe_pause

        yield NOTICE, describe_pause(result.paused)
    if result.stale:
        yield WARNING, f"keeps running deploy {result.seq}: {result.stale}"
    for failed in result.failed:
        yield ERROR, f"{failed.subject}: failed: {failed.message}"
    for wait in result.waiting:
        yield NOTICE, f"{wait.assignment}: waiting on {wait.on} for {wait.requirement}"
    yield from ((NOTICE, remark) for remark in result.remarks)


def _save_history(path: Path, histories: Mapping[str, NoticeHistory]) -> None:
    """Record the logged problems. If that fails, the next pull logs them again."""
    blob = json.dumps(codec.encode(dict(histories)), sort_keys=True).encode()
    with suppress(OSError):
        fsops.make_directory(path.parent)
        fsops.write(path, blob, 0o600)


def _load_history(path: Path) -> Mapping[str, NoticeHistory]:
    """Return the logged problems. An unreadable file counts as empty, so all are logged again."""
    try:
        return {key: codec.decode(NoticeHistory, each) for key, each in json.loads(path.read_bytes()).items()}
    except (OSError, ValueError, AttributeError, codec.DecodeError):
        return {}
