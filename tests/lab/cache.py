"""Folders that are expensive to build, and that several test processes may need at once."""

from __future__ import annotations

import fcntl
import shutil
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path

from tests.real import PROJECT

CACHE = PROJECT / ".venv/bare"
"""Outlasts a test run, so nothing in it may contain the code under test. Machines can read it."""


def cache_key(*inputs: object) -> str:
    return sha256(repr(inputs).encode()).hexdigest()[:12]


def built_once(folder: Path, build: Callable[[Path], object]) -> Path:
    """Return `folder`. If it is missing, first let `build` fill an empty folder, which is then renamed."""
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_name(f"{folder.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            unfinished = folder.with_name(f"{folder.name}.new")
            shutil.rmtree(unfinished, ignore_errors=True)
            unfinished.mkdir()
            build(unfinished)
            unfinished.rename(folder)
    return folder
