"""Port requirements that cover several consecutive ports."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Mesh, Requirement

COUNT = "count"
"""The ask in which the loader stores a range's length. `number` and `listens` then hold its first port."""
MAX_RANGE_PORTS = 1024
"""The most ports in all ranges of a module. podman opens a socket for each, and isolation lists each."""


def port_count(requirement: Requirement) -> int:
    count = requirement.asks.get(COUNT, 1)
    return count if isinstance(count, int) else 1


def recorded_ranges(mesh: Mesh, id_: str, ports: Mapping[str, int]) -> dict[str, range]:
    """Expand an assignment's recorded `ports`, which are only the first of each range."""
    module = mesh.modules.get(module_of(id_))
    counts = {name: port_count(each) for name, each in module.requires.items()} if module else {}
    return {name: range(first, first + counts.get(name, 1)) for name, first in ports.items()}


def occupied_ports(mesh: Mesh, id_: str, ports: Mapping[str, int]) -> set[int]:
    return {port for each in recorded_ranges(mesh, id_, ports).values() for port in each}


def format_ports(first: int, count: int) -> str:
    """Return `first`, or `first-last` for several ports."""
    return str(first) if count == 1 else f"{first}-{first + count - 1}"
