"""The rules that limit each service to its declared connections.

They match only packets from the mesh's bridges, so they cannot affect SSH, the pull or other networks. There
is no shortcut for established connections: once a path is removed, the client's next packet is rejected, even
if it is only an acknowledgement.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from ipaddress import ip_network

from gitmesh.core.model.declaration import AssignmentSpec, Declaration
from gitmesh.core.model.isolation import Isolation
from gitmesh.host.runtimes.guard.addresses import node_addresses, resolvers
from gitmesh.host.runtimes.guard.nft_sets import (
    FAMILIES,
    MESH_BRIDGES,
    SAME_BRIDGE,
    Network,
    Row,
    address_lookups,
    bridge_of,
    chain,
    lookup,
)
from gitmesh.host.runtimes.units import MeshOwner

BLOCKED_SETS = {4: "blocked_ipv4", 6: "blocked_ipv6"}
REPORTED_SETS = {4: "reported_ipv4", 6: "reported_ipv6"}
"""Undeclared connections that succeeded. They must not count as blocked once the mesh enforces isolation."""
BLOCKED_SET_SIZE = 4096
REMEMBERED_SECONDS = 25 * 3600
"""Long enough to keep showing the connection of a daily job."""
_WITHIN_SHARE = "add @shares { iifname limit rate 10/hour burst 100 packets }"
"""Limits each service's new entries, so that one service cannot fill the sets."""
_LINK_LOCAL = {4: ip_network("169.254.0.0/16"), 6: ip_network("fe80::/10")}
_PORT = "meta l4proto . th dport"
_HAS_PORTS = "meta l4proto { tcp, udp }"
_DNS = f"{_HAS_PORTS} th dport 53"
_ONLY_FROM_SERVICES = ("ct direction reply accept", f"iifname != {MESH_BRIDGES} accept")
_NEIGHBOUR_DISCOVERY = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert }"


class IsolationRules:
    """The rules for a declaration that has an isolation mode."""

    def __init__(self, declaration: Declaration) -> None:
        self._declaration = declaration
        self._owner = MeshOwner(declaration.mesh, declaration.name)
        self._nodes = node_addresses(declaration)
        self._to_resolvers = address_lookups("daddr", [(each, ()) for each in resolvers()], f"{_DNS} accept")

    def text(self) -> str:
        """Return the sets and chains. They run before the port rules, to record what both would reject."""
        parts = (
            *_blocked_sets(),
            chain("undeclared", *self._undeclared()),
            chain("to_node", *self._to_node()),
            chain("isolate", *self._before_translation(), hook="prerouting priority dstnat - 11"),
            chain("isolate_forward", *self._forwarded(), hook="forward priority filter - 11"),
            chain("isolate_input", *self._broadcast(), hook="input priority filter - 11"),
        )
        return "".join(parts)

    @property
    def _enforces(self) -> bool:
        return self._declaration.isolation is Isolation.ENFORCE

    @property
    def _specs(self) -> Mapping[str, AssignmentSpec]:
        return self._declaration.assignments

    def _before_translation(self) -> Iterator[str]:
        """Yield the rules for nodes and link-local addresses, before podman rewrites the destination."""
        declared: list[tuple[Network, Row]] = []
        for id_, node, port in self._paths():
            addresses = self._nodes.get(node, ())
            declared += [(each, (*port, self._bridge(id_, each.version))) for each in addresses]
        yield from _ONLY_FROM_SERVICES
        yield from address_lookups(f"daddr . {_PORT} . iifname", declared, "accept")
        yield f"{_NEIGHBOUR_DISCOVERY} accept"
        yield from self._to_resolvers
        yield from self._to_any_node("goto to_node")
        yield "fib daddr type local goto to_node"
        # A wider range, such as 0.0.0.0/0, must not open a cloud's metadata service by accident.
        opened = [(each, row) for each, row in self._outbound() if each.is_link_local]
        yield from address_lookups("daddr . iifname", opened, "accept")
        for version, family in FAMILIES.items():
            yield f"{family} daddr {_LINK_LOCAL[version]} goto undeclared"

    def _to_node(self) -> Iterator[str]:
        """Yield the rules for public ports, and for this node's addresses that no declaration lists."""
        here = self._declaration.node
        public: list[tuple[Network, Row]] = []
        public_here: list[Row] = []
        for node, exposure in self._declaration.exposure.items():
            ports = [(each.protocol, each.port) for each in exposure.ports]
            public += [(address, port) for address in self._nodes.get(node, ()) for port in ports]
            if node == here:
                public_here += ports
        declared_here: list[Row] = []
        for id_, node, port in self._paths():
            if node == here:
                declared_here += [(*port, bridge) for bridge in self._bridges(id_)]
        yield from address_lookups(f"daddr . {_PORT}", public, "accept")
        yield from lookup(_PORT, public_here, "fib daddr type local accept")
        yield from lookup(f"{_PORT} . iifname", declared_here, "fib daddr type local accept")
        yield f"{_DNS} fib daddr . iif type local accept"  # podman's resolver, at the network's gateway
        # Monitors ping nodes, and a connection without a port cannot be declared.
        yield "icmp type echo-request accept"
        yield "icmpv6 type echo-request accept"
        yield "goto undeclared"

    def _forwarded(self) -> Iterator[str]:
        """Yield the rules for the addresses of containers, and for those outside the mesh."""
        yield "ct status dnat accept"
        yield from _ONLY_FROM_SERVICES
        yield f"iifname . oifname {SAME_BRIDGE} accept"
        yield f"oifname {MESH_BRIDGES} goto undeclared"
        restricted = [id_ for id_, spec in self._specs.items() if spec.outbound is not None]
        if restricted:
            yield from self._to_any_node("accept")  # already checked
            yield from self._to_resolvers
            yield from address_lookups("daddr . iifname", self._outbound(), "accept")
            bridges = [(self._bridge(id_, version),) for id_ in restricted for version in FAMILIES]
            yield from lookup("iifname", bridges, "goto undeclared")

    def _broadcast(self) -> Iterator[str]:
        """Yield the rules that keep broadcasts and multicasts from reaching the node's own services."""
        if self._enforces:
            yield from _ONLY_FROM_SERVICES
            yield f"{_NEIGHBOUR_DISCOVERY} accept"
            yield "fib daddr type { broadcast, multicast, anycast } drop"

    def _undeclared(self) -> Iterator[str]:
        ignore = "drop" if self._enforces else "accept"
        yield "ct state related meta l4proto { icmp, ipv6-icmp } accept"
        # These may be a server's late replies. A reset would end a working connection.
        yield f"ct state invalid {ignore}"
        yield "ct state established tcp flags rst accept"  # lets the server release a closed connection
        if self._enforces:
            yield "tcp flags & (syn | ack) != syn reject with tcp reset"
        else:
            yield "ct state new tcp flags & (syn | ack) != syn accept"
        sets = BLOCKED_SETS if self._enforces else REPORTED_SETS
        # A rule stops at a full set, so the verdict has its own rule.
        for version, family in FAMILIES.items():
            key, blocked = f"iifname . {family} daddr . {_PORT}", f"@{sets[version]}"
            yield f"{key} {blocked} update {blocked} {{ {key} }}"
            yield f"{_HAS_PORTS} {key} != {blocked} {_WITHIN_SHARE} add {blocked} {{ {key} }}"
        yield from ("reject with tcp reset", "reject") if self._enforces else ("accept",)

    def _paths(self) -> Iterator[tuple[str, str, Row]]:
        """Yield the assignment, the target node, and the protocol and port of each declared connection."""
        for id_, spec in self._specs.items():
            for each in spec.destinations:
                node = each.node
                if node not in self._nodes:  # a version from before a rename still runs
                    node = self._declaration.renamed.get(node, node)
                yield id_, node, (each.protocol, each.port)

    def _outbound(self) -> Iterator[tuple[Network, Row]]:
        for id_, spec in self._specs.items():
            for text in spec.outbound or ():
                network = ip_network(text, strict=False)
                yield network, (self._bridge(id_, network.version),)

    def _to_any_node(self, verdict: str) -> list[str]:
        addresses = [(address, ()) for each in self._nodes.values() for address in each]
        return address_lookups("daddr", addresses, verdict)

    def _bridge(self, id_: str, version: int) -> str:
        networks = {4: self._owner.unit(id_), 6: self._owner.ipv6_network(id_)}
        return bridge_of(networks[version])

    def _bridges(self, id_: str) -> list[str]:
        has_ipv6 = any(each.needs_ipv6 for each in self._specs[id_].containers.values())
        return [self._bridge(id_, version) for version in (FAMILIES if has_ipv6 else (4,))]


def _blocked_sets() -> Iterator[str]:
    yield f"  set shares {{ type ifname; flags dynamic; size {BLOCKED_SET_SIZE}; }}\n"
    for version, name in (*BLOCKED_SETS.items(), *REPORTED_SETS.items()):
        key = f"ifname . ipv{version}_addr . inet_proto . inet_service"
        limits = f"size {BLOCKED_SET_SIZE}; timeout {REMEMBERED_SECONDS // 3600}h"
        yield f"  set {name} {{ type {key}; flags dynamic, timeout; {limits}; }}\n"
