"""How a module's own program is run in its container: the seam that the adapter `exec` needs, and no more."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from msgspec import Struct

from gitmesh.fsops import RootDir

STARTED_BY = "GITMESH_STARTED_BY"
END_INSIDE = f"""\
for signal in TERM KILL; do
    left=$(grep -lszxF "{STARTED_BY}=$1" /proc/[0-9]*/environ | cut -d / -f 3)
    test -n "$left" && kill -s $signal $left && test $signal = TERM && sleep 3
done 2> /dev/null"""
"""Lines of shell that end every program whose variable `STARTED_BY` is their argument. What `podman exec`
started in a container runs on when podman is ended."""
_LIMIT = 30
"""Seconds that a look at a container may take."""


class NotRunningError(Exception):
    """The container is not there to run anything in; the text says why."""


class ContainerShell(Struct, frozen=True):
    """A running container: `root` is its own `/`, `memory` a folder in it that is on no disk, and `command`
    what a program that is to run in it is put after."""

    root: RootDir
    command: tuple[str, ...] = ()
    memory: str = "/dev/shm"  # noqa: S108 - reached by descriptor; every container has it
    end: tuple[str, ...] = ("true",)
    """what ends the programs that were run in it so"""


ShellOpener = Callable[[str], AbstractContextManager[ContainerShell]]
"""The inside of a container, by the name that it has in its module, while the `with` statement lasts. Raises
`NotRunningError`."""

AssignmentShellOpener = Callable[[str, str], AbstractContextManager[ContainerShell]]
"""The same, by assignment and container."""


@contextmanager
def enter_container(name: str, podman: Sequence[str] = ("podman",)) -> Iterator[ContainerShell]:
    """The inside of the container that podman calls `name`; `podman` is the command with its own options."""
    number = _number(name, podman)
    try:
        root = RootDir(Path(f"/proc/{number}/root"))
    except OSError:
        raise NotRunningError(f"the container {name} has just exited") from None
    with root:
        # A number is given anew once its program ended. What was opened before it is still the container's
        # now was the container's, and no stranger's.
        if _number(name, podman) != number:
            raise NotRunningError(f"the container {name} has just been recreated")
        yield ContainerShell(
            root,
            (*podman, "exec", f"--env={STARTED_BY}={name}", name),
            end=("sh", "-c", END_INSIDE, "sh", name),
        )


def _number(name: str, podman: Sequence[str]) -> str:
    """The first program of the container, by its number on this machine."""
    command = [*podman, "inspect", "--type=container", "--format={{.State.Pid}}", name]
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=_LIMIT, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        raise NotRunningError("podman could not be queried") from None
    number = done.stdout.strip()
    if done.returncode or not number.isdigit() or number == "0":
        raise NotRunningError(f"the container {name} is not running")
    return number
