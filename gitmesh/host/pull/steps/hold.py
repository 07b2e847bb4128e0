"""Between admit and apply: keep applications as they are until their data transfers have ended.

A declaration describes the state after its transfers. `transfer_worker` copies the data, outside the pull.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import replace

from gitmesh.core.data.handover import FINAL, OUTCOMES, has_reached
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import AssignmentSpec, ConsumerSpec, Declaration
from gitmesh.core.model.ids import assignment_of, node_of
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.transfer import Storage, Transfer, TransferPhase, TransferProgress
from gitmesh.host.data.fence import retire_writers
from gitmesh.host.data.journal import (
    RECEIPTS,
    VOLATILE,
    TransferJournal,
    begin_journal,
    load_journals,
    load_state,
    remove_journal,
    save_state,
)
from gitmesh.host.node.pause import paused_assignments
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.release_ledger import record_restore
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.reporting.transfer_reports import TransferObstacle, fetch_progress
from gitmesh.host.pull.steps.admit import AdmitResult
from gitmesh.host.pull.steps.stopped_services import record_delivered_data, with_needed_servers
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.host.runtimes.podman.download import IMAGE_WAIT_SECONDS
from gitmesh.host.runtimes.podman.images import fetch_image


def hold(node: LocalNode, admitted: AdmitResult) -> AdmitResult:
    """Journal new transfers, and return `admitted` without the changes that must wait for a transfer."""
    declaration, filled, held = admitted.bundle.declaration, admitted.declaration, set[str]()
    for id_ in declaration.transfers.keys() - load_journals(node.root).keys():
        begin_journal(node.root, _new_journal(node, declaration, declaration.transfers[id_]))
    # The oldest transfer comes last, because its routes lead to the running application.
    for id_, journal in reversed(load_journals(node.root).items()):
        if journal.progress.phase is TransferPhase.DONE:
            retire_writers(node.root, journal.transfer, journal.writers)
            if journal.transfer.has_source(Storage.POINT) and journal.transfer.leader == node.name:
                record_restore(node.root, journal.transfer.assignment, f"{id_} {journal.started}")
            # A moved provider's consumers have nothing to apply until their new logins arrive.
            waiting = {each.assignment for each in filled.waiting} - filled.stopped.keys()
            held.update(waiting.intersection(journal.transfer.holds))
        elif not journal.is_finished:
            held.update(journal.held, _replicas_of(declaration, journal.transfer))
            save_state(node.root, f"{VOLATILE}/{id_}/obstacle", _find_obstacle(node, admitted, journal))
        elif id_ in declaration.transfers and _is_left_without_data(declaration, journal.transfer):
            held.update({journal.transfer.assignment}, _replicas_of(declaration, journal.transfer))
        if journal.is_finished and id_ not in declaration.transfers:
            save_state(node.root, f"{RECEIPTS}/{id_}", journal)
            remove_journal(node.root, id_)
        specs = {name: _with_consumers(name, spec, journal) for name, spec in declaration.assignments.items()}
        declaration = replace(declaration, assignments=specs)
    record_delivered_data(node, declaration, held)
    filled = replace(
        filled,
        assignments={id_: each for id_, each in filled.assignments.items() if id_ not in held},
        awaiting_data={id_: each for id_, each in filled.awaiting_data.items() if id_ not in held},
        untouched=filled.untouched | (held and held & node.state.applied().assignments.keys()),
    )
    return with_needed_servers(node, AdmitResult(replace(admitted.bundle, declaration=declaration), filled))


def _replicas_of(declaration: Declaration, transfer: Transfer) -> list[str]:
    """Return this node's replicas that share the transferred data, including newly added ones."""
    specs = declaration.assignments.items() if transfer.providers else ()
    return [id_ for id_, spec in specs if spec.lead == transfer.assignment]


def _is_left_without_data(declaration: Declaration, cancelled: Transfer) -> bool:
    """Return whether the application is still declared at the target of a move that was cancelled."""
    return (
        (cancelled.assignment in declaration.assignments or bool(_replicas_of(declaration, cancelled)))
        and any(each.source.is_live and each.source != each.target for each in cancelled.parts)
        and not any(each.undoes for each in declaration.transfers.values() if each.as_ == cancelled.as_)
    )


def _new_journal(node: LocalNode, declaration: Declaration, transfer: Transfer) -> TransferJournal:
    """Return a transfer's first journal, which records how this node uses the application now."""
    ends = (end for part in transfer.parts for end in (part.source, part.target))
    places = [end.location for end in ends if end.node == node.name and end.location.startswith("/")]
    writers, held = {transfer.writer, *transfer.replicas} - {""}, {transfer.assignment, *transfer.holds}
    routes = {}
    for id_, spec in _applied_specs(node):
        if _mounts_any(spec, places):
            writers.add(id_)
        for contract, provision in spec.provides.items() if transfer.writer != transfer.assignment else ():
            if entries := tuple(each for each in provision.consumers if _is_route(each, transfer)):
                routes[f"{id_}/{contract}"] = entries
                if provision.adapter is None:  # the address is in the provider's files
                    held.add(id_)
    held |= writers | {id_ for id_, spec in declaration.assignments.items() if _mounts_any(spec, places)}
    return TransferJournal(
        transfer=transfer,
        started=node.now,
        progress=_recover_progress(node, declaration, transfer),
        writers=tuple(sorted(each for each in writers if node_of(each) == node.name)),
        held=tuple(sorted(each for each in held if node_of(each) == node.name)),
        routes=routes,
    )


def _recover_progress(node: LocalNode, declaration: Declaration, transfer: Transfer) -> TransferProgress:
    """Return the initial progress. A node that has lost its journal stays bound by its last report."""
    receipt = load_state(node.root, f"{RECEIPTS}/{transfer.id}", TransferJournal)
    if receipt and receipt.transfer.parts == transfer.parts:
        return receipt.progress
    last = fetch_progress(node, node.cache, declaration.mesh, transfer, [node.name]).get(node.name)
    if last is None:
        return TransferProgress()
    vote = TransferPhase.COMMITTED if node.name == transfer.leader else TransferPhase.STAGED
    if last.phase in OUTCOMES or has_reached(last, vote):
        return last
    return replace(last, phase=TransferPhase.ABORTED, error=f"{node.name} lost its record of the transfer")


def _applied_specs(node: LocalNode) -> Iterator[tuple[str, AssignmentSpec]]:
    for id_ in node.applied_ids():
        if (declaration := node.applied_declaration(id_)) and id_ in declaration.assignments:
            yield id_, declaration.assignments[id_]


def _mounts_any(spec: AssignmentSpec, places: Collection[str]) -> bool:
    mounts = (mount for each in spec.runs for mount in each.mounts.values())
    return any(is_at_or_below(mount.location, place) for mount in mounts for place in places)


def _is_route(consumer: ConsumerSpec, transfer: Transfer) -> bool:
    """Return whether a provider's entry is the application's and has no login."""
    return consumer.secret is None and assignment_of(consumer.to) in (transfer.writer, transfer.assignment)


def _with_consumers(id_: str, spec: AssignmentSpec, journal: TransferJournal) -> AssignmentSpec:
    """Return a provider with the application's old routes until the end, and its database once promoted."""
    transfer, provides = journal.transfer, dict(spec.provides)
    routes: Mapping[str, tuple[ConsumerSpec, ...]] = {} if journal.progress.phase in FINAL else journal.routes
    parts = transfer.parts if has_reached(journal.progress, TransferPhase.PROMOTED) else ()
    arrived = {each.target.location for each in parts if each.target.provider == id_}
    for contract, provision in spec.provides.items():
        consumers = [
            replace(each, awaits=False, moved=True) if each.awaits and each.as_ in arrived else each
            for each in provision.consumers
        ]
        if old := routes.get(f"{id_}/{contract}"):
            consumers = [*(each for each in consumers if not _is_route(each, transfer)), *old]
        provides[contract] = replace(provision, consumers=tuple(consumers))
    return replace(spec, provides=provides)


def _find_obstacle(node: LocalNode, admitted: AdmitResult, journal: TransferJournal) -> TransferObstacle:
    """Fetch the application's images, and return what would keep it from starting after the cut-over."""
    bundle, id_ = admitted.bundle, journal.transfer.assignment
    for paused in paused_assignments(node.root, node.now).keys() & journal.held:
        return TransferObstacle(
            f"{paused} is paused; to continue: gitmesh node resume {paused}", is_error=True
        )
    if id_ not in journal.held:
        return TransferObstacle()
    if id_ in admitted.declaration.stopped and not journal.transfer.has_source(Storage.CLUSTER):
        return TransferObstacle()  # nothing starts afterwards
    if id_ in bundle.declaration.assignments and bundle.declaration.assignments[id_].disposable:
        return TransferObstacle()  # a preview may never start, and must not hold up its group
    if (filled := admitted.declaration.assignments.get(id_)) is not None:
        images = {each.spec.image for each in filled.containers.values()}
    elif _awaits_only_its_group(admitted, journal.transfer):
        images = {each.image for each in bundle.declaration.assignments[id_].containers.values()}
    else:
        return TransferObstacle("waiting for its secrets and providers")
    runtime = create_runtime(node.root, bundle.declaration, bundle.values, node.installed.runtime)
    deadline = time.monotonic() + IMAGE_WAIT_SECONDS
    try:
        for image in images if runtime.starts_containers else ():
            fetch_image(
                node.root, bundle.declaration, bundle.values, image=image, now=node.now, deadline=deadline
            )
        if filled is not None:
            runtime.fetch_for_jobs(filled)
    except ContainerError as error:
        return TransferObstacle(str(error), is_error=error.reason is not Reason.AWAITS_IMAGE)
    if _needs_restore_point(node, bundle.declaration, journal):
        return TransferObstacle("waiting for a restore point")
    return TransferObstacle()


def _awaits_only_its_group(admitted: AdmitResult, transfer: Transfer) -> bool:
    """Return whether the application lacks only values from providers that start in the same cut-over."""
    transfers, filled = admitted.bundle.declaration.transfers, admitted.declaration
    arriving = {transfers[id_].assignment for id_ in transfer.group if id_ in transfers}
    awaited = {each.on for each in filled.waiting if each.assignment == transfer.assignment}
    is_withheld = any(each.assignment == transfer.assignment for each in filled.withheld)
    return bool(awaited) and awaited <= arriving and not is_withheld


def _needs_restore_point(node: LocalNode, declaration: Declaration, journal: TransferJournal) -> bool:
    """Request a backup before an upgrade stops its server, and return whether it is still missing."""
    from gitmesh.host.backup.state import has_upgrade_point  # lazy: rarely needed

    transfer, progress = journal.transfer, journal.progress
    is_upgrade = any(each.source.kind is Storage.CLUSTER for each in transfer.parts)
    if not is_upgrade or declaration.backup is None or has_reached(progress, TransferPhase.STOPPED):
        return False
    if progress.phase in OUTCOMES:
        return True  # a retry must wait for the next pull to request the point
    return not has_upgrade_point(node.root, declaration, transfer.assignment, transfer.id)
