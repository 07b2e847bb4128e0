"""Keeps podman's networks from overlapping the addresses of the mesh's nodes.

podman allocates from 10.89.0.0/16 and avoids only local addresses. A node inside such a subnet would be
unreachable from this node.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from gitmesh.core.model.route import PODMAN_POOL
from gitmesh.host.node.programs import ContainerError, podman, run
from gitmesh.host.node.routes import ROUTES, routed_networks
from gitmesh.host.runtimes.stable_address import forget_addresses_command

_PODMAN_POOL = IPv4Network(PODMAN_POOL)
_SPARE_POOLS = tuple(map(IPv4Network, ("10.90.0.0/15", "10.92.0.0/14", "172.28.0.0/14", "192.168.192.0/18")))


def addresses_in_podman_pool(hosts: Iterable[str]) -> list[IPv4Address]:
    """Return the addresses in `hosts` that podman could allocate to a network."""
    return [each for each in _ipv4_addresses(hosts) if each in _PODMAN_POOL]


def clashing_networks(hosts: Collection[str]) -> set[str]:
    """Return the names of podman networks that contain a node's address. Raises `ContainerError`."""
    endangered = addresses_in_podman_pool(hosts)
    subnets = _list_podman_subnets() if endangered else []
    return {name for name, subnet in subnets if any(each in subnet for each in endangered)}


def create_network(name: str, labels: Iterable[str], hosts: Collection[str]) -> None:
    """Create or recreate the network on a safe subnet if podman's choice could overlap `hosts`.

    Otherwise the network's unit creates it. No container may be attached. Raises `ContainerError`.
    """
    if not addresses_in_podman_pool(hosts):
        return
    if name in clashing_networks(hosts):
        podman("network", "rm", name)
    subnets = _list_podman_subnets()
    if name not in dict(subnets):
        taken = [*(subnet for _, subnet in subnets), *routed_networks(Path(ROUTES).read_text())]
        run("sh", "-c", forget_addresses_command(name))
        podman("network", "create", f"--subnet={find_free_subnet(hosts, taken)}", *labels, name)


def find_free_subnet(hosts: Iterable[str], taken: Iterable[IPv4Network]) -> IPv4Network:
    """Return an unused /24 outside each node's /16, where new nodes are likely. Raises `ContainerError`."""
    avoided = [*taken, *(IPv4Network(each).supernet(new_prefix=16) for each in _ipv4_addresses(hosts))]
    for subnet in (each for spare in _SPARE_POOLS for each in spare.subnets(new_prefix=24)):
        if not any(map(subnet.overlaps, avoided)):
            return subnet
    raise ContainerError("no private subnet is left for the service's network")


def _ipv4_addresses(hosts: Iterable[str]) -> Iterator[IPv4Address]:
    for each in hosts:
        with suppress(ValueError):  # a host name or an IPv6 address
            yield IPv4Address(each)


def _list_podman_subnets() -> list[tuple[str, IPv4Network]]:
    networks = json.loads(podman("network", "ls", "--format=json") or "[]")
    pairs = ((each["name"], one["subnet"]) for each in networks for one in each.get("subnets") or ())
    return [(name, IPv4Network(subnet)) for name, subnet in pairs if ":" not in subnet]
