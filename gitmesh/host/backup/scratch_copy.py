"""Copy files into a local folder while they change, and bring the copy up to date during a pause."""

from __future__ import annotations

import math
import os
import shutil
import tempfile
import time
from collections.abc import Iterable
from pathlib import Path
from stat import S_ISDIR

from gitmesh import fsops
from gitmesh.host.backup.points import walk
from gitmesh.host.node.programs import ContainerError, run

_RSYNC = (
    *("rsync", "--archive", "--hard-links", "--acls", "--xattrs", "--sparse", "--numeric-ids"),
    *("--modify-window=-1", "--ignore-missing-args", "--from0"),
)
_VANISHED_FILES = 24
_FILL_SECONDS = 600


class ScratchCopy:
    """A copy that has each file at its absolute path below `folder`.

    Every write that `fill` may miss must give its file a modification time of at least `since`. The methods
    take the paths of all files and directories to copy, and return whether they succeeded.
    """

    def __init__(self, scratch: Path, since: int) -> None:
        self.folder = scratch.resolve() / "files.copy"
        self._since, self._created = since, time.time()

    def fill(self, paths: Iterable[str]) -> bool:
        fsops.make_directory(self.folder, 0o700)
        return self._rsync(paths, time.monotonic() + _FILL_SECONDS) in (0, _VANISHED_FILES)

    def update(self, paths: Iterable[str], deadline: float) -> bool:
        for entry in walk([self.folder]):
            if time.monotonic() > deadline:
                return False
            is_folder = entry.is_dir(follow_symlinks=False)
            if not self._is_outdated(entry.path.removeprefix(str(self.folder)), is_folder=is_folder):
                continue
            if is_folder:
                shutil.rmtree(entry)
            else:
                Path(entry).unlink()
        return self._rsync(paths, deadline) == 0

    def remove(self) -> None:
        shutil.rmtree(self.folder, ignore_errors=True)

    def _is_outdated(self, source: str, *, is_folder: bool) -> bool:
        """rsync itself would miss deletions, and writes through a memory mapping."""
        try:
            found = os.lstat(source)
        except FileNotFoundError:
            return True
        if is_folder:
            return not S_ISDIR(found.st_mode)
        return found.st_mtime >= self._since or found.st_ctime >= self._created

    def _rsync(self, paths: Iterable[str], deadline: float) -> int | None:
        """Return rsync's exit code, or None if it is missing or exceeds the monotonic `deadline`."""
        # Not fsops.write, whose flush could make the pause wait for the whole copy.
        with tempfile.NamedTemporaryFile(dir=self.folder.parent) as names:
            names.writelines(os.fsencode(each) + b"\0" for each in paths)
            names.flush()
            command = (*_RSYNC, f"--files-from={names.name}", "/", str(self.folder))
            try:
                return run(*command, limit=math.ceil(deadline - time.monotonic())).returncode
            except ContainerError:
                return None
