"""podman and systemctl, where they are, and run: what they say when they fail is told, with nothing that a
container wrote."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import time
from pathlib import Path

from gitmesh.core.model.condition import Reason

_LIMIT = 600
"""How long one of them may take, in seconds; systemd has its own limits for a start and a stop."""
_START = 90
"""How many seconds systemd gives a start by default."""

ERROR = "Error: "


class ContainerError(Exception):
    """A container could not be started or stopped; the text says why and holds no secret."""

    def __init__(self, why: str, reason: Reason = Reason.APPLY_FAILED) -> None:
        super().__init__(why)
        self.reason = reason


def has_systemd(root: Path) -> bool:
    """Whether `root` is this machine's own, and systemd runs it."""
    return root.resolve() == Path("/") and Path("/run/systemd/system").is_dir()


def podman(*arguments: str, limit: int = _LIMIT) -> str:
    """Run podman; returns what it prints. Raises `ContainerError` with its own last line."""
    done = run("podman", *arguments, limit=limit)
    if done.returncode:
        raise ContainerError(f"podman {arguments[0]}: {last_line(done.stderr)}")
    return done.stdout


def systemctl(*arguments: str, missing_is_fine: bool = False) -> str:
    """Run systemctl; returns what it prints. Raises `ContainerError`."""
    done = run("systemctl", *arguments)
    # 5 is a unit that is not there.
    if done.returncode and not (missing_is_fine and done.returncode == 5):
        raise ContainerError(f"systemctl {' '.join(arguments)}: {last_line(done.stderr)}")
    return done.stdout


def stop_container(unit: str) -> None:
    """Stop a container's service, after a start that is under way. Raises `ContainerError`."""
    await_start(unit)
    systemctl("stop", unit, missing_is_fine=True)


def await_start(unit: str) -> None:
    """Wait for a start that is under way. A podman that is ended halfway leaves rules that lead its ports
    nowhere, ahead of the next container's. Raises `ContainerError`."""
    end = time.monotonic() + _START
    while _is_starting(unit) and time.monotonic() < end:
        time.sleep(0.2)


def await_starts(name: str) -> None:
    """Wait until systemd has tried to start the containers of the mesh `name` that it has queued, though no
    longer than one start may take. Raises `ContainerError`."""
    end = time.monotonic() + _START
    # The services of jobs have one part more, and may run for hours.
    container = re.compile(rf" {re.escape(name)}\.[^. ]+\.[^. ]+\.service +start ")
    while container.search(systemctl("list-jobs", "--full", "--no-legend")) and time.monotonic() < end:
        time.sleep(0.5)


def state_of(unit: str) -> str:
    """active, inactive or failed; `activating` for whatever is on its way. Raises `ContainerError`."""
    shown = systemctl("show", "--property=ActiveState,Job", unit)
    fields = dict(line.partition("=")[::2] for line in shown.splitlines())
    return (
        "activating"
        if fields.get("Job") or fields["ActiveState"] == "deactivating"
        else fields["ActiveState"]
    )


def _is_starting(unit: str) -> bool:
    return systemctl("show", "--property=SubState", "--value", unit).strip() in ("start-pre", "start")


def run(*command: str, limit: int = _LIMIT) -> subprocess.CompletedProcess[str]:
    """Run a program to its end. Raises `ContainerError` where it is not there or takes too long."""
    environment = {**os.environ, "LC_ALL": "C.UTF-8"}
    try:
        return subprocess.run(
            command,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=limit,
            check=False,
            # podman would end at a Ctrl-C that this process ignores.
            start_new_session=signal.getsignal(signal.SIGINT) == signal.SIG_IGN,
        )
    except FileNotFoundError:
        raise ContainerError(f"{command[0]} is not installed") from None
    except subprocess.TimeoutExpired:
        raise ContainerError(f"{command[0]} {command[1]} timed out after {limit} s") from None


def last_line(text: str) -> str:
    """What podman or systemd said last, which is why they failed."""
    lines = text.strip().splitlines()
    return lines[-1].removeprefix(ERROR) if lines else ""
