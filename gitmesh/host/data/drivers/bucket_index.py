"""The index of a bucket that is saved as a folder of ZIP archives, called segments.

A segment never changes, so it may hold objects that were since deleted or replaced. The index names the
current objects, one on each line, grouped by segment.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import msgspec
from msgspec import Struct

from gitmesh.host.data.drivers.base import TransferError

INDEX = "index.jsonl"
NEEDED = "needed.jsonl"
"""The index of a difference. Its own name prevents a provider from loading it as the whole bucket."""
REPLACED = "replaced.jsonl"
"""The index of the live objects that a restore replaces or deletes, unless it replaces the whole bucket."""


class IndexedObject(Struct, frozen=True):
    """An object of `size` bytes, which is the entry `name` of its segment."""

    segment: int
    name: str
    size: int
    digest: str = ""
    """The hash of the content, headers and tags, or empty if they could not be read."""
    etag: str = ""


def segment_name(segment: int) -> str:
    return f"{segment}.zip"


def read_index(file: Path) -> Iterator[IndexedObject]:
    """Yield the objects of an index. Raises `TransferError`."""
    try:
        with file.open("rb") as lines:
            for line in lines:
                yield msgspec.json.decode(line, type=IndexedObject)
    except (FileNotFoundError, msgspec.DecodeError):
        raise TransferError("the bucket's index is missing or damaged") from None
