"""Checks that podman's NAT rules and the guard's rules are present in the firewall.

A firewall reload deletes them. A probe cannot detect that for UDP ports or outbound traffic, so this module
reads the rules of netavark and CNI in iptables, and netavark's table in nftables.

Keep imports light: the idle-pull check uses this module.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from contextlib import suppress
from ipaddress import ip_address, ip_network
from pathlib import Path

from msgspec import Struct

from gitmesh.host.node.ipv6 import forwards, routable_addresses
from gitmesh.host.node.programs import ContainerError, run

_LISTINGS = (
    ("iptables", "--wait", "-t", "nat", "--list-rules"),
    ("nft", "list", "table", "inet", "netavark"),
)
_IPV6_LISTINGS = (("ip6tables", "--wait", "-t", "nat", "--list-rules"), ("nft", "list", "ruleset", "inet"))
_DRIVER = Path("/run/containers/networks/firewall/firewall-driver")
"""The file in which netavark records its firewall driver, if it supports several."""
_MASQUERADED = re.compile(r"(?:-A POSTROUTING -s|ip saddr) ([\d./]+) (?:.*-j (?:NETAVARK|CNI)-|jump nv_)")
_FORWARDED = re.compile(r"(?:--to-destination|dnat ip to) ([\d.]+):")
GUARD_SCRIPT, GUARD_TABLE = "usr/local/libexec/gitmesh-guard-ports", "gitmesh_guard"
GUARD_CHAIN = "published"
"""A chain that is never empty."""


def lacks_guard_rules() -> bool:
    """Return whether the guard is installed but its rules are gone. Raises `ContainerError`."""
    return (
        Path("/", GUARD_SCRIPT).exists()
        and "accept" not in run("nft", "list", "chain", "inet", GUARD_TABLE, GUARD_CHAIN).stdout
    )


class NatClient(Struct, frozen=True):
    """A container in a podman network: its `address`, and whether it `publishes` a port."""

    address: str
    publishes: bool


def clients_without_rules(clients: Collection[NatClient]) -> set[NatClient]:
    """Return the clients whose NAT rules are missing, or none if podman uses another firewall driver."""
    lacking = set(clients)
    for command in _LISTINGS:
        if lacking:
            with suppress(ContainerError):  # the tool is not installed
                lacking = missing_from_listing(run(*command, limit=20).stdout, lacking)
    return set() if lacking and _has_other_driver() else lacking


def _has_other_driver() -> bool:
    with suppress(OSError):
        return _DRIVER.read_text().strip() not in ("iptables", "nftables")
    return False


def receives_ipv6(pid: int) -> bool:
    """Return whether IPv6 connections are forwarded to the container of process `pid`."""
    subnets = {each.packed[:8] for each in routable_addresses()}
    addresses = [each for each in routable_addresses(pid) if each.packed[:8] in subnets]
    if not addresses or not forwards("all"):
        return False
    for command in _IPV6_LISTINGS:
        with suppress(ContainerError):  # the tool is not installed
            listing = run(*command, limit=20).stdout
            if any(f"[{each}]:" in listing for each in addresses):
                return True
    return _has_other_driver()


def missing_from_listing(listing: str, clients: Collection[NatClient]) -> set[NatClient]:
    """Return the clients that lack an outbound or inbound rule in a firewall listing. Pure."""
    subnets = [ip_network(each) for each in _MASQUERADED.findall(listing)]
    forwarded = set(_FORWARDED.findall(listing))
    return {
        each
        for each in clients
        if not any(ip_address(each.address) in subnet for subnet in subnets)
        or (each.publishes and each.address not in forwarded)
    }
