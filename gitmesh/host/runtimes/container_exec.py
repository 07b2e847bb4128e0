"""Runs a module's program inside its container, for the `exec` adapter."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from msgspec import Struct

from gitmesh.fsops import RootDir

STARTED_BY = "GITMESH_STARTED_BY"
KILL_STARTED_PROCESSES = f"""\
for signal in TERM KILL; do
    left=$(grep -lszxF "{STARTED_BY}=$1" /proc/[0-9]*/environ | cut -d / -f 3)
    test -n "$left" && kill -s $signal $left && test $signal = TERM && sleep 3
done 2> /dev/null"""
"""A shell script that kills every process whose `STARTED_BY` environment variable equals `$1`.

A process started by `podman exec` keeps running when podman is killed.
"""
_INSPECT_TIMEOUT_SECONDS = 30


class NotRunningError(Exception):
    """The container is not available for running programs."""


class ContainerShell(Struct, frozen=True):
    """Access to a running container.

    `root` is the container's `/`, `memory` is an in-memory directory inside it, and `command` is the prefix
    that runs a program there.
    """

    root: RootDir
    command: tuple[str, ...] = ()
    memory: str = "/dev/shm"  # noqa: S108 - reached by descriptor; every container has it
    end: tuple[str, ...] = ("true",)
    """The command that kills the programs started through `command`."""


ShellOpener = Callable[[str], AbstractContextManager[ContainerShell]]
"""A function that opens a container by its name in the module. Raises `NotRunningError`."""

AssignmentShellOpener = Callable[[str, str], AbstractContextManager[ContainerShell]]
"""A `ShellOpener` that takes the assignment and the container name."""


@contextmanager
def enter_container(name: str, podman: Sequence[str] = ("podman",)) -> Iterator[ContainerShell]:
    """Open the podman container `name`. `podman` is the podman command with its global options."""
    pid = _container_pid(name, podman)
    try:
        root = RootDir(Path(f"/proc/{pid}/root"))
    except OSError:
        raise NotRunningError(f"the container {name} has just exited") from None
    with root:
        # PIDs are reused. If the container still has this PID, the directory opened above belongs to it.
        if _container_pid(name, podman) != pid:
            raise NotRunningError(f"the container {name} has just been recreated")
        yield ContainerShell(
            root,
            (*podman, "exec", f"--env={STARTED_BY}={name}", name),
            end=("sh", "-c", KILL_STARTED_PROCESSES, "sh", name),
        )


def _container_pid(name: str, podman: Sequence[str]) -> str:
    """Return the host PID of the container's first process, or raise `NotRunningError`."""
    command = [*podman, "inspect", "--type=container", "--format={{.State.Pid}}", name]
    try:
        result = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=_INSPECT_TIMEOUT_SECONDS,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        raise NotRunningError("podman could not be queried") from None
    pid = result.stdout.strip()
    if result.returncode or not pid.isdigit() or pid == "0":
        raise NotRunningError(f"the container {name} is not running")
    return pid
