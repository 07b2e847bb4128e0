"""Pace an idle node's requests: its polls of git, and the unchanged reports that show that it is alive.

GitHub recommends at most six pushes a minute per repository. Larger meshes therefore give each node a minute
of the hour, which five nodes share in a mesh of 300.
"""

from __future__ import annotations

from collections.abc import Collection

HEARTBEAT_SECONDS = 3600
"""The interval between unchanged reports. Each report is a push, and forges limit pushes."""
SILENT_AFTER_SECONDS = HEARTBEAT_SECONDS + 20 * 60
"""The time after which a node counts as not reporting. A pull may take 15 minutes."""
CLOCK_SKEW_SECONDS = 300
"""How much the clocks of two machines may differ before one of them counts as wrong."""
_MAX_PUSHES_PER_MINUTE = 6
POLL_INTERVAL = "poll-interval"
DEFAULT_POLL_INTERVAL = "5s"
TIMER_SECONDS = 60
"""The interval of the pull timer. At this `poll-interval`, an idle node does not poll in between."""
_MESH_POLLS_PER_SECOND = 2
"""The limit for all nodes together. docs/how-to/git-hosts.md compares it with the forges' limits."""


def shortest_interval(nodes: int) -> int:
    """Return the seconds between one node's polls that keep a mesh of this size within its limit."""
    return max(1, nodes // _MESH_POLLS_PER_SECOND)


def is_staggered(nodes: Collection[str]) -> bool:
    """Return whether the mesh has too many nodes to push in the same minute."""
    return len(nodes) > _MAX_PUSHES_PER_MINUTE


def next_heartbeat(node: str, nodes: Collection[str], last: int) -> int:
    """Return the Unix time of the node's next heartbeat, at most an hour after its `last` report."""
    if not is_staggered(nodes):
        return last + HEARTBEAT_SECONDS
    minute = sum(each < node for each in nodes) * 60 // len(nodes)
    return last + 1 + (minute * 60 - last - 1) % HEARTBEAT_SECONDS
