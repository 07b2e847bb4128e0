"""Files that can be compared, filtered and committed again without reading them from git."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from msgspec import Struct

from gitmesh.repo.git.tree import blob_id


class StoredFile(Struct, frozen=True):
    """A reference to a blob, with the length and equality of its content."""

    id: str
    size: int
    read: Callable[[], bytes]

    def __len__(self) -> int:
        return self.size

    def __eq__(self, other: object) -> bool:
        return isinstance(other, bytes | StoredFile) and self.id == id_of(other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash(self.read())


class LazyFiles(Mapping[str, bytes]):
    """Contents by path. A stored file is read on each access, so that it occupies no memory."""

    def __init__(self, entries: Mapping[str, bytes | StoredFile]) -> None:
        self.entries = entries

    def __getitem__(self, path: str) -> bytes:
        entry = self.entries[path]
        return entry if isinstance(entry, bytes) else entry.read()

    def __contains__(self, path: object) -> bool:
        return path in self.entries

    def __iter__(self) -> Iterator[str]:
        return iter(self.entries)

    def __len__(self) -> int:
        return len(self.entries)


def id_of(entry: bytes | StoredFile) -> str:
    return blob_id(entry) if isinstance(entry, bytes) else entry.id


def entries_of(files: Mapping[str, bytes]) -> Mapping[str, bytes | StoredFile]:
    """Return `files` without reading any that are stored."""
    return files.entries if isinstance(files, LazyFiles) else files


def filter_files(files: Mapping[str, bytes], keep: Callable[[str], object]) -> LazyFiles:
    return LazyFiles({path: each for path, each in entries_of(files).items() if keep(path)})


def merge_files(*layers: Mapping[str, bytes]) -> LazyFiles:
    return LazyFiles({path: each for layer in layers for path, each in entries_of(layer).items()})
