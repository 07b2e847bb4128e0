"""Save a large upload in steps, because restic skips only the files in the last snapshot of the same folders.

A checkpoint is a snapshot that omits a range of names, and the range shrinks with each one. The final
snapshot omits nothing, so a poor estimate here costs time but never data.
"""

from __future__ import annotations

import hashlib
import os
import re
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from stat import S_ISREG

from msgspec import Struct

from gitmesh import fsops
from gitmesh.host.backup.batches import list_entries, range_exclusions
from gitmesh.host.backup.points import PART_TAG
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository, Saved

_MIN_STEP_BYTES = 2 << 30
_MAX_STEPS = 32
"""Each step scans all files that are already saved."""
_SAMPLES = 8192

Walk = Callable[[], Iterable[tuple[str, os.stat_result]]]


class _Sample(Struct):
    """A file that stands for `size` bytes near it. `path` is spelled as restic lists it."""

    path: str
    size: int
    ctime: float
    is_saved: bool = False


def save_in_steps(
    repository: Repository, tag: str, excludes: Sequence[str], folders: Sequence[str], walk: Walk
) -> Saved:
    """Save `folders` while the application runs. `walk` yields the entries that `excludes` leave."""
    started, arguments = int(time.time()), (*excludes, "--", *folders)
    record = _record_file(repository, folders)
    last_time = last_total = total = changed = done = 0
    if record:
        with suppress(FileNotFoundError, ValueError):
            last_time, last_total = map(int, record.read_bytes().split())
    for _, found in _files(walk):
        total += found.st_size
        changed += found.st_size if found.st_ctime >= last_time else 0

    def report(step_done: int, _step_total: int) -> None:
        nonlocal done
        done = max(done, step_done)  # each step counts the saved files again
        repository.storage.progress(done, max(done, total))

    uploader = repository
    if max(changed, total - last_total) > _MIN_STEP_BYTES:  # files in a moved folder keep their ctime
        uploader, samples = repository.with_progress(report), _take_samples(walk, total)
        _mark_saved(repository, folders, samples)
        for start, end in _omitted_ranges(samples):
            # These come first, so that their negations cannot override `excludes`.
            omit = (f"--exclude={each}" for each in range_exclusions(start, end, os.path.commonpath(folders)))
            try:  # like any part that no point needs, a checkpoint expires after the next point
                report(uploader.backup(f"--tag={PART_TAG},checkpoint", *omit, *arguments).size, total)
            except BackupError as error:
                if error.cause is not BackupCause.UNREADABLE:  # left to the final snapshot
                    raise
    saved = uploader.backup(f"--tag={tag}", *arguments, allow_vanished=True)
    if record and total > _MIN_STEP_BYTES:
        fsops.write(record, f"{started} {total}".encode())
    return saved


def _record_file(repository: Repository, folders: Sequence[str]) -> Path | None:
    """Return the file with the time and size of the last complete upload, or None without a cache."""
    if repository.storage.cache is None:
        return None
    digest = hashlib.sha256(repr(folders).encode()).hexdigest()[:16]
    return repository.storage.cache / f"{repository.name}.{digest}.saved"


def _files(walk: Walk) -> Iterator[tuple[str, os.stat_result]]:
    with suppress(OSError):  # restic reports an unreadable folder
        yield from ((path, found) for path, found in walk() if S_ISREG(found.st_mode))


def _take_samples(walk: Walk, total: int) -> list[_Sample]:
    """Return evenly spaced files in the order of their names. All names would not fit in memory."""
    samples, size = [], 0
    for path, found in _files(walk):
        size += found.st_size
        if size > total // _SAMPLES:
            samples.append(_Sample(re.sub("[\udc80-\udcff]", "\ufffd", path), size, found.st_ctime))
            size = 0
    return sorted(samples, key=lambda each: each.path.split("/"))


def _mark_saved(repository: Repository, folders: Sequence[str], samples: Iterable[_Sample]) -> None:
    """Mark the samples that restic will find unchanged in the parent snapshot."""
    candidates = [each for each in repository.snapshots() if set(each["paths"]) == set(folders)]
    if not candidates:
        return
    taken, parent = max((datetime.fromisoformat(each["time"]), each["id"]) for each in candidates)
    older = {each.path: each for each in samples if each.ctime < taken.timestamp()}
    for folder in folders:
        try:
            for entry in list_entries(repository, parent, folder):
                if entry.path in older:
                    older[entry.path].is_saved = True
        except BackupError as error:
            if error.cause is not BackupCause.CORRUPT:  # a checkpoint may omit a whole folder
                raise


def _omitted_ranges(samples: Sequence[_Sample]) -> Iterator[tuple[str, str | None]]:
    """Yield the first path that each checkpoint omits, and the next path that it includes, if any.

    restic must reread the saved files that a checkpoint omits, so the steps divide only the stretch in which
    unsaved data most outweighs saved data.
    """
    best, best_gain, first, gain = slice(0, 0), 0, 0, 0
    for index, each in enumerate(samples):
        gain += -each.size if each.is_saved else each.size
        if gain <= 0:
            first, gain = index + 1, 0
        elif gain > best_gain:
            best, best_gain = slice(first, index + 1), gain
    end = samples[best.stop].path if best.stop < len(samples) else None
    stretch_bytes = sum(each.size for each in samples[best])
    step = max(_MIN_STEP_BYTES, stretch_bytes / _MAX_STEPS)
    size = 0
    for each in samples[best]:
        if size >= step:
            yield each.path, end
            size = 0
        size += each.size
