"""Inject a kill, an I/O error or a full disk at one operation of a pull."""

from __future__ import annotations

import errno
import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import StrEnum
from fnmatch import fnmatch

from gitmesh import fsops

CRASH_POINTS = int(os.environ.get("GITMESH_CRASHES", "0"))
"""The total number of crash points for a long run; 0 selects the fixed sample."""


class FaultKind(StrEnum):
    """The kind of fault: SIGKILL, a single I/O error, or a disk that stays full."""

    KILL = "kill"
    EIO = "EIO"
    ENOSPC = "ENOSPC"


NEEDS_SPACE = frozenset({"open", "write", "mkdir", "fsync"})
"""The operations that fail on a full disk."""


class Fault:
    """An `fsops.fault` hook that fails operation `at` and records that operation in `met`.

    `at` is the operation's number, or a pattern such as `rename */app.json`.
    """

    def __init__(self, at: int | str, how: FaultKind) -> None:
        self.at = at
        self.count = 0
        self.how = how
        self.met = ""

    def __call__(self, operation: str, path: str) -> None:
        self.count += 1
        name = f"{operation} {path}"
        is_due = fnmatch(name, self.at) if isinstance(self.at, str) else self.count == self.at
        if is_due and not self.met:
            self.met = name
            if self.how is FaultKind.KILL:
                os.kill(os.getpid(), signal.SIGKILL)
            if self.how is FaultKind.EIO:
                raise OSError(errno.EIO, os.strerror(errno.EIO))
        if self.met and self.how is FaultKind.ENOSPC and operation in NEEDS_SPACE:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


@contextmanager
def faults(fault: Callable[[str, str], None]) -> Iterator[None]:
    """Install `fault` as the `fsops.fault` hook within the block."""
    before = fsops.fault
    fsops.fault = fault
    try:
        yield
    finally:
        fsops.fault = before


def operations(run: Callable[[], object]) -> list[str]:
    """Call `run` and return its operations, such as `rename /path`."""
    seen: list[str] = []
    with faults(lambda operation, path: seen.append(f"{operation} {path}")):
        run()
    return seen


def run_with_fault(run: Callable[[], object], at: int | str, how: FaultKind) -> bool:
    """Call `run` with a fault at operation `at` and return whether that operation was reached.

    Kills happen in a forked child. For other faults, any exception except OSError is a bug.
    """
    fault = Fault(at, how)
    if how is FaultKind.KILL:
        child = os.fork()
        if child == 0:
            fsops.fault = fault
            try:
                run()
            finally:
                os._exit(0)
        return os.WIFSIGNALED(os.waitpid(child, 0)[1])
    with faults(fault):
        try:
            run()
        except OSError:
            assert fault.met
    return bool(fault.met)


def spread(count: int, wanted: int) -> list[int]:
    """Return about `wanted` evenly spaced numbers from 1 to `count`, including both ends."""
    wanted = max(2, min(count, wanted))
    return sorted({1 + place * (count - 1) // (wanted - 1) for place in range(wanted)})
