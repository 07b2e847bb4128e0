"""Addresses and endpoints of the mesh's WireGuard network."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from ipaddress import IPv4Address, IPv4Network

from msgspec import Struct, field

PORT = 51830
"""The UDP port. It differs from WireGuard's default, which another VPN may be using."""
PREFIX = 22
"""All nodes share one network of this prefix length, so a new peer needs no new route."""
KEY = r"[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]="
_ENDPOINT = re.compile(r"([A-Za-z0-9][A-Za-z0-9.-]{0,252}|\[[0-9A-Fa-f:]{2,39}\]):([1-9][0-9]{0,4})")
_POOLS = tuple(map(IPv4Network, ("10.213.0.0/16", "172.27.0.0/16", "192.168.176.0/20")))
"""These avoid podman's default subnets and those of `host.runtimes.podman.subnets`."""
PRIVATE_NETWORKS = tuple(map(IPv4Network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10")))


class PeerSpec(Struct, frozen=True):
    """A peer's public `key`, private `address` and optional `HOST:PORT` endpoint."""

    key: str
    address: str
    endpoint: str | None = None


class WireGuardSpec(Struct, frozen=True):
    """A node's WireGuard configuration: its UDP `port`, and its `peers` by name."""

    port: int
    peers: Mapping[str, PeerSpec] = field(default_factory=dict)


def network_of(address: str) -> IPv4Network | None:
    """Return the network of a node address, or None if it is not a usable private IPv4 address."""
    try:
        parsed = IPv4Address(address)
    except ValueError:
        return None
    network = IPv4Network((parsed, PREFIX), strict=False)
    usable = network.network_address < parsed < network.broadcast_address
    return network if usable and any(map(network.subnet_of, PRIVATE_NETWORKS)) else None


def free_network(routes: Collection[IPv4Network]) -> IPv4Network | None:
    """Return the first candidate network that overlaps none of `routes`, or None."""
    networks = (each for pool in _POOLS for each in pool.subnets(new_prefix=PREFIX))
    return next((each for each in networks if not any(map(each.overlaps, routes))), None)


def free_address(network: IPv4Network, taken: Collection[str]) -> str | None:
    """Return the lowest host address of `network` that is not `taken`, or None."""
    return next((each for each in map(str, network.hosts()) if each not in taken), None)


def endpoint_at(host: str, port: int = PORT) -> str:
    """Return `HOST:PORT`, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_endpoint(text: str) -> bool:
    """Return whether `text` is a valid `HOST:PORT`."""
    found = _ENDPOINT.fullmatch(text)
    return found is not None and int(found[2]) < 1 << 16


def port_of(endpoint: str | None) -> int:
    """Return the endpoint's port, or the default port if there is no endpoint."""
    return PORT if endpoint is None else int(endpoint.rpartition(":")[2])
