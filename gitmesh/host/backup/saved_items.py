"""The files, folders and links that are extracted from a restore point."""

from __future__ import annotations

from collections.abc import Iterator
from enum import StrEnum
from typing import IO

from msgspec import Struct

CHUNK_BYTES = 1 << 20


class ItemKind(StrEnum):
    FILE = "file"
    FOLDER = "folder"
    LINK = "link"


class SavedItem(Struct, frozen=True):
    """An item of a restore point. `target` belongs to a link, and `modified` is 0 if it is unknown."""

    path: str
    kind: ItemKind
    size: int = 0
    mode: int = 0o600
    modified: float = 0
    owner: tuple[int, int] = (-1, -1)
    target: str = ""


Contents = Iterator[SavedItem | bytes]
"""Items, with each file followed by its content in chunks."""


class PathMissingError(Exception):
    """A point has no file or folder at a path. `nearest` is the closest folder above it."""

    def __init__(self, nearest: str = "") -> None:
        super().__init__(nearest)
        self.nearest = nearest


def read_chunks(stream: IO[bytes], size: int) -> Iterator[bytes]:
    """Yield the next `size` bytes. Raises `EOFError` if there are fewer."""
    while size > 0:
        if not (chunk := stream.read(min(size, CHUNK_BYTES))):
            raise EOFError
        size -= len(chunk)
        yield chunk
