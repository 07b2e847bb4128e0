"""System directories that no module may own."""

from collections.abc import Iterable

GITMESH_FOLDERS = ("/etc/gitmesh", "/var/lib/gitmesh", "/run/gitmesh", "/var/run/gitmesh")
CLEARED_FOLDERS = ("/tmp", "/var/tmp", "/run", "/var/run", "/dev/shm")  # noqa: S108 - never opened
"""Directories that are emptied at boot or as their files age."""
_TOP_LEVEL = (
    "bin",
    "boot",
    "dev",
    "etc",
    "home",
    "lib",
    "media",
    "mnt",
    "opt",
    "root",
    "run",
    "sbin",
    "srv",
    "tmp",
)
_UNDER_VAR = ("backups", "cache", "lib", "lib/containers", "lib/docker", "log", "spool", "tmp")
_SYSTEM = frozenset(
    (
        *(f"/{each}" for each in (*_TOP_LEVEL, "usr", "usr/local", "var")),
        *(f"/var/{each}" for each in _UNDER_VAR),
        *GITMESH_FOLDERS,
    )
)


def is_system_folder(path: str) -> bool:
    """Return whether `path` itself is a shared directory whose owner and mode must not change."""
    return path.rstrip("/") in _SYSTEM


def overlaps_any(location: str, folders: Iterable[str]) -> bool:
    """Return whether `location` equals, is inside or contains any of `folders`."""
    path = f"{location.rstrip('/')}/"
    others = (f"{each.rstrip('/')}/" for each in folders)
    return any(path.startswith(each) or each.startswith(path) for each in others)


def is_cleared(path: str) -> bool:
    """Return whether the system deletes files at or below `path`."""
    return overlaps_any(path, CLEARED_FOLDERS)


def unsafe_place_problem(path: str) -> str | None:
    """Return why a module's directory must not be at `path`, or None if it may."""
    if overlaps_any(path, GITMESH_FOLDERS):
        return "this directory overlaps with gitmesh's own keys and state"
    if is_system_folder(path):
        return f"this directory would take over the whole system directory {path}"
    if is_cleared(path):
        return f"the data would be lost, because the system clears {path} at boot or after some days"
    if ":/" in path:
        return "`place` takes only the host path; remove the `:` and the container path"
    return None
