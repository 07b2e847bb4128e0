"""The locks that let a node's workers run the tasks of different backup sets at the same time."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

from gitmesh.fsops import RootDir, exclusive_lock
from gitmesh.host.backup.state import RUN
from gitmesh.host.node.home import BusyError, apply_lock

VERIFICATION = "any-verification"
"""Each verification may use all spare disk space. The other locks are named after a set's identity."""
_LOCKS = f"{RUN}/locks"


def lock_now(root: RootDir, name: str) -> AbstractContextManager[None]:
    """Hold the lock `name`. Raises `BusyError` if it is taken."""
    return apply_lock(_lock_folder(root, name))


def wait_for_lock(root: RootDir, name: str, on_wait: Callable[[], None]) -> AbstractContextManager[None]:
    return exclusive_lock(_lock_folder(root, name), lambda _: on_wait())


def held_locks(root: RootDir) -> set[str]:
    return {name for name in root.entries(_LOCKS) if _is_held(root.path / _LOCKS / name)}


def is_legacy_worker_running(root: RootDir) -> bool:
    """Return whether a worker of 0.3.0, which locks all sets at once, has outlived the node's upgrade."""
    return _is_held(root.path / RUN)


def stop_request(identity: str) -> str:
    """Return the file with which a pull asks a set's running task to stop."""
    return f"{_LOCKS}/{identity}/stop"


def _lock_folder(root: RootDir, name: str) -> Path:
    root.make_directory(f"{_LOCKS}/{name}", 0o700)
    return root.path / _LOCKS / name


def _is_held(folder: Path) -> bool:
    try:
        with apply_lock(folder):
            return False
    except (BusyError, FileNotFoundError) as error:
        return isinstance(error, BusyError)
