"""Port requirements that cover several consecutive ports."""

from __future__ import annotations

from gitmesh.core.model.mesh import Requirement

COUNT = "count"
"""The ask in which the loader stores a range's length. `number` and `listens` then hold its first port."""
MAX_RANGE_PORTS = 1024
"""The most ports in all ranges of a module. podman opens a socket for each, and isolation lists each."""


def port_count(requirement: Requirement) -> int:
    count = requirement.asks.get(COUNT, 1)
    return count if isinstance(count, int) else 1


def format_ports(first: int, count: int) -> str:
    """Return `first`, or `first-last` for several ports."""
    return str(first) if count == 1 else f"{first}-{first + count - 1}"
