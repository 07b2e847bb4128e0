"""Read each deployed service's latest history entries, from only the deployments since the last run.

A node rebuilds the overview every minute, and a service's entries may be thousands of deployments old.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from gitmesh import __version__, fsops
from gitmesh.app.status.service_history import ServiceHistory
from gitmesh.assess.history import HistoryEntry, with_outcomes
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.record import Record
from gitmesh.repo.git.kept_outcomes import kept_outcomes
from gitmesh.report.web.model import MAX_HISTORY


class _SavedHistory(Struct, frozen=True):
    """The entries up to the numbered `approval`, as this `version` of gitmesh read them."""

    version: str = __version__
    approval: int = 0
    entries: Sequence[HistoryEntry] = ()


def recent_history(cache: Path, tip: str, approval: int, record: Record) -> Sequence[HistoryEntry]:
    """Return the entries up to `approval`, from the branch at `tip` in a locked cache. Raises `RepoError`."""
    file = cache / "history.json"
    saved = _load(file, approval)
    if saved.approval == approval:
        return saved.entries
    names = {module_of(id_) for id_ in record.assignments}
    history = ServiceHistory(cache, tip, record)
    unread = history.entries(lambda id_: module_of(id_) in names, after=saved.approval)
    new = [history.with_commits(each) for each in _latest(e for e in unread if e.approval <= approval)]
    successors = {each.service: each.approval for each in new}
    old = [
        replace(each, until=each.until or successors.get(each.service))
        for each in saved.entries
        if module_of(each.service) in names
    ]
    entries = with_outcomes(_latest([*new, *old]), None, kept_outcomes(cache, tip))
    with suppress(OSError):  # the next run reads these deployments again
        fsops.write(file, msgspec.json.encode(_SavedHistory(__version__, approval, entries)))
    return entries


def _latest(entries: Iterable[HistoryEntry]) -> Iterator[HistoryEntry]:
    counts = Counter[str]()
    for each in entries:
        counts[each.service] += 1
        if counts[each.service] <= MAX_HISTORY:
            yield each


def _load(file: Path, approval: int) -> _SavedHistory:
    """Return the saved history, or an empty one if it is damaged, outdated or ahead of `approval`."""
    with suppress(OSError, msgspec.DecodeError):
        saved = msgspec.json.decode(file.read_bytes(), type=_SavedHistory)
        if saved.version == __version__ and saved.approval <= approval:
            return saved
    return _SavedHistory()
