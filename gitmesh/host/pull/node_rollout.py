"""This node's part in a canary rollout (G16)."""

from __future__ import annotations

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.ids import module_of
from gitmesh.host.apply.rollback import ApplySummary
from gitmesh.trust.documents import Rollout


def held_assignments(rollout: Rollout | None, declaration: Declaration) -> frozenset[str]:
    """Return the assignments that keep their version until it is healthy on the rollout's first nodes."""
    if rollout is None or declaration.node in rollout.first:
        return frozenset()
    return frozenset(id_ for id_ in declaration.assignments if module_of(id_) in rollout.modules)


def proven_here(rollout: Rollout | None, summary: ApplySummary, node: str, now: int) -> tuple[str, ...]:
    """Return the rollout's modules that were healthy for long enough, if `node` is among the first."""
    if rollout is None or node not in rollout.first:
        return ()
    works = {module_of(id_) for id_, since in summary.works.items() if now - since >= rollout.healthy}
    return tuple(sorted(works & rollout.modules.keys()))
