"""Save an application's directories: the folders marked `backup-live` by themselves, and the rest together.

The pause never touches the marked folders. It walks the rest here, which is faster than starting restic and
shows whether there is anything to save.
"""

from __future__ import annotations

import math
import os
import re
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from stat import S_ISREG

from gitmesh.core.model.backup import PartSize
from gitmesh.core.model.request_log import REQUEST_LOG_FOLDER
from gitmesh.host.backup.checkpoints import save_in_steps
from gitmesh.host.backup.dumps import spare_bytes
from gitmesh.host.backup.points import PART_TAG, walk
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository, Saved, literal_pattern
from gitmesh.host.backup.scratch_copy import ScratchCopy
from gitmesh.host.node.programs import run

_LOCAL_FOLDERS = (".gitmesh.staging-*", ".gitmesh.replaced-*", REQUEST_LOG_FOLDER)
_TIMESTAMP_SLACK_SECONDS = 2
"""File systems round timestamps down."""
_CATCH_UP_SECONDS = 300
"""A longer upload is repeated before the pause, which would otherwise upload all changes since its start."""
_COPY_BYTES = 10 << 30
"""The largest scratch copy. Each backup writes and reads all of it."""


class SourceDirectory:
    """The directory requirement `name`. The patterns `exclude` and the `marked` folders are relative."""

    def __init__(self, name: str, path: str, exclude: Iterable[str], marked: Iterable[str]) -> None:
        self.name, self.path, self._exclude = name, path, (*_LOCAL_FOLDERS, *exclude)
        self._excluded = _exclusion_regex(path, self._exclude)
        self.live: set[str] = set()
        for each in marked:
            folder = os.path.normpath(f"{path}/{each}")
            # The application controls the links in its directory, and they may lead anywhere on the node.
            is_folder = Path(folder).is_dir() and os.path.realpath(folder) == folder
            if is_folder and not self._excluded.match(folder):
                self.live.add(folder)

    @property
    def needs_pause(self) -> bool:
        return self.path not in self.live

    def exclude_options(self, prefix: str = "") -> list[str]:
        return [f"--exclude={literal_pattern(prefix + self.path)}/{each}" for each in self._exclude]

    def save_live(self, repository: Repository) -> Saved:
        folders, excludes = sorted(self.live), self.exclude_options()
        return save_in_steps(repository, PART_TAG, excludes, folders, lambda: self._entries_below(folders))

    def unmarked_entries(self) -> Iterator[tuple[str, os.stat_result]]:
        """Yield the directory itself and everything in it that is neither marked nor excluded."""
        yield self.path, os.lstat(self.path)
        yield from self._entries_below([self.path])

    def _entries_below(self, folders: Iterable[str]) -> Iterator[tuple[str, os.stat_result]]:
        for entry in walk(map(Path, folders), lambda at: at in self.live or bool(self._excluded.match(at))):
            with suppress(FileNotFoundError, NotADirectoryError):  # deleted meanwhile
                yield entry.path, entry.stat(follow_symlinks=False)


class UnmarkedFiles:
    """The files that are saved as of the pause. Call `prepare` before it, `capture` in it, then `finish`."""

    def __init__(self, repository: Repository, directories: Sequence[SourceDirectory], scratch: Path) -> None:
        self._repository, self._scratch = repository, scratch
        self._has_live_data = any(each.live for each in directories)
        self.directories = [each for each in directories if each.needs_pause]
        self.sizes: dict[str, PartSize] = {}
        self._saved: Saved | None = None
        self._copy: ScratchCopy | None = None
        self.scanned = 0

    def prepare(self, scanned: int, on_scan: Callable[[int], None]) -> None:
        """Copy or upload the files. `scanned` is the last time that `on_scan` received, or 0."""
        self.scanned = scanned
        if not self.directories:
            return
        folders = [each.path for each in self.directories]
        for _ in range(2):
            started = int(time.time())
            # After a sync, the next write to a memory-mapped file updates its modification time.
            run("sync", "--file-system", *folders)
            has_changes = self._mark_changes()
            self.scanned = started
            on_scan(started)
            # restic first loads its index, which grows with the marked data. A copy keeps that out of the
            # pause. Files that rarely change, such as program code, need neither.
            if has_changes and self._has_live_data and self._start_copy():
                break
            self._saved = save_in_steps(self._repository, "files", self._excludes(), folders, self._entries)
            if time.time() - started < _CATCH_UP_SECONDS:
                break

    def capture(self, deadline: float) -> None:
        """Secure the files' present state before the monotonic `deadline`. Raises `BackupError`."""
        if not self.directories or (self._copy and self._copy.update(self._paths(), deadline)):
            return
        self._copy = None
        if self._mark_changes(deadline) or self._saved is None:
            self._saved = self._repository.backup(*self._arguments(), limit=deadline - time.monotonic())

    def finish(self, *, fallback: bool) -> Saved:
        """Return the snapshot of the captured files or, for a fallback point, of the files as they are."""
        if not self.directories:
            return Saved()
        if fallback:
            self._mark_changes()
            return self._repository.backup(*self._arguments(), allow_vanished=True)
        if self._copy:
            return self._save_copy(self._copy)
        assert self._saved is not None
        return self._saved

    def _arguments(self) -> list[str]:
        return ["--tag=files", *self._excludes(), "--", *(each.path for each in self.directories)]

    def _excludes(self) -> list[str]:
        options = []
        for each in self.directories:
            options += each.exclude_options()
            options += (f"--exclude={literal_pattern(folder)}" for folder in each.live)
        return options

    def _entries(self) -> Iterator[tuple[str, os.stat_result]]:
        """Yield all entries, and update `sizes`. restic measures only whole snapshots."""
        for directory in self.directories:
            size = files = 0
            for path, found in directory.unmarked_entries():
                if S_ISREG(found.st_mode):
                    size, files = size + found.st_size, files + 1
                yield path, found
            self.sizes[directory.name] = PartSize(directory.name, size, files)

    def _mark_changes(self, deadline: float = math.inf) -> bool:
        """Make restic reread the files modified since the last scan, and return whether anything changed.

        restic skips a file whose timestamps it knows, but only the first of many writes through a memory
        mapping updates them.
        """
        since, changed = self.scanned - _TIMESTAMP_SLACK_SECONDS, False
        for path, found in self._entries():
            if time.monotonic() > deadline:
                raise BackupError("the files were not scanned in time", BackupCause.TIMEOUT)
            changed = changed or found.st_ctime >= since
            if found.st_mtime >= since and S_ISREG(found.st_mode):
                with suppress(OSError):  # deleted meanwhile, immutable or read-only
                    _update_ctime(path)
        return changed

    def _paths(self) -> Iterator[str]:
        return (path for path, _ in self._entries())

    def _start_copy(self) -> bool:
        """Copy the files if that leaves room for the dumps, and return whether the copy exists."""
        size = sum(each.size for each in self.sizes.values())
        if size > min(_COPY_BYTES, spare_bytes(self._scratch) // 4):
            return False
        copy = ScratchCopy(self._scratch, self.scanned - _TIMESTAMP_SLACK_SECONDS)
        if not copy.fill(self._paths()):
            copy.remove()
            return False
        self._copy, self._saved = copy, None
        return True

    def _save_copy(self, copy: ScratchCopy) -> Saved:
        """Save the copy by relative paths, which gives its files their original paths in the snapshot."""
        options = ["--tag=files", "--force"]
        for each in self.directories:
            options += each.exclude_options(str(copy.folder))
        paths = (each.path.lstrip("/") for each in self.directories)
        saved = self._repository.backup(*options, "--", *paths, cwd=copy.folder)
        copy.remove()
        return saved


def _exclusion_regex(folder: str, patterns: Iterable[str]) -> re.Pattern[str]:
    """Match the paths that restic excludes. Patterns with character classes or escapes are left to restic."""
    options = []
    for pattern in patterns:
        if "[" in pattern or "\\" in pattern:
            continue
        regex = ""
        for name in os.path.normpath(pattern).split("/"):
            wildcards = re.escape(name).replace(r"\*", "[^/]*").replace(r"\?", "[^/]")
            regex += "(/[^/]+)*" if name == "**" else f"/{wildcards}"
        options.append(regex)
    return re.compile(rf"{re.escape(folder)}({'|'.join(options)})(/|\Z)")


def _update_ctime(path: str) -> None:
    """Change only a file's ctime. Privileged programs are skipped, because they would lose that status."""
    descriptor = os.open(path, os.O_PATH | os.O_NOFOLLOW)
    file = f"/proc/self/fd/{descriptor}"
    try:
        if not os.fstat(descriptor).st_mode & 0o6000 and "security.capability" not in os.listxattr(file):
            os.chown(file, -1, -1)
    finally:
        os.close(descriptor)
