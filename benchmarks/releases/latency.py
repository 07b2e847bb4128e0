"""Delay the packets between two lab machines, also on a kernel without netem.

The lab's router sends them to a TUN device, and a thread hands each one back after half of the round trip.
Unlike a TCP relay, this also delays handshakes and acknowledgements.
"""

from __future__ import annotations

import fcntl
import os
import select
import socket
import struct
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from threading import Event

from tests.lab.enclosure import Enclosure, in_network_of

_DEVICE, _TABLE = "delay", 40
_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x1, 0x1000
_IDLE_SECONDS = 0.2
_DIVERT = f"""\
echo 0 | tee /proc/sys/net/ipv4/conf/all/rp_filter > /proc/sys/net/ipv4/conf/{_DEVICE}/rp_filter
ip link set {_DEVICE} up
ip route add default dev {_DEVICE} table {_TABLE}
ip rule add priority 1 iif {_DEVICE} lookup main
ip rule add priority 2 from "$1" to "$2" lookup {_TABLE}
ip rule add priority 3 from "$2" to "$1" lookup {_TABLE}
"""
_RESTORE = "for each in 3 2 1; do ip rule delete priority $each; done"


def network_file(around: Enclosure, name: str) -> Path:
    """Return the host path of one of the lab's network namespaces."""
    return Path(f"/proc/{around.first}/root/run/netns/{name}")


@contextmanager
def added_round_trip(router: Enclosure, addresses: tuple[str, str], seconds: float) -> Iterator[None]:
    """Add `seconds` to the round trip between two addresses, which must be in different networks."""
    with in_network_of(router.first):
        device = os.open("/dev/net/tun", os.O_RDWR)
    is_over = Event()
    try:
        fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", _DEVICE.encode(), _IFF_TUN | _IFF_NO_PI))
        router.run("sh", "-ec", _DIVERT, "sh", *addresses)
        with ThreadPoolExecutor(1) as pool:
            relay = pool.submit(_relay, device, seconds / 2, is_over)
            try:
                yield
            finally:
                is_over.set()
                relay.result()
    finally:
        router.run("sh", "-c", _RESTORE, check=False)  # Ctrl-C also ends the router
        os.close(device)


def _relay(device: int, delay: float, is_over: Event) -> None:
    waiting: deque[tuple[float, bytes]] = deque()
    while not is_over.is_set():
        pause = max(waiting[0][0] - time.monotonic(), 0) if waiting else _IDLE_SECONDS
        if select.select([device], [], [], pause)[0]:
            waiting.append((time.monotonic() + delay, os.read(device, 1 << 16)))
        while waiting and waiting[0][0] <= time.monotonic():
            os.write(device, waiting.popleft()[1])


def measure_round_trip(network: Path, address: tuple[str, int]) -> float:
    """Return the median seconds of a TCP handshake from the namespace `network`."""
    seconds = []
    with in_network_of(network):
        for _ in range(5):
            began = time.monotonic()
            with socket.create_connection(address, 5):
                seconds.append(time.monotonic() - began)
    return median(seconds)
