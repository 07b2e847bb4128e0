"""Detect full disks. The glance uses this module, so keep its imports light."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

NO_ROOM = (errno.ENOSPC, errno.EDQUOT)
_LEAST = 1 << 20
"""A full disk usually has a few free blocks, because failed writes are cleaned up."""


def has_room(path: Path, size: int, files: int) -> bool:
    """Return whether the disk of `path` has `size` free bytes and `files` free inodes. Raises OSError."""
    room = os.statvfs(path)
    return room.f_bavail * room.f_frsize >= size and (not room.f_files or room.f_favail >= files)


def full_disks(root: Path, folders: Iterable[str]) -> list[str]:
    """Return the first of `folders` on each full disk. The folders are relative to `root`."""
    found: dict[int, str] = {}
    for folder in folders:
        path = root / folder.lstrip("/")
        with suppress(OSError):  # missing folders are reported elsewhere
            room = os.statvfs(path)
            # Most containers cannot use the blocks reserved for root. Some file systems do not count inodes.
            no_blocks = room.f_blocks and room.f_bavail * room.f_frsize < _LEAST
            if (no_blocks or (room.f_files and not room.f_favail)) and not room.f_flag & os.ST_RDONLY:
                found.setdefault(path.stat().st_dev, f"/{folder.lstrip('/')}")
    return list(found.values())
