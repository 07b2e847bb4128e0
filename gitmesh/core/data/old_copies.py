"""Keep an old copy that is in the way of a directory which starts empty after a loss.

As in a move, the node sets the copy aside, and reports which of the `replaced_paths` it has used.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from gitmesh.core.data.orphans import is_trusted, with_new_orphans
from gitmesh.core.data.record_format import orphan_at
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import AssignmentRecord, DataOrigin, Record
from gitmesh.core.model.transfer import replaced_paths


def with_replacements(mesh: Mesh, before: Record, after: Record) -> Record:
    """Return `after` with `replacing` set for each directory that `fresh` restarts away from a lost node."""
    changed = {}
    for id_, entry in after.assignments.items():
        earlier = before.of(id_)
        if not (entry.fresh or earlier.replacing):
            continue
        found = {name: each for name, each in earlier.replacing.items() if _stays(earlier, entry, name)}
        for name in entry.places.keys() & earlier.moving.keys():
            nodes = {earlier.moving[name].node, *map(node_of, earlier.ran_as)} - {node_of(id_)}
            was_lost = any(
                not is_trusted(mesh, each) or mesh.nodes[each].lost_orphans_below for each in nodes
            )
            if was_lost and entry.begun.get(name, 0) > earlier.begun.get(name, 0):
                found[name] = f"{entry.as_}-f{entry.begun[name]}"
        changed[id_] = replace(entry, replacing=dict(sorted(found.items())))
    return replace(after, assignments={**after.assignments, **changed}) if changed else after


def _stays(before: AssignmentRecord, after: AssignmentRecord, name: str) -> bool:
    return name in after.places and after.places[name] == before.places.get(name)


def replacement_facts(id_: str, entry: AssignmentRecord, reported: Collection[str]) -> Iterator[str]:
    """Yield the facts that end the replacements of a working assignment. Its node has kept `reported`."""
    for name, suffix in entry.replacing.items():
        paths = replaced_paths(entry.places[name], suffix)
        index = next((str(number) for number, path in enumerate(paths) if path in reported), "")
        yield f"{id_}.{name}:kept={index}"


def apply_replacements(record: Record, facts: Collection[str]) -> Record:
    """Return the record without the replacements that `facts` end, and with their copies as orphans."""
    for id_, entry in sorted(each for each in record.assignments.items() if each[1].replacing):
        for name, suffix in entry.replacing.items():
            beside, inside = replaced_paths(entry.places[name], suffix)
            for index, paths in {"0": [beside], "1": [inside], "": []}.items():
                if f"{id_}.{name}:kept={index}" in facts:
                    left = {key: each for key, each in record.of(id_).replacing.items() if key != name}
                    assignments = {**record.assignments, id_: replace(entry, replacing=left)}
                    copies = [orphan_at(id_, entry, name, DataOrigin(node_of(id_), path)) for path in paths]
                    record = with_new_orphans(replace(record, assignments=assignments), copies)
    return record
