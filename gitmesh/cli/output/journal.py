"""A pull as lines for systemd's journal: one for each thing done or wrong, none for what was said before.

A pull runs each minute. What it did is always said; what stands (a failure, a wait, a remark) when it is
new, once an hour, and when it is over. Each line begins with its priority, as sd-daemon(3) has it.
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
from gitmesh.report.safe import safe

if TYPE_CHECKING:
    from gitmesh.host.pull.pull_result import PullResult

ERROR, WARNING, NOTICE = 3, 4, 5
"""Priorities of syslog(3)."""
TOLD_FILE = "run/gitmesh/journal.json"
"""What was said and still stands. It goes with a boot, after which everything is said again."""
_PACE = NoticeTiming(again=3600)
"""What still stands is said again once an hour, so that the timer's pulls do not fill the journal."""


def write_journal(
    root: Path, did: Iterable[str], standing: Iterable[tuple[int, str]], now: int, failed: bool = False
) -> None:
    """Print what was done, and what is to be told at `now` of what stands, by priority; that is remembered as
    told below `root`. Where the pull has `failed` systemd says so each time, and would bury why: that comes
    last."""
    standing = list(standing)
    path = root / TOLD_FILE
    before = _read(path)
    # Another text is another thing to read, so that the whole of it is the cause's key.
    notices = due_notices({f"{priority} {text}": text for priority, text in standing}, before, now, _PACE)
    lines = [journal_line(NOTICE, each) for each in did]
    lines += [journal_line(int(key[0]), each.text) for key, each in {**notices.new, **notices.again}.items()]
    lines += [journal_line(NOTICE, f"resolved: {each.text}") for each in notices.over.values()]
    errors = [journal_line(priority, text) for priority, text in standing if priority == ERROR]
    if failed and errors:
        lines = [each for each in lines if each != errors[0]] + errors[:1]
    for each in lines:
        print(each)
    if notices.kept != before:
        _keep(path, notices.kept)


def journal_line(priority: int, text: str) -> str:
    """One line of the journal, whatever stands in `text`."""
    return f"<{priority}>{safe(text)}"


def open_problems(result: PullResult) -> Iterator[tuple[int, str]]:
    """What a pull found that lasts until somebody or something mends it."""
    if result.paused is not None:
        from gitmesh.report.report_summary import describe_pause

        yield NOTICE, describe_pause(result.paused)
    if result.stale:
        yield WARNING, f"keeps running deploy {result.seq}: {result.stale}"
    for failed in result.failed:
        yield ERROR, f"{failed.subject}: failed: {failed.message}"
    for wait in result.waiting:
        yield NOTICE, f"{wait.assignment}: waiting on {wait.on} for {wait.requirement}"
    yield from ((NOTICE, remark) for remark in result.remarks)


def _keep(path: Path, histories: Mapping[str, NoticeHistory]) -> None:
    """Remember what was told; where that fails, it is told again by the next pull."""
    blob = json.dumps(codec.encode(dict(histories)), sort_keys=True).encode()
    with suppress(OSError):
        fsops.make_directory(path.parent)
        fsops.write(path, blob, 0o600)


def _read(path: Path) -> Mapping[str, NoticeHistory]:
    """What was told; nothing where that can't be read, so that everything is told again."""
    try:
        return {key: codec.decode(NoticeHistory, each) for key, each in json.loads(path.read_bytes()).items()}
    except (OSError, ValueError, AttributeError, codec.DecodeError):
        return {}
