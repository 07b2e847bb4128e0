"""Whether a commit may drop all that runs on a node, or most of the mesh (G3). Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code, Cost, Fix, Put, Refusal, drop_fix
from gitmesh.core.model.wording import first_and_more

MANY = 3
"""Fewer than that are no mass, even where they are more than half."""


def check_drops(mesh: Mesh, record: Record, refused: Collection[str]) -> Iterator[Refusal]:
    """Refuse a drop that `allow: drop` does not name, and a name there that allows nothing (any more).

    What is refused already drops nothing: files that can't be read (a mesh.yaml among them is a mesh without
    id), and those in `refused`, whose consumers stand or which may only have moved.
    """
    unread = any("@" in each or each.startswith(("spreads/", "nodes/")) for each in mesh.broken)
    if unread or not mesh.id:
        return
    losing = _losing(mesh, record)
    dropped = {
        name: [each for each in those if each not in refused]
        for name, those in losing.items()
        if name not in mesh.allow_drop
    }
    massive = _massive(record, losing, dropped)
    if massive:
        yield _unsaid(mesh, massive, sorted(massive.keys() & set(record.dropped)))
    used = used_allowances(mesh, record)
    for number, name in enumerate(mesh.allow_drop):
        if name not in used:
            yield Refusal(
                Code.DROP_LEFTOVER,
                name,
                f"the last deploy already used `{name}` in `allow: drop`, so it allows no further removal"
                if name in losing
                else f"`allow: drop` lists `{name}`, but this commit removes nothing that needs it",
                mesh.at.child("allow", "drop", number),
                answers=(drop_fix(f"remove `{name}` from `allow: drop` in mesh.yaml"),),
            )


def removed_node_warnings(mesh: Mesh, record: Record) -> Iterator[Refusal]:
    """A warning for each node that goes while the last deploy has assignments on it: a machine that its mesh
    no longer has stops nothing. It is no refusal, since the machine may be dead."""
    known = {*mesh.nodes, *(each.was for each in mesh.nodes.values())}
    for name, those in _losing(mesh, record).items():
        if name not in known:
            yield Refusal(
                Code.NODE_UNKNOWN,
                f"nodes/{name}",
                "after this node is removed, it receives no more deploys and keeps running "
                f"{', '.join(those)}",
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
    """The nodes that `allow: drop` names and that lose something by it. One that was used stays so while
    the same commit is resolved again, which every renewal does; another commit does not bring it along."""
    losing = _losing(mesh, record)
    again = record.assignments.keys() == mesh.assignments.keys()
    return tuple(
        sorted(
            name
            for name in set(mesh.allow_drop)
            if (again and name in record.dropped) or (name in losing and name not in record.dropped)
        )
    )


def _losing(mesh: Mesh, record: Record) -> dict[str, list[str]]:
    """By node, its recorded assignments that this commit has no more."""
    losing: dict[str, list[str]] = {}
    for each in sorted(record.assignments.keys() - mesh.assignments.keys()):
        losing.setdefault(node_of(each), []).append(each)
    return losing


def _massive(
    record: Record, losing: Mapping[str, list[str]], dropped: Mapping[str, list[str]]
) -> dict[str, list[str]]:
    """Of what is `dropped`, by node: all that a node has, or everything where most of the mesh goes."""
    count = sum(map(len, losing.values()))
    most = count >= MANY and 2 * count > len(record.assignments)
    had = Counter(node_of(each) for each in record.assignments) if dropped else Counter()
    return {name: those for name, those in dropped.items() if those and (most or len(those) == had[name])}


def _unsaid(mesh: Mesh, massive: Mapping[str, list[str]], used_up: Sequence[str]) -> Refusal:
    """The last deploy dropped from the nodes `used_up`: their names would be taken for left over."""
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
