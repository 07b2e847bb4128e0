"""Plan the network paths that a commit opens and closes."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.model.declaration import AssignmentSpec, Declaration
from gitmesh.core.model.isolation import NO_OUTBOUND, Isolation
from gitmesh.core.model.plan_steps import Step, Verb


def path_steps(old: Declaration, new: Declaration, id_: str) -> Iterator[Step]:
    """Yield the changes to what the assignment may connect to."""
    if id_ in old.assignments and old.isolation is None and new.isolation is Isolation.REPORT:
        return  # a format upgrade only declares the paths that are already open
    before, after = (each.assignments.get(id_, AssignmentSpec("")) for each in (old, new))
    previous, current = (_paths(each, id_, new) for each in (before, after))
    why = ("not enforced",) if new.isolation is Isolation.REPORT else ()
    yield from (Step(Verb.OPEN_PATH, each) for each in current - previous)
    yield from (Step(Verb.CLOSE_PATH, each, why) for each in previous - current)
    if id_ in new.assignments and before.outbound != after.outbound:
        yield Step(Verb.CHANGE_OUTBOUND, _outbound(after), (f"was {_outbound(before)}", *why))


def _paths(spec: AssignmentSpec, id_: str, new: Declaration) -> set[str]:
    """Describe the destinations other than the assignment itself, with the nodes' `new` names."""
    found = set()
    for each in spec.destinations:
        node = new.renamed.get(each.node, each.node)
        owner = f"{each.module}@{node}" if each.module else f"node:{node}"
        if owner != id_:
            found.add(f"{owner}:{each.port}/{each.protocol}")
    return found


def _outbound(spec: AssignmentSpec) -> str:
    return "any" if spec.outbound is None else ",".join(spec.outbound) or NO_OUTBOUND
