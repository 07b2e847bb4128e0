"""Skip a vault run whose inputs match those of an earlier run that had nothing to do (E1).

If the approval, the mailbox refs and the store's files are unchanged, the result is too, so nothing is
decrypted or verified again. Values also expire with time, so the shortcut lasts at most an hour.
"""

from __future__ import annotations

import hashlib
import json
import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from gitmesh import fsops
from gitmesh.core.model.mesh import Json

_IDLE_STAMP = "run/gitmesh/vault.json"
"""The record of the last idle run. A reboot clears it and so forces a full run."""
MAX_IDLE_SECONDS = 3600
"""The maximum time between full runs."""


def inputs_digest(store: Path, others: Json) -> str:
    """Return a digest of the store's file metadata and the other inputs of a run. Raises `OSError`."""
    return hashlib.sha256(json.dumps([sorted(_file_stats(store)), others]).encode()).hexdigest()


def _file_stats(folder: Path) -> Iterator[tuple[str, int, int]]:
    """Yield (path, inode, ctime) for every file below `folder`."""
    for entry in os.scandir(folder) if folder.is_dir() else ():
        found = entry.stat(follow_symlinks=False)
        if stat.S_ISDIR(found.st_mode):
            yield from _file_stats(Path(entry.path))
        else:
            yield entry.path, found.st_ino, found.st_ctime_ns


def idle_remarks(root_folder: Path, digest: str, now: int) -> list[str] | None:
    """Return the remarks of a recent idle run with the same input `digest`, or None if a full run is due."""
    with suppress(OSError, ValueError, KeyError, TypeError):
        noted = json.loads(fsops.read_private(root_folder / _IDLE_STAMP, 1 << 24))
        if noted["by"] == digest and noted["at"] <= now < noted["at"] + MAX_IDLE_SECONDS:
            return [str(each) for each in noted["remarks"]]
    return None


def record_idle_run(root_folder: Path, digest: str, now: int, remarks: Sequence[str]) -> None:
    """Store the input digest and remarks of a run that had nothing to do."""
    note = {"by": digest, "at": now, "remarks": list(remarks)}
    with suppress(OSError):  # a failure only causes a full run next time
        fsops.make_directory((root_folder / _IDLE_STAMP).parent)
        fsops.write(root_folder / _IDLE_STAMP, json.dumps(note).encode(), 0o600)
