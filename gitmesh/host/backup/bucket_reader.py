"""Read the objects of a saved bucket as files, downloading only the archives that hold them."""

from __future__ import annotations

import tempfile
from collections.abc import Generator, Iterator
from contextlib import ExitStack, contextmanager
from functools import cached_property
from itertools import groupby, islice
from pathlib import Path
from zipfile import BadZipFile, ZipFile

from gitmesh.core.model.backup import SavedBucket
from gitmesh.host.backup.dumps import spare_bytes
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository
from gitmesh.host.backup.saved_items import CHUNK_BYTES, ItemKind, PathMissingError, SavedItem, read_chunks
from gitmesh.host.data.drivers.bucket_index import INDEX, IndexedObject, read_index, segment_name


class BucketReader:
    """Reads the objects at or below `path`, which starts with the bucket's requirement, until closed."""

    def __init__(
        self, repository: Repository, saved: SavedBucket, point: str, path: str, scratch: Path
    ) -> None:
        self._repository, self._saved, self._point, self._scratch = repository, saved, point, scratch
        self._path, self._requirement = path, path.partition("/")[0]
        self._stack = ExitStack()

    def close(self) -> None:
        self._stack.close()

    def size(self) -> int:
        return sum(each.size for each in self._selected())

    def children(self) -> Iterator[SavedItem]:
        """Yield the item at the path and those directly in it. Folders may repeat."""
        yield SavedItem(self._path, ItemKind.FOLDER)
        for item in map(self._item, self._selected()):
            slash = item.path.find("/", len(self._path) + 1)
            yield item if slash < 0 else SavedItem(item.path[:slash], ItemKind.FOLDER)

    def contents(self, skip: int = 0) -> Generator[SavedItem | bytes]:
        if self._path == self._requirement and next(self._selected(), None) is None:
            yield SavedItem(self._path, ItemKind.FOLDER)
        for segment, objects in groupby(islice(self._selected(), skip, None), lambda each: each.segment):
            with self._open_segment(segment) as archive:
                for each in objects:
                    yield self._item(each)
                    with archive.open(each.name) as content:
                        yield from read_chunks(content, each.size)

    def _item(self, saved: IndexedObject) -> SavedItem:
        path = f"{self._requirement}/{saved.name}"
        if path.endswith("/") and not saved.size:
            return SavedItem(path.removesuffix("/"), ItemKind.FOLDER)
        return SavedItem(path, ItemKind.FILE, saved.size)

    def _selected(self) -> Iterator[IndexedObject]:
        exists = self._path == self._requirement
        for each in self._objects():
            if f"{self._requirement}/{each.name}/".startswith(f"{self._path}/"):
                exists = True
                yield each
        if not exists:
            raise PathMissingError(self._requirement)

    def _objects(self) -> Iterator[IndexedObject]:
        if self._saved.snapshot:
            yield from read_index(self._index)
        else:
            with self._open_segment(0) as archive:
                yield from (IndexedObject(0, each.filename, each.file_size) for each in archive.infolist())

    @cached_property
    def _index(self) -> Path:
        """Return the downloaded index. Before format 0.4.0, a bucket is one archive and its own index."""
        location = f"{self._saved.path}/{INDEX}" if self._saved.snapshot else self._saved.path
        return self._stack.enter_context(self._download(location))

    @contextmanager
    def _open_segment(self, segment: int) -> Iterator[ZipFile]:
        with ExitStack() as stack:
            file = self._index
            if self._saved.snapshot:
                file = stack.enter_context(self._download(f"{self._saved.path}/{segment_name(segment)}"))
            try:
                yield stack.enter_context(ZipFile(file))
            except (BadZipFile, KeyError, EOFError):
                raise BackupError("the bucket's archive is damaged", BackupCause.CORRUPT) from None

    @contextmanager
    def _download(self, location: str) -> Iterator[Path]:
        """Download into a file without a name, which a killed process cannot leave behind."""
        snapshot = self._saved.snapshot or self._point
        with tempfile.TemporaryFile(dir=self._scratch) as file:
            with self._repository.stream("dump", "--no-lock", "--", snapshot, location) as output:
                while chunk := output.read(CHUNK_BYTES):
                    if spare_bytes(self._scratch) < len(chunk):
                        message = f"the node's disk has no room for the bucket's archive in {self._scratch}"
                        raise BackupError(message, BackupCause.DISK_FULL)
                    file.write(chunk)
            file.flush()
            yield Path(f"/proc/self/fd/{file.fileno()}")
