"""Aborts a load if its caller has disconnected or the server's disk is about to fill up."""

from __future__ import annotations

import os
import select
import shutil
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

_POLL_SECONDS = 0.1
_MAX_RESERVE_BYTES = 1 << 30


class StoppedError(Exception):
    """A load was aborted. This is no `RestoreError`, as it can occur in code that suppresses those."""


@contextmanager
def watch_restore(folder: Path, *, disk_alone: bool = False) -> Iterator[Callable[[], None]]:
    """Raise `StoppedError` inside the block if the caller disconnects or `folder` runs low on space.

    Call the yielded function to stop watching once finishing is safer than aborting. `disk_alone` ignores a
    disconnected caller.
    """
    reserve = min(shutil.disk_usage(folder).free // 5, _MAX_RESERVE_BYTES)
    # Ctrl-C on ssh without a terminal sends no signal here. The only sign is a pipe without a reader.
    output = select.poll()
    if not (disk_alone or os.isatty(1)):
        output.register(1, select.POLLERR)

    def check_restore(*_: object) -> None:
        """Raise `StoppedError` if the load must stop, or schedule the next check."""
        if output.poll(0):
            raise StoppedError("the calling process has disconnected")
        # PostgreSQL shuts down on a full disk, which affects all its consumers.
        if shutil.disk_usage(folder).free < reserve:
            raise StoppedError(f"the restore would fill the disk of {folder}; free up space there")
        signal.setitimer(signal.ITIMER_REAL, _POLL_SECONDS)

    def end() -> None:
        """Stop watching after one last check."""
        if signal.signal(signal.SIGALRM, signal.SIG_IGN) != signal.SIG_IGN:  # only once
            check_restore()

    signal.signal(signal.SIGALRM, check_restore)
    try:
        check_restore()
        yield end
    finally:
        signal.signal(signal.SIGALRM, signal.SIG_IGN)
