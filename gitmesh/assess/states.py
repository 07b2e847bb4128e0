"""The states that people see in `status`, `list`, `node list` and the web overview. Pure.

They refine the reported states of `assess.status`, which the JSON status and the Python API expose.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from gitmesh.assess.causes import Cause
from gitmesh.assess.status import (
    APPLIED,
    BEHIND,
    FAILED,
    HELD,
    PAUSED,
    RETIRED,
    REVOKED,
    ROLLED_BACK,
    STALE,
    STARTING,
    STATES,
    STOPPED,
    WAITING,
    MeshStatus,
    NodeStatus,
)
from gitmesh.core.model.condition import Reason, Severity
from gitmesh.core.model.trait import Trait

HEALTHY = "healthy"
DOWN = "down"
OVERDUE = Severity.OVERDUE.value
DEGRADED = "degraded"
NOT_DEPLOYED = "not-deployed"
SERVICE_STATES = (HEALTHY, DEGRADED, DOWN, OVERDUE, *(each for each in STATES if each != APPLIED))

_IN_PROGRESS = (WAITING, STARTING, HELD, BEHIND)
TONES: Mapping[str, str] = {
    HEALTHY: "good",
    **dict.fromkeys((FAILED, DOWN, ROLLED_BACK, REVOKED), "bad"),
    **dict.fromkeys((OVERDUE, STALE, DEGRADED), "warn"),
    **dict.fromkeys(_IN_PROGRESS, "busy"),
    **dict.fromkeys((PAUSED, STOPPED, RETIRED), "idle"),
}
"""The tone of each state, which selects its colour in a terminal and in a browser."""


def states_by_name(status: MeshStatus, causes: Iterable[Cause], down: Collection[str]) -> dict[str, str]:
    """Return the state of every node and assignment. `causes` start with the most severe."""
    problems = dict.fromkeys(down, DOWN)
    for cause in causes:
        if not cause.condition.reason.has(Trait.BACKUP):
            for name in _impaired_by(cause):
                problems.setdefault(name, cause.condition.severity.value)
    states = {}
    for node in status.nodes:
        untried = {each.subject: WAITING for each in node.conditions if each.reason is Reason.AWAITS_CALLER}
        for id_, reported in node.assignments.items():
            states[id_] = _service_state(reported, problems.get(id_) or untried.get(id_, ""))
        services = {states[id_] for id_ in node.assignments}
        states[node.node] = _node_state(node, problems.get(node.node, ""), services, status.seq)
    return states


def _impaired_by(cause: Cause) -> set[str]:
    """Return what the cause concerns, except for nodes and services that merely wait for an absent one."""
    if cause.condition.reason is Reason.TUNNEL_SILENT:
        return cause.concerns  # either end may be at fault
    follow = tuple(
        each for each in cause.follow if each.reason not in (Reason.TUNNEL_SILENT, Reason.AWAITS_CALLER)
    )
    return replace(cause, follow=follow).concerns


def _service_state(reported: str, problem: str) -> str:
    if reported == APPLIED:
        return problem or HEALTHY
    if reported in (STARTING, WAITING) and problem in (DOWN, OVERDUE):
        return problem
    return reported


def _node_state(node: NodeStatus, problem: str, services: set[str], deploy: int) -> str:
    if not node.approved:
        return node.note if node.note in (REVOKED, RETIRED) else NOT_DEPLOYED
    if problem:
        return problem
    if not node.has_accepted(deploy):
        return BEHIND
    unsettled = services - {HEALTHY, STOPPED}
    if not unsettled:
        return HEALTHY
    return WAITING if unsettled.issubset(_IN_PROGRESS) else DEGRADED
