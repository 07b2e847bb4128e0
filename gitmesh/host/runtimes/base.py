"""The `Runtime` protocol that apply uses to run containers, and the file layout of all runtimes."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping
from typing import Protocol

from gitmesh.core.model.condition import Condition
from gitmesh.core.model.declaration import SiteSpec, copied_folder_of, in_consumer_folder
from gitmesh.core.model.failed_run import RunOutput
from gitmesh.core.model.front_page import PageResponse
from gitmesh.core.model.health import Health
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.core.model.restarts import Restart
from gitmesh.host.fill.result import FilledAssignment, FilledContainer
from gitmesh.host.runtimes.container_exec import AssignmentShellOpener
from gitmesh.host.runtimes.ownership import Ownership

FILES = "var/lib/gitmesh/files"
"""The directory for non-secret container files, arranged by assignment, container and path."""

SECRETS = "run/gitmesh/secrets"
"""The equivalent of `FILES` for files that contain secrets. Only the root user can enter it."""

KEEP_FILE = ".keep"
"""A file in each folder that is mounted whole, so that the folder exists even without other files."""

APPLIED_SINCE_BOOT = "run/gitmesh/applied"
"""A file that exists once an apply has finished since the last boot."""


class RuntimeFile(PartialStruct, frozen=True):
    """A file that apply writes for the container or job `unit`. `mark` changes with the content."""

    NOT_SHOWN = ("content",)

    content: bytes
    mode: int
    owner: tuple[int, int] | None
    """The user and group IDs, or None for the current user."""
    unit: str
    mark: str
    applied: bool = False
    """Whether a change takes effect without a restart (D6)."""
    mounted_in: str | None = None
    """The root-relative path of the copied directory that contains the file."""


def text_file(text: str, unit: str, mode: int = 0o644, applied: bool = False) -> RuntimeFile:
    """Return a generated, non-secret file whose change mark is its digest."""
    content = text.encode()
    return RuntimeFile(content, mode, None, unit, hashlib.sha256(content).hexdigest(), applied=applied)


class RuntimeSnapshot(Protocol):
    """A runtime's observed state, as a type that `codec` can store.

    The idle-pull check imports the implementing module every minute, so keep its imports light.
    """

    def still(self) -> bool:
        """Return whether the live state still equals this snapshot. Raises `ContainerError`, OSError."""


class Runtime(Protocol):
    """The interface for running containers. An OSError or `ContainerError` fails only one container.

    Each pull that applies creates a runtime and calls `prepare`. `host.apply.update` then calls `items`,
    `observe`, `fetch` and `take_over`, writes directories and files, and calls `stop`, `reload_units` and,
    for each container, `start`, `reload` or `refresh`. `host.apply.converge` calls `health` and the other
    status methods. `restart` serves `gitmesh restart`, and `snapshot` serves the idle-pull check.
    """

    @property
    def starts_containers(self) -> bool:
        """Return whether the runtime starts containers instead of only writing files.

        If False, a pull checks no disks or peers and waits for no restore, and nothing can be restarted.
        """

    @property
    def enter(self) -> AssignmentShellOpener | None:
        """Return the function that opens a container for running programs, or None if unsupported."""

    def items(self, filled: FilledAssignment) -> Mapping[str, RuntimeFile]:
        """Return the runtime's own files for the assignment, such as units, by root-relative path."""

    def prepare(self) -> list[str]:
        """Prepare the secrets directory before any secret is written, and return warnings."""

    def not_run(self, filled: FilledAssignment) -> tuple[str, ...]:
        """Return the assignment's jobs and adapters that this runtime cannot run."""

    def observe(self, assignment: str) -> Mapping[str, str]:
        """Return the `FilledContainer.identity` of each existing container, by container name."""

    def overruled(self, assignment: str) -> str:
        """Describe a manual change that blocks the assignment and how to undo it, or return ""."""

    def resume(self, assignment: str) -> None:
        """Allow the assignment's manually stopped containers to be started again."""

    def is_resumed(self, assignment: str, container: str) -> bool:
        """Return whether the container's manual stop was lifted, so starting it is not a drift repair."""

    def runs(self, assignment: str, container: str) -> bool:
        """Return whether the container is running now. A pending restart returns False."""

    def runs_on(self, filled: FilledAssignment, location: str) -> bool:
        """Return whether a running container has the directory currently at `location` mounted."""

    def fetch(self, filled: FilledAssignment, container: str) -> None:
        """Download the container's image by digest. Called before anything is changed or stopped."""

    def ownership(self, filled: FilledAssignment, location: str) -> Ownership:
        """Return the owner and mode that the already fetched images need for a new directory."""

    def populate(self, filled: FilledAssignment, location: str, ownership: Ownership) -> None:
        """Create a missing directory from the image's content at the mount path, if there is any."""

    def take_over(self, filled: FilledAssignment, container: str) -> None:
        """Stop the unmanaged containers approved for takeover. Called once all images are fetched."""

    def reload_units(self) -> None:
        """Make the service manager load added, changed and removed units."""

    def stop(self, assignment: str, container: str) -> None:
        """Stop and remove the container. Called before its files and units are changed or removed."""

    def fetch_for_jobs(self, filled: FilledAssignment) -> None:
        """Download the images of jobs that declare their own. `fetch` and `refresh` also do this."""

    def awaits_job(self, filled: FilledAssignment, container: str) -> bool:
        """Start the container's init jobs, and return whether a running job is worth waiting for.

        Failures are reported by `start`, which never waits for a job.
        """

    def start(self, filled: FilledAssignment, container: str) -> None:
        """Create and start the container. Its files and directories already exist."""

    def start_candidate(self, filled: FilledAssignment, slot: str) -> None:
        """Start a slot that receives no traffic yet. `candidate_health` reports a failure."""

    def candidate_health(self, filled: FilledAssignment, slot: str) -> Health:
        """Check such a slot, briefly waiting for a new one. An unhealthy result has its latest output."""

    def switch(self, assignment: str, slot: str) -> None:
        """Atomically send all new connections to the running `slot`, whose `items` are written."""

    def has_connections(self, assignment: str, slot: str) -> bool:
        """Return whether a client is still connected to the slot, briefly waiting after a switch."""

    def restart(self, filled: FilledAssignment, container: str) -> None:
        """Stop and recreate the container in one operation that cannot be left half done."""

    def refresh(self, filled: FilledAssignment, container: str) -> None:
        """Expose changed files to the running container if they need no restart."""

    def reconnect(self, filled: FilledAssignment, container: str) -> str:
        """Restore a running container's ports and DNS. Return the name of the restored part, or ""."""

    def reload(self, filled: FilledAssignment, container: str, how: Json) -> None:
        """Make the running container reread its changed files, with the signal or command in `how`."""

    def health(self, filled: FilledAssignment, container: str) -> Health:
        """Check a started container once, within a few seconds. Calls run concurrently.

        The runtime itself restarts exited containers indefinitely; a pull does not restart a failed
        container.
        """

    def request_site(self, filled: FilledAssignment, site: SiteSpec, limit: float) -> PageResponse | None:
        """Request the front page once. Calls run concurrently.

        Return None if there is no answer within `limit` seconds.
        """

    def restart_times(self, filled: FilledAssignment, container: str) -> tuple[int, ...]:
        """Return the Unix times of the container's latest restarts after it exited."""

    def unrequested_restarts(self, filled: FilledAssignment, container: str) -> tuple[Restart, ...]:
        """Return the latest restarts since the container's last requested start, oldest first."""

    def exit_output(self, filled: FilledAssignment, container: str) -> RunOutput:
        """Return the last output of the container's last finished run. It may contain secrets."""

    def running_output(self, filled: FilledAssignment, container: str) -> RunOutput:
        """Return the latest output of the container's current run. It may contain secrets."""

    def failed_jobs(self, filled: FilledAssignment) -> Mapping[str, str]:
        """Return the failure message of each job whose last run failed, by job name."""

    def failed_since(self, filled: FilledAssignment, job: str) -> int:
        """Return the Unix time at which a failed job began to fail, or 0 if it is unknown."""

    def keep_trying(self, filled: FilledAssignment) -> None:
        """Keep retrying containers that a failed init job blocked, after pulls have given up."""

    def catch_up(self, filled: FilledAssignment) -> None:
        """Start a healthy assignment's jobs that missed a run, for example while it was stopped."""

    def remarks(self, filled: FilledAssignment) -> Iterable[str]:
        """Return informational notes about the assignment."""

    def obstacles(self, running: Collection[FilledAssignment]) -> Iterable[Condition]:
        """Return the problems and waits that affect these assignments although they are healthy."""

    def job_output(self, filled: FilledAssignment, job: str) -> RunOutput:
        """Return the last output lines of a failed job. They are untrusted and may contain secrets."""

    def snapshot(self) -> RuntimeSnapshot | None:
        """Return the healthy state for the next pull to compare, or None if nothing can change."""


def job_unit_name(job: str) -> str:
    """Return a job's name among its assignment's units, which cannot clash with a container's."""
    return f"{job}.job"


def file_path(assignment: str, unit: str, container: FilledContainer, path: str) -> str:
    """Return the root-relative host path of the file that a container sees at `path`."""
    is_secret = container.files[path].secret or in_consumer_folder(container.spec, path)
    return f"{SECRETS if is_secret else FILES}/{assignment}/{unit}/{path.lstrip('/')}"


def folder_path(assignment: str, unit: str, folder: str) -> str:
    """Return the root-relative host path of a mounted folder, whose files may be secret."""
    return f"{SECRETS}/{assignment}/{unit}/{folder.lstrip('/')}"


def copied_folder_path(assignment: str, unit: str, folder: str) -> str:
    """Return the root-relative host path of a directory that is copied from the module."""
    return f"{FILES}/{assignment}/{unit}/{folder.lstrip('/')}"


def env_file_path(assignment: str, unit: str) -> str:
    """Return the root-relative path of a container's env-file."""
    return f"{SECRETS}/{assignment}/{unit}.env-file"


def variable_path(assignment: str, unit: str, name: str) -> str:
    """Return the root-relative path of the value of a secret variable that has several lines."""
    return f"{SECRETS}/{assignment}/{unit}.variable.{name}"


def hosts_path(assignment: str, unit: str) -> str:
    """Return the root-relative path of a container's /etc/hosts."""
    return f"{FILES}/{assignment}/{unit}.hosts"


def container_files(filled: FilledAssignment) -> dict[str, RuntimeFile]:
    """Return the container and job files that every runtime needs, by root-relative path."""
    units = dict(filled.containers) | {
        job_unit_name(name): each.container for name, each in filled.jobs.items()
    }
    items: dict[str, RuntimeFile] = {}
    for unit, container in units.items():
        for path, file in container.files.items():
            target = file_path(filled.id, unit, container, path)
            copied = copied_folder_of(container.spec, path)
            items[target] = RuntimeFile(
                content=file.blob(),
                mode=file.mode,
                owner=file.owner,
                unit=unit,
                mark=file.mark,
                applied=file.applied,
                mounted_in=copied and copied_folder_path(filled.id, unit, copied),
            )
        for folder in container.spec.folders:
            keep_file = f"{folder_path(filled.id, unit, folder)}/{KEEP_FILE}"
            items[keep_file] = RuntimeFile(b"", 0o444, None, unit, "empty", applied=True)
        if container.env_file is not None:
            file = container.env_file
            items[env_file_path(filled.id, unit)] = RuntimeFile(
                file.blob(), file.mode, file.owner, unit, file.mark
            )
        for name, file in container.multiline_env.items():
            items[variable_path(filled.id, unit, name)] = RuntimeFile(
                file.blob(), file.mode, file.owner, unit, file.mark
            )
    return items
