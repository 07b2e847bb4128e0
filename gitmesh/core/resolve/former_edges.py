"""Record the nodes that the edge has left, for as long as they can forward its ports."""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.core.model.behind_proxy import EDGE_SEAT, HTTP, HTTPS, supports_proxy
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.port_range import occupied_ports
from gitmesh.core.model.record import Record


def with_former_edges(mesh: Mesh, stored: Record, record: Record) -> Record:
    """Return `record` with the edge's `forwarded_by`. `stored` is the last record, before any move."""
    edge, previous = record.holders.get(EDGE_SEAT, ""), stored.holders.get(EDGE_SEAT)
    if (
        previous is None
        or edge not in record.assignments
        or not supports_proxy(mesh.modules[module_of(edge)])
    ):
        return record
    entry, known = record.of(edge), stored.of(previous).forwarded_by
    left = {node_of(previous)}
    for transfer in record.transfers_of(entry.as_):
        if transfer.spec.id in stored.transfers:
            continue
        if undone := stored.transfers.get(transfer.spec.undoes):
            # The edge has not reported its arrival, so DNS has had no reason to follow it.
            left, known = set(), undone.forwarded_by
        else:
            started = {transfer.spec.id: replace(transfer, forwarded_by=known)}
            record = replace(record, transfers={**record.transfers, **started})
    ports = {entry.ports.get(HTTP), None if mesh.behind_proxy else entry.ports.get(HTTPS)}
    occupied = {node for node, used in ports_by_node(mesh, record).items() if ports & used}
    serving = {name for name, node in mesh.nodes.items() if node.state in ("active", "paused")}
    nodes = {*left, *(known or ())} & (serving - occupied)
    if not nodes and known is None:
        return record
    entry = replace(entry, forwarded_by=tuple(sorted(nodes)))
    return replace(record, assignments={**record.assignments, edge: entry})


def ports_by_node(mesh: Mesh, record: Record) -> dict[str, set[int]]:
    """Return the ports that assignments and their replicas occupy on each node."""
    found: dict[str, set[int]] = {}
    for id_, entry in record.assignments.items():
        for node, ports in {node_of(id_): entry.ports, **entry.replicas}.items():
            found.setdefault(node, set()).update(occupied_ports(mesh, id_, ports))
    return found
