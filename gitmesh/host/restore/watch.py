"""Stops a load that nobody waits for any more, or that is about to fill the server's disk."""

from __future__ import annotations

import os
import select
import shutil
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

_EVERY = 0.1
"""Seconds between two looks."""
_MOST_SPARED = 1 << 30


class StoppedError(Exception):
    """Why a load is stopped. No `RestoreError`: it comes at any moment, also where those are passed over."""


@contextmanager
def watched(folder: Path, *, disk_alone: bool = False) -> Iterator[Callable[[], None]]:
    """Raises `StoppedError` inside, until what it gives is called: from there on it is safer to finish.
    `disk_alone` is for a load that goes on whether or not anybody waits for it."""
    spared = min(shutil.disk_usage(folder).free // 5, _MOST_SPARED)
    # Ctrl-C ends an ssh without a terminal and sends no signal: all that shows here is a pipe without reader.
    output = select.poll()
    if not (disk_alone or os.isatty(1)):
        output.register(1, select.POLLERR)

    def look(*_: object) -> None:
        if output.poll(0):
            raise StoppedError("the calling process has disconnected")
        # PostgreSQL ends at a full disk, for all its consumers.
        if shutil.disk_usage(folder).free < spared:
            raise StoppedError(f"the restore would fill the disk of {folder}; free up space there")
        signal.setitimer(signal.ITIMER_REAL, _EVERY)

    def end() -> None:
        if signal.signal(signal.SIGALRM, signal.SIG_IGN) != signal.SIG_IGN:  # only once
            look()

    signal.signal(signal.SIGALRM, look)
    try:
        look()
        yield end
    finally:
        signal.signal(signal.SIGALRM, signal.SIG_IGN)
