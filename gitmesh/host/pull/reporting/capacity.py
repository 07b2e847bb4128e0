"""Measure the node's disk, memory and load for its report."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from gitmesh.host.node.disks import mount_of
from gitmesh.host.node.warning_state import read_memory_kib
from gitmesh.trust.documents import Capacity, SpaceUsage


def measure_capacity(root: Path, folders: Iterable[str]) -> Capacity | None:
    """Return the current figures, with the fullest disk of `folders`, or None if they are unavailable."""
    disks = {}
    for folder in folders:
        with suppress(OSError):  # one broken mount must not hide the other disks
            mount = mount_of(root / folder.lstrip("/"))
            _, used, free = shutil.disk_usage(mount)
            # Like df, leave out the blocks that are reserved for root.
            disks[mount] = SpaceUsage(max(0, used) >> 20, max(0, used + free) >> 20)
    try:
        fullest = max(disks, key=lambda mount: disks[mount].percent)
        return Capacity(
            mount=fullest,
            disk=disks[fullest],
            memory=SpaceUsage(*(kib >> 10 for kib in read_memory_kib())),
            load_hundredths=round(os.getloadavg()[2] * 100),
            cpus=os.cpu_count() or 1,
        )
    except (OSError, KeyError, ValueError):
        return None  # the report matters more than its figures
