"""Measure disks and memory against their thresholds. The glance uses this module, so keep it light."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.node_warning import (
    DISK_CLEAR_PERCENT,
    DISK_WARN_PERCENT,
    MEMORY_CLEAR_PERCENT,
    MEMORY_WARN_PERCENT,
    MEMORY_WARN_SECONDS,
    NodeWarning,
    WarningKind,
)

MEMINFO = Path("/proc/meminfo")


class WarningState(Struct, frozen=True):
    """A node's warnings, and what the next pull needs to continue them. Times are Unix times, or 0."""

    mounts: tuple[str, ...] = ()
    """The disks to watch. A simulated node has none, and does not watch memory either."""
    nearly_full: tuple[str, ...] = ()
    memory_low_since: int = 0
    warns_of_memory: bool = False
    certificates: tuple[NodeWarning, ...] = ()
    certificates_checked: int = 0

    @property
    def warnings(self) -> tuple[NodeWarning, ...]:
        disks = [NodeWarning(WarningKind.DISK, mount) for mount in self.nearly_full]
        memory = [NodeWarning(WarningKind.MEMORY)] if self.warns_of_memory else []
        return *disks, *memory, *self.certificates

    def measured(self, now: int) -> WarningState:
        """Return the state after measuring at `now`. It changes only if a threshold was crossed."""
        nearly_full = tuple(
            mount
            for mount, percent in disk_percents(self.mounts).items()
            if percent > (DISK_CLEAR_PERCENT if mount in self.nearly_full else DISK_WARN_PERCENT)
        )
        threshold = MEMORY_CLEAR_PERCENT if self.warns_of_memory else MEMORY_WARN_PERCENT
        if not self.mounts or _memory_percent() <= threshold:
            return replace(self, nearly_full=nearly_full, memory_low_since=0, warns_of_memory=False)
        since = min(self.memory_low_since or now, now)
        warns = self.warns_of_memory or now - since >= MEMORY_WARN_SECONDS
        return replace(self, nearly_full=nearly_full, memory_low_since=since, warns_of_memory=warns)


def disk_percents(mounts: Iterable[str]) -> dict[str, float]:
    """Return the share in use of each writable disk. Like df, leave out the blocks reserved for root."""
    found = {}
    for mount in mounts:
        with suppress(OSError):  # missing folders are reported elsewhere
            stats = os.statvfs(mount)
            used = stats.f_blocks - stats.f_bfree
            if used + stats.f_bavail > 0 and not stats.f_flag & os.ST_RDONLY:
                found[mount] = 100 * used / (used + stats.f_bavail)
    return found


def read_memory_kib() -> tuple[int, int]:
    """Return the memory in use, without the caches that the kernel can free, and the total.

    Raises OSError, KeyError and ValueError.
    """
    kib = {name: int(value) for name, value, *_ in map(str.split, MEMINFO.read_text().splitlines())}
    total = kib["MemTotal:"]
    return max(0, total - kib["MemAvailable:"]), total


def _memory_percent() -> float:
    """Return the share in use, or 0 if it is unknown. The pull does not count, being a short peak itself."""
    try:
        used, total = read_memory_kib()
        _, resident, shared, *_ = map(int, Path("/proc/self/statm").read_text().split())
    except (OSError, KeyError, ValueError):
        return 0
    own = (resident - shared) * os.sysconf("SC_PAGE_SIZE") >> 10
    return 100 * (used - own) / total
