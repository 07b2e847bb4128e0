"""What this machine's processes show to whoever looks: their arguments and their environments.

Other tests run meanwhile, and some give a program a password on purpose, as a container's own client gets it.
So a test looks here only for a secret that is its own.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event, Thread

from tests.canary import CANARY


def own_secret() -> str:
    """A secret that no other test has."""
    return CANARY + secrets.token_hex(16)


def shown() -> set[bytes]:
    """The arguments and the environment of every process, in containers too."""
    found = set()
    for each in Path("/proc").glob("[0-9]*"):
        for name in ("cmdline", "environ"):
            with suppress(OSError):  # it has ended, or is someone else's
                found.add((each / name).read_bytes())
    return found


@contextmanager
def watched() -> Iterator[set[bytes]]:
    """All that is `shown` meanwhile."""
    seen: set[bytes] = set()
    done = Event()

    def watch() -> None:
        while not done.is_set():
            seen.update(shown())
            time.sleep(0.01)

    watcher = Thread(target=watch)
    watcher.start()
    try:
        yield seen
    finally:
        done.set()
        watcher.join()
