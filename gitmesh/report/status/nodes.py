"""The node list: each node's state and capacity, derived from the mesh's status. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.assess.backups import format_size
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import format_age
from gitmesh.core.model.codec import encode
from gitmesh.core.model.mesh import Json
from gitmesh.report.screen import Screen
from gitmesh.trust.documents import Capacity, SpaceUsage


def capacity_figures(capacity: Capacity | None) -> dict[str, str]:
    """Return the disk, memory and load by their labels. They are empty if the node has reported none."""
    return {
        "Disk": _format_usage(capacity.disk) if capacity else "",
        "Memory": _format_usage(capacity.memory) if capacity else "",
        "Load/CPUs": f"{capacity.load_hundredths / 100:.2f}/{capacity.cpus}" if capacity else "",
    }


def _format_usage(usage: SpaceUsage) -> str:
    return f"{usage.percent}% of {format_size(usage.total_mib << 20)}"


def node_table(overview: Overview, screen: Screen) -> Iterator[str]:
    """Yield a heading and one row per node."""
    nodes, rows = overview.status.nodes, []
    for node in nodes:
        age = "" if node.age is None else format_age(node.age)
        rows.append((node.node, overview.states[node.node], *capacity_figures(node.capacity).values(), age))
    yield from screen.table(("NODE", "STATE", "DISK", "MEMORY", "LOAD/CPUS", "REPORT AGE"), rows)


def nodes_as_json(overview: Overview) -> Json:
    """Return version 1 of schemas/node-list.json."""
    nodes = [
        {
            "node": node.node,
            "state": overview.states[node.node],
            "deploy": node.seq,
            "services": list(node.assignments),
            "age": node.age,
            "capacity": encode(node.capacity),
        }
        for node in overview.status.nodes
    ]
    return {"v": 1, "nodes": nodes}
