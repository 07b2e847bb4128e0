"""Find the stable addresses at which other machines can reach this one."""

from __future__ import annotations

import re
from ipaddress import ip_address

from gitmesh.host.node import wireguard
from gitmesh.host.node.routes import LOCAL_BRIDGES, ROUTES, default_interfaces

PRINT_INTERFACES = f"ip -oneline address show scope global && cat {ROUTES}"
_ADDRESS = re.compile(r"^\d+: (\S+)\s+inet6? ([0-9a-f.:]+)(.*)", re.MULTILINE)
_SHORT_LIVED = frozenset(("temporary", "deprecated", "dadfailed"))


def stable_addresses(output: str) -> list[str]:
    """Parse the output of `PRINT_INTERFACES`, omitting guests' bridges and the mesh's WireGuard address."""
    uplinks, found = default_interfaces(output), set()
    for interface, text, flags in _ADDRESS.findall(output):
        is_for_guests = interface.startswith(LOCAL_BRIDGES) and interface not in uplinks
        if is_for_guests or interface == wireguard.INTERFACE or _SHORT_LIVED.intersection(flags.split()):
            continue
        address = ip_address(text)
        if not address.is_link_local:
            found.add(str(address))
    return sorted(found)
