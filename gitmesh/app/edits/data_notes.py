"""Tell the operator what an edit means for existing data."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.app.edits.save_edits import MeshEdit
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.assess.hint import lost_node_command
from gitmesh.assess.what_if import is_restorable
from gitmesh.core.data.removed_backups import has_backups
from gitmesh.core.model.identity import make_identity
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.resolve.final_points import final_point_note


def earlier_backup_notes(before: Checkout, id_: str) -> Iterator[str]:
    """Warn if the new assignment `id_` starts empty and takes over the backups of a purged application."""
    record, identity = before.record, make_identity(module_of(id_), node_of(id_))
    with_data = {each.as_ for each in record.assignments.values()}
    with_data.update(each.as_ for each in record.orphans.values())
    if id_ not in before.mesh.assignments and identity not in with_data and has_backups(record, identity):
        yield (
            f"warning: {id_} starts empty and takes over the backups of the removed {identity}, which then "
            "expire as usual; to keep them, give the assignment another `as` before you deploy it"
        )


def final_point_notes(after: Checkout, id_: str) -> list[str]:
    """Return whether the assignment that `after` removes gets a final restore point."""
    if after.mesh.backup is None:
        return []
    record = after.resolve()[0].record
    new = (
        key
        for key, each in record.orphans.items()
        if each.assignment == id_ and key not in after.record.orphans
    )
    notes = filter(None, (final_point_note(after.mesh, record, key) for key in new))
    return [f"{id_}: {each}" for each in dict.fromkeys(notes)]


def transfer_notes(after: Checkout) -> Iterator[str]:
    """Yield a note for each automatic move that deploying `after` would start."""
    for id_, transfer in after.resolve()[0].record.transfers.items():
        names = ", ".join(
            name for name, each in transfer.origins.items() if each.at != transfer.targets[name].at
        )
        if names and id_ not in after.record.transfers:
            yield f"the data of {transfer.spec.assignment} moves automatically when this is deployed: {names}"
            yield "the service stops only for the handover, and the old copy is kept until you purge it"
            ends = {(each.node, transfer.targets[name].node) for name, each in transfer.origins.items()}
            for old, new in sorted(ends):
                if old != new:
                    fix = lost_node_advice(after, old, new)
                    yield f"the copy needs {old}; if it is already lost, undo this edit and run: {fix}"


def lost_node_advice(checkout: Checkout, old: str, new: str | None = None) -> str:
    """Return the command that restores the services of the node `old`, or else prints the steps."""
    if new is None and old in checkout.mesh.nodes:
        new = checkout.mesh.nodes[old].successor
    return lost_node_command(old, new) if is_restorable(old, checkout.record) else f"gitmesh what-if {old}"


def with_data_notes(edit: MeshEdit) -> MeshEdit:
    """Return `edit` with notes on the data that moves automatically, and the data that does not."""
    after = edit.checkout.with_files(edit.final_changes())
    manual = [
        f"the data of {id_}.{name} is not moved automatically; for details, run: gitmesh plan"
        for id_, entry in after.resolve()[0].record.assignments.items()
        for name in (*entry.moving, *entry.data_at)
        # A change during an open transfer is refused, and moves automatically once that has ended.
        if (not edit.about or id_ in edit.about) and not after.record.transfers_of(entry.as_)
    ]
    return replace(edit, notes=[*dict.fromkeys(transfer_notes(after)), *manual, *edit.notes])
