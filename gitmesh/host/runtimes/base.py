"""The seam between apply and what runs containers: a Protocol, and what goes over it."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping
from typing import Protocol

from gitmesh.core.model.condition import Condition
from gitmesh.core.model.declaration import in_folder
from gitmesh.core.model.health import Health
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.host.fill.result import FilledAssignment, FilledContainer
from gitmesh.host.runtimes.container_exec import AssignmentShellOpener
from gitmesh.host.runtimes.ownership import Ownership

FILES = "var/lib/gitmesh/files"
"""Where the files that hold no secret are, below the root: by assignment and container, at their paths."""

SECRETS = "run/gitmesh/secrets"
"""The same for the files that hold one; only root may enter it."""

APPLIED_SINCE_BOOT = "run/gitmesh/applied"
"""There once an apply has ended since the machine booted."""


class RuntimeFile(PartialStruct, frozen=True):
    """A file that apply puts in place. `unit` is whose it is, `mark` changes with its content."""

    NOT_SHOWN = ("content",)

    content: bytes
    mode: int
    owner: tuple[int, int] | None
    """None: of who runs"""
    unit: str
    mark: str
    applied: bool = False
    """taken without a restart (D6)"""


def text_file(text: str, unit: str, mode: int = 0o644, applied: bool = False) -> RuntimeFile:
    """A file that a runtime words itself, and that holds no secret: its mark is its digest."""
    content = text.encode()
    return RuntimeFile(content, mode, None, unit, hashlib.sha256(content).hexdigest(), applied=applied)


class RuntimeSnapshot(Protocol):
    """What a runtime saw, as a noun of its own that `codec` can keep. A glance imports its module each
    minute, so that module imports little."""

    def still(self) -> bool:
        """Whether all of it is so now. Raises `ContainerError` and OSError."""


class Runtime(Protocol):
    """Runs the containers of filled assignments. An OSError or `ContainerError` fails one container only.

    Each pull that applies makes one anew and calls `prepare`. `host.apply.phases` then goes through `items`
    and `observe`, `fetch`, `take_over`, the writing of directories and files, `stop`, `reload_units`, and for
    each container `start`, `reload` or `refresh`. `host.apply.rollback` asks for `health` and what else tells
    whether it works. `restart` is for the command of that name, and `snapshot` for the next pull's glance.
    """

    @property
    def starts_containers(self) -> bool:
        """Whether anything runs; False where it only writes files. Then a pull looks at no disks or
        neighbours and waits for no restore, and nothing can be restarted."""

    @property
    def enter(self) -> AssignmentShellOpener | None:
        """How a module's own program is run in its container; None where it can't run one."""

    def items(self, filled: FilledAssignment) -> Mapping[str, RuntimeFile]:
        """What it wants written for the assignment beside the containers' files, by path below the root."""

    def prepare(self) -> list[str]:
        """Make the place for secrets, before any is written; returns what is to be known of it."""

    def not_run(self, filled: FilledAssignment) -> tuple[str, ...]:
        """The jobs and adapters of the assignment that it can't run, to be named in the outcome."""

    def observe(self, assignment: str) -> Mapping[str, str]:
        """By container: the identity of what is there now (`FilledContainer.identity`)."""

    def overruled(self, assignment: str) -> str:
        """What a person did on the machine so that it does not run as declared, with the command that ends
        that; empty where they did nothing."""

    def resume(self, assignment: str) -> None:
        """Let what a person stopped of it be started again."""

    def is_resumed(self, assignment: str, container: str) -> bool:
        """Whether it is down by a person's word that has ended since, so that its start repairs nothing."""

    def runs(self, assignment: str, container: str) -> bool:
        """Whether it runs now; one that is only about to be started again does not."""

    def runs_on(self, filled: FilledAssignment, location: str) -> bool:
        """Whether a container of it runs on the very folder that lies at `location` now."""

    def fetch(self, filled: FilledAssignment, container: str) -> None:
        """Have the container's image here, by its digest. Called before anything is changed or stopped."""

    def ownership(self, filled: FilledAssignment, location: str) -> Ownership:
        """Owner and mode that its containers need of a new directory, by their images, which are here."""

    def populate(self, filled: FilledAssignment, location: str, ownership: Ownership) -> None:
        """Make a directory that is not there of what its image has at that path, if it has anything."""

    def take_over(self, filled: FilledAssignment, container: str) -> None:
        """End what somebody else runs in its place, where a person said so. Called once all images of the
        assignment are here."""

    def reload_units(self) -> None:
        """Take note of units that were written or removed."""

    def stop(self, assignment: str, container: str) -> None:
        """Stop the container and take it away. Called before its files and units change or leave."""

    def fetch_for_jobs(self, filled: FilledAssignment) -> None:
        """Have the images that its jobs name themselves; `fetch` and `refresh` do that too."""

    def awaits_job(self, filled: FilledAssignment, container: str) -> bool:
        """Begin the jobs that come before the container; whether one is under way that is worth waiting for.
        What fails is told by `start`, which waits for none."""

    def start(self, filled: FilledAssignment, container: str) -> None:
        """Make and start the container; its files and directories are in place."""

    def restart(self, filled: FilledAssignment, container: str) -> None:
        """End the container and make it anew, in one go that nothing leaves half done."""

    def refresh(self, filled: FilledAssignment, container: str) -> None:
        """Let the running container see its files as they are now, where it takes them without a restart."""

    def reconnect(self, filled: FilledAssignment, container: str) -> str:
        """Give a running container its ports and its name server again; returns what it had lost, if any."""

    def reload(self, filled: FilledAssignment, container: str, how: Json) -> None:
        """Make the running container take its changed files, as its module says how."""

    def health(self, filled: FilledAssignment, container: str) -> Health:
        """One look at a container that was started, within a few seconds; several are looked at at once.

        What ended is started again by the runtime itself, for ever: a pull does not, once it has failed.
        """

    def failed_jobs(self, filled: FilledAssignment) -> Mapping[str, str]:
        """The jobs that failed when they ran last, and why; each until it has run well."""

    def keep_trying(self, filled: FilledAssignment) -> None:
        """Pulls have given it up: try by itself, for ever, what never started since its first job failed."""

    def catch_up(self, filled: FilledAssignment) -> None:
        """Start the jobs that missed their turn, as while a container was stopped; all of it works."""

    def remarks(self, filled: FilledAssignment) -> Iterable[str]:
        """What is to be known of it, and is no trouble."""

    def obstacles(self, running: Collection[FilledAssignment]) -> Iterable[Condition]:
        """What of the machine keeps these from their work, though they are healthy."""

    def last_lines(self, filled: FilledAssignment, job: str) -> tuple[str, ...]:
        """What a job that failed wrote last; it may hold anything."""

    def snapshot(self) -> RuntimeSnapshot | None:
        """What this pull saw of what runs, where all of it works, so that the next one can tell whether it
        still is so. None where nothing runs that could change."""


def unit_of_job(job: str) -> str:
    """A job's name among the units of an assignment; no container is called so."""
    return f"{job}.job"


def file_path(assignment: str, unit: str, container: FilledContainer, path: str) -> str:
    """Where the file that a container sees at `path` is, below the root."""
    closed = container.files[path].secret or in_folder(container.spec, path)
    return f"{SECRETS if closed else FILES}/{assignment}/{unit}/{path.lstrip('/')}"


def folder_path(assignment: str, unit: str, folder: str) -> str:
    """The same for a folder that is mounted whole, whose files may be secret."""
    return f"{SECRETS}/{assignment}/{unit}/{folder.lstrip('/')}"


def env_file_path(assignment: str, unit: str) -> str:
    """Where a container's env-file is, below the root."""
    return f"{SECRETS}/{assignment}/{unit}.env-file"


def hosts_path(assignment: str, unit: str) -> str:
    """Where a container's /etc/hosts is, below the root."""
    return f"{FILES}/{assignment}/{unit}.hosts"


def files_of(filled: FilledAssignment) -> dict[str, RuntimeFile]:
    """The files of an assignment's containers and jobs that every runtime needs, by path below the root."""
    units = dict(filled.containers) | {
        unit_of_job(name): each.container for name, each in filled.jobs.items()
    }
    items: dict[str, RuntimeFile] = {}
    for unit, container in units.items():
        for path, file in container.files.items():
            where = file_path(filled.id, unit, container, path)
            items[where] = RuntimeFile(
                content=file.blob(),
                mode=file.mode,
                owner=file.owner,
                unit=unit,
                mark=file.mark,
                applied=file.applied,
            )
        for folder in container.spec.folders:
            # It is there before the first file, and stays after the last.
            kept = f"{folder_path(filled.id, unit, folder)}/.keep"
            items[kept] = RuntimeFile(b"", 0o444, None, unit, "empty", applied=True)
        if container.env_file is not None:
            file = container.env_file
            items[env_file_path(filled.id, unit)] = RuntimeFile(
                file.blob(), file.mode, file.owner, unit, file.mark
            )
    return items
