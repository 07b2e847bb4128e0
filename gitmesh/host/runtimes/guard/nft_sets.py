"""Writes nftables set lookups, whose cost per packet does not grow with the number of services.

The sets are anonymous, so they are replaced together with their rules.
"""

from __future__ import annotations

import socket
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv4Network, IPv6Network, ip_network

Network = IPv4Network | IPv6Network
Row = tuple[str | int, ...]
"""The fields of one set element."""
FAMILIES = {4: "ip", 6: "ip6"}
MESH_BRIDGES = '{ $mesh_bridges "none" }'
"""The bridges of all of the mesh's networks, even undeclared ones. The script sets the variable."""
SAME_BRIDGE = '{ $same_bridge "none" . "none" }'
"""Each of them paired with itself. With br_netfilter, rules also see the traffic inside a network."""


def bridge_of(network: str) -> str:
    """Return a placeholder that the script replaces with the network's bridge. A line may have only one."""
    return f'"<{network}>"'


def lookup(key: str, rows: Iterable[Row], verdict: str) -> list[str]:
    """Return the rule for packets whose `key` is among `rows`, if any, as nft rejects an empty set."""
    elements = sorted({" . ".join(map(str, row)) for row in rows})
    lines = "".join(f"      {each},\n" for each in elements)
    return [f"{key} {{\n{lines}    }} {verdict}"] if elements else []


def address_lookups(key: str, rows: Iterable[tuple[Network, Row]], verdict: str) -> list[str]:
    """Return a `lookup` for each IP version. `key` starts with `saddr` or `daddr`."""
    # Drop any IPv6 zone, which is arbitrary text that neither nft nor the shell should see.
    unique = {(ip_network((each.network_address.packed, each.prefixlen)), rest) for each, rest in rows}
    ranges: dict[Row, list[Network]] = {}
    for network, rest in unique:
        if network.num_addresses > 1:
            ranges.setdefault(rest, []).append(network)
    elements: dict[int, list[Row]] = {version: [] for version in FAMILIES}
    for network, rest in unique:
        if any(network != each and is_inside(network, each) for each in ranges.get(rest, ())):
            continue  # nft rejects overlapping elements
        # Without prefixes, the kernel uses a hash table.
        address = network if network.num_addresses > 1 else network.network_address
        elements[network.version].append((str(address), *rest))
    rules = []
    for version, family in FAMILIES.items():
        rules += lookup(f"{family} {key}", elements[version], verdict)
    return rules


def chain(name: str, *rules: str, hook: str = "") -> str:
    lines = (f"type filter hook {hook}", *rules) if hook else rules
    body = "".join(f"    {each}\n" for each in lines)
    return f"  chain {name} {{\n{body}  }}\n"


def is_inside(inner: Network, outer: Network) -> bool:
    return inner.network_address in outer and inner.prefixlen >= outer.prefixlen


def resolve(host: str) -> set[Network]:
    """Return an address, a network or a name's addresses, as DNS may be down at boot. Raises OSError."""
    with suppress(ValueError):
        return {ip_network(host, strict=False)}
    try:
        found = socket.getaddrinfo(host, None)
    except (OSError, UnicodeError) as error:
        raise OSError(f"cannot resolve {host}: {error}") from None
    return {ip_network(each[4][0]) for each in found}
