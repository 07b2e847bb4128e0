"""Stop the services of a joint cut-over in quick succession: the edge, the applications, then providers."""

from __future__ import annotations

import time
from collections.abc import Callable

from gitmesh.core.model.transfer import TransferPhase as Phase
from gitmesh.fsops import RootDir
from gitmesh.host.data.joint_cutover import is_switching
from gitmesh.host.data.journal import VOLATILE, TransferJournal, load_journals

_PATIENCE_SECONDS, _POLL_SECONDS = 15, 0.1
"""The order only lets running requests finish, so a late member is not worth a longer outage."""


def await_turn(root: RootDir, journal: TransferJournal) -> None:
    """Wait until all workers of the group are here, and then until the earlier services have stopped.

    The caller holds `between_pulls`, so no pull or report can come between the stops.
    """

    def running() -> list[TransferJournal]:
        others = (each for id_, each in load_journals(root).items() if id_ in journal.transfer.group)
        return [each for each in others if each.writers and each.progress.phase is Phase.READY]

    def has_arrived(member: TransferJournal) -> bool:
        return root.exists(_arrival_path(member))

    def is_ahead(member: TransferJournal) -> bool:
        # An absent worker may be waiting for the caller's lock, to publish a report.
        return has_arrived(member) and _rank(member, routes) < _rank(journal, routes)

    root.write(_arrival_path(journal), b"")
    routes = {key for each in load_journals(root).values() for key in each.routes}
    _wait_until(lambda: is_switching(root, journal) or all(map(has_arrived, running())))
    _wait_until(lambda: not any(map(is_ahead, running())))


def _rank(member: TransferJournal, routes: set[str]) -> int:
    if f"{member.transfer.writer}/route" in routes:
        return 0
    return 2 if member.transfer.holds else 1


def _arrival_path(journal: TransferJournal) -> str:
    return f"{VOLATILE}/{journal.transfer.id}/stopping-{journal.progress.attempt}"


def _wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + _PATIENCE_SECONDS
    while not condition() and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
