"""Tests podman's DNS server from inside each container's network namespace.

The server may have exited, another program may hold its port, or a firewall may drop the queries. A container
then stays healthy but resolves no names.

Keep imports light: the idle-pull check uses this module.
"""

from __future__ import annotations

import selectors
import socket
import struct
import time
from collections.abc import Iterable, Mapping
from contextlib import ExitStack, suppress
from enum import StrEnum

from msgspec import Struct

from gitmesh.host.runtimes.network_namespace import open_socket_in_namespace

_TRIES, _LIMIT = 3, 1.0
"""The number of attempts, and the seconds that all lookups of an attempt share."""
_HEADER = struct.Struct("!6H")
"""A DNS header (RFC 1035): ID, flags, question count, answer count and two more counts."""


class DnsFailure(StrEnum):
    """The reason for a failed lookup, worded to follow the server's address."""

    SILENT = "does not answer"
    FOREIGN = "does not know them"


class Lookup(Struct, frozen=True):
    """A query to `server` for a container's own `name`, from the network of process `pid`."""

    pid: int
    server: str
    name: str


def failed_lookups(lookups: Iterable[Lookup]) -> dict[Lookup, DnsFailure]:
    """Return the lookups that yield no address, with reasons. Exited containers are skipped."""
    with ExitStack() as stack:
        waiting = {}
        for each in lookups:
            with suppress(OSError):
                client = open_socket_in_namespace(each.pid, socket.AF_INET, socket.SOCK_DGRAM)
                waiting[each] = stack.enter_context(client)
        found = dict.fromkeys(waiting, DnsFailure.SILENT)
        for _ in range(_TRIES):
            for each, resolved in _query_all(waiting).items():
                del waiting[each], found[each]
                found |= {} if resolved else {each: DnsFailure.FOREIGN}
    return found


def _query_all(sockets: Mapping[Lookup, socket.socket]) -> dict[Lookup, bool]:
    """Send every lookup once, and return for each response whether it contains an address."""
    answered = {}
    with selectors.DefaultSelector() as selector:
        for each, sock in sockets.items():
            with suppress(OSError):
                sock.sendto(_encode_query(each.name), (each.server, 53))
                selector.register(sock, selectors.EVENT_READ, each)
        deadline = time.monotonic() + _LIMIT
        while selector.get_map() and (left := deadline - time.monotonic()) > 0:
            for key, _ in selector.select(left):
                selector.unregister(key.fileobj)
                with suppress(OSError, struct.error):
                    answered[key.data] = _HEADER.unpack_from(sockets[key.data].recv(512))[3] > 0
    return answered


def _encode_query(name: str) -> bytes:
    """Return a DNS query for the IPv4 address of `name`."""
    labels = b"".join(bytes([len(each)]) + each.encode() for each in name.split("."))
    return _HEADER.pack(1, 0x0100, 1, 0, 0, 0) + labels + b"\0" + struct.pack("!2H", 1, 1)
