"""Reports the containers that podman had to kill, because they outlasted their stop timeout.

systemd counts that as a normal stop, although it delays a deployment and cuts off the container's work.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from gitmesh.fsops import RootDir
from gitmesh.host.node.programs import ContainerError, podman
from gitmesh.host.runtimes.slots import declared_name

_FOLDER = "run/gitmesh/killed"
"""One empty file for each killed container, in a folder for its assignment."""
_SHOWN_SECONDS = 3600
_SHORTEST_TIMEOUT_SECONDS = 1
_KILLED = str(128 + signal.SIGKILL)


@contextmanager
def recording_kill(root: RootDir, assignment: str, container: str, ids: Sequence[str]) -> Iterator[None]:
    """Record whether the block, which stops the container with these podman `ids`, had to kill it."""
    began = time.time()
    yield
    marker = f"{_FOLDER}/{assignment}/{declared_name(container)}"
    with suppress(ContainerError, OSError):  # a missing note must not fail an update
        was_slow = time.time() - began >= _SHORTEST_TIMEOUT_SECONDS
        if was_slow and any(_was_killed(each, began) for each in ids):
            root.write(marker, b"")
        elif root.exists(marker):
            root.remove(marker)


def kill_notes(root: RootDir, assignment: str, now: float) -> Iterator[str]:
    """Yield a note for each of the assignment's containers that was killed in the last hour."""
    folder = f"{_FOLDER}/{assignment}"
    for name in sorted(root.entries(folder)):
        marker = root.stat(f"{folder}/{name}")
        if marker and now < marker.st_mtime + _SHOWN_SECONDS:
            yield (
                f"the old container {name} was killed, because it did not exit in time after its stop "
                "signal; make the program handle that signal, or raise `stop.within`"
            )


def _was_killed(podman_id: str, since: float) -> bool:
    """Ask podman's events, because the container is removed as soon as it exits."""
    filters = (f"--since={int(since)}", f"--filter=container={podman_id}", "--filter=event=died")
    codes = podman("events", "--stream=false", *filters, "--format={{.ContainerExitCode}}", limit=10)
    return _KILLED in codes.split()
