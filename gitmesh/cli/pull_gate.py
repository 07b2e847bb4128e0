"""Let a pull that starts ahead of an operator's push load its code, and then wait for the deployment.

The gate only delays a pull, which afterwards fetches and verifies everything as usual.
"""

from __future__ import annotations

import fcntl
import time
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import BinaryIO

from gitmesh.host.node.home import PULL_GATE

MAX_WAIT_SECONDS = 10
PRELOADED = (
    "gitmesh.cli.main",
    "gitmesh.cli.commands.pull",
    "gitmesh.host.pull.pipeline",
    "gitmesh.vault.run",
    "pygit2",
    "pyrage",
    "gitmesh.host.adapters.postgres",
    "gitmesh.host.adapters.edge.adapter",
)
"""The slow imports of a full pull, in the order in which it needs them."""


def wait_at_gate(root: Path) -> bool:
    """Return whether the gate was closed, once it opens or the time is up."""
    with suppress(OSError), (root / PULL_GATE).open("rb") as gate:
        if _is_open(gate):
            return False
        deadline, modules = time.monotonic() + MAX_WAIT_SECONDS, list(PRELOADED)
        while not _is_open(gate) and time.monotonic() < deadline:
            if modules:
                import_module(modules.pop(0))
            else:
                time.sleep(0.005)
        return True
    return False


def _is_open(gate: BinaryIO) -> bool:
    with suppress(BlockingIOError):
        fcntl.flock(gate, fcntl.LOCK_SH | fcntl.LOCK_NB)
        return True
    return False
