"""Run a release job in a temporary systemd service, which outlives the pull but not a reboot.

The job has its own unit and files, so those of the serving version stay unchanged.
"""

from __future__ import annotations

from enum import Enum
from typing import Protocol

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.failed_run import RunOutput
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledAssignment, FilledContainer
from gitmesh.host.node.home import HOME
from gitmesh.host.node.markers import expectations
from gitmesh.host.node.programs import loads_on_demand, run, systemctl, unit_state
from gitmesh.host.node.release_ledger import JobAttempt
from gitmesh.host.runtimes.job_results import TIMEOUT
from gitmesh.host.runtimes.job_units import release_service_text, release_unit_name
from gitmesh.host.runtimes.last_run import job_output
from gitmesh.host.runtimes.podman.disposable import ensure_network, remove_files, write_files
from gitmesh.host.runtimes.units import MeshOwner, resource_units

_UNITS = "run/systemd/system"
_SUCCEEDED = f"{HOME}/succeeded-jobs"
"""systemd records a success here, because the node may reboot before a pull sees it."""


class JobState(Enum):
    RUNNING = "is running"
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    TIMED_OUT = "was stopped at its `within` limit"
    INTERRUPTED = "was interrupted"


class ReleaseRunner(Protocol):
    """Runs release jobs in the background. Methods raise `ContainerError` and OSError."""

    def start(self, version: FilledAssignment, attempt: JobAttempt, container: FilledContainer) -> None:
        """Start the job without waiting for it."""

    def state(self, attempt: JobAttempt) -> JobState:
        """Return the job's state. A job that never started counts as interrupted."""

    def output(self, attempt: JobAttempt) -> RunOutput:
        """Return the output of the finished job, which may contain secrets."""

    def remove(self, attempt: JobAttempt) -> None:
        """Stop the job, and delete its files and result."""


class SystemdReleaseRunner:
    """The `ReleaseRunner` for podman."""

    def __init__(self, root: RootDir, declaration: Declaration) -> None:
        self._root = root
        self._declaration = declaration
        self._owner = MeshOwner(declaration.mesh, declaration.name, expectations(declaration))

    def start(self, version: FilledAssignment, attempt: JobAttempt, container: FilledContainer) -> None:
        for resource in resource_units(self._owner, version.id, container):
            if resource.is_network:
                ensure_network(self._root, self._owner, self._declaration, version.id)
            else:
                labels = (f"--{option}={value}" for option, value in resource.podman_options.options)
                run("podman", "volume", "create", *labels, resource.name)  # fails if it exists
        write_files(self._root, self._declaration, version, release_unit_name(attempt.job), container)
        service = self._service(attempt)
        text = release_service_text(
            self._owner, version.id, attempt.job, container, f"/{_SUCCEEDED}/{service}"
        )
        self._root.write(f"{_UNITS}/{service}", text.encode(), 0o600 if container.holds_login else 0o644)
        if not loads_on_demand(service):
            systemctl("daemon-reload")
        systemctl("start", "--no-block", service)

    def state(self, attempt: JobAttempt) -> JobState:
        service = self._service(attempt)
        state = unit_state(service)
        if state == "activating":
            return JobState.RUNNING
        if self._root.exists(f"{_SUCCEEDED}/{service}"):
            return JobState.SUCCEEDED
        if state != "failed":
            return JobState.INTERRUPTED
        result = systemctl("show", "--property=Result", "--value", service).strip()
        return JobState.TIMED_OUT if result == TIMEOUT else JobState.FAILED

    def output(self, attempt: JobAttempt) -> RunOutput:
        return job_output(self._service(attempt))

    def remove(self, attempt: JobAttempt) -> None:
        service = self._service(attempt)
        if self._root.exists(f"{_UNITS}/{service}"):
            systemctl("stop", service, missing_is_fine=True)
            run("systemctl", "reset-failed", service)
        remove_files(self._root, attempt.assignment, release_unit_name(attempt.job))
        for folder in (_UNITS, _SUCCEEDED):
            self._root.remove(f"{folder}/{service}")

    def _service(self, attempt: JobAttempt) -> str:
        return self._owner.service(attempt.assignment, release_unit_name(attempt.job))
