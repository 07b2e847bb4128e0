"""Detect full disks. The glance uses this module, so keep its imports light."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT)
_MIN_FREE_BYTES = 1 << 20
"""A full disk usually has a few free blocks, because failed writes are cleaned up."""


def has_free_space(path: Path, size: int, files: int) -> bool:
    """Return whether the disk of `path` has `size` free bytes and `files` free inodes. Raises OSError."""
    stats = os.statvfs(path)
    return stats.f_bavail * stats.f_frsize >= size and (not stats.f_files or stats.f_favail >= files)


def full_disks(root: Path, folders: Iterable[str]) -> list[str]:
    """Return the first of `folders` on each full disk. The folders are relative to `root`."""
    found: dict[int, str] = {}
    for folder in folders:
        path = root / folder.lstrip("/")
        with suppress(OSError):  # missing folders are reported elsewhere
            stats = os.statvfs(path)
            # Most containers cannot use the blocks reserved for root. Some file systems do not count inodes.
            no_blocks = stats.f_blocks and stats.f_bavail * stats.f_frsize < _MIN_FREE_BYTES
            if (no_blocks or (stats.f_files and not stats.f_favail)) and not stats.f_flag & os.ST_RDONLY:
                found.setdefault(path.stat().st_dev, f"/{folder.lstrip('/')}")
    return list(found.values())
