"""Remember the last successful pull outside the pull service, of which systemd has no record."""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path

from gitmesh import fsops
from gitmesh.host.node.programs import has_systemd

_FILE = "run/gitmesh/manual-pull"


def record_manual_pull(root: Path) -> None:
    """Record that a manual pull has just succeeded."""
    if has_systemd(root):
        with suppress(OSError):  # only `doctor` needs the record
            fsops.write(root / _FILE, b"%d" % (time.monotonic_ns() // 1000), 0o644)


def last_manual_pull(root: Path) -> int:
    """Return the recorded time in microseconds since boot, as systemd counts them, or 0."""
    try:
        return int((root / _FILE).read_bytes())
    except (OSError, ValueError):
        return 0
