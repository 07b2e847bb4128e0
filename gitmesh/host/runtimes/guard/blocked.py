"""Reads the undeclared connections that the kernel has recorded, and names their ends."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from ipaddress import ip_interface, ip_network
from itertools import zip_longest

from msgspec import Struct

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.isolation import MAX_BLOCKED, BlockedConnection, NodeExposure, Port
from gitmesh.fsops import RootDir
from gitmesh.host.node.programs import ContainerError, run
from gitmesh.host.runtimes.guard.addresses import node_addresses, with_resolved_names
from gitmesh.host.runtimes.guard.closed_paths import load_paths
from gitmesh.host.runtimes.guard.isolation_rules import BLOCKED_SETS, REMEMBERED_SECONDS, REPORTED_SETS
from gitmesh.host.runtimes.guard.nft_sets import Network, is_inside
from gitmesh.host.runtimes.guard.script import BRIDGES
from gitmesh.host.runtimes.nat_rules import GUARD_TABLE

_PROTOCOLS = {6: "tcp", 17: "udp"}


class _RecordedPacket(Struct, frozen=True, order=True):
    expires: int
    bridge: str
    address: str
    protocol: int
    port: int
    enforced: bool


def blocked_connections(root: RootDir, declaration: Declaration) -> tuple[BlockedConnection, ...]:
    """Return the latest undeclared connections, or none if they cannot be read."""
    try:
        owners = _assignments_by_bridge(root, declaration.node)
        if declaration.isolation is None or not owners:
            return ()
        packets = [each for each in _latest_packets() if each.bridge in owners and each.port]
        resolved = with_resolved_names(root, declaration)
        latest_first = list(_with_names(packets, owners, resolved))
        paths = load_paths(root)
    except (ContainerError, OSError, ValueError, LookupError):  # the rest of the report matters more
        return ()
    by_assignment: dict[str, list[BlockedConnection]] = {}
    for packet, each in zip(packets, latest_first, strict=True):
        attempted = time.monotonic() - (REMEMBERED_SECONDS - packet.expires)
        if not _is_allowed(each, declaration) and not paths.was_closing(each, attempted):
            by_assignment.setdefault(each.assignment, []).append(each)
    # Take from each assignment in turn, so that a busy one does not hide the others.
    turns = zip_longest(*by_assignment.values())
    return tuple(each for turn in turns for each in turn if each)[:MAX_BLOCKED]


def _assignments_by_bridge(root: RootDir, node: str) -> dict[str, str]:
    found = {}
    for line in (root.read_if_there(BRIDGES) or b"").decode().splitlines():
        network, bridge = line.split()
        found[bridge] = f"{network.split('.')[1]}@{node}"
    return found


def _latest_packets() -> list[_RecordedPacket]:
    """Return each connection's last attempt in either mode, latest first."""
    latest: dict[tuple[str, str, int, int], _RecordedPacket] = {}
    for each in sorted(_recorded_packets(), reverse=True):
        latest.setdefault((each.bridge, each.address, each.protocol, each.port), each)
    return list(latest.values())


def _recorded_packets() -> Iterator[_RecordedPacket]:
    for name in (*BLOCKED_SETS.values(), *REPORTED_SETS.values()):
        enforced = name in BLOCKED_SETS.values()
        listing = run("nft", "--json", "--numeric-protocol", "list", "set", "inet", GUARD_TABLE, name)
        for element in json.loads(listing.stdout)["nftables"][-1].get("set", {}).get("elem", ()):
            match element:
                case {"elem": {"expires": expires, "val": {"concat": [bridge, address, protocol, port]}}}:
                    yield _RecordedPacket(expires, bridge, address, protocol, port, enforced=enforced)


def _with_names(
    packets: list[_RecordedPacket], owners: dict[str, str], declaration: Declaration
) -> Iterator[BlockedConnection]:
    nodes = {address: node for node, each in node_addresses(declaration).items() for address in each}
    subnets: dict[Network, str] = {}
    for link in json.loads(run("ip", "-json", "address").stdout):
        for each in link.get("addr_info", ()):
            nodes[ip_network(each["local"])] = declaration.node
            if link["ifname"] in owners and each["scope"] == "global":
                subnets[ip_interface((each["local"], each["prefixlen"])).network] = owners[link["ifname"]]
    for packet in packets:
        target = ip_network(packet.address)
        services = (id_ for subnet, id_ in subnets.items() if is_inside(target, subnet))
        yield BlockedConnection(
            assignment=owners[packet.bridge],
            address=packet.address,
            port=packet.port,
            protocol=_PROTOCOLS[packet.protocol],
            enforced=packet.enforced,
            node=nodes.get(target),
            container_of=None if target in nodes else next(services, None),
        )


def _is_allowed(connection: BlockedConnection, declaration: Declaration) -> bool:
    """Return whether a later commit has opened the path."""
    spec = declaration.assignments.get(connection.assignment)
    if spec is None or connection.container_of:
        return False
    if connection.node:
        public = declaration.exposure.get(connection.node, NodeExposure()).ports
        declared = (
            Port(each.port, each.protocol) for each in spec.destinations if each.node == connection.node
        )
        return Port(connection.port, connection.protocol) in (*public, *declared)
    target = ip_network(connection.address)
    if spec.outbound is None:
        return not target.is_link_local
    ranges = (ip_network(each, strict=False) for each in spec.outbound)
    return any(is_inside(target, each) and each.is_link_local == target.is_link_local for each in ranges)
