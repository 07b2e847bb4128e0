"""Write extracted items into a folder. An application chose their names and links, so neither is trusted."""

from __future__ import annotations

import errno
import hashlib
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from msgspec import DecodeError, Struct, json
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.assess.backups import format_size
from gitmesh.host.backup.dumps import spare_bytes
from gitmesh.host.backup.saved_items import Contents, ItemKind, SavedItem
from gitmesh.host.node.disks import has_free_space
from gitmesh.text.safe import safe

_BAD_NAME = {errno.EEXIST, errno.ENOTDIR, errno.ENAMETOOLONG, errno.EINVAL, errno.EILSEQ, errno.EPERM}
"""The errors for a name or link that the file system cannot hold, such as `A` beside `a` on macOS."""
_SPARE_INODES = 1000
_STAGING_PREFIX = "gitmesh-partial-"


class Unpacked(Struct, frozen=True):
    """The `items` of a `point` that were handled so far, with the number and bytes of the written files."""

    point: str = ""
    items: int = 0
    files: int = 0
    size: int = 0
    skipped: int = 0


class Unpacker:
    """Writes into `folder`, and continues after what an interrupted run of the same `request` has `done`."""

    def __init__(self, folder: Path, request: str) -> None:
        self.done, self._folder = Unpacked(), folder
        self._receipt = f".{hashlib.sha256(request.encode()).hexdigest()[:16]}"
        self._staging: Path | None = None
        for each in folder.glob(f"{_STAGING_PREFIX}*"):
            with suppress(OSError, DecodeError):
                if each.lstat().st_uid == os.geteuid():  # other users may write to the folder
                    self.done = json.decode((each / self._receipt).read_bytes(), type=Unpacked)
                    self._staging = each.resolve()
                    warn(f"continuing from {each}; to start again, delete that folder")
                    break

    def unpack(
        self, contents: Contents, point: str, path: str, size: int, progress: Callable[[int], None]
    ) -> Path:
        """Create and return `folder/NAME` from the `size` bytes of a point's `path`, whose last part is NAME.

        The name appears only when everything is written. Raises `CommandError` and the errors of `contents`.
        """
        parent, slash, name = path.rpartition("/")
        folder, destination = self._folder, self._folder / name
        self.done = replace(self.done, point=point)
        try:
            folder.mkdir(0o700, parents=True, exist_ok=True)
            _require_absent(destination)
            if (needed := size - self.done.size) > (spare := spare_bytes(folder)):
                raise CommandError(
                    f"{path} needs {format_size(needed)}, but {folder} can spare only {format_size(spare)}\n"
                    "extract a smaller path, or pass a folder on another disk to --to"
                )
            with self._stage() as staging:
                self._write_items(contents, parent + slash, staging, progress)
                if self.done.size != size and not self.done.skipped:
                    raise CommandError(
                        f"received {self.done.size} of {size} bytes\ndelete {staging} to start again"
                    )
                _require_absent(destination)
                (staging / name).rename(destination)
        except OSError as error:
            raise CommandError(f"cannot extract to {folder}: {error.strerror}") from None
        return destination

    @contextmanager
    def _stage(self) -> Iterator[Path]:
        if self._staging:
            (self._staging / self._receipt).unlink()  # so that no other run uses the folder meanwhile
        staging = self._staging or Path(tempfile.mkdtemp(prefix=_STAGING_PREFIX, dir=self._folder)).resolve()
        try:
            yield staging
        except BaseException as error:
            if not self.done.files or (isinstance(error, OSError) and error.errno == errno.ENOSPC):
                shutil.rmtree(staging)
            else:  # they may have taken hours, or be all that a damaged point still has
                (staging / self._receipt).write_bytes(json.encode(self.done))
                warn(f"the files extracted so far are in {staging}; to continue, run the same command again")
            raise
        shutil.rmtree(staging)

    def _write_items(
        self, contents: Contents, prefix: str, staging: Path, progress: Callable[[int], None]
    ) -> None:
        def chunks(size: int) -> Iterator[bytes]:
            written = 0
            while written < size:
                chunk = next(contents)
                assert isinstance(chunk, bytes)
                _require_room(staging, len(chunk))
                yield chunk
                written += len(chunk)
                progress(self.done.size + written)

        first = self.done.items
        for item in contents:
            if isinstance(item, bytes):  # the content of a skipped file
                continue
            _require_room(staging, 1)
            done = replace(self.done, items=self.done.items + 1)
            try:
                path = _path_inside(staging, item.path.removeprefix(prefix))
                if self.done.items == first and item.kind is not ItemKind.FOLDER:
                    path.unlink(missing_ok=True)  # it may have been written but not counted
                _create(path, item, chunks(item.size))
            except OSError as error:
                if error.errno not in _BAD_NAME:
                    raise
                self.done = replace(done, skipped=done.skipped + 1)
                warn(f"warning: skipped {safe(item.path)}: {error.strerror}")
            else:
                is_file = item.kind is ItemKind.FILE
                self.done = replace(done, files=done.files + is_file, size=done.size + item.size)


def _require_absent(destination: Path) -> None:
    if os.path.lexists(destination):
        raise CommandError(f"{destination} already exists\nmove it away, or pass another folder to --to")


def _require_room(folder: Path, size: int) -> None:
    """Stop before the disk is full, because it may be a node's."""
    if spare_bytes(folder) < size or not has_free_space(folder, 0, _SPARE_INODES):
        raise OSError(errno.ENOSPC, "the disk is nearly full")


def _path_inside(staging: Path, relative: str) -> Path:
    """Return the path of an item whose name is plain and leads through no link. Raises `OSError`."""
    path = staging / relative
    is_plain = "\0" not in relative and {"", ".", ".."}.isdisjoint(relative.split("/"))
    if not is_plain or os.path.realpath(path.parent) != str(path.parent):
        raise OSError(errno.EINVAL, "not a valid path inside the folder")
    return path


def _create(path: Path, item: SavedItem, content: Iterator[bytes]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    if item.kind is ItemKind.FOLDER:
        path.mkdir(exist_ok=not path.is_symlink())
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
