"""Tell the operator what an edit means for existing data."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.save_edits import MeshEdit


def transfer_notes(after: Checkout) -> Iterator[str]:
    """Yield a note for each automatic move that deploying `after` would start."""
    for id_, transfer in after.resolve()[0].record.transfers.items():
        names = ", ".join(
            name for name, each in transfer.origins.items() if each.at != transfer.targets[name].at
        )
        if names and id_ not in after.record.transfers:
            yield f"the data of {transfer.spec.assignment} moves automatically when this is deployed: {names}"
            yield "the service stops only for the handover, and the old copy is kept until you purge it"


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
