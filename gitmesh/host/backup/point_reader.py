"""List and stream the files, dumps and objects of a restore point, addressed as `REQUIREMENT/PATH`."""

from __future__ import annotations

import json
import tarfile
from collections.abc import Generator, Iterator
from contextlib import ExitStack, closing
from datetime import datetime
from pathlib import Path, PurePosixPath
from typing import IO

from msgspec.structs import replace

from gitmesh.core.model.backup import Point
from gitmesh.core.model.snapshot_tags import short_id
from gitmesh.host.backup.bucket_reader import BucketReader
from gitmesh.host.backup.points import open_point
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository
from gitmesh.host.backup.saved_items import Contents, ItemKind, PathMissingError, SavedItem, read_chunks
from gitmesh.host.backup.subtrees import RemainingSubtrees

_RESTIC_KINDS = {"file": ItemKind.FILE, "dir": ItemKind.FOLDER, "symlink": ItemKind.LINK}


class PointReader:
    """Reads a point until it is closed. Only the archives of buckets use space in `scratch`.

    Methods raise `PathMissingError`, `BackupError`, `TransferError` and `OSError`.
    """

    def __init__(self, repository: Repository, point: Point, scratch: Path) -> None:
        self._repository, self._scratch = repository, scratch
        self._point = open_point(repository, point.id, point.time)
        self._manifest = self._point.manifest
        self._dumps = {f"{name}.sql": name for name in self._manifest.databases}
        self._stack = ExitStack()

    def close(self) -> None:
        self._stack.close()

    def normalise(self, typed: str) -> str:
        """Return the path that the other methods take. A directory's path on its node is also accepted."""
        path = PurePosixPath(typed)
        if ".." in path.parts:
            raise PathMissingError
        for name, location in self._manifest.directories.items():
            if path.is_relative_to(location):
                return str(name / path.relative_to(location))
        relative = "/".join(path.parts).lstrip("/")
        return f"{relative}.sql" if relative in self._manifest.databases else relative

    def list_folder(self, path: str) -> Iterator[SavedItem]:
        """Yield the items in the folder `path`, or the file at `path`."""
        if not path:
            for name in (*self._manifest.directories, *self._manifest.buckets):
                yield SavedItem(name, ItemKind.FOLDER)
            for name in self._dumps:
                yield from self.list_folder(name)
            return
        folders, exists = {path}, False
        for item in self._children(path):
            exists = True
            if item.kind is not ItemKind.FOLDER:
                yield item
            elif item.path not in folders:
                folders.add(item.path)
                yield item
        if not exists:
            raise PathMissingError(self._nearest_folder(path))

    def read(self, path: str, skip: int = 0) -> tuple[int, Contents]:
        """Return the total size of the file or folder at `path`, and its contents after `skip` items."""
        if self._is_in_bucket(path):
            bucket = self._open_bucket(path)
            return bucket.size(), self._stack.enter_context(closing(bucket.contents(skip)))
        found = {}
        for source in self._sources(path):
            remaining = found[source] = RemainingSubtrees(skip)
            for item in self._scan(source, path, "--recursive"):
                if remaining.count or item.kind is not ItemKind.LINK:
                    remaining.add(item)
            skip -= remaining.count
        if not any(each.count for each in found.values()):
            raise PathMissingError(self._nearest_folder(path))
        size = sum(each.size for each in found.values())
        return size, self._stack.enter_context(closing(self._read_files(found, path)))

    def _is_in_bucket(self, path: str) -> bool:
        return path.partition("/")[0] in self._manifest.buckets

    def _sources(self, path: str) -> list[tuple[str, str]]:
        """Return each snapshot that may hold `path`, with the location in that snapshot."""
        name, slash, rest = path.partition("/")
        if name not in self._manifest.directories and path not in self._dumps:
            raise PathMissingError
        sources = self._point.sources(self._dumps.get(name, name))
        return [(snapshot, location + slash + rest) for snapshot, location in sources]

    def _scan(self, source: tuple[str, str], path: str, *options: str) -> Iterator[SavedItem]:
        """Yield the item at `source`, which is named `path`, and then the items in it."""
        snapshot, location = source
        has_snapshot = False
        with self._repository.stream("ls", "--json", "--no-lock", *options, "--", *source) as lines:
            for node in map(json.loads, lines):
                has_snapshot = True
                if node.get("type") in _RESTIC_KINDS:
                    yield SavedItem(
                        path + node["path"].removeprefix(location),
                        _RESTIC_KINDS[node["type"]],
                        size=node.get("size", 0),
                        mode=0o600 if path in self._dumps else node.get("mode", 0),
                        modified=datetime.fromisoformat(node["mtime"]).timestamp(),
                        owner=(node["uid"], node["gid"]),
                    )
        if not has_snapshot:  # restic 0.14 only warns
            raise BackupError(f"the snapshot {short_id(snapshot)} does not exist", BackupCause.CORRUPT)

    def _children(self, path: str) -> Iterator[SavedItem]:
        """Yield the item at `path` and those directly in it. Folders may repeat."""
        if self._is_in_bucket(path):
            yield from self._open_bucket(path).children()
        else:
            for source in self._sources(path):
                yield from self._scan(source, path)

    def _nearest_folder(self, path: str) -> str:
        while "/" in (path := path.rpartition("/")[0]):
            if any(each.kind is ItemKind.FOLDER for each in self._children(path)):
                break
        return path

    def _read_files(
        self, found: dict[tuple[str, str], RemainingSubtrees], path: str
    ) -> Generator[SavedItem | bytes]:
        for (snapshot, location), remaining in found.items():
            for subtree in remaining.subtrees:
                item = subtree.item if subtree.index else replace(subtree.item, path=path)
                seen = subtree.index
                with closing(self._dump(snapshot, location + item.path.removeprefix(path), item)) as contents:
                    for each in contents:
                        seen += isinstance(each, SavedItem)
                        if seen > remaining.skip:
                            yield each

    def _dump(self, snapshot: str, location: str, item: SavedItem) -> Generator[SavedItem | bytes]:
        yield item
        with self._repository.stream("dump", "--no-lock", "--", snapshot, location) as output:
            if item.kind is ItemKind.FOLDER:
                yield from _read_tar(output, location, item.path)
            else:
                yield from read_chunks(output, item.size)
            output.read()  # raises restic's error, if any

    def _open_bucket(self, path: str) -> BucketReader:
        saved = self._manifest.buckets[path.partition("/")[0]]
        reader = BucketReader(self._repository, saved, self._point.id, path, self._scratch)
        return self._stack.enter_context(closing(reader))


def _read_tar(output: IO[bytes], location: str, path: str) -> Contents:
    """Yield the contents of restic's archive of the folder at `location`, which is named `path`."""
    with tarfile.open(fileobj=output, mode="r|", encoding="utf-8") as archive:
        while member := archive.next():
            # tarfile would otherwise keep every member in memory.
            archive.members.clear()  # type: ignore[attr-defined]  # missing from the type stubs
            yield SavedItem(
                path + member.name.lstrip("/").removeprefix(location.lstrip("/")),
                ItemKind.FOLDER if member.isdir() else ItemKind.LINK if member.issym() else ItemKind.FILE,
                size=member.size if member.isfile() else 0,
                mode=member.mode,
                modified=member.mtime,
                owner=(member.uid, member.gid),
                target=member.linkname,
            )
            if member.isfile() and (content := archive.extractfile(member)):
                yield from read_chunks(content, member.size)
