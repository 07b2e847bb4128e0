"""The nodes from which Caddy accepts relayed visitors."""

from __future__ import annotations

import socket
from contextlib import suppress
from ipaddress import ip_network

from gitmesh.core.model.relay import RELAYED_BY
from gitmesh.host.adapters.base import Backend


def relay_ranges(backend: Backend) -> list[str]:
    """Return the addresses of the edge's former nodes as networks."""
    found: set[str] = set()
    for host in backend.options.get(RELAYED_BY, ()):
        with suppress(OSError):  # the port guard reports a name that does not resolve
            found.update(str(ip_network(each[4][0])) for each in socket.getaddrinfo(host, None))
    return sorted(found)
