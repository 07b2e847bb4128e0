"""Pause an application's containers so that they resume even if this process is killed or hangs."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from gitmesh.fsops import RootDir, exclusive_lock
from gitmesh.host.backup.restic import BackupError
from gitmesh.host.backup.state import RUN
from gitmesh.host.node.home import PAUSE_GUARD
from gitmesh.host.node.programs import podman, run
from gitmesh.host.runtimes.units import PODMAN

_LOCK = f"{RUN}/pause"
_GRACE_SECONDS = 5


@contextmanager
def paused_containers(root: RootDir, prefix: str, limit: int) -> Iterator[None]:
    """Pause the running containers whose names start with `prefix`. Raises `BackupError`, `ContainerError`.

    A separate unit pauses them and then waits for a lock that this process holds. When the lock is released,
    `limit` seconds have passed or the machine shuts down, that unit stops and unpauses them.
    """
    run("systemctl", "stop", PAUSE_GUARD)
    names = _running_containers(prefix)
    root.make_directory(_LOCK, 0o700)
    try:
        with exclusive_lock(root.path / _LOCK):
            if names:
                _start_guard(names, limit + _GRACE_SECONDS)
            yield
            if _running_containers(prefix):
                raise BackupError("a container ran during the pause, so the data may be inconsistent")
    finally:
        run("systemctl", "stop", PAUSE_GUARD)


def _start_guard(names: list[str], limit: int) -> None:
    started = run(
        *("systemd-run", "--quiet", "--collect", f"--unit={PAUSE_GUARD}", "--service-type=exec"),
        f"--property=ExecStartPre={PODMAN} pause {' '.join(names)}",
        # One command each, because podman unpauses nothing if one of the containers is gone.
        *(f"--property=ExecStopPost=-{PODMAN} unpause {each}" for each in names),
        *("flock", f"--wait={limit}", f"/{_LOCK}", "true"),
    )
    if started.returncode:
        raise BackupError(f"the containers could not be paused; see: journalctl --unit {PAUSE_GUARD}")


def _running_containers(prefix: str) -> list[str]:
    listed = podman("ps", "--filter=status=running", "--format={{.Names}}")
    return [each for each in listed.split() if each.startswith(prefix)]
