"""The lock that keeps backups and transfers of one application from overlapping."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from gitmesh.fsops import make_directory
from gitmesh.host.node.home import HOME, BusyError, apply_lock

FENCES = f"{HOME}/fences"
"""One file per identity whose application a transfer has stopped."""
_LOCKS = "run/gitmesh/data-locks"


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


def is_fenced(root: Path, identity: str) -> bool:
    """Return whether a transfer has stopped the application, whose data may then be partly replaced."""
    return (root / FENCES / identity).exists()
