"""The PID, mount and network namespaces that contain a lab.

Their init process reads a pipe held only by this process. When the pipe closes, the kernel removes every
process, mount and network inside, so even a killed test needs no cleanup.
"""

from __future__ import annotations

import ctypes
import os
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.real import require

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
ENVIRONMENT = {"PATH": PATH, "HOME": "/root", "LC_ALL": "C.UTF-8", "TERM": "dumb"}
CGROUP = "gitmesh-lab"
"""The prefix of machine cgroups, which is followed by the PID of the enclosure's init."""
_INIT_SCRIPT = "mount -t tmpfs tmpfs /run && mkdir /run/netns && ip link set lo up && echo ready && read -r _"


@dataclass(frozen=True)
class CommandResult:
    """An exit status and the combined stdout and stderr."""

    status: int
    said: str


def run_in(
    process: int,
    namespaces: Sequence[str],
    command: Sequence[str],
    *,
    given: str | bytes = b"",
    check: bool = True,
    within: float = 120,
) -> CommandResult:
    """Run a command in the namespaces of `process`. See `run_on_host`."""
    entered = ["nsenter", f"--target={process}", *namespaces, "--", *command]
    return run_on_host(entered, given=given, check=check, within=within)


def run_on_host(
    command: Sequence[str], *, given: str | bytes = b"", check: bool = True, within: float = 120
) -> CommandResult:
    """Run a command with `given` as standard input.

    Fail the test after `within` seconds or, with `check`, on a non-zero exit status.
    """
    shown = " ".join(command)
    try:
        result = subprocess.run(
            command,
            input=given.encode() if isinstance(given, str) else given,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=ENVIRONMENT, timeout=within, check=False,
        )  # fmt: skip
    except subprocess.TimeoutExpired as late:
        pytest.fail(f"`{shown}` did not end within {within:.0f} s; it said:\n{_text(late.output or b'')}")
    output = _text(result.stdout)
    if check and result.returncode:
        pytest.fail(f"`{shown}` ended with {result.returncode}:\n{output}")
    return CommandResult(result.returncode, output)


@contextmanager
def in_network_of(owner: int | Path) -> Iterator[None]:
    """Run this thread and its new child processes in the network namespace of a process or file."""
    namespace = owner if isinstance(owner, Path) else Path(f"/proc/{owner}/ns/net")
    setns = ctypes.CDLL(None).setns
    with Path("/proc/thread-self/ns/net").open() as own, namespace.open() as other:
        assert setns(other.fileno(), 0) == 0
        try:
            yield
        finally:
            assert setns(own.fileno(), 0) == 0


def _text(blob: bytes) -> str:
    return blob.decode(errors="replace")


def child_pids(process: int) -> list[int]:
    return [int(each) for each in Path(f"/proc/{process}/task/{process}/children").read_text().split()]


@dataclass(frozen=True)
class Enclosure:
    """A set of namespaces. `first` is the host PID of their init process."""

    first: int

    def run(self, *command: str, check: bool = True, within: float = 120) -> CommandResult:
        """Run a command in the namespaces as root."""
        return run_in(self.first, ("--mount", "--net", "--pid"), command, check=check, within=within)

    def start(self, *command: str, log: Path) -> subprocess.Popen[bytes]:
        """Start a background command in the namespaces, appending its output to `log`."""
        with log.open("ab") as file:
            return subprocess.Popen(
                ["nsenter", f"--target={self.first}", "--mount", "--net", "--pid", "--", *command],
                stdin=subprocess.DEVNULL, stdout=file, stderr=subprocess.STDOUT, env=ENVIRONMENT,
            )  # fmt: skip

    def kill(self, process: int) -> None:
        """Kill a process by its host PID."""
        os.kill(process, signal.SIGKILL)


@contextmanager
def enclosure() -> Iterator[Enclosure]:
    """Create the namespaces, and destroy them and their contents on exit."""
    require(os.geteuid() == 0, "only root can boot machines")
    unshare = ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    with subprocess.Popen(
        [*unshare, "bash", "-c", _INIT_SCRIPT], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=ENVIRONMENT
    ) as holder:
        assert holder.stdin is not None and holder.stdout is not None
        try:
            if holder.stdout.readline() != b"ready\n":
                require(False, "this machine lets root make no namespaces")
            yield Enclosure(child_pids(holder.pid)[0])
        finally:
            holder.stdin.close()
            holder.wait()
            _remove_stale_cgroups()


def _remove_stale_cgroups() -> None:
    """Remove the empty cgroups of finished or killed labs, which the kernel keeps."""
    for space in Path("/sys/fs/cgroup").glob(f"*/{CGROUP}-*"):
        if not Path(f"/proc/{space.name.split('-')[2]}").exists():
            for folder, _, _ in os.walk(space, topdown=False):
                with suppress(OSError):
                    Path(folder).rmdir()
