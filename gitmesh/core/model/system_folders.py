"""System directories that no module may own."""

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
