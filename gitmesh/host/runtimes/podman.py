"""Runs containers with podman under systemd, which keeps them up by itself, gitmesh there or not.

Only what carries this mesh's mark is ever touched: a label in podman, a line in a unit's file (G12).
"""

from __future__ import annotations

import os
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from threading import Lock

from msgspec.structs import replace

from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.declaration import ContainerSpec, Declaration, qualify_image
from gitmesh.core.model.health import (
    SETTLED,
    Health,
    HealthState,
    HttpCheck,
    TcpCheck,
    check_of,
    health_from_uptime,
    health_timeout,
)
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.schedule import job_timeout, zone_of
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Values
from gitmesh.host.fill.result import FilledAssignment, FilledContainer
from gitmesh.host.node.expectations import expectations
from gitmesh.host.node.installation import known_origin
from gitmesh.host.node.port_probe import Address, PortProbe, Reply, probe_ports
from gitmesh.host.node.programs import (
    ContainerError,
    await_start,
    await_starts,
    podman,
    run,
    stop_container,
    systemctl,
)
from gitmesh.host.runtimes import manual_changes, mounts, podman_state, subnets
from gitmesh.host.runtimes.base import APPLIED_SINCE_BOOT, Runtime, RuntimeFile
from gitmesh.host.runtimes.boot_secrets import keep_out_of_swap
from gitmesh.host.runtimes.container_exec import AssignmentShellOpener, enter_container
from gitmesh.host.runtimes.container_probe import listening_address, probe
from gitmesh.host.runtimes.data_versions import check_data_versions
from gitmesh.host.runtimes.dns import DnsFailure, Lookup, failed_lookups
from gitmesh.host.runtimes.download import PATIENCE
from gitmesh.host.runtimes.first_jobs import JobPendingError, job_running_message, run_first_job
from gitmesh.host.runtimes.foreign_containers import ForeignContainers, refuse_second_writer, second_writers
from gitmesh.host.runtimes.images import fetch, is_here, variables_of
from gitmesh.host.runtimes.installed_units import InstalledUnits
from gitmesh.host.runtimes.job_ended import TIMEOUT, failure_result
from gitmesh.host.runtimes.last_run import last_lines, last_run, last_run_seconds
from gitmesh.host.runtimes.nat_rules import NatClient, without_rules
from gitmesh.host.runtimes.ownership import Ownership, from_images, populate
from gitmesh.host.runtimes.podman_files import file_sources, podman_files
from gitmesh.host.runtimes.podman_state import ContainerDetails, PodmanContainer, PodmanSnapshot, ProbeResult
from gitmesh.host.runtimes.port_forwarding import blocked_ports, firewall_drops, forwarded_ports
from gitmesh.host.runtimes.units import (
    MeshOwner,
    Printer,
    first_jobs,
    job_unit,
    quadlet,
    started_before,
    systemd,
)

_RELOADED = "run/gitmesh/reloaded"
"""By podman's id, the identity of containers that took changed files without being made anew."""
_IN_VAIN = "run/gitmesh/reconnected"
"""By podman's id, the containers that stayed cut off when their rules were loaded anew."""
_COMES_UP = 60
"""How many seconds a pull waits for the health of a container that another comes `after`."""


class PodmanRuntime:
    """See the module; a `Runtime`. `printer` is for a machine with Quadlet, or for one without."""

    starts_containers = True

    def __init__(self, root: RootDir, declaration: Declaration, values: Values, printer: Printer) -> None:
        self._root = root
        self._declaration = declaration
        self._values = values
        origin = known_origin(root.path)
        self._owner = MeshOwner(declaration.mesh, declaration.name, expectations(declaration), origin)
        self._printer = printer
        self._units = InstalledUnits(root, self._owner)
        self._containers: tuple[PodmanContainer, ...] | None = None
        self._closer: Mapping[str, ContainerDetails] | None = None
        self._nameless: Mapping[str, DnsFailure] | None = None
        self._ruleless: Collection[NatClient] | None = None
        self._clashing: Collection[str] | None = None
        self._public = self._bridged = self._reconnected = False
        self._looking = Lock()
        self._booting = not root.exists(APPLIED_SINCE_BOOT)
        self._answered: list[ProbeResult] = []
        self._published: dict[Address, Reply] = {}
        self._images_until = 0.0
        self._job_images: set[str] = set()
        self._foreign_containers = ForeignContainers(root, declaration.mesh)
        self._awaited: dict[tuple[str, str], float] = {}
        """by assignment and container, until when its health is waited for"""
        self._first: dict[str, ContainerError | None] = {}
        """by its service why a job at `init` is not done, once it was seen to"""
        self._fresh: set[str] = set()
        """the services that this pull began as such jobs, or for them"""

    @property
    def enter(self) -> AssignmentShellOpener:
        """As `Runtime.enter`: through podman."""
        return lambda assignment, container: enter_container(self._owner.unit(assignment, container))

    # --- files -----------------------------------------------------------------------------------------

    def items(self, filled: FilledAssignment) -> Mapping[str, RuntimeFile]:
        """As `Runtime.items`."""
        return podman_files(self._owner, self._printer, self._declaration.addresses, filled)

    def prepare(self) -> list[str]:
        """As `Runtime.prepare`."""
        return keep_out_of_swap(self._root)

    def not_run(self, filled: FilledAssignment) -> tuple[str, ...]:
        """Nothing: it runs everything that a declaration can say."""
        return ()

    def fetch(self, filled: FilledAssignment, container: str) -> None:
        """Pull its image, unless it is here, and see that it can go on with the data there is. Before its
        first start its data and ports have to be free."""
        image = filled.containers[container].spec.image
        self._fetch(image)
        self.fetch_for_jobs(filled)
        check_data_versions(self._root, filled, container, variables_of(image))
        if not self._written_unit(filled.id, container):
            self._foreign_containers.check(filled, container)

    def fetch_for_jobs(self, filled: FilledAssignment) -> None:
        """As `Runtime.fetch_for_jobs`."""
        for job in filled.jobs.values():
            if job.spec.where == "like" and job.spec.container is None:
                self._job_images.add(qualify_image(job.spec.spec.image))
                self._fetch(job.spec.spec.image)

    def _fetch(self, image: str) -> None:
        self._images_until = self._images_until or time.monotonic() + PATIENCE
        fetch(self._root, self._declaration, self._values, image, int(time.time()), self._images_until)

    def ownership(self, filled: FilledAssignment, location: str) -> Ownership:
        """As the files of its images tell."""
        return from_images(filled, location)

    def populate(self, filled: FilledAssignment, location: str, ownership: Ownership) -> None:
        """As `Runtime.populate`."""
        populate(self._root, filled, location, ownership)

    def take_over(self, filled: FilledAssignment, container: str) -> None:
        """End what it takes the place of, before its first start here."""
        if not self._written_unit(filled.id, container):
            self._foreign_containers.end(filled, container)

    def _written_unit(self, assignment: str, container: str) -> str:
        return unit if self._units.has(unit := self._owner.unit(assignment, container)) else ""

    def reload_units(self) -> None:
        """Let systemd read its units anew, where one of them changed, came or left."""
        self._units.reload_units()

    # --- what is there ---------------------------------------------------------------------------------

    def observe(self, assignment: str) -> Mapping[str, str]:
        """What runs, and what systemd is about to start again, each as it was declared when it was made. What
        only lies there is as nobody declared it."""
        found = [each for each in self._look() if each.assignment == assignment]
        lying = {each.container: "" for each in found if not each.runs}
        running = {each.container: self._identity(each) for each in found if each.runs}
        # After a rename of the machine the same services run the containers of another assignment.
        names = {each.name for each in self._running()}
        # Without its image systemd tries in vain, since only a pull fetches one.
        starting = {
            name: identity
            for name, identity in self._units.starting(assignment).items()
            if self._owner.unit(assignment, name) not in names and self._has_image(assignment, name)
        }
        if self._clashing is None:
            self._clashing = subnets.clashing_networks(self._declaration.hosts.values())
        if self._owner.unit(assignment) in self._clashing:
            return dict.fromkeys(lying | starting | running, "")  # all have to leave that network
        return lying | starting | running

    def overruled(self, assignment: str) -> str:
        """As podman and systemd tell (`manual_changes`)."""
        for each in self._look():
            if each.assignment == assignment and each.paused:
                return f"{each.name} was paused manually; to resume, run: podman unpause {each.name}"
        return self._units.overruled(assignment)

    def resume(self, assignment: str) -> None:
        """As `Runtime.resume`."""
        self._units.resume(assignment)

    def is_resumed(self, assignment: str, container: str) -> bool:
        """As `Runtime.is_resumed`."""
        return manual_changes.is_resumed(self._root, self._owner.service(assignment, container))

    def _has_image(self, assignment: str, container: str) -> bool:
        image = self._units.image_of(self._owner.unit(assignment, container))
        return image is None or is_here(image)

    def runs(self, assignment: str, container: str) -> bool:
        """As `Runtime.runs`."""
        return self._find(assignment, container) is not None

    def runs_on(self, filled: FilledAssignment, location: str) -> bool:
        """As `Runtime.runs_on`: by what the container itself sees, since something may have been mounted over
        the folder meanwhile."""
        for name, container in filled.containers.items():
            there = self._find(filled.id, name)
            for path, mount in container.spec.mounts.items():
                if there is not None and is_at_or_below(mount.location, location):
                    outside = self._root.stat(mount.location)
                    if outside is not None and os.path.samestat(
                        outside, Path(f"/proc/{there.pid}/root{path}").stat()
                    ):
                        return True
        return False

    def _look(self) -> tuple[PodmanContainer, ...]:
        if self._booting:
            # What starts between this look and the end of the pull would have an old unit and new files.
            self._booting = False
            await_starts(self._owner.name)
        if self._containers is None:
            self._containers = podman_state.containers(self._owner.mesh)
        return self._containers

    def _running(self) -> list[PodmanContainer]:
        return [each for each in self._look() if each.runs]

    def _forget(self) -> None:
        """Something was started or stopped, so that the next look is a new one."""
        self._containers = self._closer = self._nameless = self._ruleless = None
        self._units.forget()

    def _find(self, assignment: str, container: str) -> PodmanContainer | None:
        """The container, if it runs."""
        mine = (assignment, container)
        there = (each for each in self._running() if (each.assignment, each.container) == mine)
        return next(there, None)

    def _identity(self, running: PodmanContainer) -> str:
        reloaded = self._root.read_if_there(f"{_RELOADED}/{running.id}")
        return running.identity if reloaded is None else reloaded.decode()

    # --- doing -----------------------------------------------------------------------------------------

    def stop(self, assignment: str, container: str) -> None:
        """Stop its service, and take away what was not the service's."""
        there = [
            each for each in self._look() if (each.assignment, each.container) == (assignment, container)
        ]
        self._forget()
        unit = self._owner.service(assignment, container)
        manual_changes.record_own_stop(self._root, unit)
        stop_container(unit)
        for each in there:
            podman("rm", "--force", "--ignore", "--volumes", each.id)
            self._root.remove(f"{_RELOADED}/{each.id}")
            self._root.remove(f"{_IN_VAIN}/{each.id}")

    def awaits_job(self, filled: FilledAssignment, container: str) -> bool:
        """As `Runtime.awaits_job`."""
        jobs = first_jobs(filled, container)
        with suppress(ContainerError, OSError):
            if jobs:
                self._make_network(filled, container)
            return any(self._do_first(filled, job, patient=True) for job in jobs)
        return False

    def _make_network(self, filled: FilledAssignment, container: str) -> None:
        labels = [f"--{option}={value}" for option, value in self._owner.labels(filled.id)]
        if not filled.containers[container].spec.in_host_network:
            subnets.create_network(self._owner.unit(filled.id), labels, self._declaration.hosts.values())
            self._clashing = None

    def start(self, filled: FilledAssignment, container: str) -> None:
        """Start its service, which makes the container; systemd waits until it runs."""
        refuse_second_writer(filled, container, self._written_unit, self._declaration.root)
        self._make_network(filled, container)
        for job in first_jobs(filled, container):
            self._do_first(filled, job, patient=False)
        self._awaits_those_before(filled, filled.containers[container])
        self._begin("start", self._owner.service(filled.id, container))

    def restart(self, filled: FilledAssignment, container: str) -> None:
        """Restart its service, after a start that is under way. That runs its jobs at `init` again."""
        refuse_second_writer(filled, container, self._written_unit, self._declaration.root)
        unit = self._owner.service(filled.id, container)
        for job in first_jobs(filled, container):
            self._awaits_those_before(filled, filled.jobs[job].container)
        await_start(unit)
        self._begin("restart", unit)

    def _begin(self, verb: str, unit: str) -> None:
        self._forget()
        try:
            systemctl(verb, unit)
        except ContainerError:
            last = last_run(unit)
            raise ContainerError(last.why, last.reason) from None
        manual_changes.record_start(self._root, unit)

    def _do_first(self, filled: FilledAssignment, job: str, *, patient: bool) -> bool:
        """Run a job at `init`, once for all containers that are started now. Where `patient`, one that may
        soon be done is no failure, and returns True."""
        unit = job_unit(self._owner, filled.id, job)
        if unit not in self._first:
            self._first[unit] = None
            try:
                for each in started_before(filled, filled.jobs[job].container):
                    if (patient and self.awaits_job(filled, each)) or not self._comes_up(filled, each):
                        why = f"the init job {job} is waiting for {each}, which is not healthy yet"
                        raise JobPendingError(why, Reason.START_FAILED)
                run_first_job(self._root, job, unit, filled.digest, self._fresh)
            except ContainerError as failed:
                self._first[unit] = failed
            self._forget()
            if patient and isinstance(self._first[unit], JobPendingError):
                del self._first[unit]
                return True
        if (undone := self._first[unit]) is not None:
            raise undone
        return False

    def _comes_up(self, filled: FilledAssignment, container: str) -> bool:
        """Start a container that a job needs; whether it is healthy by now."""
        if (name := self._owner.unit(filled.id, container)) not in self._fresh:
            self.start(filled, container)
            self._fresh.add(name)
        return self._is_healthy(filled, container)

    def _awaits_those_before(self, filled: FilledAssignment, container: FilledContainer) -> None:
        """Wait for the health of those that it comes `after`, once in a pull however many need it. It starts
        all the same after a while: the other one's health may need it."""
        for each in started_before(filled, container):
            if filled.containers[each].spec.health:
                end = self._awaited.setdefault((filled.id, each), time.monotonic() + _COMES_UP)
                while not self._is_healthy(filled, each) and time.monotonic() < end:
                    time.sleep(2)

    def _is_healthy(self, filled: FilledAssignment, container: str) -> bool:
        self._forget()
        if self.health(filled, container).state is HealthState.HEALTHY:
            return True
        # By itself podman tries only twice a minute.
        run("podman", "healthcheck", "run", self._owner.unit(filled.id, container))
        return False

    def refresh(self, filled: FilledAssignment, container: str) -> None:
        """Mount anew each of its files that was written since it was made."""
        self.fetch_for_jobs(filled)  # a job's image may change alone, and the next boot needs it
        there = self._find(filled.id, container)
        if there is None:
            return
        try:
            outdated = mounts.stale_mounts(there.pid)
            for path, source in file_sources(filled.id, container, filled.containers[container]).items():
                if path in outdated:
                    mounts.remount_file(there.pid, self._root.path / source, path)
        except OSError:
            # One that has ended meanwhile gets its files when it starts again, and its own reason is told.
            if mounts.has_mounts(there.pid):
                raise
            self._forget()

    def reconnect(self, filled: FilledAssignment, container: str) -> str:
        """Load the networks of all containers anew, which starts their name server too: those that publish
        nothing have lost their way out as well. That cuts their connections, so it is not done again for one
        that it did not help."""
        there = self._find(filled.id, container)
        if there is None:
            return ""
        in_vain = f"{_IN_VAIN}/{there.id}"
        lost = self._lost(filled, there)
        if not lost and self._root.exists(in_vain):
            self._root.remove(in_vain)
        if not lost or self._root.exists(in_vain):
            return ""
        if not self._reconnected:
            self._reconnected = True
            # It fails for a container in the machine's own network, and goes on with the others.
            run("podman", "network", "reload", *(each.id for each in self._running()))
            self._forget()
            if not self._lost(filled, there):
                return lost
        self._root.write(in_vain, b"")
        return ""

    def _lost(self, filled: FilledAssignment, there: PodmanContainer) -> str:
        """What a container lacks of podman's network. A stranger at the name server's port would make podman
        fail halfway, and leave it with none."""
        clients = podman_state.nat_clients(self._inspected())
        if self._ruleless is None:
            self._ruleless = without_rules(clients.values())
        ruleless = clients.get(there.id) in self._ruleless and mounts.has_mounts(there.pid)
        if ruleless or self._blocked(filled.containers[there.container].spec, there):
            return "podman's rules in the firewall"
        silent = self._without_names().get(filled.id) is DnsFailure.SILENT
        return "podman's name server" if silent and podman_state.has_name_server() else ""

    def _blocked(self, spec: ContainerSpec, there: PodmanContainer) -> list[Address]:
        ports = forwarded_ports(spec, self._declaration.address)
        replies = probe_ports(ports)
        self._published |= replies
        # podman takes the rules of a container that has just ended away before it gives up its ports.
        if all(each is Reply.OPEN for each in replies.values()) or not mounts.has_mounts(there.pid):
            return []
        with self._looking:
            address = self._address(spec, 0, there)
        return blocked_ports(replies, ports, address)

    def reload(self, filled: FilledAssignment, container: str, how: Json) -> None:
        """Show it its new files, tell its program, and keep that it runs as declared now."""
        self.refresh(filled, container)
        there = self._find(filled.id, container)
        if there is None:
            raise ContainerError("the container is not running")
        if "signal" in how:
            podman("kill", f"--signal={how['signal']}", there.id)
        else:
            done = run("podman", "exec", there.id, *map(str, how["command"]))
            if done.returncode:
                raise ContainerError(f"the reload command exited with status {done.returncode}")
        self._root.write(f"{_RELOADED}/{there.id}", filled.containers[container].identity.encode())

    # --- health ----------------------------------------------------------------------------------------

    def health(self, filled: FilledAssignment, container: str) -> Health:
        """One look: by the check that its module names, then at the ports that it publishes."""
        unit = self._owner.service(filled.id, container)
        spec = filled.containers[container].spec
        # Whoever comes first looks for all.
        with self._looking:
            there = self._find(filled.id, container)
            restarts = self._units.restarts(unit)
            runs = [
                job
                for job in first_jobs(filled, container)
                if self._units.is_at_work(job_unit(self._owner, filled.id, job))
            ]
        if there is None:
            return (
                Health(HealthState.STARTING, job_running_message(runs[0]), Reason.AWAITS_JOB)
                if runs
                else last_run(unit)
            )
        up = int(time.time()) - there.since
        before = last_run_seconds(unit) if restarts and SETTLED <= up < health_timeout(spec) else None
        if before is not None and up > 2 * before:
            restarts = 0  # it has long outlived its last try: what ended it is mended
        health = self._own_health(spec, there, up, restarts)
        if health.works:
            dead = ", ".join(f"{address}:{port}" for address, port in self._blocked(spec, there))
            why = f"traffic to {dead} does not reach the container"
            return Health(HealthState.UNHEALTHY, why, Reason.PORT_BLOCKED) if dead else health
        if restarts and up < SETTLED:
            return last_run(unit)  # it keeps ending, and this look fell between two ends
        if up >= health_timeout(spec) or there.tried == HealthState.UNHEALTHY:
            return replace(health, reason=Reason.UNHEALTHY)
        return replace(health, lines=last_run(unit).lines) if restarts else health

    def _own_health(self, spec: ContainerSpec, there: PodmanContainer, up: int, restarts: int) -> Health:
        check = check_of(spec)
        if isinstance(check, HttpCheck | TcpCheck):
            with self._looking:
                address = self._address(spec, check.port, there)
            how = (check.path, check.https) if isinstance(check, HttpCheck) else ()
            self._answered.append(ProbeResult(address, check.port, *how))
            return probe(check, address)
        if there.tried:
            why = "the health check is failing" if there.tried == HealthState.UNHEALTHY else ""
            return Health(HealthState(there.tried), why)
        return health_from_uptime(up, restarts, health_timeout(spec))

    def failed_jobs(self, filled: FilledAssignment) -> Mapping[str, str]:
        """As their last ends were kept; one that comes before a container fails that one's start too."""
        found = {}
        for name, job in filled.jobs.items():
            unit, at = job_unit(self._owner, filled.id, name), job.spec.schedule
            timer, how = f"{unit.removesuffix('.service')}.timer", failure_result(self._root, unit)
            if self._units.is_broken(timer):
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

    def keep_trying(self, filled: FilledAssignment) -> None:
        """As `Runtime.keep_trying`; each try runs the jobs that come first."""
        for name in filled.containers:
            self._units.keep_trying(self._owner.service(filled.id, name))

    def catch_up(self, filled: FilledAssignment) -> None:
        """As `Runtime.catch_up`."""
        for name, job in filled.jobs.items():
            self._units.catch_up(job_unit(self._owner, filled.id, name), job.spec.schedule)

    def remarks(self, filled: FilledAssignment) -> Iterator[str]:
        """What a person did to its units, and a check that podman does not make."""
        yield from self._units.edited(filled.id)
        for name, container in filled.containers.items():
            there = self._find(filled.id, name) if container.spec.health == "image" else None
            if there is not None and not self._inspected().get(there.id, ContainerDetails()).has_check:
                yield (
                    f"{name} has no health check, because its image has no HEALTHCHECK or is in OCI format, "
                    "where podman ignores it; define a check under `health` in the module"
                )

    def obstacles(self, running: Collection[FilledAssignment]) -> Iterator[Condition]:
        """Names that are not found, a firewall before public ports or before the containers' way out, and
        a second writer of data. Of other ports their consumers tell."""
        node = self._declaration.node
        nameless = sorted(self._without_names().keys() & {each.id for each in running})
        if nameless:
            server, why = self._lookups()[nameless[0]].server, self._without_names()[nameless[0]]
            message = (
                f"has containers that cannot resolve names, such as those of {nameless[0]}: {server}:53 {why}"
            )
            yield Condition(node, Reason.NAMES_UNRESOLVED, message)
        specs = [(each.id, one.spec) for each in running for one in each.containers.values()]
        bridged = [(id_, spec) for id_, spec in specs if not spec.in_host_network]
        public = sorted({id_ for id_, spec in bridged for port in spec.publish if port.reach == "public"})
        self._public, self._bridged = bool(public), bool(bridged)
        yield from firewall_drops(node, public) if bridged else ()
        yield from second_writers(running, self._declaration.root, self._written_unit)

    def last_lines(self, filled: FilledAssignment, job: str) -> tuple[str, ...]:
        """As the journal has them."""
        return last_lines(job_unit(self._owner, filled.id, job))

    def snapshot(self) -> PodmanSnapshot:
        """As `Runtime.snapshot`."""
        clients = podman_state.nat_clients(self._inspected())
        return PodmanSnapshot(
            mesh=self._owner.mesh,
            name=self._owner.name,
            containers=self._look(),
            units=self._units.known,
            answered=tuple(self._answered),
            published=tuple(PortProbe(*at, reply) for at, reply in sorted(self._published.items())),
            lookups=tuple(self._lookups().values()),
            public=self._public,
            bridged=self._bridged,
            job_images=tuple(sorted(self._job_images)),
            translated=tuple(clients[id_] for id_ in clients if not self._root.exists(f"{_IN_VAIN}/{id_}")),
        )

    def _address(self, spec: ContainerSpec, port: int, there: PodmanContainer) -> str:
        own = self._inspected().get(there.id, ContainerDetails()).address
        return listening_address(spec, port, own, self._declaration.address)

    def _inspected(self) -> Mapping[str, ContainerDetails]:
        if self._closer is None:
            self._closer = podman_state.inspect_containers(self._running())
        return self._closer

    def _lookups(self) -> dict[str, Lookup]:
        return podman_state.lookups(self._running(), self._inspected())

    def _without_names(self) -> Mapping[str, DnsFailure]:
        """By assignment, why its containers find none."""
        if self._nameless is None:
            lookups = self._lookups()
            found = failed_lookups(lookups.values())
            self._nameless = {id_: found[each] for id_, each in lookups.items() if each in found}
        return self._nameless


def with_quadlet(root: RootDir, declaration: Declaration, values: Values) -> Runtime:
    """The runtime `quadlet`."""
    return PodmanRuntime(root, declaration, values, quadlet)


def with_services(root: RootDir, declaration: Declaration, values: Values) -> Runtime:
    """The runtime `podman`: services that run podman themselves."""
    return PodmanRuntime(root, declaration, values, systemd)
