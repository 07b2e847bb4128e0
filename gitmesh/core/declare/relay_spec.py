"""Declare both ends of the relays from the edge's former nodes to the edge."""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.core.model.behind_proxy import CONTAINER_PORT, EDGE_SEAT, HTTP, HTTPS, is_on_loopback
from gitmesh.core.model.declaration import DUAL_STACK, AssignmentSpec, GuardSpec, PublishSpec
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.relay import RELAY_LISTENS, RELAY_PORT, RELAYED_BY, RelaySpec
from gitmesh.core.resolve.resolver import Resolution


def build_relays(resolution: Resolution, node: str) -> tuple[RelaySpec, ...]:
    """Return the ports that `node` forwards to the edge."""
    mesh, edge = resolution.mesh, resolution.holders.get(EDGE_SEAT, "")
    entry = resolution.record.of(edge)
    if node not in (entry.forwarded_by or ()) or mesh.nodes[node_of(edge)].state == "revoked":
        return ()
    target = mesh.nodes[node_of(edge)].address
    address = DUAL_STACK if mesh.nodes[node].ipv6 else "0.0.0.0"  # noqa: S104 - public ports
    if mesh.behind_proxy:
        address = "127.0.0.1" if is_on_loopback(mesh.behind_proxy) else address
        return (RelaySpec(address, entry.ports[HTTP], target, RELAY_PORT, sources=mesh.behind_proxy),)
    # Plain HTTP has only redirects and ACME challenges, which need no client address.
    relays = [RelaySpec(address, entry.ports[HTTP], target, entry.ports[HTTP])]
    if HTTPS in entry.ports:
        relays.append(RelaySpec(address, entry.ports[HTTPS], target, RELAY_PORT, names_client=True))
    return tuple(relays)


def with_relay_port(resolution: Resolution, id_: str, spec: AssignmentSpec) -> AssignmentSpec:
    """Return an edge that has moved with a port for its former nodes, and any other `spec` unchanged."""
    mesh, nodes = resolution.mesh, resolution.record.of(id_).forwarded_by
    if nodes is None:
        return spec
    address = mesh.nodes[node_of(id_)].address
    sources = tuple(mesh.nodes[name].address for name in nodes)
    listens = CONTAINER_PORT if mesh.behind_proxy else RELAY_LISTENS
    port = PublishSpec(address, RELAY_PORT, listens, "tcp", "mesh")
    containers = dict(spec.containers)
    for name, container in mesh.modules[module_of(id_)].containers.items():
        if HTTP in container.publish:
            containers[name] = replace(containers[name], publish=(*containers[name].publish, port))
    route = spec.provides["route"]
    route = replace(route, options={**route.options, RELAYED_BY: list(sources)})
    guards = (*spec.guards, GuardSpec(address, RELAY_PORT, sources or (address,)))
    return replace(spec, containers=containers, provides={**spec.provides, "route": route}, guards=guards)
