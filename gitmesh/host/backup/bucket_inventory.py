"""A node's record of the objects in a bucket's latest snapshot, in SQLite to save memory."""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Iterable, Iterator
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from gitmesh.host.data.drivers.bucket_index import IndexedObject

_SCHEMA_VERSION = 1
_SCHEMA = f"""
PRAGMA user_version = {_SCHEMA_VERSION};
PRAGMA scratch.journal_mode = OFF;
PRAGMA scratch.synchronous = OFF;
CREATE TABLE scratch.listed (name TEXT PRIMARY KEY, version TEXT, size INT) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS snapshot (id TEXT);
CREATE TABLE IF NOT EXISTS segments (
    id INTEGER PRIMARY KEY AUTOINCREMENT, size INT, objects INT, content INT
);
CREATE TABLE IF NOT EXISTS objects (
    name TEXT PRIMARY KEY, version TEXT, size INT, segment INT, metadata BLOB, checked REAL, digest TEXT
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS by_segment ON objects (segment);
"""
_MIN_CURRENT_SHARE = 0.8
"""Below this share of current objects or bytes, a segment is replaced. This bounds the wasted storage."""
_SMALL_SEGMENTS = "SELECT id FROM segments WHERE size < 1000000 AND objects < 100"
MAX_SMALL_SEGMENTS = 100


class ListedObject(NamedTuple):
    """An object in the bucket. `version` begins with its ETag, and changes whenever it is uploaded."""

    name: str
    version: str
    size: int


class BucketInventory:
    """The inventory in `file`. Changes are lost unless they are committed. Methods raise `sqlite3.Error`."""

    def __init__(self, file: Path, scratch: Path) -> None:
        self._database = sqlite3.connect(file)
        self._execute = self._database.execute
        self._execute("ATTACH ? AS scratch", [str(scratch / "listing.db")])
        if self._execute("PRAGMA user_version").fetchone() != (_SCHEMA_VERSION,):
            self._database.executescript("DROP TABLE IF EXISTS snapshot; DROP TABLE IF EXISTS objects")
        self._database.executescript(_SCHEMA)

    def close(self) -> None:
        self._database.close()

    def snapshot(self) -> str:
        """Return the snapshot that holds the committed segments, or an empty string."""
        row = self._execute("SELECT id FROM snapshot").fetchone()
        return str(row[0]) if row else ""

    def commit(self, snapshot: str) -> None:
        self._execute("DELETE FROM snapshot")
        self._execute("INSERT INTO snapshot VALUES (?)", [snapshot])
        self._database.commit()

    def clear(self) -> None:
        self._execute("DELETE FROM objects")
        self._execute("DELETE FROM segments")
        self.commit("")

    def compare(self, listing: Iterable[ListedObject]) -> None:
        """Record the bucket's listing, and forget the objects that were deleted or replaced."""
        self._execute("DELETE FROM listed")
        self._database.executemany("INSERT OR REPLACE INTO listed VALUES (?, ?, ?)", listing)
        self._execute(
            "DELETE FROM objects WHERE version IS NOT (SELECT version FROM listed WHERE name = objects.name)"
        )

    def least_recently_checked(self, count: int) -> list[str]:
        return [
            name for (name,) in self._execute("SELECT name FROM objects ORDER BY checked LIMIT ?", [count])
        ]

    def check_metadata(self, name: str, metadata: bytes) -> None:
        """Forget an object if it was saved with other headers or tags."""
        self._execute("DELETE FROM objects WHERE name = ? AND metadata != ?", [name, _digest(metadata)])
        self._execute("UPDATE objects SET checked = ? WHERE name = ?", [time.time(), name])

    def compact(self) -> None:
        """Forget wasteful segments, so that their current objects are downloaded into new ones."""
        if len(small := self._execute(_SMALL_SEGMENTS).fetchall()) > MAX_SMALL_SEGMENTS:
            self._database.executemany("DELETE FROM segments WHERE id = ?", small)
        self._execute(
            """DELETE FROM segments WHERE (
                SELECT count(*) < :share * segments.objects OR total(size) < :share * segments.content
                FROM objects WHERE segment = segments.id
            )""",
            {"share": _MIN_CURRENT_SHARE},
        )
        self._execute("DELETE FROM objects WHERE segment NOT IN (SELECT id FROM segments)")

    def unsaved(self) -> tuple[int, Iterator[ListedObject]]:
        """Return the total size of the listed objects that no segment holds, and those objects."""
        self._execute("DELETE FROM listed WHERE name IN (SELECT name FROM objects)")
        (size,) = self._execute("SELECT total(size) FROM listed").fetchone()
        return int(size), map(ListedObject._make, self._execute("SELECT * FROM listed ORDER BY name"))

    def begin_segment(self) -> int:
        """Return a number that no committed segment has ever had."""
        return self._execute("INSERT INTO segments DEFAULT VALUES").lastrowid or 0

    def add(self, segment: int, saved: ListedObject, metadata: bytes, digest: str) -> None:
        row = [*saved, segment, _digest(metadata), time.time(), digest]
        self._execute("INSERT INTO objects VALUES (?, ?, ?, ?, ?, ?, ?)", row)

    def end_segment(self, segment: int, size: int) -> None:
        self._execute(
            """UPDATE segments SET (size, objects, content) = (
                SELECT :size, count(*), total(size) FROM objects WHERE segment = :id
            ) WHERE id = :id""",
            {"id": segment, "size": size},
        )

    def segment_sizes(self) -> dict[int, int]:
        return dict(self._execute("SELECT id, size FROM segments"))

    def count(self) -> int:
        return int(self._execute("SELECT count(*) FROM objects").fetchone()[0])

    def index(self) -> Iterator[IndexedObject]:
        query = "SELECT segment, name, size, digest, version FROM objects ORDER BY segment, name"
        for segment, name, size, digest, version in self._execute(query):
            yield IndexedObject(segment, name, size, digest, etag=version.partition(" ")[0])


def _digest(metadata: bytes) -> bytes:
    return sha256(metadata).digest()[:8]
