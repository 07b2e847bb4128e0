"""Summarise the nodes' reports as the status of the deployed commit."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.assess.causes import causes_of
from gitmesh.assess.status import AT_GOAL, MeshStatus, NodeStatus
from gitmesh.core.model.condition import Reason


class CommitStatus(Struct, frozen=True):
    """`summary` is stable while the situation lasts. `detail` may contain times and counts."""

    state: Literal["pending", "success", "failure"]
    summary: str
    detail: str = ""


def commit_status(status: MeshStatus) -> CommitStatus:
    """Return the first root cause that needs attention, or else the awaited nodes, or else success."""
    nodes = [_about_deployment(node, status) for node in status.nodes]
    for cause in causes_of(replace(status, nodes=nodes)):
        found = cause.condition
        if found.severity.needs_attention:
            return CommitStatus("failure", f"{found.subject} ({found.reason})", found.message)
    awaited = [
        f"{node.node} (paused)" if node.paused else node.node
        for node in nodes
        if node.approved and (not node.has_accepted(status.seq) or set(node.assignments.values()) - AT_GOAL)
    ]
    if awaited:
        return CommitStatus("pending", f"waiting for {', '.join(awaited)}")
    return CommitStatus("success", "running on all nodes")


def _about_deployment(node: NodeStatus, status: MeshStatus) -> NodeStatus:
    """Drop failures that this deployment may fix: those of earlier services and earlier controller runs."""
    conditions = [
        each
        for each in node.conditions
        if (each.subject == node.node or node.has_accepted(status.seq))
        and (each.subject, each.reason) != (status.controller, Reason.JOB_FAILED)
    ]
    return replace(node, conditions=conditions)
