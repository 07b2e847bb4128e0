"""Runs init jobs in the background while the pull polls them (`host.apply.start_rounds`)."""

from __future__ import annotations

from collections.abc import Iterable

from gitmesh.core.model.condition import Reason
from gitmesh.fsops import RootDir
from gitmesh.host.node.programs import ContainerError, run, systemctl, unit_state
from gitmesh.host.runtimes.job_results import failure_result, forget_failure

_STARTED_JOBS = "run/gitmesh/first-jobs"
"""One file per started job whose result no pull has seen yet, holding the assignment's digest."""
_LAST_ATTEMPTS = "run/gitmesh/attempted-jobs"
"""One file per job, holding the digest with which it was last started."""


class JobPendingError(ContainerError):
    """A job has not finished but may do so soon."""


def forget_outdated_failures(root: RootDir, unit: str, digest: str, frequent_jobs: Iterable[str]) -> None:
    """Before the init job `unit` runs with a new digest, forget the failures of earlier settings.

    They would end the operator's wait for a correction. A frequent job soon fails again if it is not fixed.
    """
    if not root.update(f"{_LAST_ATTEMPTS}/{unit}", digest.encode()):
        return
    if failure_result(root, unit):
        systemctl("stop", unit)  # interrupting a retry records another failure
    for each in (unit, *frequent_jobs):
        if failure_result(root, each):
            run("systemctl", "reset-failed", each)
            forget_failure(root, each)


def run_init_job(root: RootDir, job: str, unit: str, digest: str, started_units: set[str]) -> None:
    """Start an init job once for this assignment digest, and raise `ContainerError` unless it succeeded.

    `started_units` collects the units that this pull started. If such a unit is still running, the error is a
    `JobPendingError`.
    """
    digest_file = f"{_STARTED_JOBS}/{unit}"
    if root.read_if_there(digest_file) != digest.encode():
        systemctl("restart", "--no-block", unit)
        root.write(digest_file, digest.encode())
        started_units.add(unit)
    state = unit_state(unit)
    if state == "activating":
        kind = JobPendingError if unit in started_units else ContainerError
        raise kind(job_running_message(job), Reason.AWAITS_JOB)
    root.remove(digest_file)
    if state != "active":
        raise ContainerError(f"the init job {job} failed", Reason.START_FAILED)


def job_running_message(job: str) -> str:
    """Return the message for a container that is waiting for an init job."""
    return f"the init job {job} is still running"
