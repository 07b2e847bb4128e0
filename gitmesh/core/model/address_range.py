"""Validate the IP address ranges that operators write."""

from __future__ import annotations

from ipaddress import ip_interface


def address_range_problem(text: str) -> str | None:
    """Return why `text` is neither an IP address nor a network, or None."""
    try:
        given = ip_interface(text)
    except ValueError:
        given = None
    if given is None or "%" in text:
        return "expected an IP address, or a network such as 192.168.1.0/24"
    if given.ip != given.network.network_address:
        return f"write either the address {given.ip} or the network {given.network}"
    return None
