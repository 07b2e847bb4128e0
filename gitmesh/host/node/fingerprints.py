"""Detect file changes from metadata, without reading the files."""

from __future__ import annotations

import hashlib
import json
import os
import stat
from collections.abc import Iterable, Iterator

from msgspec import Struct

from gitmesh.fsops import RootDir
from gitmesh.host.node.home import CACHE


class WatchedFiles(Struct, frozen=True):
    """A metadata snapshot of `paths` and of everything in `folders`.

    `marks` changes if a file is written, added or removed, or its owner or mode changes. The content of a
    directory in `paths` belongs to a service and is ignored.
    """

    folders: tuple[str, ...]
    paths: tuple[str, ...]
    marks: str

    @classmethod
    def capture(cls, root: RootDir, folders: Iterable[str], paths: Iterable[str]) -> WatchedFiles:
        """Take a snapshot of the given folders and paths. Raises OSError."""
        folders, paths = tuple(folders), tuple(paths)
        marks = [(path, _fingerprint_stat(found)) for path in paths if (found := root.stat(path)) is not None]
        for folder in folders:
            if root.exists(folder):
                marks += _fingerprint_tree(str(root.path / folder), str(root.path / CACHE))
        return cls(folders, paths, hashlib.sha256(json.dumps(sorted(marks)).encode()).hexdigest())


def _fingerprint_tree(folder: str, excluded: str) -> Iterator[tuple[str, tuple[int, ...]]]:
    for entry in os.scandir(folder):
        found = entry.stat(follow_symlinks=False)
        yield entry.path, _fingerprint_stat(found)
        if stat.S_ISDIR(found.st_mode) and entry.path != excluded:
            yield from _fingerprint_tree(entry.path, excluded)


def _fingerprint_stat(found: os.stat_result) -> tuple[int, ...]:
    """Return a path's fingerprint. A file's ctime covers its content, owner and mode."""
    if stat.S_ISDIR(found.st_mode):
        return found.st_ino, found.st_mode, found.st_uid, found.st_gid
    return found.st_ino, found.st_ctime_ns
