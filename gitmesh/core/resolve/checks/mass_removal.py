"""Guard against commits that remove all of a node's assignments or most of the mesh's (G3)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code, Cost, Fix, Put, Refusal, drop_fix
from gitmesh.core.model.replicas import all_copies
from gitmesh.core.model.wording import first_and_more

MIN_MASS_REMOVAL = 3
"""Fewer removals never count as most of the mesh."""


def check_drops(mesh: Mesh, record: Record, refused: Collection[str]) -> Iterator[Refusal]:
    """Refuse mass removals that `allow: drop` does not cover, and unneeded entries in that list.

    Assignments in `refused` do not count. The check is skipped if relevant files failed to load; an
    unreadable mesh.yaml leaves the mesh without an ID.
    """
    unread = any("@" in each or each.startswith(("spreads/", "nodes/")) for each in mesh.broken)
    if unread or not mesh.id:
        return
    removed = _removed_by_node(mesh, record)
    retired = {name for name, node in mesh.nodes.items() if node.retired}  # their spreads end on purpose
    dropped = {
        name: [each for each in ids if each not in refused]
        for name, ids in removed.items()
        if name not in mesh.allow_drop and name not in retired
    }
    massive = _mass_removals(record, removed, dropped)
    if massive:
        yield _mass_removal_refusal(mesh, massive, sorted(massive.keys() & set(record.dropped)))
    used = used_allowances(mesh, record)
    for number, name in enumerate(mesh.allow_drop):
        if name not in used:
            yield Refusal(
                Code.DROP_LEFTOVER,
                name,
                f"the last deploy already used `{name}` in `allow: drop`, so it allows no further removal"
                if name in removed
                else f"`allow: drop` lists `{name}`, but this commit removes nothing that needs it",
                mesh.at.child("allow", "drop", number),
                answers=(drop_fix(f"remove `{name}` from `allow: drop` in mesh.yaml"),),
            )


def removed_node_warnings(mesh: Mesh, record: Record) -> Iterator[Refusal]:
    """Warn that removed nodes keep running their services. Not an error: the machine may be gone."""
    known = {*mesh.nodes, *(each.was for each in mesh.nodes.values())}
    removed = _removed_by_node(mesh, record)
    for id_, lead in sorted(all_copies(record).items()):
        if id_ != lead:
            removed.setdefault(node_of(id_), []).append(id_)
    for name, ids in removed.items():
        if name not in known:
            yield Refusal(
                Code.NODE_UNKNOWN,
                f"nodes/{name}",
                f"after this node is removed, it receives no more deploys and keeps running {', '.join(ids)}",
                mesh.at,
                answers=(
                    Fix(
                        f"if the machine still exists, keep nodes/{name}.yaml until these services have "
                        "stopped"
                    ),
                    Fix("or stop them with `sudo gitmesh leave` on the node; their data is kept"),
                ),
            )


def used_allowances(mesh: Mesh, record: Record) -> tuple[str, ...]:
    """Return the nodes whose `allow: drop` entry this commit uses.

    A used entry stays valid while the same assignments are resolved again, as in every renewal.
    """
    removed = _removed_by_node(mesh, record)
    changed = record.assignments.keys() ^ mesh.assignments.keys()
    again = all((mesh.assignments.get(id_) or record.of(id_)).disposable for id_ in changed)
    return tuple(
        sorted(
            name
            for name in set(mesh.allow_drop)
            if (again and name in record.dropped) or (name in removed and name not in record.dropped)
        )
    )


def _removed_by_node(mesh: Mesh, record: Record) -> dict[str, list[str]]:
    removed: dict[str, list[str]] = {}
    for each in sorted(record.assignments.keys() - mesh.assignments.keys()):
        if not record.of(each).disposable:
            removed.setdefault(node_of(each), []).append(each)
    return removed


def _mass_removals(
    record: Record, removed: Mapping[str, list[str]], dropped: Mapping[str, list[str]]
) -> dict[str, list[str]]:
    """Return the entries of `dropped` that empty a node, or all of them if most of the mesh is removed."""
    count = sum(map(len, removed.values()))
    services = [id_ for id_, each in record.assignments.items() if not each.disposable]
    most = count >= MIN_MASS_REMOVAL and 2 * count > len(services)
    previous = Counter(map(node_of, services)) if dropped else Counter()
    return {name: ids for name, ids in dropped.items() if ids and (most or len(ids) == previous[name])}


def _mass_removal_refusal(mesh: Mesh, massive: Mapping[str, list[str]], used_up: Sequence[str]) -> Refusal:
    """Return the refusal of a mass removal. The last deploy spent the allowances of `used_up` nodes."""
    nodes = sorted(massive)
    dropped = [each for name in nodes for each in massive[name]]
    allowed = sorted({*mesh.allow_drop, *nodes})
    line = f"`allow: {{drop: [{', '.join(allowed)}]}}` in mesh.yaml; the data is kept"
    if used_up:
        first = f"deploy a commit that only removes {', '.join(used_up)} from `allow: drop`"
        meant = Fix(
            f"if this is intended, first {first}, then deploy this change with {line}",
            cost=Cost.STOPS_SERVICE,
        )
    else:
        edits = (Put(mesh.at.child("allow", "drop"), allowed),)
        meant = Fix(f"if this is intended, set {line}", edits=edits, cost=Cost.STOPS_SERVICE)
    return Refusal(
        Code.DROP_UNSAID,
        "mesh.yaml",
        "this commit removes all assignments of a node, or more than half of those in the mesh: "
        f"{first_and_more(dropped, 5)}",
        mesh.at,
        "not allowed by `allow: drop`",
        answers=(meant, Fix("otherwise restore the files of these assignments")),
        missing=tuple(path for name in nodes for path in (f"nodes/{name}.yaml", f"assignments/{name}/*")),
    )
