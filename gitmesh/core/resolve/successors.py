"""What an assignment keeps that goes on under another name: on another node, or of another module (G8)."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec.structs import replace

from gitmesh.core.model.confirmations import with_local_moves_said
from gitmesh.core.model.format_versions import FIRST_RELEASE, V0_2, can_read
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import node_of, renamed_id
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import AssignmentRecord, DataOrigin, Orphan, Record


def follow_moves(record: Record, names: Mapping[str, str]) -> Record:
    """The record with each assignment that moved under its new name, by its old one. What others were
    recorded with of it, they are with its successor."""
    if not names:
        return record

    def of(id_: str) -> str:
        return names.get(id_, id_)

    assignments = {}
    for id_, entry in record.assignments.items():
        name = of(id_)
        if node_of(name) != node_of(id_) and can_read(record.formats or FIRST_RELEASE, V0_2):
            entry = with_local_moves_said(id_, entry)
        entry = entry if name == id_ else _carried(id_, name, entry)
        assignments[name] = _served_by(entry, of)
    return replace(
        record,
        assignments=assignments,
        orphans=_with_providers(record.orphans, names),
        purging=_with_providers(record.purging, names),
        holders=_renamed(record.holders, of),
        unassigned={as_: _served_by(entry, of) for as_, entry in record.unassigned.items()},
    )


def _served_by(entry: AssignmentRecord, of: Callable[[str], str]) -> AssignmentRecord:
    """The entry with its providers under the ids that `of` gives them."""
    return replace(
        entry,
        providers=_renamed(entry.providers, of),
        leaving=_renamed(entry.leaving, of),
        data_at=_renamed(entry.data_at, of),
        returns={key: replace(each, provider=of(each.provider)) for key, each in entry.returns.items()},
    )


def _with_providers(orphans: Mapping[str, Orphan], names: Mapping[str, str]) -> dict[str, Orphan]:
    """An orphaned resource goes where its provider goes: that node closes its logins, and purges it."""
    return {
        id_: replace(each, where=new, node=node_of(new)) if (new := names.get(each.where)) else each
        for id_, each in orphans.items()
    }


def apply_node_renames(mesh: Mesh, record: Record) -> Record:
    """The record with all that is kept of a renamed machine under its new name: nothing of it moves."""
    names = {node.was: name for name, node in mesh.nodes.items() if node.was is not None}
    if not names:
        return record

    def of(id_: str) -> str:
        return renamed_id(id_, names)

    def there(entry: AssignmentRecord) -> AssignmentRecord:
        return replace(
            _served_by(entry, of),
            moving={key: replace(at, node=names.get(at.node, at.node)) for key, at in entry.moving.items()},
            came={key: replace(at, node=names.get(at.node, at.node)) for key, at in entry.came.items()},
            ran_as=tuple(map(of, entry.ran_as)),
            unconfirmed={
                key: tuple(replace(at, node=names.get(at.node, at.node)) for at in places)
                for key, places in entry.unconfirmed.items()
            },
        )

    assignments = {of(id_): there(entry) for id_, entry in record.assignments.items()}
    orphans, purging = (
        {
            id_: replace(
                each,
                assignment=of(each.assignment),
                node=names.get(each.node, each.node),
                where=of(each.where) if each.kind == "resource" else each.where,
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
        holders=_renamed(record.holders, of),
        unassigned={as_: there(entry) for as_, entry in record.unassigned.items()},
        dropped=tuple(sorted(names.get(each, each) for each in record.dropped)),
    )


def successors(mesh: Mesh, record: Record) -> dict[str, str]:
    """By an assignment that is gone, the new one with its identity: said by `as`, or its own again as before
    an earlier move."""
    gone = {entry.as_: id_ for id_, entry in record.assignments.items() if id_ not in mesh.assignments}
    if not gone:
        return {}
    new = (
        each
        for id_, each in sorted(mesh.assignments.items())
        if id_ not in record.assignments and (each.as_ is not None or not each.fresh)
    )
    return {gone[as_]: each.id for each in new if (as_ := identity_of(each, None)) in gone}


def _carried(old: str, new: str, entry: AssignmentRecord) -> AssignmentRecord:
    """What is kept of `old`, as `new` takes it over: its ports and places only on the same machine. What was
    said of its data stays said, so that it counts for no later move."""
    node = node_of(old)
    if node_of(new) == node:
        return entry
    moving = {name: DataOrigin(node, where) for name, where in entry.places.items()} | dict(entry.moving)
    return replace(entry, ports={}, places={}, moving=moving, ran_as=(*entry.ran_as, old))


def _renamed(entries: Mapping[str, str], of: Callable[[str], str]) -> dict[str, str]:
    return {key: of(each) for key, each in entries.items()}
