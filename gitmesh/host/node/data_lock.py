"""The locks that keep backups, transfers and release jobs of one application from overlapping."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from gitmesh.fsops import make_directory
from gitmesh.host.node.home import HOME, BusyError, apply_lock

FENCES = f"{HOME}/fences"
"""One file per identity whose application a transfer has stopped."""
_LOCKS = "run/gitmesh/data-locks"
_DUMP_LOCKS = "run/gitmesh/dump-locks"


@contextmanager
def data_lock(root: Path, identity: str) -> Iterator[None]:
    """Hold the application's lock. Raises `BusyError` if another process holds it."""
    folder = root / _LOCKS / identity
    make_directory(folder, 0o700)
    with ExitStack() as stack:
        try:
            stack.enter_context(apply_lock(folder))
        except BusyError:
            raise BusyError(f"a backup or transfer of {identity} is running") from None
        yield


@contextmanager
def dump_lock(root: Path, assignment: str) -> Iterator[None]:
    """Mark the part of a backup that holds table locks. Its uploads can take days and hold none."""
    folder = root / _DUMP_LOCKS / assignment
    make_directory(folder, 0o700)
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def is_being_dumped(root: Path, assignment: str) -> bool:
    try:
        with apply_lock(root / _DUMP_LOCKS / assignment):
            return False
    except FileNotFoundError:
        return False
    except BusyError:
        return True


def is_fenced(root: Path, identity: str) -> bool:
    """Return whether a transfer has stopped the application, whose data may then be partly replaced."""
    return (root / FENCES / identity).exists()
