"""Starts a container after its network, its init jobs and the containers that it depends on."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from contextlib import suppress

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.health import HealthState
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledAssignment, FilledContainer
from gitmesh.host.node.programs import ContainerError, await_start, run, systemctl
from gitmesh.host.runtimes.job_results import forget_failure, is_frequent
from gitmesh.host.runtimes.last_run import last_run
from gitmesh.host.runtimes.podman import manual_changes, subnets
from gitmesh.host.runtimes.podman.foreign_containers import refuse_second_writer
from gitmesh.host.runtimes.podman.health_prober import HealthProber
from gitmesh.host.runtimes.podman.init_job_runner import (
    JobPendingError,
    forget_outdated_failures,
    run_init_job,
)
from gitmesh.host.runtimes.podman.port_forwarding import forwarded_ports, reset_stranded_connections
from gitmesh.host.runtimes.units import (
    MeshOwner,
    init_jobs_before,
    job_service_name,
    post_start_jobs,
    start_dependencies,
)

_DEPENDENCY_WAIT_SECONDS = 60
"""How long a pull waits for a container listed in `after` to become healthy."""


class ContainerStarter:
    """Starts containers during one pull. It calls `clear_cache` whenever their state may have changed."""

    def __init__(
        self,
        root: RootDir,
        declaration: Declaration,
        owner: MeshOwner,
        prober: HealthProber,
        *,
        installed_unit: Callable[[str, str], str],
        clear_cache: Callable[[], None],
    ) -> None:
        self._root = root
        self._declaration = declaration
        self._owner = owner
        self._prober = prober
        self._installed_unit = installed_unit
        self._clear_cache = clear_cache
        self._clashing: Collection[str] | None = None
        self._health_deadlines: dict[tuple[str, str], float] = {}
        """The end of the wait for a dependency's health, by assignment and container."""
        self._init_job_errors: dict[str, ContainerError | None] = {}
        """The error of each init job that this pull handled, or None on success, by service."""
        self._started_units: set[str] = set()
        """The init jobs and their dependencies that this pull started."""

    def needs_new_network(self, assignment: str) -> bool:
        """Return whether the subnet of the assignment's network contains a node's address."""
        if self._clashing is None:
            self._clashing = subnets.clashing_networks(self._declaration.hosts.values())
        return self._owner.unit(assignment) in self._clashing

    def start(self, filled: FilledAssignment, container: str) -> None:
        """Run the init jobs, then start the container's service and wait until the container runs."""
        refuse_second_writer(filled, container, self._installed_unit, self._declaration.root)
        self._create_network(filled, container)
        for job in init_jobs_before(filled, container):
            self._run_init_job(filled, job, allow_pending=False)
        self._wait_for_dependencies(filled, filled.containers[container])
        self.start_or_restart("start", filled, container)

    def restart(self, filled: FilledAssignment, container: str) -> None:
        """Wait for any start in progress, then restart the service, which reruns its init jobs."""
        refuse_second_writer(filled, container, self._installed_unit, self._declaration.root)
        unit = self._owner.service(filled.id, container)
        for job in init_jobs_before(filled, container):
            self._wait_for_dependencies(filled, filled.jobs[job].container)
        await_start(unit)
        self.start_or_restart("restart", filled, container)

    def awaits_job(self, filled: FilledAssignment, container: str) -> bool:
        """Start the container's init jobs, and return whether a running job is worth waiting for."""
        jobs = init_jobs_before(filled, container)
        with suppress(ContainerError, OSError):
            if jobs:
                self._create_network(filled, container)
            return any(self._run_init_job(filled, job, allow_pending=True) for job in jobs)
        return False

    def start_or_restart(self, verb: str, filled: FilledAssignment, container: str) -> None:
        """Run `systemctl VERB` for the container's service, and raise the journal's cause if it fails."""
        unit, spec = self._owner.service(filled.id, container), filled.containers[container].spec
        self._clear_cache()
        for job in post_start_jobs(self._owner, filled, container):
            forget_failure(self._root, job)  # the start reruns the job, possibly with corrected settings
        # systemd keeps the count of a crash loop across a stop, so its fix would be reported as crashing.
        run("systemctl", "reset-failed", unit)
        try:
            systemctl(verb, unit)
        except ContainerError:
            last = last_run(unit)
            raise ContainerError(last.why, last.reason) from None
        manual_changes.record_start(self._root, unit)
        reset_stranded_connections(forwarded_ports(spec, self._declaration.address))

    def _create_network(self, filled: FilledAssignment, container: str) -> None:
        """Create the assignment's network only if podman's own subnet could contain a node's address."""
        labels = [f"--{option}={value}" for option, value in self._owner.labels(filled.id)]
        if not filled.containers[container].spec.in_host_network:
            subnets.create_network(self._owner.unit(filled.id), labels, self._declaration.hosts.values())
            self._clashing = None

    def _run_init_job(self, filled: FilledAssignment, job: str, *, allow_pending: bool) -> bool:
        """Run an init job once per pull, and return False on success or raise `ContainerError`.

        With `allow_pending`, return True instead of raising if the job may finish soon.
        """
        unit = job_service_name(self._owner, filled.id, job)
        if unit not in self._init_job_errors:
            self._init_job_errors[unit] = None
            try:
                for each in start_dependencies(filled, filled.jobs[job].container):
                    if (allow_pending and self.awaits_job(filled, each)) or not self._start_dependency(
                        filled, each
                    ):
                        why = f"the init job {job} is waiting for {each}, which is not healthy yet"
                        raise JobPendingError(why, Reason.START_FAILED)
                forget_outdated_failures(self._root, unit, filled.digest, self._frequent_jobs(filled))
                run_init_job(self._root, job, unit, filled.digest, self._started_units)
            except ContainerError as failed:
                self._init_job_errors[unit] = failed
            self._clear_cache()
            if allow_pending and isinstance(self._init_job_errors[unit], JobPendingError):
                del self._init_job_errors[unit]
                return True
        if (undone := self._init_job_errors[unit]) is not None:
            raise undone
        return False

    def _frequent_jobs(self, filled: FilledAssignment) -> list[str]:
        names = (name for name, job in filled.jobs.items() if is_frequent(job.spec.schedule))
        return [job_service_name(self._owner, filled.id, name) for name in names]

    def _start_dependency(self, filled: FilledAssignment, container: str) -> bool:
        """Start a container that a job needs, and return whether it is healthy yet."""
        if (name := self._owner.unit(filled.id, container)) not in self._started_units:
            self.start(filled, container)
            self._started_units.add(name)
        return self._is_healthy(filled, container)

    def _wait_for_dependencies(self, filled: FilledAssignment, container: FilledContainer) -> None:
        """Wait for the containers in `after` to become healthy, with one deadline for each per pull.

        A timeout is not an error, because a dependency's health may itself depend on this container.
        """
        for each in start_dependencies(filled, container):
            if filled.containers[each].spec.health:
                deadline = self._health_deadlines.setdefault(
                    (filled.id, each), time.monotonic() + _DEPENDENCY_WAIT_SECONDS
                )
                while not self._is_healthy(filled, each) and time.monotonic() < deadline:
                    time.sleep(2)

    def _is_healthy(self, filled: FilledAssignment, container: str) -> bool:
        """Return whether the container is healthy now. If it is not, trigger podman's health check."""
        self._clear_cache()
        if self._prober.health(filled, container).state is HealthState.HEALTHY:
            return True
        # Trigger the check now: podman runs it only twice a minute.
        run("podman", "healthcheck", "run", self._owner.unit(filled.id, container))
        return False
