"""Whether containers find names, by the way that they take: from within their network, at podman's server.

That server may have ended, another program may have its port, and a firewall may drop what comes to the
machine. A container is as healthy as before, and finds neither its neighbours nor anything else.

This module imports little: the glance before each pull uses it.
"""

from __future__ import annotations

import os
import selectors
import socket
import struct
import time
from collections.abc import Iterable, Mapping
from contextlib import ExitStack, suppress
from enum import StrEnum

from msgspec import Struct

_NEW_NETWORK = 0x40000000
"""CLONE_NEWNET: setns(2) enters the container's network, and none of its other namespaces."""
_TRIES, _LIMIT = 3, 1.0
"""So often each is asked, and so many seconds all have for an answer."""
_HEADER = struct.Struct("!6H")
"""Of a DNS message (RFC 1035): its id, its flags, how many questions and answers it has, and two more."""


class DnsFailure(StrEnum):
    """Why a name is not found, in the words that follow the server's address."""

    SILENT = "does not answer"
    FOREIGN = "does not know them"


class Lookup(Struct, frozen=True):
    """The container whose first process is `pid` asks `server` for its own `name`."""

    pid: int
    server: str
    name: str


def failed_lookups(lookups: Iterable[Lookup]) -> dict[Lookup, DnsFailure]:
    """Those that get no address. A container that has ended meanwhile has no trouble."""
    with ExitStack() as stack:
        waiting = {}
        for each in lookups:
            with suppress(OSError):
                waiting[each] = stack.enter_context(_socket_of(each.pid))
        found = dict.fromkeys(waiting, DnsFailure.SILENT)
        for _ in range(_TRIES):
            for each, knows in _ask(waiting).items():
                del waiting[each], found[each]
                found |= {} if knows else {each: DnsFailure.FOREIGN}
    return found


def _socket_of(pid: int) -> socket.socket:
    """One in the network of that process, where it stays."""
    import ctypes  # here, since a node without containers needs none of it

    libc = ctypes.CDLL(None, use_errno=True)
    with ExitStack() as stack:
        own, target = (os.open(f"/proc/{each}/ns/net", os.O_RDONLY) for each in ("thread-self", pid))
        for each in (own, target):
            stack.callback(os.close, each)
        if libc.setns(target, _NEW_NETWORK):
            raise OSError(ctypes.get_errno(), "cannot enter the container's network namespace")
        stack.callback(libc.setns, own, _NEW_NETWORK)
        return socket.socket(socket.AF_INET, socket.SOCK_DGRAM)


def _ask(sockets: Mapping[Lookup, socket.socket]) -> dict[Lookup, bool]:
    """Of those that are answered, whether with an address."""
    answered = {}
    with selectors.DefaultSelector() as waiting:
        for each, one in sockets.items():
            with suppress(OSError):
                one.sendto(_question(each.name), (each.server, 53))
                waiting.register(one, selectors.EVENT_READ, each)
        end = time.monotonic() + _LIMIT
        while waiting.get_map() and (left := end - time.monotonic()) > 0:
            for key, _ in waiting.select(left):
                waiting.unregister(key.fileobj)
                with suppress(OSError, struct.error):
                    answered[key.data] = _HEADER.unpack_from(sockets[key.data].recv(512))[3] > 0
    return answered


def _question(name: str) -> bytes:
    """For the IPv4 address of a name."""
    labels = b"".join(bytes([len(each)]) + each.encode() for each in name.split("."))
    return _HEADER.pack(1, 0x0100, 1, 0, 0, 0) + labels + b"\0" + struct.pack("!2H", 1, 1)
