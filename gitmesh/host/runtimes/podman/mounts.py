"""Replaces a single-file mount in a running container.

A file mount is bound to the inode, so a container keeps seeing the old file after an atomic replacement. This
module mounts the new file from outside, which Linux allows since 5.12.

Writing in place could leave a partial file, and mounting the parent directory would hide the image's other
files. Remounting needs root, and between the two mounts the container briefly sees the image's own file, or
none.
"""

from __future__ import annotations

import ctypes
import os
import re
from pathlib import Path

_OPEN_TREE, _MOVE_MOUNT, _MOUNT_SETATTR = 428, 429, 442
"""System call numbers, which are identical on every Debian architecture."""
_CLONE, _CLOEXEC, _EMPTY_PATH, _FROM_EMPTY_PATH = 1, os.O_CLOEXEC, 0x1000, 4
"""OPEN_TREE_CLONE, OPEN_TREE_CLOEXEC, AT_EMPTY_PATH and MOVE_MOUNT_F_EMPTY_PATH of Linux's headers."""
_NEW_MOUNTS, _DETACH = 0x00020000, 2 | 8
"""CLONE_NEWNS for setns(2); MNT_DETACH and UMOUNT_NOFOLLOW for umount2(2), which then follows no link."""
_AT_FDCWD = -100
_READ_ONLY = (ctypes.c_uint64 * 4)(1, 8, 0, 0)
"""A `struct mount_attr` that sets MOUNT_ATTR_RDONLY and clears MOUNT_ATTR_NOEXEC.

Debian mounts /run with `noexec`, but only the file's mode should decide whether it is executable.
"""
_DELETED_SUFFIX = "//deleted"


def stale_mounts(pid: int) -> set[str]:
    """Return the paths in the container of process `pid` whose mounted file was replaced on the host."""
    found = set()
    for line in Path(f"/proc/{pid}/mountinfo").read_text("utf-8", "surrogateescape").splitlines():
        _, _, _, source, target, *_ = line.split(" ")
        if source.endswith(_DELETED_SUFFIX):
            found.add(_unescape_path(target))
    return found


def has_mounts(pid: int) -> bool:
    """Return whether process `pid` still has mounts. A process loses them as it exits."""
    try:
        return bool(Path(f"/proc/{pid}/mountinfo").read_bytes())
    except OSError:
        return False


def _unescape_path(path: str) -> str:
    """Decode the octal escapes that mountinfo uses for whitespace and backslashes."""
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), path)


def remount_file(pid: int, source: Path, target: str) -> None:
    """Mount the host file `source` read-only at `target` in the container of `pid`. Raises OSError."""
    libc = ctypes.CDLL(None, use_errno=True)
    tree = _syscall(libc, _OPEN_TREE, _AT_FDCWD, os.fsencode(source), _CLONE | _CLOEXEC)
    namespace, root = (
        os.open(f"/proc/{pid}/{each}", os.O_RDONLY | os.O_CLOEXEC) for each in ("ns/mnt", "root")
    )
    try:
        _syscall(
            libc, _MOUNT_SETATTR, tree, b"", _EMPTY_PATH, ctypes.byref(_READ_ONLY), ctypes.sizeof(_READ_ONLY)
        )
        child = os.fork()
        if child == 0:
            os._exit(_replace_mount(libc, tree, namespace, root, target))
        number = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        if number:
            raise OSError(number, os.strerror(number), target)
    finally:
        for each in (tree, namespace, root):
            os.close(each)


def _replace_mount(libc: ctypes.CDLL, tree: int, namespace: int, root: int, target: str) -> int:
    """Mount `tree` at `target`; return an errno or 0. Fork first: this stays in the mount namespace."""
    if libc.setns(namespace, _NEW_MOUNTS):
        return ctypes.get_errno()
    try:
        os.fchdir(root)
        os.chroot(".")
        # A deleted file cannot be mounted over, so unmount first. This briefly exposes the image's file.
        if libc.umount2(os.fsencode(target), _DETACH):
            return ctypes.get_errno()
        _syscall(libc, _MOVE_MOUNT, tree, b"", _AT_FDCWD, os.fsencode(target), _FROM_EMPTY_PATH)
    except OSError as error:
        return error.errno or 255
    return 0


def _syscall(libc: ctypes.CDLL, number: int, *arguments: object) -> int:
    result = int(libc.syscall(number, *arguments))
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
