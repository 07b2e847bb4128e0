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

TIMEOUT_SECONDS = 4.0
"""The timeout for a batch of probes. The kernel resends a lost SYN after one and three seconds."""
_BATCH_SIZE = 256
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
    def is_listening(self) -> bool:
        return self in (Reply.OPEN, Reply.LOCAL)


class PortProbe(Struct, frozen=True):
    """The recorded response of one port."""

    address: str
    port: int
    reply: Reply


def ports_unchanged(probes: Sequence[PortProbe]) -> bool:
    """Probe the ports again, and return whether every response is unchanged."""
    replies = probe_ports((each.address, each.port) for each in probes)
    return all(replies[each.address, each.port] is each.reply for each in probes)


def probe_ports(addresses: Iterable[Address]) -> dict[Address, Reply]:
    """Probe the addresses concurrently and return each response."""
    targets = sorted(set(addresses))
    found: dict[Address, Reply] = {}
    for start in range(0, len(targets), _BATCH_SIZE):
        found |= _probe_batch(targets[start : start + _BATCH_SIZE])
    return found


def _probe_batch(targets: Sequence[Address]) -> dict[Address, Reply]:
    replies = dict.fromkeys(targets, Reply.NONE)
    with ExitStack() as stack, selectors.DefaultSelector() as waiting:
        for address in targets:
            with suppress(OSError):  # no route or an unknown name counts as no response
                sock = stack.enter_context(
                    socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET)
                )
                sock.setblocking(False)
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
                error = sock.connect_ex(address)
                if error in (0, errno.EINPROGRESS):
                    waiting.register(sock, selectors.EVENT_WRITE, (address, sock))
                else:
                    replies[address] = _classify_connect_result(sock, error)
        end = time.monotonic() + TIMEOUT_SECONDS
        while waiting.get_map() and (left := end - time.monotonic()) > 0:
            for key, _ in waiting.select(left):
                address, sock = key.data
                waiting.unregister(sock)
                replies[address] = _classify_connect_result(
                    sock, sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                )
                sock.close()  # immediately, or the kernel completes the handshake after 200 ms
    return replies


def _classify_connect_result(sock: socket.socket, error: int) -> Reply:
    if error:
        return Reply.REFUSED if error == errno.ECONNREFUSED else Reply.NONE
    local = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) > _LOOPBACK_SEGMENT
    return Reply.LOCAL if local else Reply.OPEN
