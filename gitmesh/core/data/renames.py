"""Carry recorded state over to moved assignments, renamed modules and renamed nodes (G8)."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from msgspec.structs import replace

from gitmesh.core.data.dataset import (
    DatasetKind,
    LeaveNode,
)
from gitmesh.core.data.record_format import (
    read_datasets,
    write_datasets,
)
from gitmesh.core.data.transitions import advance
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import node_of, renamed_id
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import AssignmentRecord, Orphan, Record


def successors(mesh: Mesh, record: Record) -> dict[str, str]:
    """Map each removed assignment to the new assignment that has its identity, by `as` or by default."""
    gone = {entry.as_: id_ for id_, entry in record.assignments.items() if id_ not in mesh.assignments}
    if not gone:
        return {}
    new = (
        each
        for id_, each in sorted(mesh.assignments.items())
        if id_ not in record.assignments and (each.as_ is not None or not each.fresh)
    )
    return {gone[as_]: each.id for each in new if (as_ := identity_of(each, None)) in gone}


def lead_swaps(mesh: Mesh, record: Record, names: Mapping[str, str]) -> set[str]:
    """Return the old IDs in `names` whose lead passes to a replica or becomes one, so that no data moves."""
    swaps = set()
    for old, new in names.items():
        entry = record.of(old)
        has_copy = node_of(new) in entry.replicas or node_of(old) in mesh.assignments[new].replicas
        if has_copy and not (entry.moving or entry.transferring):
            swaps.add(old)
    return swaps


def follow_moves(record: Record, names: Mapping[str, str], swaps: Collection[str]) -> Record:
    """Return the record with assignments, and references to them, renamed by `names` (old to new)."""
    if not names:
        return record

    def new_id(id_: str) -> str:
        return names.get(id_, id_)

    assignments = {}
    for id_, entry in record.assignments.items():
        name = new_id(id_)
        if id_ in swaps:
            entry = _without_directories(id_, entry)
        elif node_of(name) != node_of(id_):
            left = leave_node(id_, entry)
            # In a record without `formats`, even a local move awaits `moved`, so its source has the data.
            entry = (
                left
                if record.formats
                else replace(left, moving={**left.moving, **entry.moving}, unconfirmed={})
            )
        assignments[name] = _rename_providers(entry, new_id)
    return replace(
        record,
        assignments=assignments,
        orphans=_follow_providers(record.orphans, names),
        purging=_follow_providers(record.purging, names),
        transfers={
            id_: replace(
                each,
                origins=_follow_providers(each.origins, names),
                targets=_follow_providers(each.targets, names),
            )
            for id_, each in record.transfers.items()
        },
        holders=_rename_values(record.holders, new_id),
        unassigned={as_: _rename_providers(entry, new_id) for as_, entry in record.unassigned.items()},
    )


def apply_node_renames(mesh: Mesh, record: Record) -> Record:
    """Return the record with renamed nodes under their new names. No data moves."""
    names = {node.was: name for name, node in mesh.nodes.items() if node.was is not None}
    if not names:
        return record

    def new_id(id_: str) -> str:
        return renamed_id(id_, names)

    def rename_entry(entry: AssignmentRecord) -> AssignmentRecord:
        return replace(
            _rename_providers(entry, new_id),
            moving={key: replace(at, node=names.get(at.node, at.node)) for key, at in entry.moving.items()},
            came={key: replace(at, node=names.get(at.node, at.node)) for key, at in entry.came.items()},
            ran_as=tuple(map(new_id, entry.ran_as)),
            replicas={names.get(node, node): ports for node, ports in entry.replicas.items()},
            former_replicas=tuple(map(new_id, entry.former_replicas)),
            former_leads=tuple(map(new_id, entry.former_leads)),
            forwarded_by=entry.forwarded_by and tuple(names.get(each, each) for each in entry.forwarded_by),
            unconfirmed={
                key: tuple(replace(at, node=names.get(at.node, at.node)) for at in places)
                for key, places in entry.unconfirmed.items()
            },
        )

    assignments = {new_id(id_): rename_entry(entry) for id_, entry in record.assignments.items()}
    orphans, purging = (
        {
            id_: replace(
                each,
                assignment=new_id(each.assignment),
                node=names.get(each.node, each.node),
                where=new_id(each.where) if each.kind == "resource" else each.where,
            )
            for id_, each in left.items()
        }
        for left in (record.orphans, record.purging)
    )
    return replace(
        record,
        assignments=assignments,
        orphans=orphans,
        purging=purging,
        holders=_rename_values(record.holders, new_id),
        unassigned={as_: rename_entry(entry) for as_, entry in record.unassigned.items()},
        dropped=tuple(sorted(names.get(each, each) for each in record.dropped)),
        copy_ports={names.get(node, node): ports for node, ports in record.copy_ports.items()},
    )


def _rename_providers(entry: AssignmentRecord, new_id: Callable[[str], str]) -> AssignmentRecord:
    """Return the entry with its providers renamed."""
    return replace(
        entry,
        providers=_rename_values(entry.providers, new_id),
        leaving=_rename_values(entry.leaving, new_id),
        data_at=_rename_values(entry.data_at, new_id),
        returns={key: replace(each, provider=new_id(each.provider)) for key, each in entry.returns.items()},
    )


def _follow_providers(orphans: Mapping[str, Orphan], names: Mapping[str, str]) -> dict[str, Orphan]:
    """Return the orphans with resources following their provider, whose new node must purge them."""
    return {
        id_: replace(each, where=new, node=node_of(new)) if (new := names.get(each.where)) else each
        for id_, each in orphans.items()
    }


def _rename_values(entries: Mapping[str, str], new_id: Callable[[str], str]) -> dict[str, str]:
    return {key: new_id(each) for key, each in entries.items()}


def _without_directories(id_: str, entry: AssignmentRecord) -> AssignmentRecord:
    """Return the entry of a swapped lead. Each copy of an edge keeps its own directories."""
    datasets = read_datasets(entry, node_of(id_))
    resources = {name: each for name, each in datasets.items() if each.kind is DatasetKind.RESOURCE}
    return replace(write_datasets(entry, resources), ports={})


def leave_node(id_: str, entry: AssignmentRecord) -> AssignmentRecord:
    """Return the entry after the assignment `id_` has left its node, where its directories remain."""
    datasets = {name: advance(each, LeaveNode()) for name, each in read_datasets(entry, node_of(id_)).items()}
    return replace(write_datasets(entry, datasets), ports={}, ran_as=(*entry.ran_as, id_))
