"""Inspect disks and mounts. The glance uses this module, so keep its imports light."""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from gitmesh.fsops import RootDir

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


def is_same_folder(root: RootDir, one: str, other: str) -> bool:
    """Return whether two locations are the same folder, including through a link or bind mount."""
    try:
        return one == other or Path(root.shown(one)).samefile(root.shown(other))
    except OSError:
        return False


def rename_range(path: Path) -> str:
    """Return the mount point or bind mount within which `path` can be renamed. Raises OSError."""
    disk, path = Path(mount_of(path)), path.resolve()
    while path != disk and not (path.exists() and _mount_id(path) != _mount_id(path.parent)):
        path = path.parent
    return str(path)


def _mount_id(path: Path) -> list[str]:
    opened = os.open(path, os.O_PATH)
    try:
        return re.findall(r"mnt_id:.*", Path(f"/proc/self/fdinfo/{opened}").read_text())
    finally:
        os.close(opened)


def mount_of(path: Path) -> str:
    """Return the mount point of `path` or of its nearest existing parent. Raises OSError."""
    path = path.resolve()
    while not path.exists():
        path = path.parent
    device = path.stat().st_dev
    while path != path.parent and path.parent.stat().st_dev == device:
        path = path.parent
    return str(path)
