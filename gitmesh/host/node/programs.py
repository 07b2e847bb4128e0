"""Run podman and systemctl, and report their errors without any container output."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import time
from pathlib import Path

from gitmesh.core.model.condition import Reason

_TIMEOUT_SECONDS = 600
"""The default command timeout. Starts and stops also have systemd's own timeouts."""
_START_TIMEOUT_SECONDS = 90
"""The default start timeout of systemd."""

ERROR = "Error: "
DISPOSABLE_LABEL = "gitmesh.disposable"
"""The label that names the assignment of a container from `exec --new`."""


class ContainerError(Exception):
    """A container could not be started or stopped. The message contains no secret."""

    def __init__(self, why: str, reason: Reason = Reason.APPLY_FAILED) -> None:
        super().__init__(why)
        self.reason = reason


def has_systemd(root: Path) -> bool:
    """Return whether `root` is `/` and the machine runs systemd."""
    return root.resolve() == Path("/") and Path("/run/systemd/system").is_dir()


def podman(*arguments: str, limit: int = _TIMEOUT_SECONDS) -> str:
    """Run podman and return its output. Raises `ContainerError` with its last error line."""
    done = run("podman", *arguments, limit=limit)
    if done.returncode:
        raise ContainerError(f"podman {arguments[0]}: {last_line(done.stderr)}")
    return done.stdout


def systemctl(*arguments: str, missing_is_fine: bool = False) -> str:
    """Return systemctl's output or raise `ContainerError`. `missing_is_fine` allows an unknown unit."""
    done = run("systemctl", *arguments)
    # Exit code 5 means that the unit does not exist.
    if done.returncode and not (missing_is_fine and done.returncode == 5):
        raise ContainerError(f"systemctl {' '.join(arguments)}: {last_line(done.stderr)}")
    return done.stdout


def loads_on_demand(unit: str) -> bool:
    """Return whether systemd has read a new unit's file without a reload. Raises `ContainerError`."""
    shown = systemctl("show", "--property=LoadState,NeedDaemonReload", unit)
    return set(shown.split()) == {"LoadState=loaded", "NeedDaemonReload=no"}


def stop_container(unit: str) -> None:
    """Stop a container's unit after any start in progress has finished. Raises `ContainerError`."""
    await_start(unit)
    systemctl("stop", unit, missing_is_fine=True)


def remove_disposable_containers(root: Path, assignment: str = "") -> None:
    """End the `exec --new` commands and release jobs of one assignment or all. Raises `ContainerError`."""
    if not has_systemd(root) or not os.access("/usr/bin/podman", os.X_OK):
        return
    for verb in ("stop", "reset-failed"):  # an interrupted job has not failed
        run("systemctl", verb, _release_services(assignment))
    label = f"{DISPOSABLE_LABEL}={assignment}" if assignment else DISPOSABLE_LABEL
    for container in podman("ps", "--all", "--quiet", f"--filter=label={label}").split():
        podman("rm", "--force", "--ignore", "--volumes", container)


def runs_release_job(root: Path, assignment: str) -> bool:
    """Raises `ContainerError`."""
    query = ("list-units", "--no-legend", "--state=activating", _release_services(assignment))
    return has_systemd(root) and bool(systemctl(*query).strip())


def _release_services(assignment: str) -> str:
    return f"*.{assignment.partition('@')[0] or '*'}.*.release-job.service"


def await_start(unit: str) -> None:
    """Wait until the unit has finished starting. Raises `ContainerError`.

    An interrupted podman leaves dead port forwarding rules that shadow those of the next container.
    """
    end = time.monotonic() + _START_TIMEOUT_SECONDS
    while _is_starting(unit) and time.monotonic() < end:
        time.sleep(0.2)


def await_starts(name: str) -> None:
    """Wait up to 90 s for the queued container starts of the mesh `name`. Raises `ContainerError`."""
    end = time.monotonic() + _START_TIMEOUT_SECONDS
    # Skip job units, which have one more name component and may run for hours.
    container = re.compile(rf" {re.escape(name)}\.[^. ]+\.[^. ]+\.service +start ")
    while container.search(systemctl("list-jobs", "--full", "--no-legend")) and time.monotonic() < end:
        time.sleep(0.5)


def unit_state(unit: str) -> str:
    """Return `active`, `inactive`, `failed`, or `activating` for any transition. Raises `ContainerError`."""
    shown = systemctl("show", "--property=ActiveState,Job", unit)
    fields = dict(line.partition("=")[::2] for line in shown.splitlines())
    return (
        "activating"
        if fields.get("Job") or fields["ActiveState"] == "deactivating"
        else fields["ActiveState"]
    )


def _is_starting(unit: str) -> bool:
    return systemctl("show", "--property=SubState", "--value", unit).strip() in ("start-pre", "start")


def run(*command: str, limit: int = _TIMEOUT_SECONDS) -> subprocess.CompletedProcess[str]:
    """Run a program, ignoring its exit code. Raise `ContainerError` if it is missing or times out."""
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
            # Otherwise podman would exit on a Ctrl-C that this process ignores.
            start_new_session=signal.getsignal(signal.SIGINT) == signal.SIG_IGN,
        )
    except FileNotFoundError:
        raise ContainerError(f"{command[0]} is not installed") from None
    except subprocess.TimeoutExpired:
        raise ContainerError(f"{command[0]} {command[1]} timed out after {limit} s") from None


def last_line(text: str) -> str:
    """Return the last line of podman's or systemd's error output, which states the cause."""
    lines = text.strip().splitlines()
    return lines[-1].removeprefix(ERROR) if lines else ""
