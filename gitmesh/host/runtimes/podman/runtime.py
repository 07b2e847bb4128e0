"""Runs containers with podman under systemd, which keeps them running independently of gitmesh.

Only containers and unit files that carry this mesh's label or header are touched (G12).
"""

from __future__ import annotations

import os
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.declaration import Declaration, SiteSpec, qualify_image
from gitmesh.core.model.failed_run import RunOutput
from gitmesh.core.model.front_page import PageResponse
from gitmesh.core.model.health import Health, HealthState
from gitmesh.core.model.isolation import Isolation
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.restarts import REMEMBERED_SECONDS, Restart
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Values
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.installation import known_origin
from gitmesh.host.node.markers import expectations
from gitmesh.host.node.polling import BriefWait
from gitmesh.host.node.port_probe import PortProbe
from gitmesh.host.node.programs import ContainerError, podman, run, stop_container
from gitmesh.host.runtimes import traffic_switch
from gitmesh.host.runtimes.base import APPLIED_SINCE_BOOT, Runtime, RuntimeFile
from gitmesh.host.runtimes.boot_secrets import keep_out_of_swap
from gitmesh.host.runtimes.container_exec import AssignmentShellOpener, enter_container
from gitmesh.host.runtimes.data_versions import check_data_versions
from gitmesh.host.runtimes.guard.install import is_guard_loaded, load_guard
from gitmesh.host.runtimes.guard.port_rules import is_protected
from gitmesh.host.runtimes.job_results import failure_result, failure_time
from gitmesh.host.runtimes.last_run import current_output, job_output, last_run, restart_times
from gitmesh.host.runtimes.ownership import Ownership, ownership_from_images, populate
from gitmesh.host.runtimes.podman import manual_changes, mounts
from gitmesh.host.runtimes.podman.assignment_files import file_mount_sources, runtime_files
from gitmesh.host.runtimes.podman.container_cache import ContainerCache
from gitmesh.host.runtimes.podman.container_starter import ContainerStarter
from gitmesh.host.runtimes.podman.download import IMAGE_WAIT_SECONDS
from gitmesh.host.runtimes.podman.forced_stops import kill_notes, recording_kill
from gitmesh.host.runtimes.podman.foreign_containers import ForeignContainers, second_writers
from gitmesh.host.runtimes.podman.health_prober import HealthProber
from gitmesh.host.runtimes.podman.images import declared_images, fetch_image, image_environment, image_exists
from gitmesh.host.runtimes.podman.installed_units import InstalledUnits
from gitmesh.host.runtimes.podman.job_status import job_failures, post_start_waits
from gitmesh.host.runtimes.podman.leftover_secrets import remove_podman_secrets
from gitmesh.host.runtimes.podman.network_repair import NetworkRepair
from gitmesh.host.runtimes.podman.restart_log import read_restarts
from gitmesh.host.runtimes.podman.signals import send_signal
from gitmesh.host.runtimes.podman.state import ContainerDetails, PodmanContainer, PodmanSnapshot
from gitmesh.host.runtimes.podman_secrets import MARKERS
from gitmesh.host.runtimes.slots import other_slot
from gitmesh.host.runtimes.units import (
    MeshOwner,
    UnitPrinter,
    init_jobs_before,
    job_service_name,
    render_quadlet,
    render_service,
)

_RELOADED = "run/gitmesh/reloaded"
"""The identities of containers that reloaded changed files without being recreated, by podman ID."""
CANDIDATE_WAIT_SECONDS, DRAIN_WAIT_SECONDS = 5, 3
"""How long a pull waits in total for the slots that it started or replaced. The edge keeps a connection for
up to two seconds. Longer waits are left to the follow-up pulls, so that they block nothing."""


class PodmanRuntime:
    """The podman `Runtime`. `printer` renders units as Quadlet files or as plain services."""

    starts_containers = True

    def __init__(self, root: RootDir, declaration: Declaration, values: Values, printer: UnitPrinter) -> None:
        self._root = root
        self._declaration = declaration
        self._values = values
        origin = known_origin(root.path)
        self._owner = MeshOwner(declaration.mesh, declaration.name, expectations(declaration), origin)
        self._printer = printer
        self._units = InstalledUnits(root, self._owner)
        booting = not root.exists(APPLIED_SINCE_BOOT)
        self._containers = ContainerCache(self._owner, booting=booting)
        self._may_have_leftover_secrets = booting
        self._prober = HealthProber(declaration, self._owner, self._units, self._containers)
        self._is_guarded = False
        self._image_deadline = 0.0
        self._job_images: set[str] = set()
        self._image_environments: dict[str, Mapping[str, str]] = {}
        self._candidate_wait = BriefWait(CANDIDATE_WAIT_SECONDS)
        self._drain_wait = BriefWait(DRAIN_WAIT_SECONDS)
        self._started_slots: set[tuple[str, str]] = set()
        self._replaced_slots: set[tuple[str, str]] = set()
        self._foreign_containers = ForeignContainers(root, declaration.mesh)
        self._starter = ContainerStarter(
            root,
            declaration,
            self._owner,
            self._prober,
            installed_unit=self._installed_unit,
            clear_cache=self._clear_cache,
        )
        self._network = NetworkRepair(
            root, self._owner, self._containers, self._prober, clear_cache=self._clear_cache
        )

    @property
    def enter(self) -> AssignmentShellOpener:
        """Return the function that opens a container for `podman exec`."""
        return lambda assignment, container: enter_container(self._owner.unit(assignment, container))

    # --- files -----------------------------------------------------------------------------------------

    def items(self, filled: FilledAssignment) -> Mapping[str, RuntimeFile]:
        """Return the assignment's units, boot drop-in, /etc/hosts files and switch scripts, by path."""
        return runtime_files(self._owner, self._printer, self._declaration, filled)

    def prepare(self) -> list[str]:
        """Mount unswappable memory for secrets, and return a warning if that fails."""
        return keep_out_of_swap(self._root)

    def not_run(self, filled: FilledAssignment) -> tuple[str, ...]:
        """Return nothing: this runtime supports every job and adapter."""
        return ()

    def fetch(self, filled: FilledAssignment, container: str) -> None:
        """Download the container's image if needed, and check that it can use the existing data.

        Before the first start, also check that no unmanaged container uses the data or ports.
        """
        if filled.containers[container].spec.starts_first:
            traffic_switch.require_nft()
        self._require_guard(filled)
        variables = self._fetch_environment(filled.containers[container].spec.image)
        self.fetch_for_jobs(filled)
        check_data_versions(self._root, filled, container, variables)
        if not self._installed_unit(filled.id, container):
            self._foreign_containers.check(filled, container)

    def _fetch_environment(self, image: str) -> Mapping[str, str]:
        """Return the environment variables of an image, which is downloaded if it is missing."""
        if image not in self._image_environments:
            try:
                self._image_environments[image] = image_environment(image)
            except ContainerError:
                self._fetch_image(image)
                self._image_environments[image] = image_environment(image)
        return self._image_environments[image]

    def _require_guard(self, filled: FilledAssignment) -> None:
        """Fail before a running container stops, if the rules that its successor needs do not load."""
        needs_rules = self._declaration.isolation is Isolation.ENFORCE or is_protected(filled.spec)
        if needs_rules and not self._is_guarded:
            if not is_guard_loaded(self._root):
                load_guard(self._root)
            self._is_guarded = True

    def fetch_for_jobs(self, filled: FilledAssignment) -> None:
        """Download the images of jobs that declare their own."""
        for job in filled.jobs.values():
            if job.spec.where == "like" and job.spec.container is None:
                self._job_images.add(qualify_image(job.spec.spec.image))
                self._fetch_image(job.spec.spec.image)

    def _fetch_image(self, image: str) -> None:
        self._image_deadline = self._image_deadline or time.monotonic() + IMAGE_WAIT_SECONDS
        fetch_image(
            self._root,
            self._declaration,
            self._values,
            image=image,
            now=int(time.time()),
            deadline=self._image_deadline,
        )

    def ownership(self, filled: FilledAssignment, location: str) -> Ownership:
        """Return the owner and mode that the assignment's images need for a new directory."""
        return ownership_from_images(filled, location)

    def populate(self, filled: FilledAssignment, location: str, ownership: Ownership) -> None:
        """Create a missing directory from the image's content at the mount path, if there is any."""
        populate(self._root, filled, location, ownership)

    def take_over(self, filled: FilledAssignment, container: str) -> None:
        """Stop the unmanaged containers that this container replaces, before its first start."""
        if not self._installed_unit(filled.id, container):
            self._foreign_containers.take_over(filled, container)

    def _installed_unit(self, assignment: str, container: str) -> str:
        """Return the container's unit name, or "" if no unit is installed yet."""
        return unit if self._units.has_unit(unit := self._owner.unit(assignment, container)) else ""

    def reload_units(self) -> None:
        """Reload systemd if a unit was added, changed or removed."""
        # A stopped service has no units, and a later group's are not written yet.
        self._units.reload_units(declared_images(self._declaration), has_switched=bool(self._replaced_slots))
        if self._may_have_leftover_secrets:
            self._may_have_leftover_secrets = False
            with suppress(ContainerError):  # it must not keep the services from starting
                remove_podman_secrets(lambda name: self._root.exists(f"{MARKERS}/{name}"))

    # --- current state ---------------------------------------------------------------------------------

    def observe(self, assignment: str) -> Mapping[str, str]:
        """Return the identity of each running or restarting container, by name.

        A stopped container gets an empty identity, which matches no declaration.
        """
        found = [each for each in self._containers.listed() if each.assignment == assignment]
        stopped = {each.container: "" for each in found if not each.runs}
        running = {each.container: self._current_identity(each) for each in found if each.runs}
        # After a node rename, the same services run containers labelled with the old assignment.
        names = {each.name for each in self._containers.running()}
        # systemd cannot restart a container whose image is missing, because only a pull fetches images.
        starting = {
            name: identity
            for name, identity in self._units.starting(assignment).items()
            if self._owner.unit(assignment, name) not in names and self._has_image(assignment, name)
        }
        if self._starter.needs_new_network(assignment):
            return dict.fromkeys(stopped | starting | running, "")  # all must be recreated in a new network
        return stopped | starting | running

    def overruled(self, assignment: str) -> str:
        """Describe a manual pause, stop or override of the assignment and how to undo it, or return ""."""
        for each in self._containers.listed():
            if each.assignment == assignment and each.paused:
                return f"{each.name} was paused manually; to resume, run: podman unpause {each.name}"
        return self._units.overruled(assignment)

    def resume(self, assignment: str) -> None:
        """Allow the assignment's manually stopped containers to be started again."""
        self._units.resume(assignment)

    def is_resumed(self, assignment: str, container: str) -> bool:
        """Return whether the container's manual stop was lifted and it has not run since."""
        return manual_changes.is_resumed(self._root, self._owner.service(assignment, container))

    def _has_image(self, assignment: str, container: str) -> bool:
        """Return whether podman has the image that the container's unit names. True without a unit."""
        image = self._units.image_of(self._owner.unit(assignment, container))
        return image is None or image_exists(image)

    def runs(self, assignment: str, container: str) -> bool:
        """Return whether the container is running now."""
        return self._containers.find_running(assignment, container) is not None

    def runs_on(self, filled: FilledAssignment, location: str) -> bool:
        """Return whether a running container has the directory currently at `location` mounted.

        This checks the container's own view, because something may have been mounted over the directory
        since.
        """
        for name, container in filled.containers.items():
            instance = self._containers.find_running(filled.id, name)
            for path, mount in container.spec.mounts.items():
                if instance is not None and is_at_or_below(mount.location, location):
                    outside = self._root.stat(mount.location)
                    if outside is not None and os.path.samestat(
                        outside, Path(f"/proc/{instance.pid}/root{path}").stat()
                    ):
                        return True
        return False

    def _clear_cache(self) -> None:
        """Discard the cached container and unit state after a start or stop."""
        self._containers.clear()
        self._network.forget_checks()
        self._units.clear_cache()

    def _current_identity(self, running: PodmanContainer) -> str:
        """Return the identity recorded at the container's last reload, or else at its creation."""
        reloaded = self._root.read_if_there(f"{_RELOADED}/{running.id}")
        return running.identity if reloaded is None else reloaded.decode()

    # --- actions ---------------------------------------------------------------------------------------

    def stop(self, assignment: str, container: str) -> None:
        """Stop the container's service, and remove any instance that the service did not manage."""
        instance = [
            each
            for each in self._containers.listed()
            if (each.assignment, each.container) == (assignment, container)
        ]
        self._clear_cache()
        unit = self._owner.service(assignment, container)
        manual_changes.record_own_stop(self._root, unit)
        with recording_kill(self._root, assignment, container, [each.id for each in instance]):
            stop_container(unit)
        for each in instance:
            podman("rm", "--force", "--ignore", "--volumes", each.id)
            self._root.remove(f"{_RELOADED}/{each.id}")
            self._network.forget_failed_reload(each.id)

    def awaits_job(self, filled: FilledAssignment, container: str) -> bool:
        """Start the container's init jobs, and return whether a running job is worth waiting for."""
        return self._starter.awaits_job(filled, container)

    def start(self, filled: FilledAssignment, container: str) -> None:
        """Run the init jobs, then start the container's service and wait until the container runs."""
        self._starter.start(filled, container)

    def start_candidate(self, filled: FilledAssignment, slot: str) -> None:
        """Start the slot's service without waiting for other containers to become healthy."""
        with suppress(ContainerError):  # systemd retries, and the health check reports the cause
            self._starter.start_or_restart("start", filled, slot)
            self._started_slots.add((filled.id, slot))

    def candidate_health(self, filled: FilledAssignment, slot: str) -> Health:
        """Check the slot. If this runtime started it, repeat that briefly until it is healthy or exits."""
        while not (health := self._check_candidate(filled, slot)).works:
            instance = self._containers.find_running(filled.id, slot)
            if not (instance and (filled.id, slot) in self._started_slots and self._candidate_wait.pause()):
                return health if health.lines else health.quoting(self.running_output(filled, slot))
            if not mounts.has_mounts(instance.pid):
                self._clear_cache()
        return health

    def _check_candidate(self, filled: FilledAssignment, slot: str) -> Health:
        """Check the slot at its own address, and trigger a check that podman runs."""
        instance = self._containers.find_running(filled.id, slot)
        if instance is not None and instance.tried:
            run("podman", "healthcheck", "run", instance.id)
            self._clear_cache()
        health = self.health(filled, slot)
        if health.reason is Reason.PORT_BLOCKED:  # the published ports still lead to the other slot
            return Health(HealthState.HEALTHY)
        return health

    def switch(self, assignment: str, slot: str) -> None:
        """Point the container's ports and virtual address at `slot`."""
        traffic_switch.load_rules(assignment, slot, self._owner.unit(assignment, slot))
        self._replaced_slots.add((assignment, other_slot(slot)))

    def has_connections(self, assignment: str, slot: str) -> bool:
        """Return whether the slot has an inbound TCP connection. After a switch, wait briefly for none."""
        instance = self._containers.find_running(assignment, slot)
        while instance is not None and traffic_switch.has_inbound_connections(instance.pid):
            if (assignment, slot) not in self._replaced_slots or not self._drain_wait.pause():
                return True
        return False

    def restart(self, filled: FilledAssignment, container: str) -> None:
        """Wait for any start in progress, then restart the service, which reruns its init jobs."""
        self._starter.restart(filled, container)

    def refresh(self, filled: FilledAssignment, container: str) -> None:
        """Remount each of the container's files that was replaced on the host."""
        self.fetch_for_jobs(filled)  # a job's image may change alone, and the next boot needs it
        instance = self._containers.find_running(filled.id, container)
        if instance is None:
            return
        try:
            outdated = mounts.stale_mounts(instance.pid)
            sources = file_mount_sources(filled.id, container, filled.containers[container])
            for path, source in sources.items():
                if path in outdated:
                    mounts.remount_file(instance.pid, self._root.path / source, path)
        except OSError:
            # An exited container gets its files at the next start, and its exit is reported separately.
            if mounts.has_mounts(instance.pid):
                raise
            self._clear_cache()

    def reconnect(self, filled: FilledAssignment, container: str) -> str:
        """Restore the container's NAT rules, DNS or IPv6. Return the name of the restored part, or ""."""
        return self._network.reconnect(filled, container)

    def reload(self, filled: FilledAssignment, container: str, how: Json) -> None:
        """Remount changed files, send the reload signal or command, and record the new identity."""
        self.refresh(filled, container)
        instance = self._containers.find_running(filled.id, container)
        if instance is None:
            raise ContainerError("the container is not running")
        if "signal" in how:
            # With runc, Ubuntu 24.04's AppArmor profile lets `podman kill` send only signals that stop.
            send_signal(instance.pid, how["signal"])
        else:
            result = run("podman", "exec", instance.id, *map(str, how["command"]))
            if result.returncode:
                raise ContainerError(f"the reload command exited with status {result.returncode}")
        self._root.write(f"{_RELOADED}/{instance.id}", filled.containers[container].identity.encode())

    # --- health ----------------------------------------------------------------------------------------

    def health(self, filled: FilledAssignment, container: str) -> Health:
        """Run the module's health check once, then probe the container's published ports."""
        return self._prober.health(filled, container)

    def request_site(self, filled: FilledAssignment, site: SiteSpec, limit: float) -> PageResponse | None:
        """Request the front page at the container's own address."""
        return self._prober.request_site(filled, site, limit)

    def restart_times(self, filled: FilledAssignment, container: str) -> tuple[int, ...]:
        """Return the times of the latest automatic restarts from the journal."""
        return restart_times(self._owner.service(filled.id, container))

    def unrequested_restarts(self, filled: FilledAssignment, container: str) -> tuple[Restart, ...]:
        """Return the restarts from the journal, which is read only if systemd has counted a recent one."""
        unit = self._owner.service(filled.id, container)
        if not self._units.restarts(unit):
            return ()
        instance = self._containers.find_running(filled.id, container)
        return () if instance and time.time() - instance.since > REMEMBERED_SECONDS else read_restarts(unit)

    def exit_output(self, filled: FilledAssignment, container: str) -> RunOutput:
        """Return the last output of the container's last finished run from the journal."""
        return last_run(self._owner.service(filled.id, container)).output

    def running_output(self, filled: FilledAssignment, container: str) -> RunOutput:
        """Return the latest output of the container's current run, or of the init job that prevented it."""
        for job in init_jobs_before(filled, container):
            if failure_result(self._root, job_service_name(self._owner, filled.id, job)):
                return self.job_output(filled, job)
        return current_output(self._owner.service(filled.id, container))

    def failed_jobs(self, filled: FilledAssignment) -> Mapping[str, str]:
        """Return the failure message of each job by name. A failed init job also fails the start."""
        return job_failures(self._root, self._owner, self._units, filled)

    def failed_since(self, filled: FilledAssignment, job: str) -> int:
        """Return when a job began to fail, which may be well before the pull that notices it."""
        return failure_time(self._root, job_service_name(self._owner, filled.id, job))

    def keep_trying(self, filled: FilledAssignment) -> None:
        """Start the assignment's inactive services, so that systemd retries them and their init jobs."""
        for name in filled.containers:
            self._units.keep_trying(self._owner.service(filled.id, name))

    def catch_up(self, filled: FilledAssignment) -> None:
        """Start the assignment's jobs that missed a scheduled run."""
        for name, job in filled.jobs.items():
            self._units.catch_up(job_service_name(self._owner, filled.id, name), job.spec.schedule)

    def remarks(self, filled: FilledAssignment) -> Iterator[str]:
        """Yield notes on manual unit changes, forced stops and image health checks that do not run."""
        yield from self._units.manual_change_notes(filled.id)
        yield from kill_notes(self._root, filled.id, time.time())
        for name, container in filled.containers.items():
            instance = (
                self._containers.find_running(filled.id, name) if container.spec.health == "image" else None
            )
            if (
                instance is not None
                and not self._containers.details().get(instance.id, ContainerDetails()).has_check
            ):
                yield (
                    f"{name} has no health check, because its image has no HEALTHCHECK or is in OCI format, "
                    "where podman ignores it; define a check under `health` in the module"
                )

    def obstacles(self, running: Collection[FilledAssignment]) -> Iterator[Condition]:
        """Yield DNS and IPv6 failures, second writers, unfinished init jobs and blocking firewalls."""
        yield from self._network.obstacles(self._declaration.node, running)
        yield from second_writers(running, self._declaration.root, self._installed_unit)
        for filled in running:
            yield from post_start_waits(self._owner, self._units, filled)

    def job_output(self, filled: FilledAssignment, job: str) -> RunOutput:
        """Return the last output lines of a job from the journal."""
        return job_output(job_service_name(self._owner, filled.id, job))

    def snapshot(self) -> PodmanSnapshot:
        """Return the state that this pull observed, for the next pull to compare."""
        return PodmanSnapshot(
            mesh=self._owner.mesh,
            name=self._owner.name,
            containers=self._containers.listed(),
            units=self._units.known,
            answered=tuple(self._prober.probed),
            published=tuple(PortProbe(*at, reply) for at, reply in sorted(self._prober.published.items())),
            lookups=tuple(self._network.dns_lookups().values()),
            public=self._network.public,
            bridged=self._network.bridged,
            ipv6_pids=self._network.ipv6_pids,
            job_images=tuple(sorted(self._job_images)),
            translated=self._network.translated_clients(),
        )


def with_quadlet(root: RootDir, declaration: Declaration, values: Values) -> Runtime:
    """Create the `quadlet` runtime."""
    return PodmanRuntime(root, declaration, values, render_quadlet)


def with_services(root: RootDir, declaration: Declaration, values: Values) -> Runtime:
    """Create the `podman` runtime, whose services call podman directly."""
    return PodmanRuntime(root, declaration, values, render_service)
