"""Detect a renamed node that changes its name again without `was`, as after a revert (G8).

Treated as a new machine, it would wait for data that it already has and lose track of its orphans. The record
therefore stores the key of each node that sets `was`.
"""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code, Fix, Refusal


def renamed_nodes(mesh: Mesh) -> dict[str, str]:
    """Return the public signing key of each node that sets `was`, by name."""
    return {name: each.keys.sign for name, each in mesh.nodes.items() if each.was and each.keys}


def check_renamed_nodes(mesh: Mesh, record: Record) -> tuple[Mesh, list[Refusal]]:
    """Return the mesh with undeclared renames assumed, to avoid follow-up errors, and their refusals."""
    gone = {key: name for name, key in record.renamed.items() if name not in mesh.nodes}
    nodes = {
        name: replace(each, was=gone[each.keys.sign])
        for name, each in mesh.nodes.items()
        if each.keys and gone.get(each.keys.sign, each.was) != each.was
    }
    refusals = [
        Refusal(
            Code.MOVE_UNSAID,
            f"nodes/{name}",
            f"`{name}` has the keys of `{each.was}`, and its data is recorded under that old name",
            each.at.child("keys"),
            answers=(
                Fix("if it is the same machine, rename the node", f"gitmesh node rename {each.was} {name}"),
            ),
        )
        for name, each in nodes.items()
    ]
    return (replace(mesh, nodes={**mesh.nodes, **nodes}) if nodes else mesh), refusals
