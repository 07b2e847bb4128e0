"""Plan the network paths that a commit opens and closes."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from gitmesh.core.model.declaration import AssignmentSpec, Declaration
from gitmesh.core.model.isolation import NO_OUTBOUND, Destination, Isolation
from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.port_range import format_ports

_MAX_LISTED_PORTS = 8
"""A service's separate ports are often allocated consecutively, and stay separate steps."""


class _Path(NamedTuple):
    owner: str
    protocol: str
    why: tuple[str, ...]
    port: int


def path_steps(old: Declaration, new: Declaration, id_: str) -> Iterator[Step]:
    """Yield the changes to what the assignment may connect to."""
    before, after = (each.assignments.get(id_, AssignmentSpec("")) for each in (old, new))
    if before == after:
        return
    previous, current = (set(_paths(each, id_, new)) for each in (before, after))
    mode = ("not enforced",) if new.isolation is Isolation.REPORT else ()
    yield from (Step(Verb.OPEN_PATH, path, why) for path, why in _describe(current - previous))
    yield from (Step(Verb.CLOSE_PATH, path, (*why, *mode)) for path, why in _describe(previous - current))
    if id_ in new.assignments and before.outbound != after.outbound:
        yield Step(Verb.CHANGE_OUTBOUND, _outbound(after), (f"was {_outbound(before)}", *mode))


def _paths(spec: AssignmentSpec, id_: str, new: Declaration) -> Iterator[_Path]:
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
                yield _Path(owner, each.protocol, why, each.port)


def _describe(paths: set[_Path]) -> list[tuple[str, tuple[str, ...]]]:
    """Return the text and reason of each path. A long run of ports, as of a range, is one entry."""
    described = []
    for first in (each for each in paths if each._replace(port=each.port - 1) not in paths):
        count = 1
        while first._replace(port=first.port + count) in paths:
            count += 1
        ports = [format_ports(first.port + offset, 1) for offset in range(count)]
        if count > _MAX_LISTED_PORTS:
            ports = [format_ports(first.port, count)]
        described += [(f"{first.owner}:{each}/{first.protocol}", first.why) for each in ports]
    return sorted(described)


def _outbound(spec: AssignmentSpec) -> str:
    return "any" if spec.outbound is None else ",".join(spec.outbound) or NO_OUTBOUND
