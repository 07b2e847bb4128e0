"""Wait until restored applications are running."""

from __future__ import annotations

from collections.abc import Callable, Collection
from pathlib import Path

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.nodes.site import expect_sites
from gitmesh.app.waiting.await_deployment import await_deployment, describe_wait
from gitmesh.app.waiting.pushed_change import sites_of, tolerating_earlier_failures
from gitmesh.app.waiting.sync_rounds import Polling
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.assess.expectation import Evidence, Expectation
from gitmesh.assess.gaps import GapKind
from gitmesh.assess.status import MeshStatus
from gitmesh.assess.verdict import ChangeVerdict, Outcome, judge
from gitmesh.core.model.condition import Reason, reasons_with
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.trait import Trait
from gitmesh.core.model.transfer import TransferPhase, restore_id
from gitmesh.report.status.verdict import unverified_lines
from gitmesh.text.safe import safe

_PATIENCE_SECONDS = 150
"""How long a failure may last. Nodes report the lost data as a failure until all of them have pulled."""
_STALL_MINUTES = 120
_LISTING_MINUTES = 5


def await_restore(
    folder: Path,
    ids: Collection[str],
    minutes: int | None,
    on_waiting: Callable[[str], None],
    unavailable: Collection[str] = (),
) -> bool:
    """Return True once main's assignments `ids` run, or False if main needs approval. Raises CommandError.

    Without `minutes`, the wait lasts as long as the nodes report progress. Sites are requested, unless their
    edge is among the assignments that are known to be `unavailable`.
    """
    checkout, activities = open_mesh(folder), set[tuple[str, str]]()
    sites = {id_: each for id_, each in sites_of(checkout, ids).items() if id_ in ids}
    sites = {id_: each for id_, each in sites.items() if each.edge not in unavailable}
    expected = Expectation(
        services=ids,
        sites=expect_sites(sites),
        restores={id_: transfer for id_ in ids if (transfer := _restore_id(checkout, id_))},
        names=ids,
        concerning=[*ids, *map(node_of, ids)],
        # A new machine gets its certificates only after the operator has changed DNS.
        ignored=[*reasons_with(Trait.OLD_SECRET), Reason.AWAITS_CERTIFICATE],
    )
    expected = tolerating_earlier_failures(expected, checkout.mesh)
    polling = Polling(sites=sites, patience=_PATIENCE_SECONDS)
    while True:
        known = len(activities)
        verdict = await_deployment(
            checkout, expected, _STALL_MINUTES if minutes is None else minutes, on_waiting, polling
        )
        conditions = (
            each for node in verdict.status.nodes for each in node.conditions if each.subject in ids
        )
        activities.update(
            (each.subject, each.message) for each in conditions if each.reason is Reason.TRANSFERRING
        )
        if verdict.outcome is not Outcome.TIMED_OUT or minutes is not None or len(activities) == known:
            break
    if verdict.outcome not in (Outcome.HEALTHY, Outcome.AWAITS_APPROVAL):
        raise _restore_error(verdict, describe_wait(verdict, folder), minutes)
    for line in unverified_lines(verdict):
        warn(safe(f"warning: {line}"))
    return verdict.is_done


def _restore_error(verdict: ChangeVerdict, details: str, minutes: int | None) -> CommandError:
    if cancelled := verdict.gaps_of(GapKind.RESTORE_CANCELLED):
        return CommandError(
            f"a later commit cancelled the restore of {cancelled[0].subject}, and its data is unchanged\n"
            "request the restore again, or revert its commit to undo any change of images or keys"
        )
    if aborted := verdict.gaps_of(GapKind.RESTORE_ABORTED):
        return CommandError(
            f"{aborted[0].subject} was not restored, and its data is unchanged\n\n{details}\n\n"
            "its updates wait until you request another restore or revert this one's commit"
        )
    if verdict.gaps_of(GapKind.SITE_ERROR, GapKind.EDGE_DOWN):
        return CommandError(
            f"the data is restored, but its site does not work\n\n{details}", "gitmesh status"
        )
    if verdict.outcome is Outcome.TIMED_OUT:
        state = f"is still in progress after {minutes}"
        if minutes is None:
            state = f"has reported no progress for {_STALL_MINUTES}"
        message = f"the restore {state} min, and continues on the nodes\n\n{details}"
        return CommandError(message, "gitmesh status --watch")
    message = f"the restore is stuck; the nodes keep trying until you revert its commit\n\n{details}"
    return CommandError(message, "gitmesh status")


def await_points(folder: Path, id_: str, on_waiting: Callable[[str], None]) -> MeshStatus:
    """Return the status once the new node of `id_` has listed its restore points, or should have."""
    expected, polling = (
        Expectation(restore_points=[id_], names=[id_], concerning=()),
        Polling(needs_reports=True),
    )
    return await_deployment(open_mesh(folder, "HEAD"), expected, _LISTING_MINUTES, on_waiting, polling).status


def restore_phase(checkout: Checkout, status: MeshStatus, id_: str) -> TransferPhase | None:
    """Return how far the assignment's node got with main's restore request, if the node reports it."""
    transfer = _restore_id(checkout, id_)
    return next((each.transfers.get(transfer) for each in status.nodes if each.node == node_of(id_)), None)


def is_running(status: MeshStatus, ids: Collection[str]) -> bool:
    """Return whether the assignments run or are stopped as in main, with no transfer or other problem."""
    return judge(Expectation(services=ids, names=ids), Evidence(status)).is_done


def _restore_id(checkout: Checkout, id_: str) -> str:
    """Return the transfer of main's restore request for the assignment, or ""."""
    assignment = checkout.mesh.assignments.get(id_)
    if assignment is None or assignment.restore is None:
        return ""
    return restore_id(identity_of(assignment, None), assignment.restore.request)
