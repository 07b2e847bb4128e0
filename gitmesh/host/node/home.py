"""Where a node keeps what is its own, and the lock of it: one at a time applies."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ETC = "etc/gitmesh"
"""What was set up on the machine: its keys, and what it chose."""
HOME = "var/lib/gitmesh"
CACHE = f"{HOME}/git"
"""The node's own copy of its refs."""
COUNTERS = f"{HOME}/trust/state.json"
"""What it has seen of each authority, so that nothing goes back."""


class DamagedStateError(Exception):
    """A state file that can't be read as what it is; `path` names it, `way_out` what to do."""

    def __init__(self, path: str, why: str, way_out: str) -> None:
        super().__init__(f"{path}: {why}")
        self.path = path
        self.way_out = way_out


class BusyError(Exception):
    """Another pull of this node is running."""


@contextmanager
def apply_lock(home: Path) -> Iterator[None]:
    """Hold the lock of all that applies. Raises `BusyError` where another has it."""
    descriptor = os.open(home, os.O_RDONLY | os.O_DIRECTORY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise BusyError(f"another pull is running in {home}") from None
        yield
    finally:
        os.close(descriptor)
