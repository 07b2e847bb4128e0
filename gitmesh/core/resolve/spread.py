"""Report a mistake in a spread once, however many nodes it affects (B10)."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from gitmesh.core.model.ids import assignment_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.refusal import Refusal


def merge_spread_refusals(mesh: Mesh, refusals: Iterable[Refusal]) -> tuple[Refusal, ...]:
    """Merge a spread's identical refusals across nodes, in order. Node-specific ones stay separate."""
    groups: dict[object, list[Refusal]] = {}
    for each in refusals:
        assignment, _, rest = each.subject.partition(".")
        existing = mesh.assignments.get(assignment)
        spread = None if existing is None else existing.spread
        one = each if spread is None else (spread, each.code, each.at, rest, each.related)
        groups.setdefault(one, []).append(each)
    return tuple(_merge_with_node_count(mesh, group) for group in groups.values())


def _merge_with_node_count(mesh: Mesh, group: list[Refusal]) -> Refusal:
    first, more = group[0], len(group) - 1
    if not more:
        return first
    spread = mesh.assignments[assignment_of(first.subject)].spread
    nodes = "1 more node" if more == 1 else f"{more} more nodes"
    return replace(first, message=f"{first.message} (also on {nodes} of the spread `{spread}`)")
