"""Keeps what a command holds in memory out of core dumps, debuggers and swap, and says what lies on a disk
(S54, S59)."""

from __future__ import annotations

import os
import resource
from pathlib import Path

_PR_SET_DUMPABLE = 4
"""The option of prctl(2) that, set to 0, forbids core dumps and ptrace by the same user."""
_MLOCK_CURRENT, _MLOCK_FUTURE, _MLOCK_ON_FAULT = 1, 2, 4
"""Flags of mlockall(2): no page goes to swap, be it mapped now or later, and none is loaded ahead."""
_CAP_IPC_LOCK = 14
"""The bit of the capability that lifts the limit on locked memory; see capabilities(7)."""
_MACHINE = Path("/")
_IN_MEMORY = ("tmpfs", "ramfs")


def keep_private() -> None:
    """No core dump of this program from now on, no look into it for others of its user, and no page of it
    in swap.

    Best effort: what the kernel does not allow is left as it was.
    """
    import ctypes  # here, since `is_in_memory` needs none of it

    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)
    if _may_lock():
        libc.mlockall(_MLOCK_CURRENT | _MLOCK_FUTURE | _MLOCK_ON_FAULT)


def _may_lock() -> bool:
    """Whether locking is without a limit; under one, a later allocation would fail instead of swapping."""
    if resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] == resource.RLIM_INFINITY:
        return True
    try:
        lines = Path("/proc/self/status").read_text().splitlines()
    except OSError:
        return False
    capabilities = next((int(line.split()[1], 16) for line in lines if line.startswith("CapEff:")), 0)
    return bool(capabilities >> _CAP_IPC_LOCK & 1)


def is_in_memory(path: Path, mounts: str = "/proc/self/mountinfo") -> bool:
    """Whether `path` lies on a file system that is kept in memory, by the kernel's list of mounts (proc(5)).

    True where that can't be told. What is not there yet lies where its nearest parent does.
    """
    while not path.exists() and path != path.parent:
        path = path.parent
    try:
        device = path.stat().st_dev
        lines = Path(mounts).read_text(errors="replace").splitlines()
    except OSError:
        return True
    number = f"{os.major(device)}:{os.minor(device)}"
    kinds = [line.partition(" - ")[2].split()[0] for line in lines if line.split()[2] == number]
    return not kinds or any(kind in _IN_MEMORY for kind in kinds)


def secrets_on_disk_warnings(root: Path, secrets: Path) -> list[str]:
    """A remark where the `secrets` of the machine itself lie on a disk: below another root nothing is mounted
    (S59)."""
    if root != _MACHINE or not secrets.exists() or is_in_memory(secrets):
        return []
    return [
        f"{secrets} is on a disk, so secrets are stored persistently; mount a tmpfs at {_MACHINE / 'run'}"
    ]
