"""Renders the table of `gitmesh history`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from gitmesh.assess.history import (
    SHORT_COMMIT,
    HistoryEntry,
    label_subject,
)
from gitmesh.core.model.ids import module_of
from gitmesh.report.screen import Screen
from gitmesh.text.release_notes import describe_commit
from gitmesh.text.wording import in_utc


def history_table(entries: Sequence[HistoryEntry], screen: Screen) -> Iterator[str]:
    """Yield a row for each entry. The service is named only if there are several."""
    headings = ["TIME (UTC)", "SERVICE", "COMMIT", "VERSION", "OUTCOME", "AUTHOR", "SUBJECT"]
    ids = {each.service for each in entries}
    needs_nodes = len({module_of(id_) for id_ in ids}) < len(ids)
    rows = [
        [
            in_utc(each.time).removesuffix(" UTC"),
            each.service if needs_nodes else module_of(each.service),
            each.commit[:SHORT_COMMIT],
            each.version_label,
            f"{each.outcome} ({each.reason})" if each.reason else each.outcome,
            each.authors,
            label_subject(each.subject, each.commits[0].id if each.commits else each.commit, each.commit),
        ]
        for each in entries
    ]
    if len(ids) == 1:
        for row in (headings, *rows):
            del row[1]
    return screen.table(headings, rows, notes=[_source_lines(each) for each in entries])


def _source_lines(entry: HistoryEntry) -> list[str]:
    """Return the application's commits, unless the subject already names the only one."""
    commits = entry.source_commits
    if len(commits) == 1 and commits[0].subject in entry.subject:
        return []
    return list(map(describe_commit, commits))
