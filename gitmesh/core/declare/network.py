"""Collect the addresses, former names, public ports and WireGuard peers of a mesh's nodes."""

from __future__ import annotations

from collections import defaultdict

from msgspec.structs import replace

from gitmesh.core.declare.relay_spec import ssh_relays
from gitmesh.core.model.behind_proxy import EDGE_SEAT, is_on_loopback
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.isolation import NodeExposure, Port
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.network import Network
from gitmesh.core.model.wireguard import PeerSpec
from gitmesh.core.resolve.bindings import private_name
from gitmesh.core.resolve.connections import port_bindings, port_destinations
from gitmesh.core.resolve.resolver import Resolution

_WEB_PORTS = frozenset((Port(80), Port(443), Port(443, "udp")))


def published_network(resolution: Resolution) -> Network:
    """Return the network with the nodes' public addresses and ports."""
    network = build_network(resolution.mesh)
    ports, exposure = _public_ports(resolution), {}
    private_addresses = set(network.hosts.values())
    for name, node in sorted(resolution.mesh.nodes.items()):
        endpoint_host = (node.endpoint or "").rpartition(":")[0].strip("[]")
        addresses = {node.public or "", endpoint_host} - {"", node.address}
        # Two sites can use the same LAN address. A path to one node must not open a port of the other.
        addresses |= set(node.interface_addresses or ()) - private_addresses
        exposed = NodeExposure(tuple(sorted(addresses)), tuple(sorted(ports[name])), node.interface_addresses)
        # A revoked node's public address may belong to its replacement or to a stranger.
        if node.state != "revoked" and exposed != NodeExposure():
            exposure[name] = exposed
    return replace(network, exposure=exposure)


def _public_ports(resolution: Resolution) -> defaultdict[str, set[Port]]:
    mesh, edge = resolution.mesh, resolution.holders.get(EDGE_SEAT)
    ports: defaultdict[str, set[Port]] = defaultdict(set)
    # Sites are at the standard ports even if the edge is not, because a proxy or router forwards them.
    site_ports = set(_WEB_PORTS)
    for binding in port_bindings(resolution.reader, resolution.replicas):
        if binding.requirement.asks.get("reach") == "public":
            opened = {Port(each.port, each.protocol) for each in port_destinations(binding)}
            ports[binding.consumer.node] |= opened
            if binding.consumer.id == edge:
                site_ports |= opened
    if edge:
        entry = resolution.record.of(edge)
        for name in (node_of(edge), *entry.replicas, *(entry.forwarded_by or ())):
            ports[name] |= site_ports
    for name in mesh.nodes:
        ports[name].update(Port(each.port) for each in ssh_relays(resolution, name))
    if mesh.behind_proxy and not is_on_loopback(mesh.behind_proxy):
        for name in mesh.nodes:  # the proxy may run on any of them
            ports[name] |= _WEB_PORTS
    return ports


def build_network(mesh: Mesh) -> Network:
    """Return the mesh's network. Its peers are the unrevoked nodes that use WireGuard and have a key."""
    nodes = sorted(mesh.nodes.items())
    return Network(
        hosts={private_name(mesh, name): node.address for name, node in nodes},
        renamed={node.was: name for name, node in nodes if node.was is not None},
        peers={
            name: PeerSpec(node.keys.wireguard, node.address, node.endpoint)
            for name, node in nodes
            if node.wireguard and node.state != "revoked" and node.keys and node.keys.wireguard
        },
    )
