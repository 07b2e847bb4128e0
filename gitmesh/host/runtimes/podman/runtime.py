"""Runs containers with podman under systemd, which keeps them running independently of gitmesh.

Only containers and unit files that carry this mesh's label or header are touched (G12).
"""

from __future__ import annotations

import os
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.declaration import Declaration, SiteSpec, qualify_image
from gitmesh.core.model.failed_run import RunOutput
from gitmesh.core.model.health import Health, HealthState, PageResponse
from gitmesh.core.model.isolation import Isolation
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.restarts import REMEMBERED_SECONDS, Restart
from gitmesh.core.model.schedule import job_timeout, zone_of
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Values
from gitmesh.host.fill.result import FilledAssignment, FilledContainer
from gitmesh.host.node.installation import known_origin
from gitmesh.host.node.ipv6 import CONNECT_SCRIPT
from gitmesh.host.node.markers import expectations
from gitmesh.host.node.polling import BriefWait
from gitmesh.host.node.port_probe import PortProbe
from gitmesh.host.node.programs import ContainerError, await_start, podman, run, stop_container, systemctl
from gitmesh.host.runtimes import traffic_switch
from gitmesh.host.runtimes.base import (
    APPLIED_SINCE_BOOT,
    Runtime,
    RuntimeFile,
    file_path,
    hosts_path,
    job_unit_name,
    text_file,
)
from gitmesh.host.runtimes.boot_secrets import keep_out_of_swap
from gitmesh.host.runtimes.container_exec import AssignmentShellOpener, enter_container
from gitmesh.host.runtimes.data_versions import check_data_versions
from gitmesh.host.runtimes.guard.install import is_guard_loaded, load_guard
from gitmesh.host.runtimes.guard.port_rules import is_protected
from gitmesh.host.runtimes.job_results import (
    TIMEOUT,
    failure_result,
    failure_time,
    forget_failure,
    is_frequent,
)
from gitmesh.host.runtimes.job_units import job_files
from gitmesh.host.runtimes.last_run import current_output, job_output, last_run, restart_times
from gitmesh.host.runtimes.nat_rules import NatClient, clients_without_rules, receives_ipv6
from gitmesh.host.runtimes.ownership import Ownership, ownership_from_images, populate
from gitmesh.host.runtimes.podman import manual_changes, mounts, subnets
from gitmesh.host.runtimes.podman import state as podman_state
from gitmesh.host.runtimes.podman.container_cache import ContainerCache
from gitmesh.host.runtimes.podman.dns import DnsFailure, Lookup, failed_lookups
from gitmesh.host.runtimes.podman.download import IMAGE_WAIT_SECONDS
from gitmesh.host.runtimes.podman.forced_stops import kill_notes, recording_kill
from gitmesh.host.runtimes.podman.foreign_containers import (
    ForeignContainers,
    refuse_second_writer,
    second_writers,
)
from gitmesh.host.runtimes.podman.health_prober import HealthProber
from gitmesh.host.runtimes.podman.images import declared_images, fetch_image, image_environment, image_exists
from gitmesh.host.runtimes.podman.init_job_runner import (
    JobPendingError,
    forget_outdated_failures,
    job_running_message,
    run_init_job,
)
from gitmesh.host.runtimes.podman.installed_units import InstalledUnits
from gitmesh.host.runtimes.podman.leftover_secrets import remove_podman_secrets
from gitmesh.host.runtimes.podman.port_forwarding import (
    firewall_drops,
    forwarded_ports,
    reset_stranded_connections,
)
from gitmesh.host.runtimes.podman.restart_log import read_restarts
from gitmesh.host.runtimes.podman.signals import send_signal
from gitmesh.host.runtimes.podman.state import ContainerDetails, PodmanContainer, PodmanSnapshot
from gitmesh.host.runtimes.podman_secrets import MARKERS
from gitmesh.host.runtimes.run_options import has_mesh_hosts, single_files
from gitmesh.host.runtimes.slots import other_slot
from gitmesh.host.runtimes.units import (
    BOOT_DROP_INS,
    PODMAN,
    MeshOwner,
    UnitPrinter,
    assignment_units,
    init_jobs_before,
    job_service_name,
    post_start_jobs,
    render_quadlet,
    render_service,
    start_dependencies,
)

_RELOADED = "run/gitmesh/reloaded"
"""The identities of containers that reloaded changed files without being recreated, by podman ID."""
_RECONNECT_FAILED = "run/gitmesh/reconnected"
"""The podman IDs of containers that stayed unreachable after a network reload."""
_DEPENDENCY_WAIT_SECONDS = 60
"""How long a pull waits for a container listed in `after` to become healthy."""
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
        self._cached_dns_failures: Mapping[str, DnsFailure] | None = None
        self._missing_nat: Collection[NatClient] | None = None
        self._clashing: Collection[str] | None = None
        self._public = self._bridged = self._reconnected = False
        self._ipv6_pids: tuple[int, ...] = ()
        self._is_guarded = False
        self._image_deadline = 0.0
        self._job_images: set[str] = set()
        self._image_environments: dict[str, Mapping[str, str]] = {}
        self._candidate_wait = BriefWait(CANDIDATE_WAIT_SECONDS)
        self._drain_wait = BriefWait(DRAIN_WAIT_SECONDS)
        self._started_slots: set[tuple[str, str]] = set()
        self._replaced_slots: set[tuple[str, str]] = set()
        self._foreign_containers = ForeignContainers(root, declaration.mesh)
        self._health_deadlines: dict[tuple[str, str], float] = {}
        """The end of the wait for a dependency's health, by assignment and container."""
        self._init_job_errors: dict[str, ContainerError | None] = {}
        """The error of each init job that this pull handled, or None on success, by service."""
        self._started_units: set[str] = set()
        """The init jobs and their dependencies that this pull started."""

    @property
    def enter(self) -> AssignmentShellOpener:
        """Return the function that opens a container for `podman exec`."""
        return lambda assignment, container: enter_container(self._owner.unit(assignment, container))

    # --- files -----------------------------------------------------------------------------------------

    def items(self, filled: FilledAssignment) -> Mapping[str, RuntimeFile]:
        """Return the assignment's units, its boot drop-in and each container's /etc/hosts, by path."""
        items = {}
        head = self._owner.unit_header(filled.id)
        units = list(assignment_units(self._owner, filled))
        for unit in units:
            path, text = self._printer(unit)
            items[path] = text_file(head + text, unit.container, mode=0o600 if unit.root_only else 0o644)
        root_only = {job_unit_name(name) for name, job in filled.jobs.items() if job.container.holds_login}
        for path, text, job_name in job_files(self._owner, filled):
            items[path] = text_file(head + text, job_name, mode=0o600 if job_name in root_only else 0o644)
        started = [each.service_name for each in units if each.container]
        started += [path.rpartition("/")[2] for path in items if path.endswith(".timer")]
        if started:
            path = f"{BOOT_DROP_INS}/{self._owner.unit(filled.id)}.conf"
            items[path] = text_file(f"{head}[Unit]\nWants={' '.join(started)}\n", "")
        jobs = {
            job_unit_name(name): job.container
            for name, job in filled.jobs.items()
            if job.spec.where == "like"
        }
        addresses = {**filled.spec.hosts, **self._declaration.addresses}
        for name, container in (dict(filled.containers) | jobs).items():
            hosts = hosts_text(
                addresses | traffic_switch.switched_hosts(filled, name), container.spec.in_host_network
            )
            items[hosts_path(filled.id, name)] = text_file(hosts, name, applied=True)
        for slot, container in filled.containers.items():
            if container.spec.starts_first:
                script = traffic_switch.script_text(PODMAN, self._owner.unit(filled.id), slot, container.spec)
                items[traffic_switch.script_path(filled.id, slot)] = text_file(script, "", applied=True)
        return items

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
        if self._clashing is None:
            self._clashing = subnets.clashing_networks(self._declaration.hosts.values())
        if self._owner.unit(assignment) in self._clashing:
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
        self._cached_dns_failures = self._missing_nat = None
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
            self._root.remove(f"{_RECONNECT_FAILED}/{each.id}")

    def awaits_job(self, filled: FilledAssignment, container: str) -> bool:
        """Start the container's init jobs, and return whether a running job is worth waiting for."""
        jobs = init_jobs_before(filled, container)
        with suppress(ContainerError, OSError):
            if jobs:
                self._create_network(filled, container)
            return any(self._run_init_job(filled, job, allow_pending=True) for job in jobs)
        return False

    def _create_network(self, filled: FilledAssignment, container: str) -> None:
        """Create the assignment's network only if podman's own subnet could contain a node's address."""
        labels = [f"--{option}={value}" for option, value in self._owner.labels(filled.id)]
        if not filled.containers[container].spec.in_host_network:
            subnets.create_network(self._owner.unit(filled.id), labels, self._declaration.hosts.values())
            self._clashing = None

    def start(self, filled: FilledAssignment, container: str) -> None:
        """Run the init jobs, then start the container's service and wait until the container runs."""
        refuse_second_writer(filled, container, self._installed_unit, self._declaration.root)
        self._create_network(filled, container)
        for job in init_jobs_before(filled, container):
            self._run_init_job(filled, job, allow_pending=False)
        self._wait_for_dependencies(filled, filled.containers[container])
        self._start_or_restart("start", filled, container)

    def start_candidate(self, filled: FilledAssignment, slot: str) -> None:
        """Start the slot's service without waiting for other containers to become healthy."""
        with suppress(ContainerError):  # systemd retries, and the health check reports the cause
            self._start_or_restart("start", filled, slot)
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
        refuse_second_writer(filled, container, self._installed_unit, self._declaration.root)
        unit = self._owner.service(filled.id, container)
        for job in init_jobs_before(filled, container):
            self._wait_for_dependencies(filled, filled.jobs[job].container)
        await_start(unit)
        self._start_or_restart("restart", filled, container)

    def _start_or_restart(self, verb: str, filled: FilledAssignment, container: str) -> None:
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
        if self.health(filled, container).state is HealthState.HEALTHY:
            return True
        # Trigger the check now: podman runs it only twice a minute.
        run("podman", "healthcheck", "run", self._owner.unit(filled.id, container))
        return False

    def refresh(self, filled: FilledAssignment, container: str) -> None:
        """Remount each of the container's files that was replaced on the host."""
        self.fetch_for_jobs(filled)  # a job's image may change alone, and the next boot needs it
        instance = self._containers.find_running(filled.id, container)
        if instance is None:
            return
        try:
            outdated = mounts.stale_mounts(instance.pid)
            sources = _file_mount_sources(filled.id, container, filled.containers[container])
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
        instance = self._containers.find_running(filled.id, container)
        if instance is None:
            return ""
        switched = "" if self._is_switched(filled, instance) else self._restore_switch(filled, instance)
        if not filled.containers[container].spec.needs_ipv6 or receives_ipv6(instance.pid):
            return self._reload_networks(filled, instance) or switched
        # Disconnect first: if the machine has lost IPv6, a reload would fail for both networks.
        network = self._owner.ipv6_network(filled.id)
        run("podman", "network", "disconnect", network, instance.id)
        restored = self._reload_networks(filled, instance)
        run("systemctl", "start", f"{network}-network.service")
        with suppress(ContainerError):  # `obstacles` reports the result
            run(f"/{CONNECT_SCRIPT}", network, instance.name)
        self._restore_switch(filled, instance)
        return restored or ("the IPv6 network" if receives_ipv6(instance.pid) else "")

    def _is_switched(self, filled: FilledAssignment, instance: PodmanContainer) -> bool:
        """Return whether a start-first container has its rules, and its ports reach it."""
        slot, spec = instance.container, filled.containers[instance.container].spec
        if not spec.starts_first:
            return False
        address = self._containers.details().get(instance.id, ContainerDetails()).address
        network = self._owner.unit(filled.id)
        is_loaded = traffic_switch.are_rules_loaded(self._root, filled.id, network, slot, address)
        return is_loaded and not self._prober.blocked_ports(spec, instance)

    def _restore_switch(self, filled: FilledAssignment, instance: PodmanContainer) -> str:
        """Reload the rules of a start-first container. Return their name if they had changed, or ""."""
        if not filled.containers[instance.container].spec.starts_first:
            return ""
        try:
            changed = traffic_switch.load_rules(filled.id, instance.container, instance.name)
        except ContainerError:
            if mounts.has_mounts(instance.pid):
                raise
            return ""  # it has just exited, which its health shows
        return "gitmesh's forwarding rules" if changed else ""

    def _reload_networks(self, filled: FilledAssignment, instance: PodmanContainer) -> str:
        """Restore the container's NAT rules or DNS, if lost. Return the name of the restored part, or "".

        All networks are reloaded, because containers without published ports lose outbound access too. A
        reload restarts the DNS server and drops connections, so it is not repeated for a container that it
        did not fix.
        """
        failure_file = f"{_RECONNECT_FAILED}/{instance.id}"
        lost = self._missing_network_part(filled, instance)
        if not lost and self._root.exists(failure_file):
            self._root.remove(failure_file)
        if not lost or self._root.exists(failure_file):
            return ""
        if not self._reconnected:
            self._reconnected = True
            # podman fails for containers in the host network but continues with the others.
            run("podman", "network", "reload", *(each.id for each in self._containers.running()))
            self._clear_cache()
            self._restore_switch(filled, instance)  # the bridge may be new
            if not self._missing_network_part(filled, instance):
                return lost
        self._root.write(failure_file, b"")
        return ""

    def _missing_network_part(self, filled: FilledAssignment, instance: PodmanContainer) -> str:
        """Return the name of the part of podman's network that the container has lost, or "".

        Another program on the DNS port is ignored: a reload would fail halfway and leave no network at all.
        """
        clients = podman_state.nat_clients(self._containers.details())
        if self._missing_nat is None:
            self._missing_nat = clients_without_rules(clients.values())
        lacks_rules = clients.get(instance.id) in self._missing_nat and mounts.has_mounts(instance.pid)
        if lacks_rules or self._prober.blocked_ports(filled.containers[instance.container].spec, instance):
            return "podman's rules in the firewall"
        silent = self._dns_failures().get(filled.id) is DnsFailure.SILENT
        return "podman's name server" if silent and podman_state.has_name_server() else ""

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
        found = {}
        for name, job in filled.jobs.items():
            unit, at = job_service_name(self._owner, filled.id, name), job.spec.schedule
            timer, how = f"{unit.removesuffix('.service')}.timer", failure_result(self._root, unit)
            if self._units.is_timer_broken(timer):
                zone = (
                    f": the machine may lack the time zone {zone_of(at)} (package tzdata)"
                    if zone_of(at)
                    else ""
                )
                found[name] = f"the job never runs{zone}; see `systemctl status {timer}`"
            elif how == TIMEOUT:
                limit = job_timeout(at, job.spec.spec.plain)
                found[name] = (
                    f"the job was stopped at its `within` limit of {limit}; see `journalctl --unit={unit}`"
                )
            elif how is not None or self._units.has_failed(unit):
                found[name] = f"the job failed; see `journalctl --unit={unit}`"
        return found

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
        """Yield DNS and IPv6 failures, second writers, unfinished init jobs and blocking firewalls.

        Only public and outbound traffic counts. Consumers report other blocked ports.
        """
        node = self._declaration.node
        unresolved = sorted(self._dns_failures().keys() & {each.id for each in running})
        if unresolved:
            server, why = self._dns_lookups()[unresolved[0]].server, self._dns_failures()[unresolved[0]]
            message = (
                f"has containers that cannot resolve names, such as those of {unresolved[0]}: "
                f"{server}:53 {why}"
            )
            yield Condition(node, Reason.NAMES_UNRESOLVED, message)
        specs = [(each.id, one.spec) for each in running for one in each.containers.values()]
        bridged = [(id_, spec) for id_, spec in specs if not spec.in_host_network]
        public = sorted({id_ for id_, spec in bridged for port in spec.publish if port.reach == "public"})
        self._public, self._bridged = bool(public), bool(bridged)
        yield from firewall_drops(node, public) if bridged else ()
        yield from self._ipv6_failures(running)
        yield from second_writers(running, self._declaration.root, self._installed_unit)
        for filled in running:
            yield from self._post_start_waits(filled)

    def _post_start_waits(self, filled: FilledAssignment) -> Iterator[Condition]:
        """Yield the init jobs that still run inside a container, which may already be healthy."""
        for container in filled.containers:
            for unit in post_start_jobs(self._owner, filled, container):
                if self._units.is_activating(unit):
                    message = f"is waiting for a job: {job_running_message(unit)}"
                    yield Condition(filled.id, Reason.AWAITS_JOB, message, Severity.WAITING)

    def _ipv6_failures(self, running: Collection[FilledAssignment]) -> Iterator[Condition]:
        assignments = {}
        for filled in running:
            for name, container in filled.containers.items():
                if container.spec.needs_ipv6 and (instance := self._containers.find_running(filled.id, name)):
                    assignments[instance.pid] = filled.id
        self._ipv6_pids = tuple(assignments)
        if failed := sorted({id_ for pid, id_ in assignments.items() if not receives_ipv6(pid)}):
            message = f"serves {', '.join(failed)} only over IPv4"
            yield Condition(self._declaration.node, Reason.IPV6_UNAVAILABLE, message)

    def job_output(self, filled: FilledAssignment, job: str) -> RunOutput:
        """Return the last output lines of a job from the journal."""
        return job_output(job_service_name(self._owner, filled.id, job))

    def snapshot(self) -> PodmanSnapshot:
        """Return the state that this pull observed, for the next pull to compare."""
        clients = podman_state.nat_clients(self._containers.details())
        return PodmanSnapshot(
            mesh=self._owner.mesh,
            name=self._owner.name,
            containers=self._containers.listed(),
            units=self._units.known,
            answered=tuple(self._prober.probed),
            published=tuple(PortProbe(*at, reply) for at, reply in sorted(self._prober.published.items())),
            lookups=tuple(self._dns_lookups().values()),
            public=self._public,
            bridged=self._bridged,
            ipv6_pids=self._ipv6_pids,
            job_images=tuple(sorted(self._job_images)),
            translated=tuple(
                clients[id_] for id_ in clients if not self._root.exists(f"{_RECONNECT_FAILED}/{id_}")
            ),
        )

    def _dns_lookups(self) -> dict[str, Lookup]:
        return podman_state.dns_lookups(self._containers.running(), self._containers.details())

    def _dns_failures(self) -> Mapping[str, DnsFailure]:
        """Return the DNS failure of each assignment whose containers cannot resolve names."""
        if self._cached_dns_failures is None:
            lookups = self._dns_lookups()
            found = failed_lookups(lookups.values())
            self._cached_dns_failures = {id_: found[each] for id_, each in lookups.items() if each in found}
        return self._cached_dns_failures


def hosts_text(hosts: Mapping[str, str], in_host_network: bool) -> str:
    """Return an /etc/hosts that lists the mesh's nodes.

    Container names are resolved by podman's DNS. In the host network, a container has the node's hostname.
    """
    lines = ["127.0.0.1 localhost", "::1 localhost ip6-localhost ip6-loopback"]
    lines += [f"127.0.1.1 {os.uname().nodename}"] if in_host_network else []
    return "".join(f"{each}\n" for each in (*lines, *(f"{hosts[name]} {name}" for name in sorted(hosts))))


def _file_mount_sources(assignment: str, unit: str, container: FilledContainer) -> dict[str, str]:
    """Return the root-relative source of each individually mounted file, by container path."""
    files = {path: file_path(assignment, unit, container, path) for path in single_files(container)}
    return {"/etc/hosts": hosts_path(assignment, unit), **files} if has_mesh_hosts(container) else files


def with_quadlet(root: RootDir, declaration: Declaration, values: Values) -> Runtime:
    """Create the `quadlet` runtime."""
    return PodmanRuntime(root, declaration, values, render_quadlet)


def with_services(root: RootDir, declaration: Declaration, values: Values) -> Runtime:
    """Create the `podman` runtime, whose services call podman directly."""
    return PodmanRuntime(root, declaration, values, render_service)
