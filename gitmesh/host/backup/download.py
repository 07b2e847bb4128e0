"""Download a file or folder from a repository, continuing after an outage, a kill or a reboot.

restic 0.17 and later reuse what they find in the target. Older versions start again, so they download in
batches. Each batch gets an empty folder, in which no link from another snapshot can redirect restic.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from pathlib import Path

from gitmesh import fsops
from gitmesh.host.backup.batches import RestoreBatch, divide, list_entries, measure, single_batch
from gitmesh.host.backup.points import restored_path, walk
from gitmesh.host.backup.restic import Repository, restic_version
from gitmesh.host.data.drivers.rsync import run_to_end
from gitmesh.host.data.journal import load_state, save_state

RESULT = "result"
"""The name of the downloaded file or folder in a work folder."""
_RESUMING_VERSION = (0, 17)
_BATCHES = 8
"""An interruption loses one batch, but every batch costs a start of restic."""
_MIN_BATCH_BYTES, _MAX_BATCH_BYTES = 16 << 20, 4 << 30


def download(
    repository: Repository,
    sources: Sequence[tuple[str, str]],
    work: Path,
    *,
    size: int | None = None,
    progress: Callable[[int], None] = lambda _: None,
) -> Path:
    """Restore the union of (snapshot, path) pairs, and return the file or folder, which is inside `work`.

    A call with the same `work` resumes. `size` is the total, if known. `progress` receives the bytes done
    whenever they increase. Raises `BackupError` and `OSError`.
    """
    fsops.make_directory(work, 0o700)
    with fsops.RootDir(work) as folder:
        batches = load_state(folder, "plan.json", tuple[RestoreBatch, ...])
        if batches is None:
            batches = _plan(repository, sources, size)
            save_state(folder, "plan.json", batches)
    return download_batches(repository, batches, work, progress)


def download_batches(
    repository: Repository, batches: Sequence[RestoreBatch], work: Path, progress: Callable[[int], None]
) -> Path:
    """Like `download`, for batches that stay the same in each call with the existing folder `work`."""
    result, done = work / RESULT, 0
    with fsops.RootDir(work) as folder:
        for number, batch in enumerate(batches):
            receipt, target = f"{number}.size", work / str(number)
            if not folder.exists(receipt):
                if restic_version() < _RESUMING_VERSION:
                    folder.remove_tree(target.name)
                written = _restore(repository, batch, target, done, progress)
                restored_path(target, batch.path)  # restic succeeds even if nothing matches
                run_to_end("sync", "--file-system", str(work))
                save_state(folder, receipt, batch.size or written)
            if (target / batch.path.lstrip("/")).exists():
                merge(restored_path(target, batch.path), result)
            done += load_state(folder, receipt, int) or 0
    return result


def _plan(
    repository: Repository, sources: Sequence[tuple[str, str]], size: int | None
) -> tuple[RestoreBatch, ...]:
    is_small = size is not None and size <= _MIN_BATCH_BYTES
    if is_small or restic_version() >= _RESUMING_VERSION:
        return tuple(single_batch(*each) for each in sources)
    total = size or measure(repository, sources).size
    limit = min(max(total // _BATCHES, _MIN_BATCH_BYTES), _MAX_BATCH_BYTES)
    batches = []
    for snapshot, path in sources:
        batches += divide(list_entries(repository, snapshot, path), snapshot, path, limit)
    return tuple(batches)


def _restore(
    repository: Repository, batch: RestoreBatch, target: Path, before: int, progress: Callable[[int], None]
) -> int:
    """Restore a batch that follows `before` bytes, and return approximately how many bytes it has."""
    fsops.make_directory(target, 0o700)
    present = written = 0
    for entry in walk([target]):
        if entry.is_file(follow_symlinks=False):
            present += min(entry.stat().st_size, entry.stat().st_blocks * 512)

    def report(count: int, _total: int) -> None:
        nonlocal written
        if count > written:
            written = count
            progress(before + present + written)

    options = (f"--include={each}" for each in batch.patterns)
    repository.with_progress(report).restore(batch.snapshot, target, *options)
    return present + written


def merge(source: Path, target: Path) -> None:
    """Move `source` to `target`, combining folders that exist in both. Links are never followed."""
    if not target.is_dir() or target.is_symlink() or source.is_symlink():
        source.rename(target)
        return
    times = source.stat()
    with os.scandir(source) as entries:
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                merge(source / entry.name, target / entry.name)
            else:  # `Path` is too slow for a million files
                os.rename(entry.path, f"{target}/{entry.name}")  # noqa: PTH104 - see above
    os.utime(target, ns=(times.st_atime_ns, times.st_mtime_ns))
    source.rmdir()
