"""Describe this node's transfers for its report, and read the other participants' progress."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.handover import FINAL, OUTCOMES, has_reached
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.transfer import Storage, Transfer, TransferPhase, TransferProgress
from gitmesh.host.data.journal import VOLATILE, TransferJournal, load_journals
from gitmesh.host.node.outbox import mailbox_ref
from gitmesh.host.providers.peer_reports import read_report
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.reporting.conditions import PullFinding
from gitmesh.repo.git.transport import RepoError, fetch, init_bare
from gitmesh.trust.documents import FormerConsumer


class TransferObstacle(Struct, frozen=True):
    """Why the last pull found that the cut-over must not begin; empty if it may."""

    why: str = ""
    is_error: bool = False


def fetch_progress(
    node: LocalNode, cache: Path, mesh: str, transfer: Transfer, names: Collection[str]
) -> dict[str, TransferProgress]:
    """Return the verified progress of the participants `names`, omitting any that cannot be read."""
    refs, found = {name: mailbox_ref("report", name) for name in names if name in transfer.nodes}, {}
    with suppress(RepoError):
        init_bare(cache)
        commits = fetch(cache, node.installed.mailbox, list(refs.values()), access=node.installed.access())
        for name, ref in refs.items():
            signer = FormerConsumer(transfer.nodes[name].sign, transfer.nodes[name].epoch)
            report = read_report(cache, commits.get(ref), mesh, name, signer)
            if report and report.transfers and transfer.id in report.transfers:
                found[name] = report.transfers[transfer.id]
    return found


def reported_progress(node: LocalNode, *, is_paused: bool) -> dict[str, TransferProgress]:
    """Return the progress to publish. A paused node appears silent, so that no cut-over begins."""
    alive = 0 if is_paused else node.now - node.now % 60
    return {
        id_: replace(each.progress, alive=0 if each.progress.phase in OUTCOMES else alive)
        for id_, each in load_journals(node.root).items()
        if each.transfer.nodes
    }


def transfer_findings(node: LocalNode) -> Iterator[PullFinding]:
    """Yield the progress of the transfers that this node leads, and its problems in any transfer."""
    for journal in load_journals(node.root).values():
        transfer, progress = journal.transfer, journal.progress
        if not transfer.nodes:  # an interrupted command
            if progress.error:
                message = f"cannot finish an interrupted restore: {progress.error}"
                yield PullFinding(Condition(transfer.assignment, Reason.APPLY_FAILED, message))
        elif node.name == transfer.leader and progress.phase not in FINAL:
            # The wait keeps the old provider from concluding that the application has left.
            wait = Dependency(transfer.assignment, "a transfer", "its data")
            yield PullFinding(_describe(node, journal), wait=wait)
        elif progress.error and not journal.settled:
            yield PullFinding(_describe(node, journal))


def _describe(node: LocalNode, journal: TransferJournal) -> Condition:
    transfer, progress, id_ = journal.transfer, journal.progress, journal.transfer.assignment
    is_restore = transfer.has_source(Storage.POINT)
    verb, doing = ("restore", "restoring") if is_restore else ("transfer", "transferring")
    if progress.phase is TransferPhase.ABORTED:
        old = f"; {transfer.writer} continues with its previous data" * bool(transfer.writer)
        retry = f"to retry, run on {transfer.leader}: gitmesh pull --retry"
        message = f"could not {verb} its data: {progress.error}{old}; {retry}"
        return Condition(id_, Reason.TRANSFER_FAILED, message, Severity.FAILED)
    is_stopped = has_reached(progress, TransferPhase.STOPPED) and progress.phase not in FINAL
    state = f"is stopped for its data {verb}" if is_stopped else f"is {doing} its data"
    if progress.error:
        return Condition(id_, Reason.TRANSFER_FAILED, f"{state}, which is stuck: {progress.error}")
    activity = node.root.read_if_there(f"{VOLATILE}/{transfer.id}/activity") or b"preparing"
    return Condition(id_, Reason.TRANSFERRING, f"{state}: {activity.decode(errors='replace')}")
