"""Inspect the arguments and environments of running processes.

Concurrent tests pass some passwords to programs on purpose, so a test must search only for its own secret.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event, Thread

from tests.canary import CANARY


def unique_secret() -> str:
    return CANARY + secrets.token_hex(16)


def process_snapshot() -> set[bytes]:
    """Return the arguments and environment of every process, including those in containers."""
    found = set()
    for each in Path("/proc").glob("[0-9]*"):
        for name in ("cmdline", "environ"):
            with suppress(OSError):  # the process exited or belongs to another user
                found.add((each / name).read_bytes())
    return found


@contextmanager
def watch_processes() -> Iterator[set[bytes]]:
    """Collect process snapshots for the duration of the context."""
    seen: set[bytes] = set()
    done = Event()

    def watch() -> None:
        while not done.is_set():
            seen.update(process_snapshot())
            time.sleep(0.01)

    watcher = Thread(target=watch)
    watcher.start()
    try:
        yield seen
    finally:
        done.set()
        watcher.join()
