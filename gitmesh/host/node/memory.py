"""Keep secrets out of core dumps, debuggers and swap, and warn if they are on disk (S54, S59)."""

from __future__ import annotations

import os
import resource
import sys
from pathlib import Path
from typing import IO

_PR_SET_DUMPABLE = 4
"""The option of prctl(2) that, set to 0, forbids core dumps and ptrace by the same user."""
_MLOCK_CURRENT, _MLOCK_FUTURE, _MLOCK_ON_FAULT = 1, 2, 4
"""Flags of mlockall(2) that lock current and future pages without loading them in advance."""
_CAP_IPC_LOCK = 14
"""The bit of the capability that lifts the limit on locked memory; see capabilities(7)."""
_MFD_CLOEXEC = 1
"""The flag of memfd_create(2) that keeps the file from child processes."""
_MACHINE = Path("/")
_IN_MEMORY = ("tmpfs", "ramfs")


def protect_process_memory() -> None:
    """Disable core dumps, ptrace and swapping for this process, as far as the kernel allows."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if sys.platform != "linux":
        return  # macOS has neither call; it encrypts swap and restricts debuggers itself
    import ctypes  # lazy: `is_in_memory` does not need it

    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)
    if _can_lock_memory():
        libc.mlockall(_MLOCK_CURRENT | _MLOCK_FUTURE | _MLOCK_ON_FAULT)


def _can_lock_memory() -> bool:
    """Return whether locked memory is unlimited. With a limit, later allocations could fail."""
    if resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] == resource.RLIM_INFINITY:
        return True
    try:
        lines = Path("/proc/self/status").read_text().splitlines()
    except OSError:
        return False
    capabilities = next((int(line.split()[1], 16) for line in lines if line.startswith("CapEff:")), 0)
    return bool(capabilities >> _CAP_IPC_LOCK & 1)


def open_memory_file() -> IO[bytes]:
    """Return an unbuffered, private file that has no name and is never on disk. Raises OSError."""
    import ctypes  # lazy: `is_in_memory` does not need it

    # Portable builds of Python, such as those that uv installs, lack `os.memfd_create`.
    descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(b"gitmesh", _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    os.fchmod(descriptor, 0o600)
    return os.fdopen(descriptor, "w+b", buffering=0)


def is_in_memory(path: Path, mounts: str = "/proc/self/mountinfo") -> bool:
    """Return whether `path` or its nearest existing parent is on tmpfs or ramfs; True if unknown."""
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
    """Return a warning if the `secrets` directory is on disk (S59). Simulated nodes are exempt."""
    if root != _MACHINE or not secrets.exists() or is_in_memory(secrets):
        return []
    return [
        f"{secrets} is on a disk, so secrets are stored persistently; mount a tmpfs at {_MACHINE / 'run'}"
    ]
