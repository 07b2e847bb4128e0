"""Keep a group of transfers in step, so that services and their providers change nodes together.

All members have the same two nodes, so each node decides from its own files. The old node stops nothing until
every bulk copy is complete, and the new node commits nothing until every final copy is. These rules only
delay or abort steps of `core.data.handover`, whose guarantees still hold.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from gitmesh.core.data import handover
from gitmesh.core.data.handover import FINAL, OUTCOMES, AwaitPeers, Enter, has_reached
from gitmesh.core.model.transfer import TransferPhase as Phase
from gitmesh.core.model.transfer import TransferProgress
from gitmesh.fsops import RootDir
from gitmesh.host.data.drivers.base import NotYetError
from gitmesh.host.data.journal import VOLATILE, TransferJournal, load_journals, load_state, save_state
from gitmesh.host.node.data_lock import is_fenced

_DUE_SECONDS = 90
"""How long a member counts as able to take its step. Without systemd, it checks only once per pull."""
_START_SECONDS = 600
"""How long a member counts as starting, so that a broken one does not suspend the node's backups."""


class GroupNotReadyError(NotYetError):
    """Other members of the group cannot take the step yet. If `is_urgent`, services are down meanwhile."""

    def __init__(self, message: str, *, is_urgent: bool) -> None:
        super().__init__(message)
        self.is_urgent = is_urgent


def next_step(
    root: RootDir, node: str, journal: TransferJournal, peers: Mapping[str, TransferProgress], now: int
) -> Enter | AwaitPeers:
    """Return the next step of a member, which gives up if another member has."""
    transfer, own = journal.transfer, journal.progress
    may_abort = own.phase not in OUTCOMES and handover.may_give_up(transfer, node, own)
    if node == transfer.leader and may_abort and not _has_begun(root, journal, Phase.COMMITTED):
        for other in _open_members(root, journal):
            # A retry restarts the members one by one, before any of them stops.
            is_current = other.progress.attempt >= own.attempt or has_reached(own, Phase.STOPPED)
            if other.progress.phase is Phase.ABORTED and is_current:
                return Enter(Phase.ABORTED, f"it moves with {other.transfer.assignment}, which failed")

    needed = set(transfer.nodes)
    if _has_begun(root, journal, Phase.STOPPED):  # services are down, and every follower had its turn
        needed = transfer.data_nodes
    elif now - journal.started > handover.SILENT_SECONDS:
        # A node that is switched off has no use for the old addresses, and must not hold up a whole server.
        needed = {*peers, *transfer.data_nodes}
    nodes = {name: each for name, each in transfer.nodes.items() if name in needed}
    return handover.next_step(replace(transfer, nodes=nodes), node, own, peers, now)


def await_group(root: RootDir, node: str, journal: TransferJournal, phase: Phase, now: int) -> None:
    """Raise `GroupNotReadyError` if `phase` is the stop or the commit, and another member is not due."""
    transfer = journal.transfer
    is_stop = phase is Phase.STOPPED and node == handover.stopping_node(transfer)
    is_commit = phase is Phase.COMMITTED and node == transfer.leader
    if not (is_commit or (is_stop and not is_fenced(root.path, transfer.as_))):
        return
    save_state(root, _due_path(journal, phase), now)
    if is_commit and _has_begun(root, journal, phase):
        return

    lagging = []
    for other in _open_members(root, journal):
        due = load_state(root, _due_path(other, phase), int) or 0
        is_due = now - due < _DUE_SECONDS and other.progress.phase is not Phase.ABORTED
        if not (is_due or has_reached(other.progress, phase)):
            lagging.append(other.transfer.assignment)
    if lagging:
        raise GroupNotReadyError(f"waiting for the copy of {', '.join(lagging)}", is_urgent=is_commit)


def withhold_stop(root: RootDir, journal: TransferJournal) -> None:
    """Keep the group from stopping, because this member cannot follow until it calls `await_group` again."""
    root.remove(_due_path(journal, Phase.STOPPED))


def is_switching(root: RootDir, journal: TransferJournal) -> bool:
    """Return whether another member is stopped and has no outcome yet."""
    return any(has_reached(each.progress, Phase.STOPPED) for each in _open_members(root, journal))


def is_starting(root: RootDir, healthy: Collection[str], now: int) -> bool:
    """Return whether a service has just arrived on the node with its group, and is not `healthy` yet."""
    for journal in load_journals(root).values():
        if journal.progress.phase is Phase.DONE and journal.transfer.assignment not in healthy:
            committed = load_state(root, _due_path(journal, Phase.COMMITTED), int)
            if committed is not None and now - committed < _START_SECONDS:
                return True
    return False


def _has_begun(root: RootDir, journal: TransferJournal, phase: Phase) -> bool:
    """Return whether another member has reached `phase` on this node."""
    others = (each for id_, each in load_journals(root).items() if id_ in journal.transfer.group)
    return any(has_reached(each.progress, phase) for each in others)


def _open_members(root: RootDir, journal: TransferJournal) -> list[TransferJournal]:
    others = (each for id_, each in load_journals(root).items() if id_ in journal.transfer.group)
    return [each for each in others if each.progress.phase not in FINAL]


def _due_path(journal: TransferJournal, phase: Phase) -> str:
    return f"{VOLATILE}/{journal.transfer.id}/due-{phase}-{journal.progress.attempt}"
