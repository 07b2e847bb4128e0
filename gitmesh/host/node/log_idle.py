"""The cheap check with which the uploader of a write-ahead log ends early if the server wrote nothing.

Keep this module's imports light: it runs every minute, before the CLI is loaded.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from gitmesh.host.node.home import BACKUP_CACHE

LOG_TARGETS = "run/gitmesh/log"
"""The in-memory directory with a folder for each uploader."""
LOG_PROGRESS = f"{BACKUP_CACHE}/log"
"""The directory with a folder for each server's progress."""
LOG_UNIT_PREFIX = "gitmesh-log-"
TARGET_FILE = "target"
IDLE_FILE = "idle.json"
"""The files that the server's next write would change. Its modification time is that of the last check."""
_IDLE_SECONDS = 900
"""How often the uploader examines even an idle server."""
_SLOW_UPLOAD_SECONDS, _MISSED_RUN_SECONDS = 30, 120


def file_stamps(paths: Iterable[str]) -> dict[str, int]:
    """Return each file's change time, or 0 if it does not exist."""
    return {each: os.lstat(each).st_ctime_ns if os.path.lexists(each) else 0 for each in paths}


def idle_record(stamps: dict[str, int], now: int) -> bytes:
    return json.dumps({"since": now, "stamps": stamps}).encode()


def is_log_idle(root: Path, name: str) -> bool:
    """Return whether the uploader `name` has nothing to do, and record that it looked."""
    file = root / LOG_TARGETS / name / IDLE_FILE
    try:
        saved = json.loads(file.read_bytes())
        is_recent = 0 <= time.time() - saved["since"] < _IDLE_SECONDS
        if not is_recent or file_stamps(saved["stamps"]) != saved["stamps"]:
            return False
        os.utime(file)
    except (OSError, ValueError, KeyError):
        return False
    return True


def is_late(unsaved_since: int, checked: int, now: int) -> bool:
    """Return whether an upload has failed or is overdue, so that more than a minute's writes are at risk."""
    if unsaved_since:
        return now - unsaved_since >= _SLOW_UPLOAD_SECONDS
    return now - checked >= _MISSED_RUN_SECONDS


def late_uploaders(root: Path, now: int) -> tuple[str, ...]:
    """Return the late uploaders' names. A hanging or dead one cannot itself ask for a report."""
    late = []
    for folder in sorted((root / LOG_TARGETS).glob("*-log")):
        with suppress(OSError, ValueError):  # it has yet to run
            file = root / LOG_PROGRESS / folder.name.removesuffix("-log") / "progress.json"
            progress, marks = json.loads(file.read_bytes()), (folder / IDLE_FILE, folder / TARGET_FILE)
            touched = (int(each.stat().st_mtime) for each in marks if each.exists())
            checked = max([progress.get("checked", 0), *touched])
            if is_late(progress.get("unsaved-since", 0), checked, now):
                late.append(folder.name)
    return tuple(late)
