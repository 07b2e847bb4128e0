"""A runtime that writes files and starts nothing, for `--root`, tests and other engines.

Next to a container's files it writes `<container>.json` with the settings, and `<container>.environment` with
literal `NAME=value` lines. An engine that starts the containers can report their health in `ENGINE_REPORT`.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping

from gitmesh.core.model import codec
from gitmesh.core.model import file_formats as formats
from gitmesh.core.model.condition import Condition
from gitmesh.core.model.declaration import Declaration, SiteSpec
from gitmesh.core.model.failed_run import NO_OUTPUT, RunOutput
from gitmesh.core.model.front_page import PageResponse
from gitmesh.core.model.health import NO_HEALTH_CHECK, Health, HealthState
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.restarts import Restart
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Values
from gitmesh.host.fill.result import FilledAssignment, FilledContainer
from gitmesh.host.runtimes.base import (
    FILES,
    Runtime,
    RuntimeFile,
    env_file_path,
    file_path,
    folder_path,
    job_unit_name,
    text_file,
    variable_path,
)
from gitmesh.host.runtimes.ownership import ROOT_OWNERSHIP, Ownership

_SUFFIX = ".json"
ENGINE_REPORT = "run/gitmesh/engine.json"
"""The `Health` of the containers that another engine has started, by assignment and `identity`."""


class FilesRuntime:
    """A `Runtime` that describes containers in files instead of running them."""

    starts_containers = False
    enter = None

    def __init__(self, root: RootDir) -> None:
        self._root = root

    def items(self, filled: FilledAssignment) -> Mapping[str, RuntimeFile]:
        """Return the description file and environment file of each container and job."""
        items: dict[str, RuntimeFile] = {}
        for name, container in filled.containers.items():
            items |= _description_files(filled.id, name, container, {})
        for name, job in filled.jobs.items():
            fields = {"schedule": job.spec.schedule, "where": job.spec.where}
            if job.spec.container is not None:
                fields["container"] = job.spec.container
            items |= _description_files(filled.id, job_unit_name(name), job.container, {"job": fields})
        return items

    def prepare(self) -> list[str]:
        """Return no warnings: this runtime mounts nothing for secrets."""
        return []

    def not_run(self, filled: FilledAssignment) -> tuple[str, ...]:
        """Return all jobs and `exec` adapters. Other adapters reach their backend by address."""
        jobs = [f"job {name}" for name in filled.jobs]
        adapters = [
            f"adapter exec of {contract}"
            for contract, provision in filled.spec.provides.items()
            if provision.adapter == "exec"
        ]
        return (*jobs, *adapters)

    def observe(self, assignment: str) -> Mapping[str, str]:
        """Return the identity in each description file, by container name."""
        found = {}
        for name in self._root.entries(f"{FILES}/{assignment}"):
            unit = name.removesuffix(_SUFFIX)
            if unit != name and "." not in unit:
                identity = self._read_identity(f"{FILES}/{assignment}/{name}")
                if identity is not None:
                    found[unit] = identity
        return found

    def _read_identity(self, path: str) -> str | None:
        """Return the `identity` field of a container's JSON description, or None if unreadable."""
        try:
            document = json.loads(self._root.read(path))
        except (OSError, ValueError, RecursionError):
            return None
        identity = document.get("identity") if isinstance(document, dict) else None
        return identity if isinstance(identity, str) else None

    def overruled(self, assignment: str) -> str:
        """Return "": there is no container to stop manually."""
        return ""

    def resume(self, assignment: str) -> None:
        """Do nothing: no container runs."""

    def is_resumed(self, assignment: str, container: str) -> bool:
        """Return False: no container runs."""
        return False

    def runs(self, assignment: str, container: str) -> bool:
        """Return False: no container runs."""
        return False

    def runs_on(self, filled: FilledAssignment, location: str) -> bool:
        """Return False: no container runs."""
        return False

    def fetch(self, filled: FilledAssignment, container: str) -> None:
        """Do nothing: no image is needed."""

    def ownership(self, filled: FilledAssignment, location: str) -> Ownership:
        """Return root ownership: there is no image to inspect."""
        return ROOT_OWNERSHIP

    def populate(self, filled: FilledAssignment, location: str, ownership: Ownership) -> None:
        """Do nothing: there is no image to copy from."""

    def take_over(self, filled: FilledAssignment, container: str) -> None:
        """Do nothing: no container is replaced."""

    def reload_units(self) -> None:
        """Do nothing: there are no units."""

    def stop(self, assignment: str, container: str) -> None:
        """Do nothing: the description is removed with the other files."""

    def fetch_for_jobs(self, filled: FilledAssignment) -> None:
        """Do nothing: no job runs."""

    def awaits_job(self, filled: FilledAssignment, container: str) -> bool:
        """Return False: no job runs."""
        return False

    def start(self, filled: FilledAssignment, container: str) -> None:
        """Do nothing: the description is already written."""

    def start_candidate(self, filled: FilledAssignment, slot: str) -> None:
        """Do nothing: descriptions are replaced in place."""

    def candidate_health(self, filled: FilledAssignment, slot: str) -> Health:
        return self.health(filled, slot)

    def switch(self, assignment: str, slot: str) -> None:
        """Do nothing: there is no traffic."""

    def has_connections(self, assignment: str, slot: str) -> bool:
        """Return False: no container runs."""
        return False

    def restart(self, filled: FilledAssignment, container: str) -> None:
        """Do nothing: no container runs."""

    def refresh(self, filled: FilledAssignment, container: str) -> None:
        """Do nothing: no container runs."""

    def reconnect(self, filled: FilledAssignment, container: str) -> str:
        """Return "": there is no network to restore."""
        return ""

    def reload(self, filled: FilledAssignment, container: str, how: Json) -> None:
        """Do nothing: no container runs."""

    def health(self, filled: FilledAssignment, container: str) -> Health:
        """Return the health that an engine reports. Without an engine, nothing runs that could fail."""
        report = self._root.read_if_there(ENGINE_REPORT)
        if report is None:
            return NO_HEALTH_CHECK
        started = codec.decode(dict[str, dict[str, Health]], json.loads(report)).get(filled.id, {})
        return started.get(filled.containers[container].identity, Health(HealthState.STARTING))

    def request_site(self, filled: FilledAssignment, site: SiteSpec, limit: float) -> PageResponse | None:
        """Return no problem: there is no container to ask."""
        return PageResponse()

    def restart_times(self, filled: FilledAssignment, container: str) -> tuple[int, ...]:
        """Return no restarts: no container runs."""
        return ()

    def unrequested_restarts(self, filled: FilledAssignment, container: str) -> tuple[Restart, ...]:
        """Return no restarts: no container runs."""
        return ()

    def exit_output(self, filled: FilledAssignment, container: str) -> RunOutput:
        """Return no output: no container runs."""
        return NO_OUTPUT

    def running_output(self, filled: FilledAssignment, container: str) -> RunOutput:
        """Return no output: no container runs."""
        return NO_OUTPUT

    def failed_jobs(self, filled: FilledAssignment) -> Mapping[str, str]:
        """Return no failures: no job runs."""
        return {}

    def job_output(self, filled: FilledAssignment, job: str) -> RunOutput:
        """Return no output: no job runs."""
        return NO_OUTPUT

    def failed_since(self, filled: FilledAssignment, job: str) -> int:
        """Return no time: no job runs."""
        return 0

    def keep_trying(self, filled: FilledAssignment) -> None:
        """Do nothing: no container runs."""

    def catch_up(self, filled: FilledAssignment) -> None:
        """Do nothing: no job runs."""

    def remarks(self, filled: FilledAssignment) -> Iterable[str]:
        """Return no notes: no container runs."""
        return ()

    def obstacles(self, running: Collection[FilledAssignment]) -> Iterable[Condition]:
        """Return no problems: no container runs."""
        return ()

    def snapshot(self) -> None:
        """Return None: there is no running state to compare."""


def create(root: RootDir, declaration: Declaration, values: Values) -> Runtime:
    """Create the `files` runtime."""
    return FilesRuntime(root)


def _description_files(
    assignment: str, unit: str, container: FilledContainer, extra_fields: Mapping[str, Json]
) -> dict[str, RuntimeFile]:
    """Return the `.json` and `.environment` files of a container or job, by path."""
    prefix = f"{FILES}/{assignment}/{unit}"
    text = (
        json.dumps(
            {**_describe_container(assignment, unit, container), **extra_fields}, indent=1, sort_keys=True
        )
        + "\n"
    )
    mode = 0o400 if container.holds_login else 0o444
    environment = formats.write_environment(dict(sorted(container.env.items())))
    return {
        f"{prefix}{_SUFFIX}": text_file(text, unit, mode),
        f"{prefix}.environment": text_file(environment, unit, mode),
    }


def _describe_container(assignment: str, unit: str, container: FilledContainer) -> dict[str, Json]:
    """Return a container's settings, with the paths of its files instead of their contents."""
    spec = container.spec
    described: dict[str, Json] = {
        "image": spec.image,
        "identity": container.identity,
        "entrypoint": list(container.entrypoint),
        "command": list(container.command),
        "files": {path: "/" + file_path(assignment, unit, container, path) for path in container.files},
        "folders": {folder: "/" + folder_path(assignment, unit, folder) for folder in spec.folders},
        "mounts": codec.encode(spec.mounts),
        "publish": codec.encode(spec.publish),
        "health": spec.health,
        "user": spec.user,
        # The hostname must survive recreation, because some software locates its data by it.
        "hostname": None if spec.in_host_network else container.hostname or unit,
        **spec.plain,
    }
    if container.env_file is not None:
        described["env-file"] = "/" + env_file_path(assignment, unit)
    described["variable-files"] = {
        name: "/" + variable_path(assignment, unit, name) for name in container.multiline_env
    }
    return {key: value for key, value in described.items() if value not in (None, [], {})}
