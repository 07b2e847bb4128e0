"""Probe TCP ports without completing a connection that the server would see.

MariaDB blocks a host after a hundred connections without a login, and other servers log each one. Like
HAProxy's checks, a probe replaces the last handshake packet with a reset. The glance uses this module, so
keep its imports light.
"""

from __future__ import annotations

import errno
import selectors
import socket
import struct
import time
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from enum import StrEnum, auto

from msgspec import Struct

Address = tuple[str, int]

LIMIT = 4.0
"""The timeout for a batch of probes. The kernel resends a lost SYN after one and three seconds."""
_AT_ONCE = 256
"""Well below the 1024 files that a program may have open."""
_RESET = struct.pack("ii", 1, 0)
"""A zero SO_LINGER timeout, which makes `close` send a reset."""
_LOOPBACK_SEGMENT = 16384
"""Only loopback has larger segments; physical and container interfaces carry at most 9000 bytes."""


class Reply(StrEnum):
    """A port's response. `LOCAL` means a listener on this machine outside any container network. `REFUSED`
    shows that the machine is up."""

    OPEN = auto()
    LOCAL = auto()
    REFUSED = auto()
    NONE = auto()

    @property
    def taken(self) -> bool:
        """Whether a process listens on the port."""
        return self in (Reply.OPEN, Reply.LOCAL)


class PortProbe(Struct, frozen=True):
    """The recorded response of one port."""

    address: str
    port: int
    reply: Reply


def ports_unchanged(knocks: Sequence[PortProbe]) -> bool:
    """Probe the ports again, and return whether every response is unchanged."""
    replies = probe_ports((each.address, each.port) for each in knocks)
    return all(replies[each.address, each.port] is each.reply for each in knocks)


def probe_ports(addresses: Iterable[Address]) -> dict[Address, Reply]:
    """Probe the addresses concurrently and return each response."""
    asked = sorted(set(addresses))
    found: dict[Address, Reply] = {}
    for start in range(0, len(asked), _AT_ONCE):
        found |= _knock(asked[start : start + _AT_ONCE])
    return found


def _knock(asked: Sequence[Address]) -> dict[Address, Reply]:
    replies = dict.fromkeys(asked, Reply.NONE)
    with ExitStack() as stack, selectors.DefaultSelector() as waiting:
        for at in asked:
            with suppress(OSError):  # no route or an unknown name counts as no response
                one = stack.enter_context(socket.socket(socket.AF_INET6 if ":" in at[0] else socket.AF_INET))
                one.setblocking(False)
                one.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
                one.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
                error = one.connect_ex(at)
                if error in (0, errno.EINPROGRESS):
                    waiting.register(one, selectors.EVENT_WRITE, (at, one))
                else:
                    replies[at] = _reply(one, error)
        end = time.monotonic() + LIMIT
        while waiting.get_map() and (left := end - time.monotonic()) > 0:
            for key, _ in waiting.select(left):
                at, one = key.data
                waiting.unregister(one)
                replies[at] = _reply(one, one.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
                one.close()  # immediately, or the kernel completes the handshake after 200 ms
    return replies


def _reply(one: socket.socket, error: int) -> Reply:
    if error:
        return Reply.REFUSED if error == errno.ECONNREFUSED else Reply.NONE
    local = one.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) > _LOOPBACK_SEGMENT
    return Reply.LOCAL if local else Reply.OPEN
