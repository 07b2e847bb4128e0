"""Stage 1 of `resolve`: read the record of the last deploy under the names that a commit uses."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct

from gitmesh.core.data.receipts import drop_dead_transfers
from gitmesh.core.data.renames import apply_node_renames, follow_moves, lead_swaps, successors
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.candidates import (
    loaded_cleanly,
)
from gitmesh.core.resolve.node_renames import check_renamed_nodes
from gitmesh.core.resolve.requirement_renames import (
    apply_requirement_renames,
    rename_unassigned_requirements,
)
from gitmesh.core.resolve.undeclared_moves import (
    assume_moves,
    suspected_moves,
    suspected_node_renames,
    undeclared_move_refusals,
)


class LastDeploy(Struct, frozen=True):
    """Three views of the last record, which differ only if the commit renames or moves something."""

    stored: Record
    """As it was published, without the transfers that can no longer finish."""
    on_todays_nodes: Record
    """With renamed nodes under their new names. A moved assignment still has its old ID."""
    renamed: Record
    """With every node, assignment and requirement under its new name."""
    new_ids: Mapping[str, str]
    """The IDs of moved assignments, by their old IDs."""
    refusals: Sequence[Refusal]


def match_last_deploy(mesh: Mesh, record: Record) -> tuple[Mesh, LastDeploy]:
    """Match the mesh to its record. An undeclared move is refused once, and assumed in the returned mesh."""
    stored = drop_dead_transfers(mesh, record)
    mesh, node_refusals = check_renamed_nodes(mesh, stored)
    mesh, renamed, new_ids, move_refusals = _follow_moves(mesh, stored)
    return mesh, LastDeploy(
        stored=stored,
        on_todays_nodes=apply_node_renames(mesh, stored),
        renamed=renamed,
        new_ids=new_ids,
        refusals=[*node_refusals, *move_refusals],
    )


def _follow_moves(mesh: Mesh, record: Record) -> tuple[Mesh, Record, dict[str, str], list[Refusal]]:
    """Return (mesh with suspected moves assumed, renamed record, new IDs by old ID, refusals)."""
    kept, names = _apply_renames(mesh, record)
    undeclared = suspected_node_renames(mesh, apply_node_renames(mesh, record), names)
    undeclared += suspected_moves(
        mesh, kept, (each for each in mesh.assignments.values() if loaded_cleanly(mesh, each))
    )
    if not undeclared:
        return mesh, kept, names, []
    declared = assume_moves(mesh, kept, undeclared)
    return declared, *_apply_renames(declared, record), list(undeclared_move_refusals(mesh, kept, undeclared))


def _apply_renames(mesh: Mesh, record: Record) -> tuple[Record, dict[str, str]]:
    """Return the record under current names, and the new IDs of moved assignments by old ID."""
    record = apply_node_renames(mesh, record)
    names = successors(mesh, record)
    followed = follow_moves(record, names, lead_swaps(mesh, record, names))
    return rename_unassigned_requirements(mesh, apply_requirement_renames(mesh, followed)), names
