"""Write extracted items into a folder. An application chose their names and links, so neither is trusted."""

from __future__ import annotations

import errno
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.host.backup.dumps import spare_bytes
from gitmesh.host.backup.saved_items import Contents, ItemKind, SavedItem
from gitmesh.host.node.disks import has_free_space
from gitmesh.report.backups import format_size
from gitmesh.report.safe import safe

_BAD_NAME = {errno.EEXIST, errno.ENOTDIR, errno.ENAMETOOLONG, errno.EINVAL, errno.EILSEQ, errno.EPERM}
"""The errors for a name or link that the file system cannot hold, such as `A` beside `a` on macOS."""
_SPARE_INODES = 1000


class Unpacked(Struct):
    """The new file or folder, with the number and bytes of its regular files."""

    destination: Path
    files: int = 0
    size: int = 0
    skipped: int = 0


def unpack(
    contents: Contents, path: str, size: int, folder: Path, progress: Callable[[int], None]
) -> Unpacked:
    """Create `folder/NAME` from the `size` bytes of a point's `path`, whose last part is NAME.

    The name appears only when everything is written. Raises `CommandError` and the errors of `contents`.
    """
    parent, slash, name = path.rpartition("/")
    result = Unpacked(folder / name)
    try:
        folder.mkdir(0o700, parents=True, exist_ok=True)
        _require_absent(result.destination)
        if size > (spare := spare_bytes(folder)):
            raise CommandError(
                f"{path} needs {format_size(size)}, but {folder} can spare only {format_size(spare)}\n"
                "extract a smaller path, or pass a folder on another disk to --to"
            )
        staging = Path(tempfile.mkdtemp(prefix="gitmesh-partial-", dir=folder)).resolve()
        try:
            _write_items(contents, parent + slash, staging, result, progress)
            _require_absent(result.destination)
            (staging / name).rename(result.destination)
        except BaseException as error:
            if isinstance(error, OSError) or not result.files:
                shutil.rmtree(staging)
            else:  # they may have taken hours, or be all that a damaged point still has
                warn(f"the files extracted so far are in {staging}")
            raise
        shutil.rmtree(staging)
    except OSError as error:
        raise CommandError(f"cannot extract to {folder}: {error.strerror}") from None
    return result


def _require_absent(destination: Path) -> None:
    if os.path.lexists(destination):
        raise CommandError(f"{destination} already exists\nmove it away, or pass another folder to --to")


def _write_items(
    contents: Contents, prefix: str, staging: Path, result: Unpacked, progress: Callable[[int], None]
) -> None:
    def chunks(left: int) -> Iterator[bytes]:
        while left > 0:
            chunk = next(contents)
            assert isinstance(chunk, bytes)
            _require_room(staging, len(chunk))
            yield chunk
            left -= len(chunk)
            result.size += len(chunk)
            progress(result.size)

    for item in contents:
        if isinstance(item, bytes):  # the content of a skipped file
            continue
        _require_room(staging, 1)
        try:
            _create(_path_inside(staging, item.path.removeprefix(prefix)), item, chunks(item.size))
            result.files += item.kind is ItemKind.FILE
        except OSError as error:
            if error.errno not in _BAD_NAME:
                raise
            result.skipped += 1
            warn(f"warning: skipped {safe(item.path)}: {error.strerror}")


def _require_room(folder: Path, size: int) -> None:
    """Stop before the disk is full, because it may be a node's."""
    if spare_bytes(folder) < size or not has_free_space(folder, 0, _SPARE_INODES):
        raise OSError(errno.ENOSPC, "the disk is nearly full")


def _path_inside(staging: Path, relative: str) -> Path:
    """Return the path of an item whose name is plain and leads through no link. Raises `OSError`."""
    path = staging / relative
    is_plain = "\0" not in relative and {"", ".", ".."}.isdisjoint(relative.split("/"))
    if not is_plain or os.path.realpath(path) != str(path):
        raise OSError(errno.EINVAL, "not a valid path inside the folder")
    return path


def _create(path: Path, item: SavedItem, content: Iterator[bytes]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    if item.kind is ItemKind.FOLDER:
        path.mkdir(exist_ok=True)
    elif item.kind is ItemKind.LINK:
        path.symlink_to(item.target)
    else:
        with path.open("xb") as file:
            try:
                file.writelines(content)
            except BaseException:
                path.unlink()
                raise
    with suppress(OSError):  # some file systems have no modes or owners
        if item.modified:
            os.utime(path, (item.modified, item.modified), follow_symlinks=False)
        if item.kind is not ItemKind.LINK:
            path.chmod(item.mode & 0o777 | (0o700 if item.kind is ItemKind.FOLDER else 0o400))
        if os.geteuid() == 0:
            os.lchown(path, *item.owner)
