"""Jobs at `init` run beside the pull, which asks how they stand (`host.apply.start_rounds`)."""

from __future__ import annotations

from gitmesh.core.model.condition import Reason
from gitmesh.fsops import RootDir
from gitmesh.host.node.programs import ContainerError, state_of, systemctl

_BEGUN = "run/gitmesh/first-jobs"
"""By its service, the digest of the assignment for which a pull began a job whose end none has seen."""


class JobPendingError(ContainerError):
    """A job is not done, and may soon be."""


def run_first_job(root: RootDir, job: str, unit: str, digest: str, fresh: set[str]) -> None:
    """Have the job run once for the assignment with that digest. `fresh` are the units that this pull began,
    which it adds to. Raises `ContainerError`, also while it goes on: `JobPendingError` where it is fresh."""
    begun = f"{_BEGUN}/{unit}"
    if root.read_if_there(begun) != digest.encode():
        systemctl("restart", "--no-block", unit)
        root.write(begun, digest.encode())
        fresh.add(unit)
    state = state_of(unit)
    if state == "activating":
        kind = JobPendingError if unit in fresh else ContainerError
        raise kind(job_running_message(job), Reason.AWAITS_JOB)
    root.remove(begun)
    if state != "active":
        raise ContainerError(f"an init job failed; see `journalctl --unit={unit}`", Reason.START_FAILED)


def job_running_message(job: str) -> str:
    """Why a container has not started."""
    return f"the init job {job} is still running"
