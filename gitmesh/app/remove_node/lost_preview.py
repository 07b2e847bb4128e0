"""Describe what the removal of a lost node loses, and what prevents it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from gitmesh.app.checks.stages import describe_refusal
from gitmesh.app.edits.data_outcomes import data_outcomes
from gitmesh.app.edits.lost_data import describe_old_copies
from gitmesh.app.errors import RefusedError
from gitmesh.app.keys.forced_rotations import manual_steps, received_by_node
from gitmesh.app.remote.access import route_in
from gitmesh.app.remote.ssh import SshError
from gitmesh.app.remove_node.lost_plan import LossPlan, with_next_record
from gitmesh.app.remove_node.old_machine import OldMachine
from gitmesh.app.remove_node.plan import (
    DataLoss,
    RemovalPreview,
    copy_interruptions,
    image_problems,
    inactive_node_conflict,
    left_behind,
    redundancy_warnings,
    target_conflicts,
    with_queues,
)
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.roles.old_nodes import is_gone
from gitmesh.app.status.published import PublishedMesh
from gitmesh.app.status.removed_backups import restore_remarks, unsaved_on_node
from gitmesh.app.status.saved_orphans import resource_names
from gitmesh.assess.hint import abandon_commands
from gitmesh.assess.status import format_age
from gitmesh.core.model.backup import Point
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.core.model.hosted import is_hosted_by
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.record import Record
from gitmesh.core.model.transfer import Storage
from gitmesh.core.plan.public_changes import public_changes
from gitmesh.report.plans.risks import describe_public_changes
from gitmesh.text.wording import in_utc
from gitmesh.trust.documents import Report, RunState


def preview_loss(removal: Removal, plan: LossPlan, published: PublishedMesh) -> RemovalPreview:
    """Return the effects of the plan, without changing anything. Raises `CommandError`."""
    warnings, conflicts = check_nodes(removal, published)
    warnings += [
        *(line for each in plan.returned for line in each.describe()),
        *(f"{each.id} loses no data if its move from {removal.old} has arrived" for each in plan.unarrived),
        *_moves_to_lost_node(replace(removal, checkout=plan.revoked)),
        *describe_old_copies(plan.revoked, plan.restored, plan.services),
        *released_transfers(plan.before.record, removal.old),
        *redundancy_warnings(removal.redundant, removal.new),
        *unsaved_on_node(removal.checkout, removal.old, moving=()),
    ]
    remarks = restore_remarks(removal.checkout, removal.old)
    losses = list(service_losses(plan, published))
    preview = RemovalPreview(
        services=[each.id for each in plan.services if each.target != each.id and not each.is_spare],
        losses=with_queues(losses, published.declarations().get(removal.old)),
        left_behind=[*left_behind(removal, remarks), *_uncovered_data(removal, published, remarks)],
        skipped=sorted((_without_providers(plan) | dict(plan.skipped)).values()),
        credentials=manual_rotations(removal),
        warnings=warnings,
        conflicts=conflicts or list(map(describe_refusal, plan.refusals)),
    )
    if not preview.conflicts:
        changes = public_changes(plan.before.resolve()[0], plan.restored.resolve()[0])
        preview.public += describe_public_changes(changes)
        of_revocation = copy_interruptions(plan.before, plan.revoked)
        of_move = copy_interruptions(with_next_record(plan.revoked), plan.restored)
        preview.interruptions += dict.fromkeys((*of_revocation, *of_move))
        preview.warnings += _new_machine_warnings(removal, plan)
        preview.warnings += image_problems(plan.before, plan.restored)  # a recovery must go on
    return preview


def check_nodes(removal: Removal, published: PublishedMesh) -> tuple[list[str], list[str]]:
    """Return the warnings and the conflicts that concern the state of the two machines."""
    conflicts = [*_new_node_conflicts(removal, published), *_arriving_nodes(removal)]
    try:
        return list(_doubts_about_loss(removal, published)), conflicts
    except RefusedError:
        keep = "" if removal.node.state == "revoked" else ", or omit --lost to keep all of its data"
        return [], [f"{removal.old} still responds; shut it down first{keep}", *conflicts]


def manual_rotations(removal: Removal) -> list[str]:
    """Return a step for each credential that the old node received and gitmesh cannot rotate."""
    return list(manual_steps(replace(received_by_node(removal.checkout, removal.old), rotatable={})))


def service_losses(plan: LossPlan, published: PublishedMesh) -> Iterator[DataLoss]:
    for each in plan.services:
        loss = DataLoss(assignment=each.id, empty=each.fresh, missing=each.missing)
        if point := each.restored_point:
            loss = _returning_to(point, loss, plan, published)
            outcomes = data_outcomes(each, point.time + loss.age)
            yield replace(
                loss, data=outcomes, has_later_database=each.has_later_database and not loss.unchanged
            )
        elif outcomes := data_outcomes(each, published.now):
            oldest = max(outcomes, key=lambda outcome: outcome.age)
            yield replace(loss, time=oldest.time, age=oldest.age, data=outcomes)
        elif each.fresh or each.missing:
            yield loss


def _without_providers(plan: LossPlan) -> dict[str, str]:
    """Return a line for each service that stays down because it needs a skipped one."""
    found = {}
    for id_, entry in with_next_record(plan.restored).record.assignments.items() if plan.skipped else ():
        if skipped := sorted(plan.skipped.keys() & entry.providers.values()):
            found[id_] = f"{id_} needs {', '.join(skipped)}, and returns with it"
    return found


def _returning_to(point: Point, loss: DataLoss, plan: LossPlan, published: PublishedMesh) -> DataLoss:
    """Count the writes until now, because a node may run long after its last report."""
    id_, end, unchanged = loss.assignment, published.now, False
    report = published.last_report(node_of(id_))
    if plan.revoked.mesh.assignments[id_].stopped and report and _has_stopped(id_, report):
        end, unchanged = report.issued, _has_last_writes(point, id_, report)
    age = 0 if unchanged else max(0, end - point.time)
    fallback = bool(point.fallback)
    return replace(loss, point=point.id, time=point.time, age=age, fallback=fallback, unchanged=unchanged)


def _has_stopped(id_: str, report: Report) -> bool:
    return any((each.assignment, each.way) == (id_, RunState.STOPPED) for each in report.stands or ())


def _has_last_writes(point: Point, id_: str, report: Report) -> bool:
    """Return whether the node took this point after it had stopped the service."""
    if not (report.backups and (saved := report.backups.sets.get(id_))):
        return False
    # A stopped service has a due backup only until its last writes are saved.
    return not saved.due and [each.id for each in saved.points[-1:]] == [point.id]


def _uncovered_data(removal: Removal, published: PublishedMesh, remarks: Mapping[str, str]) -> Iterator[str]:
    report, saved = published.last_report(removal.old), resource_names(removal.checkout.record, remarks)
    hosted = {
        f"{id_}.{name}"
        for id_, entry in removal.checkout.record.assignments.items()
        for name, each in entry.resources.items()
        if is_hosted_by(removal.checkout.mesh, entry.providers[name], each.contract)
    }
    for name, why in report.backups.uncovered.items() if report and report.backups else ():
        if name not in hosted:
            yield f"{name} ({why})" + (remarks[saved[name]] if name in saved else "")


def _moves_to_lost_node(removal: Removal) -> Iterator[str]:
    for each in removal.checkout.record.transfers.values():
        id_, source = each.spec.assignment, node_of(each.spec.writer or "")
        is_assigned = node_of(id_) == removal.old and id_ in removal.checkout.mesh.assignments
        if is_assigned and source not in ("", removal.old):
            yield f"{id_} was moving from {source}, which may have newer data than any restore point"


def released_transfers(record: Record, old: str) -> Iterator[str]:
    """Yield a warning for each transfer that proceeds once the replica on `old` is revoked."""
    for transfer in (each.spec for each in record.transfers.values()):
        if old in transfer.replica_nodes - transfer.data_nodes and not transfer.cancelled:
            is_restore = transfer.has_source(Storage.POINT)
            kind = "restore" if is_restore else "data move" if transfer.is_move else "upgrade"
            effect = (
                "replaces the current data with the restore point" if is_restore else "transfers the data"
            )
            yield (
                f"the pending {kind} of {transfer.assignment} waits for {old}; after this removal, "
                f"it stops every copy and {effect}"
            )


def _doubts_about_loss(removal: Removal, published: PublishedMesh) -> Iterator[str]:
    """Yield why the old node may be running although SSH fails. Raises `RefusedError` if it responds."""
    checkout, old, node = removal.checkout, removal.old, removal.node
    doubt, report = f"{old} may still be running", published.last_report(old)
    if not is_gone(checkout, old, route_in(checkout, removal.new).host):
        yield f"{doubt}, because it could not be checked over SSH"
    elif node.state == "revoked" and OldMachine(removal).needs_tunnel:
        yield f"{doubt}, because its revocation closes the WireGuard tunnel through which it was checked"
    elif report and (age := max(0, published.now - report.issued)) <= SILENT_AFTER_SECONDS:
        # A firewall or a changed SSH port looks like a dead machine.
        yield f"{doubt}: SSH does not reach it, but it reported {format_age(age)} ago"


def _arriving_nodes(removal: Removal) -> Iterator[str]:
    """Yield a conflict for each planned move to the old node, whose source still has the newest data."""
    for name, node in sorted(removal.checkout.mesh.nodes.items()):
        if node.successor == removal.old and node.is_member:
            yield f"{name} is moving to {removal.old}; first run: {abandon_commands(name, removal.old)}"


def _new_node_conflicts(removal: Removal, published: PublishedMesh) -> Iterator[str]:
    new, report = removal.checkout.mesh.nodes[removal.new], published.last_report(removal.new)
    if conflict := inactive_node_conflict(new):
        yield conflict
    elif new.successor:
        yield f"{new.name} is being removed itself"
    elif report and published.now - report.issued > SILENT_AFTER_SECONDS:
        yield f"{new.name} has not reported since {in_utc(report.issued)}"


def _new_machine_warnings(removal: Removal, plan: LossPlan) -> list[str]:
    """Return the obstacles for single services, which must not keep the others down."""
    try:
        return list(target_conflicts(removal, plan.restored, []))
    except SshError as error:
        return [f"the ports and paths on {removal.new} could not be checked: {error.reason}"]
