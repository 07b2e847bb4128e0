"""Plan the network paths that a commit opens and closes."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, Declaration
from gitmesh.core.model.isolation import NO_OUTBOUND, Destination, Isolation
from gitmesh.core.model.plan_steps import Step, Verb


def path_steps(old: Declaration, new: Declaration, id_: str) -> Iterator[Step]:
    """Yield the changes to what the assignment may connect to."""
    before, after = (each.assignments.get(id_, AssignmentSpec("")) for each in (old, new))
    if before == after:
        return
    previous, current = (set(_paths(each, id_, new)) for each in (before, after))
    mode = ("not enforced",) if new.isolation is Isolation.REPORT else ()
    yield from (Step(Verb.OPEN_PATH, path, why) for path, why in sorted(current - previous))
    yield from (Step(Verb.CLOSE_PATH, path, (*why, *mode)) for path, why in sorted(previous - current))
    if id_ in new.assignments and before.outbound != after.outbound:
        yield Step(Verb.CHANGE_OUTBOUND, _outbound(after), (f"was {_outbound(before)}", *mode))


def without_paths(declaration: Declaration) -> Declaration:
    """Return the declaration without destinations, as older formats publish it."""
    assignments = {}
    for id_, spec in declaration.assignments.items():
        provides = {}
        for contract, provision in spec.provides.items():
            consumers = tuple(replace(each, connects=()) for each in provision.consumers)
            provides[contract] = replace(provision, consumers=consumers)
        assignments[id_] = replace(spec, connects=(), provides=provides)
    return replace(declaration, assignments=assignments)


def _paths(spec: AssignmentSpec, id_: str, new: Declaration) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield each destination outside the assignment with its reason, using the nodes' `new` names.

    A provider's paths are compared per consumer, because a plan omits the consumers on unaffected nodes.
    """
    by_reason: dict[tuple[str, ...], tuple[Destination, ...]] = {(): spec.connects}
    for provision in spec.provides.values():
        by_reason |= {(f"for {each.to}",): each.connects for each in provision.consumers}
    for why, destinations in by_reason.items():
        for each in destinations:
            node = new.renamed.get(each.node, each.node)
            owner = f"{each.module}@{node}" if each.module else f"node:{node}"
            if owner != id_:
                yield f"{owner}:{each.port}/{each.protocol}", why


def _outbound(spec: AssignmentSpec) -> str:
    return "any" if spec.outbound is None else ",".join(spec.outbound) or NO_OUTBOUND
