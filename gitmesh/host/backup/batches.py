"""Measure a path in a snapshot, and divide it into batches for restic versions that cannot resume.

A batch is a range of names: everything from its first name on, except everything from the next batch's first
name on. The batches therefore cover the whole path, even if restic's listing garbles a name.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import takewhile
from pathlib import PurePath

import msgspec
from msgspec import Struct

from gitmesh.core.model.snapshot_tags import short_id
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository, literal_pattern

_ENTRY_START = b'{"path":'
_MAX_LINKED_FILES = 100_000
"""How many files with hard links are tracked in memory."""
_MAX_PATTERN_BYTES = 1 << 20
"""Half of the usual limit for a command line."""


class SnapshotEntry(Struct, frozen=True):
    """A file, folder or link. Each byte of `path` that is not UTF-8 appears as U+FFFD."""

    path: str
    size: int = 0
    links: int = 1
    mtime: str = ""

    @property
    def inode(self) -> tuple[int, str]:
        """Return a value that hard links share, because restic 0.14 lists no inode numbers."""
        return self.size, self.mtime


class Extent(Struct, frozen=True):
    """The bytes and inodes that restored data occupies."""

    size: int
    entries: int


class RestoreBatch(Struct):
    """One run of restic, which restores about `size` bytes with the --include `patterns`."""

    snapshot: str
    path: str
    size: int = 0
    patterns: tuple[str, ...] = ()


def list_entries(repository: Repository, snapshot: str, path: str) -> Iterator[SnapshotEntry]:
    """Yield `path` and everything below it, in order. Unlike `ls`, restic's `find` reports hard links."""
    decoder, rest = msgspec.json.Decoder(SnapshotEntry), b""
    command = ("find", "--json", "--no-lock", f"--snapshot={snapshot}", "--", literal_pattern(path))
    try:
        with repository.stream(*command) as output:
            while chunk := output.read(1 << 16):  # the output is a single line
                *complete, rest = (rest + chunk).split(b"," + _ENTRY_START)
                for each in complete:
                    yield decoder.decode(_ENTRY_START + each.rpartition(_ENTRY_START)[2])
        last = rest.rpartition(b'],"hits":')[0]
        yield decoder.decode(_ENTRY_START + last.rpartition(_ENTRY_START)[2])
    except msgspec.DecodeError:  # `find` succeeds even if it finds nothing or cannot read a folder
        message = f"{path} is missing or unreadable in {short_id(snapshot)}"
        raise BackupError(message, BackupCause.CORRUPT) from None


def measure(repository: Repository, sources: Iterable[tuple[str, str]]) -> Extent:
    """Return the total extent of (snapshot, path) pairs, without downloading any file content."""
    size = entries = 0
    for snapshot, path in sources:
        seen = Counter[tuple[int, str]]()
        for entry in list_entries(repository, snapshot, path):
            if entry.links > 1 and len(seen) < _MAX_LINKED_FILES:
                is_further_link = seen[entry.inode] % entry.links > 0
                seen[entry.inode] += 1
                if is_further_link:
                    continue
            size += entry.size
            entries += 1
    return Extent(size, entries)


def single_batch(snapshot: str, path: str) -> RestoreBatch:
    return RestoreBatch(snapshot, path, patterns=(literal_pattern(path),))


def divide(entries: Iterable[SnapshotEntry], snapshot: str, path: str, limit: int) -> list[RestoreBatch]:
    """Return batches of about `limit` bytes, or a single one if there are too many hard links.

    restic links files only within one run, so each hard link joins the batch of its file's first name.
    """
    batches, previous, start = [single_batch(snapshot, path)], path, path
    batch_of: dict[tuple[int, str], RestoreBatch] = {}
    pattern_bytes = 0
    for entry in entries:
        batch = batches[-1]
        if entry.links > 1 and entry.inode in batch_of:
            if batch_of[entry.inode] is not batch:
                pattern = _listed_pattern(entry.path)
                batch.patterns += (f"!{pattern}",)
                batch_of[entry.inode].patterns += (pattern,)
                pattern_bytes += len(f"--include=!{pattern}".encode())
        else:
            if batch.size and batch.size + entry.size // 2 > limit:
                prefix = _distinct_prefix(entry.path, previous)
                if prefix.split("/") > start.split("/"):  # garbled names can be out of order
                    start, patterns = prefix, _patterns_from(prefix, path)
                    batch.patterns += tuple(f"!{each}" for each in patterns)
                    batch = RestoreBatch(snapshot, path, patterns=tuple(patterns))
                    batches.append(batch)
            batch.size += entry.size
            if entry.links > 1:
                batch_of[entry.inode] = batch
        previous = entry.path
        if pattern_bytes > _MAX_PATTERN_BYTES or len(batch_of) > _MAX_LINKED_FILES:
            return [single_batch(snapshot, path)]
    return batches


def range_exclusions(start: str, end: str | None, folder: str) -> list[str]:
    """Return the --exclude patterns for the paths in `folder` from `start` until just before `end`."""
    patterns = _patterns_from(start, folder)
    if end is None:
        return patterns
    for parent in reversed(PurePath(end).parents):
        if not PurePath(start).is_relative_to(parent):  # restic would not enter an excluded folder
            pattern = _listed_pattern(str(parent))
            patterns += (f"!{pattern}", f"{pattern}/*")
    return patterns + [f"!{each}" for each in _patterns_from(end, folder)]


def _patterns_from(start: str, folder: str) -> list[str]:
    """Return patterns for the paths in `folder` that begin with `start` or are listed after it."""
    patterns = [f"{_listed_pattern(start)}*"]
    for index in range(len(folder.rstrip("/")) + 1, len(start)):
        later_character = "?" if start[index] == "/" else f"[^\x01-\\{start[index]}]"
        patterns.append(f"{_listed_pattern(start[:index])}{later_character}*")
    return patterns


def _distinct_prefix(path: str, previous: str) -> str:
    """Return `path` up to its first character that differs from `previous`, which may be within a name."""
    shared = takewhile(lambda pair: pair[0] == pair[1], zip(path, previous, strict=False))
    return path[: len(list(shared)) + 1]


def _listed_pattern(path: str) -> str:
    """Return the pattern for a listed path. In brackets, U+FFFD also matches a byte that is not UTF-8."""
    return literal_pattern(path).replace("\ufffd", "[\ufffd]")
