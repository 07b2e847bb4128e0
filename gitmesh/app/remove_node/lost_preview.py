"""Describe what the removal of a lost node loses, and what prevents it."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.app.checks.stages import describe_refusal
from gitmesh.app.errors import RefusedError
from gitmesh.app.keys.forced_rotations import manual_steps, received_by_node
from gitmesh.app.remote.access import route_in
from gitmesh.app.remote.ssh import SshError
from gitmesh.app.remove_node.lost_plan import LossPlan
from gitmesh.app.remove_node.old_machine import OldMachine
from gitmesh.app.remove_node.plan import DataLoss, RemovalPreview, left_behind, target_conflicts
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.remove_node.waits import abandon_commands
from gitmesh.app.roles.old_nodes import is_gone
from gitmesh.app.status.mesh_status import PublishedMesh
from gitmesh.app.status.removed_backups import unsaved_on_node
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.core.model.ids import node_of
from gitmesh.core.plan.public_changes import public_changes
from gitmesh.report.plan_risks import describe_public_change
from gitmesh.report.status import format_age
from gitmesh.report.wording import in_utc


def preview_loss(removal: Removal, plan: LossPlan, published: PublishedMesh) -> RemovalPreview:
    """Return the effects of the plan, without changing anything. Raises `CommandError`."""
    warnings, conflicts = check_nodes(removal, published)
    warnings += [
        *_unfinished_moves(removal, plan),
        *unsaved_on_node(removal.checkout, removal.old, moving=()),
    ]
    preview = RemovalPreview(
        services=[each.id for each in plan.services if each.target != each.id],
        losses=list(_losses(plan, published.now)),
        left_behind=[*left_behind(removal), *_uncovered_data(removal, published)],
        skipped=sorted(plan.skipped.values()),
        credentials=manual_rotations(removal),
        warnings=warnings,
        conflicts=conflicts or list(map(describe_refusal, plan.refusals)),
    )
    if not preview.conflicts:
        changes = public_changes(plan.before.resolve()[0], plan.restored.resolve()[0])
        preview.public += map(describe_public_change, changes)
        preview.warnings += _new_machine_warnings(removal, plan)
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


def _losses(plan: LossPlan, now: int) -> Iterator[DataLoss]:
    for each in plan.services:
        loss = DataLoss(assignment=each.id, empty=each.fresh, missing=each.missing)
        if point := each.point:
            age = max(0, now - point.time)
            yield replace(loss, point=point.id, time=point.time, age=age, fallback=bool(point.fallback))
        elif each.fresh or each.missing:
            yield loss


def _uncovered_data(removal: Removal, published: PublishedMesh) -> Iterator[str]:
    report = published.last_report(removal.old)
    for name, why in report.backups.uncovered.items() if report and report.backups else ():
        yield f"{name} ({why})"


def _unfinished_moves(removal: Removal, plan: LossPlan) -> Iterator[str]:
    """Warn about data that may have arrived before the loss, and must therefore not be replaced unseen."""
    planned = {each.id for each in plan.services} | plan.skipped.keys()
    for id_, entry in sorted(plan.revoked.resolve()[0].record.assignments.items()):
        sources = {*(each.node for each in entry.moving.values()), *map(node_of, entry.data_at.values())}
        if removal.old in sources and id_ not in planned:
            yield f"{id_} was moving from {removal.old}; if its data has not arrived: gitmesh restore {id_}"
    for each in removal.checkout.record.transfers.values():
        id_, source = each.spec.assignment, node_of(each.spec.writer or "")
        if node_of(id_) == removal.old and source not in ("", removal.old):
            yield f"{id_} was moving from {source}, which may have newer data than any restore point"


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
    if not new.is_member:
        yield f"{new.name} is not enrolled, or has left the mesh"
    elif new.state == "paused":
        yield f"{new.name} is paused; run: gitmesh node resume {new.name}"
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
