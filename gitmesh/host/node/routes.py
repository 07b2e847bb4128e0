"""Parse the kernel's IPv4 routing table. This module is pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv4Network

ROUTES = "/proc/net/route"
LOCAL_BRIDGES = ("podman", "cni", "docker", "br-", "virbr", "lxcbr", "lxdbr", "incusbr")
"""Name prefixes of the bridges that lead to this machine's containers and virtual machines."""
_ROUTE = re.compile(r"^(\S+)\s([0-9A-F]{8})(?:\s\S+){5}\s([0-9A-F]{8})\s", re.MULTILINE)


def _parse_routes(table: str) -> Iterator[tuple[str, IPv4Network]]:
    """Yield (interface, network) for each route. The kernel prints addresses in reverse byte order."""
    for interface, *both in _ROUTE.findall(table):
        address, mask = (IPv4Address(bytes.fromhex(each)[::-1]) for each in both)
        yield interface, IPv4Network(f"{address}/{mask}", strict=False)


def default_interfaces(table: str) -> tuple[str, ...]:
    """Return the interfaces that have a default route."""
    return tuple(
        sorted({interface for interface, route in _parse_routes(table) if not route.prefixlen} - {"*"})
    )


def routed_networks(table: str, excluded: str = "") -> list[IPv4Network]:
    """Return the networks routed through other interfaces than `excluded`, such as a VPN's.

    Routes shorter than /8 count as default routes and are omitted.
    """
    return [
        route for interface, route in _parse_routes(table) if interface != excluded and route.prefixlen >= 8
    ]
