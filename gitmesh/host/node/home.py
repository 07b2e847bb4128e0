"""The paths of a node's own files, and the lock that serialises applies."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ETC = "etc/gitmesh"
"""The directory of the node's keys and local configuration."""
HOME = "var/lib/gitmesh"
CACHE = f"{HOME}/git"
"""The node's local git cache."""
CONTROLLER_CACHE = f"{HOME}/controller.git"
UNITS = "etc/systemd/system"
SERVICE, TIMER = "gitmesh.service", "gitmesh.timer"
"""The units of the pull."""
PULL_RESTRICTIONS = (
    ("UMask", "0077"),
    ("LimitCORE", "0"),
    ("KeyringMode", "private"),
    ("LockPersonality", "yes"),
    ("RestrictRealtime", "yes"),
    ("RestrictAddressFamilies", "AF_UNIX AF_INET AF_INET6 AF_NETLINK"),
    ("SystemCallArchitectures", "native"),
    ("SystemCallFilter", "~@clock @cpu-emulation @module @obsolete @raw-io @reboot @swap"),
    ("SystemCallErrorNumber", "EPERM"),
)
"""The systemd settings that restrict the pull and the polls between pulls."""
BACKUPS = f"{HOME}/backups"
BACKUP_CACHE = "var/cache/gitmesh"
"""restic's cache and the scratch space. They are outside `HOME`, which every pull scans."""
PAUSE_GUARD = "gitmesh-unpause.service"
"""The unit that exists while a backup pauses an application."""
BACKUP_UNITS = ("gitmesh-backup.service", "gitmesh-backup-2.service", "gitmesh-backup-3.service")
COUNTERS = f"{HOME}/trust/state.json"
"""The highest sequence number seen from each signer, which prevents rollback attacks."""
UPGRADE_UNDO = f"{HOME}/upgrade.json"
"""The record from which an interrupted manual upgrade is undone."""
REPORT_REQUEST = "run/gitmesh/report-request"
"""An operator's request that the next pull report any blocked connections."""
DOWNLOAD_ATTEMPTS = "run/gitmesh/download-attempts"
"""One file for each image download. Deleting them makes the next pull retry the failed ones."""
SWITCHED = "run/gitmesh/switched"
"""The assignments whose traffic has switched, one on each line. A wait deletes this file, and follows it."""
PULL_GATE = "run/gitmesh/pull-gate"
"""An operator's command locks this file while it pushes. A pull loads its code, and waits for the lock."""


class DamagedStateError(Exception):
    """The state file at `path` cannot be parsed. The error includes recovery instructions."""

    def __init__(self, path: str, why: str, fix: str) -> None:
        super().__init__(f"{path}: {why}")
        self.path = path
        self.fix = fix


class BusyError(Exception):
    """Another pull of this node is running."""


@contextmanager
def apply_lock(home: Path) -> Iterator[None]:
    """Hold the node's exclusive apply lock. Raises `BusyError` if another process holds it."""
    descriptor = os.open(home, os.O_RDONLY | os.O_DIRECTORY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise BusyError(f"another pull is running in {home}") from None
        yield
    finally:
        os.close(descriptor)


@contextmanager
def between_pulls(home: Path) -> Iterator[None]:
    """Wait for a running pull and keep out the next. Several processes can do this at once."""
    descriptor = os.open(home, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH)
        yield
    finally:
        os.close(descriptor)
