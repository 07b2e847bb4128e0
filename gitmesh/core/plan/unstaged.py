"""Find the removals and node settings that reach several nodes, which a rollout never holds (G16)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.plan.node_plan import AssignmentPlan
from gitmesh.core.plan.stages import Bypass, RolloutPlan

_SHARED_SETTINGS = ("origin", "mailbox", "forge", "backup")
"""Keys of mesh.yaml that reach nodes without a step in their plans."""


def with_unstaged(
    plan: RolloutPlan,
    old: Mesh,
    new: Mesh,
    nodes: Mapping[str, Iterable[AssignmentPlan]],
    dropped: Iterable[str],
) -> RolloutPlan:
    """Add exemptions for the `dropped` assignments and for the settings in the plans of `nodes`."""
    if new.rollout is None:
        return plan
    members = {name for name, node in new.nodes.items() if node.is_member}
    removed = [id_ for id_ in dropped if node_of(id_) in members]
    exempt = dict.fromkeys(removed, Bypass.REMOVED) if len(set(map(node_of, removed))) > 1 else {}
    reached = {key: set(members) for key in _SHARED_SETTINGS if getattr(old, key) != getattr(new, key)}
    for node in members:
        for each in nodes.get(node, ()):
            if (each.assignment, each.change) == (f"mesh@{node}", "changed"):
                for step in each.steps:
                    reached.setdefault(step.subject, set()).add(node)
    settings = tuple(sorted(key for key, names in reached.items() if len(names) > 1))
    exempt |= {f"mesh@{node}": Bypass.NODE_SETTINGS for key in settings for node in reached[key]}
    return replace(plan, exempt=plan.exempt | exempt, node_settings=settings)
