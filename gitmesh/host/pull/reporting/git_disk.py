"""Let the node that hosts the mesh repository report that the repository's disk is full.

On a full disk every push fails, and status would keep showing healthy nodes. A reserve of files is therefore
released to make space. On ext4 that space may be usable only by root, so the node can also write its report
into the repository directly.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import PathEscapeError, RootDir
from gitmesh.host.node.disks import DISK_FULL_ERRNOS, full_disks, has_free_space

_RESERVE, _PIECES, _PIECE = "gitmesh-reserve", 16, 512 << 10
"""The reserve's folder, file count and file size. Half is for pushes, half for this node's report."""


def hosted_repositories(declaration: Declaration) -> Iterator[str]:
    """Yield the paths of the bare repositories that this node hosts."""
    for spec in declaration.assignments.values():
        yield from (
            each.location for each in spec.provides.values() if each.adapter == "git" and each.location
        )


def maintain_git_reserve(root: RootDir, declaration: Declaration) -> list[str]:
    """Keep spare disk space in each hosted repository, release it when full, and return the full ones."""
    full = []
    for folder in hosted_repositories(declaration):
        with suppress(OSError, PathEscapeError):
            if not _adjust_reserve(root, folder):
                full.append(folder)
    return full


def _adjust_reserve(root: RootDir, folder: str) -> bool:
    """Refill the files that reserve disk space; if space is low, delete half and return False."""
    pieces, full = root.entries(f"{folder}/{_RESERVE}"), full_disks(root.path, [folder])
    if len(pieces) >= _PIECES and not full:
        return True
    if full or not has_free_space(root.path / folder.lstrip("/"), 4 * _PIECES * _PIECE, 4 * _PIECES):
        for name in pieces[_PIECES // 2 :]:
            root.remove(f"{folder}/{_RESERVE}/{name}")
        return False
    for name in map(str, range(_PIECES)):
        # Zeros would use no space on a compressing file system.
        root.write(f"{folder}/{_RESERVE}/{name}", hashlib.shake_128(name.encode()).digest(_PIECE))
    return True


def copy_loose_objects(root: RootDir, repository: str, source: Path, ref: str, commit: str) -> None:
    """Copy the loose objects of `source` into a repository and point `ref` at `commit`. Raises OSError.

    Reserve files are deleted only as needed, because another process may still be filling the disk.
    """
    for name in root.entries(f"{repository}/{_RESERVE}"):
        try:
            return _write_objects_and_ref(root, repository, source, ref, commit)
        except OSError as error:
            if error.errno not in DISK_FULL_ERRNOS:
                raise
            root.remove(f"{repository}/{_RESERVE}/{name}")
    return _write_objects_and_ref(root, repository, source, ref, commit)


def _write_objects_and_ref(root: RootDir, repository: str, source: Path, ref: str, commit: str) -> None:
    """Write the objects and ref without git, which would run the repository's configured commands as root."""
    objects_stat = root.stat(f"{repository}/objects")
    if objects_stat is None:
        raise FileNotFoundError(root.shown(f"{repository}/objects"))
    files = {str(each.relative_to(source)): each.read_bytes() for each in source.glob("objects/??/*")}
    owner = (objects_stat.st_uid, objects_stat.st_gid)
    for name, content in (*files.items(), (ref, f"{commit}\n".encode())):
        for folder in reversed(PurePosixPath(name).parents):
            if not root.exists(str(repository / folder)):
                root.make_directory(str(repository / folder), objects_stat.st_mode & 0o7777, owner)
        if name == ref or not root.exists(f"{repository}/{name}"):
            root.write(f"{repository}/{name}", content, objects_stat.st_mode & 0o666, owner)
