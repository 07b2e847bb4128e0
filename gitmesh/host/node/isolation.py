"""Keep a simulated node (`--root`) from connecting to other machines or to the real local node.

A trial is often a copy of a real mesh, and must not sign in to its servers or change them. Every adapter and
login check calls `may_reach` before connecting.
"""

from __future__ import annotations

import re
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path

from gitmesh.host.node.home import ETC

REAL_NODE = Path("/", ETC, "keys")
"""A path that exists if this machine is a real node."""
_IS_SIMULATED = ContextVar("folder", default=False)


@contextmanager
def confine_network(root: Path) -> Iterator[None]:
    """Limit adapters and login checks to local addresses inside the block, unless `root` is `/`."""
    before = _IS_SIMULATED.set(root.resolve() != Path("/"))
    try:
        yield
    finally:
        _IS_SIMULATED.reset(before)


def may_reach(address: str) -> bool:
    """Return whether this pull may connect to `address`: always on a real node.

    A simulated node (`--root`) may use only addresses of this machine that no real node uses.
    """
    if not _IS_SIMULATED.get():
        return True
    # A real node's servers use its own addresses and 127.0.0.1. Trials use the other loopback addresses.
    spare = re.fullmatch(r"127\.0\.0\.(?:[2-9]|[1-9]\d+)", address) is not None
    return (spare or not _is_real_node()) and is_local_address(address)


def _is_real_node() -> bool:
    """Return whether this machine is enrolled at `/`, even if the current pull is simulated."""
    try:
        return REAL_NODE.exists()
    except PermissionError:  # the directory exists and belongs to root
        return True


def is_local_address(address: str) -> bool:
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
        try:
            probe.bind((address, 0))
        except OSError:
            return False
    return True
