"""Wait until restored applications are running."""

from __future__ import annotations

from collections.abc import Callable, Collection
from pathlib import Path

from gitmesh.app.errors import CommandError
from gitmesh.app.waiting.await_deployment import Outcome, WaitResult, await_deployment
from gitmesh.app.waiting.sync_rounds import Goal, Round
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.assess.backups import backups_of
from gitmesh.assess.causes import Cause
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import AT_GOAL, MeshStatus
from gitmesh.core.model.condition import BACKUP_REASONS, MAIN, Reason
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.transfer import TransferPhase, restore_id

_PATIENCE_SECONDS = 150
"""How long a failure may last. Nodes report the lost data as a failure until all of them have pulled."""
_STALL_MINUTES = 120
_LISTING_MINUTES = 5
_UNRELATED = {*BACKUP_REASONS, Reason.AWAITS_CERTIFICATE}


def await_restore(
    folder: Path, ids: Collection[str], minutes: int | None, on_waiting: Callable[[str], None]
) -> bool:
    """Return True once main's assignments `ids` run, or False if main needs approval. Raises CommandError.

    Without `minutes`, the wait lasts as long as the nodes report progress.
    """
    checkout, activities = open_mesh(folder), set[str]()

    def remaining(round_: Round) -> list[str]:
        for node in round_.status.nodes:
            for each in node.conditions:
                if each.reason is Reason.TRANSFERRING and each.subject in ids:
                    activities.add(f"{each.subject} {each.message}")
        for id_ in ids:
            phase = restore_phase(checkout, round_.status, id_)
            if phase is TransferPhase.CANCELLED:
                raise CommandError(
                    f"a later commit cancelled the restore of {id_}, and its data is unchanged\n"
                    "request the restore again, or revert its commit to undo any change of images or keys"
                )
            if phase is TransferPhase.ABORTED:
                details = WaitResult(Outcome.FAILED, round_, list(ids)).describe(folder)
                raise CommandError(
                    f"{id_} was not restored, and its data is unchanged\n\n{details}\n\n"
                    "its updates wait until you request another restore or revert this one's commit"
                )
        return [] if is_running(round_.status, ids) else ["the restore is not complete yet"]

    def is_unrelated(cause: Cause) -> bool:
        is_behind = cause.condition.reason is Reason.AWAITS_PULL
        return not is_behind and not _concerns(cause, {*ids, *map(node_of, ids)})

    goal = Goal(ids, remaining, is_unrelated, patience=_PATIENCE_SECONDS)
    while True:
        known = len(activities)
        result = await_deployment(checkout, goal, _STALL_MINUTES if minutes is None else minutes, on_waiting)
        if result.outcome is not Outcome.TIMED_OUT or minutes is not None or len(activities) == known:
            break
    if result.outcome in (Outcome.HEALTHY, Outcome.AWAITS_APPROVAL):
        return result.outcome is Outcome.HEALTHY
    details = result.describe(folder)
    if result.outcome is Outcome.TIMED_OUT:
        state = f"is still in progress after {minutes}"
        if minutes is None:
            state = f"has reported no progress for {_STALL_MINUTES}"
        message = f"the restore {state} min, and continues on the nodes\n\n{details}"
        raise CommandError(message, "gitmesh status --watch")
    message = f"the restore is stuck; the nodes keep trying until you revert its commit\n\n{details}"
    raise CommandError(message, "gitmesh status")


def await_points(folder: Path, id_: str, on_waiting: Callable[[str], None]) -> MeshStatus:
    """Return the status once the new node of `id_` has listed its restore points, or should have."""

    def remaining(round_: Round) -> list[str]:
        saved = backups_of(round_.status).sets.get(id_)
        return [] if saved and saved.points else [f"{node_of(id_)} has not listed the restore points yet"]

    goal = Goal([id_], remaining, lambda _: True, needs_reports=True)
    return await_deployment(open_mesh(folder, "HEAD"), goal, _LISTING_MINUTES, on_waiting).last.status


def restore_phase(checkout: Checkout, status: MeshStatus, id_: str) -> TransferPhase | None:
    """Return how far the assignment's node got with main's restore request, if the node reports it."""
    assignment = checkout.mesh.assignments.get(id_)
    if assignment is None or assignment.restore is None:
        return None
    transfer = restore_id(identity_of(assignment, None), assignment.restore.request)
    return next((each.transfers.get(transfer) for each in status.nodes if each.node == assignment.node), None)


def is_running(status: MeshStatus, ids: Collection[str]) -> bool:
    """Return whether the assignments run or are stopped as in main, with no transfer or other problem."""
    current = (each.assignments for each in status.nodes if each.has_accepted(status.seq))
    applied = {id_ for states in current for id_, state in states.items() if state in AT_GOAL}
    return applied.issuperset(ids) and not any(_concerns(each, ids) for each in Overview.of(status).causes)


def _concerns(cause: Cause, subjects: Collection[str]) -> bool:
    return cause.condition.reason not in _UNRELATED and bool(cause.concerns & {MAIN, *subjects})
