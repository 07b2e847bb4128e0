"""Samples the health of podman containers and their published ports."""

from __future__ import annotations

import time
from contextlib import suppress
from threading import Lock

from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import ContainerSpec, Declaration, SiteSpec
from gitmesh.core.model.front_page import QUICK_PAGE_SECONDS, PageResponse
from gitmesh.core.model.health import (
    SETTLE_SECONDS,
    Health,
    HealthState,
    HttpCheck,
    TcpCheck,
    health_check_of,
    health_from_uptime,
    health_timeout,
)
from gitmesh.core.model.health_hosts import host_at_local_edge
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.port_probe import Address, Reply, probe_ports
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes.container_probe import listening_address, probe, probe_site
from gitmesh.host.runtimes.last_run import current_output, last_run, last_run_seconds
from gitmesh.host.runtimes.podman import mounts
from gitmesh.host.runtimes.podman.container_cache import ContainerCache
from gitmesh.host.runtimes.podman.init_job_runner import job_running_message
from gitmesh.host.runtimes.podman.installed_units import InstalledUnits
from gitmesh.host.runtimes.podman.port_forwarding import blocked_ports, forwarded_ports
from gitmesh.host.runtimes.podman.state import ContainerDetails, PodmanContainer, ProbeTarget
from gitmesh.host.runtimes.units import MeshOwner, init_jobs_before, job_service_name


class HealthProber:
    """Probes containers from several threads. `probed` and `published` let the next pull repeat that."""

    def __init__(
        self, declaration: Declaration, owner: MeshOwner, units: InstalledUnits, containers: ContainerCache
    ) -> None:
        self._declaration = declaration
        self._owner = owner
        self._units = units
        self._containers = containers
        self._state_lock = Lock()
        self.probed: list[ProbeTarget] = []
        self.published: dict[Address, Reply] = {}

    def health(self, filled: FilledAssignment, container: str) -> Health:
        """Run the module's health check once, then probe the container's published ports."""
        unit = self._owner.service(filled.id, container)
        spec = filled.containers[container].spec
        # The first thread fills the cache for all others.
        with self._state_lock:
            instance = self._containers.find_running(filled.id, container)
            restarts = self._units.restarts(unit)
            runs = [
                job
                for job in init_jobs_before(filled, container)
                if self._units.is_activating(job_service_name(self._owner, filled.id, job))
            ]
        if instance is None:
            return (
                Health(HealthState.STARTING, job_running_message(runs[0]), Reason.AWAITS_JOB)
                if runs
                else last_run(unit)
            )
        uptime = int(time.time()) - instance.since
        before = (
            last_run_seconds(unit) if restarts and SETTLE_SECONDS <= uptime < health_timeout(spec) else None
        )
        if before is not None and uptime > 2 * before:
            restarts = 0  # it has run much longer than last time, so the cause of the crash is fixed
        health = self._run_health_check(filled, container, instance, uptime, restarts)
        if health.works:
            dead = ", ".join(f"{address}:{port}" for address, port in self.blocked_ports(spec, instance))
            why = f"traffic to {dead} does not reach the container"
            return Health(HealthState.UNHEALTHY, why, Reason.PORT_BLOCKED) if dead else health
        if restarts and uptime < SETTLE_SECONDS:
            return last_run(unit)  # a crash loop, observed between two exits
        if uptime >= health_timeout(spec) or instance.tried == HealthState.UNHEALTHY:
            # Its latest lines are mostly requests, so they get no summary, which alerts would quote.
            with suppress(ContainerError):
                health = replace(health, run=current_output(unit).run)
            return replace(health, reason=Reason.UNHEALTHY)
        return health.quoting(last_run(unit).output) if restarts else health

    def _run_health_check(
        self, filled: FilledAssignment, container: str, instance: PodmanContainer, uptime: int, restarts: int
    ) -> Health:
        """Return health from a port probe (kept for the snapshot), podman's last check, or uptime."""
        spec = filled.containers[container].spec
        check = health_check_of(spec)
        if isinstance(check, HttpCheck):
            host = filled.spec.health_hosts.get(container) or host_at_local_edge(self._declaration, spec)
            check = replace(check, host=host)
        if isinstance(check, HttpCheck | TcpCheck):
            with self._state_lock:
                address = self._probe_address(spec, check.port, instance)
            how = (check.path, check.https, check.host) if isinstance(check, HttpCheck) else ()
            self.probed.append(ProbeTarget(address, check.port, *how))
            return probe(check, address)
        if instance.tried:
            why = "the health check is failing" if instance.tried == HealthState.UNHEALTHY else ""
            return Health(HealthState(instance.tried), why)
        return health_from_uptime(uptime, restarts, health_timeout(spec))

    def request_site(self, filled: FilledAssignment, site: SiteSpec, limit: float) -> PageResponse | None:
        """Request the front page once. The next glance repeats a request that was quick."""
        with self._state_lock:
            if (instance := self._containers.find_running(filled.id, site.container)) is None:
                return PageResponse(problem="its container is not running")
            spec = filled.containers[site.container].spec
            address = self._probe_address(spec, site.port, instance)
        page, check = HttpCheck(site.port, site.path, site.https, site.name), health_check_of(spec)
        is_checked = isinstance(check, HttpCheck) and check.port == site.port
        if isinstance(check, HttpCheck) and is_checked and not site.name:
            page = replace(page, https=check.https)
        response = probe_site(page, address, limit)
        if not (site.name or is_checked or (response and response.status)):
            return PageResponse()  # the port may speak gRPC or TLS, or be unused
        if response and response.status and limit <= QUICK_PAGE_SECONDS:
            self.probed.append(
                ProbeTarget(address, page.port, page.path, page.https, page.host, status=response.status)
            )
        return response

    def blocked_ports(self, spec: ContainerSpec, instance: PodmanContainer) -> list[Address]:
        """Probe the container's published ports, and return those whose traffic does not reach it."""
        ports = forwarded_ports(spec, self._declaration.address)
        replies = probe_ports(ports)
        self.published |= replies
        # When a container exits, podman removes its rules before releasing its ports.
        if all(each is Reply.OPEN for each in replies.values()) or not mounts.has_mounts(instance.pid):
            return []
        with self._state_lock:
            address = self._probe_address(spec, 0, instance)
        return blocked_ports(replies, ports, address)

    def _probe_address(self, spec: ContainerSpec, port: int, instance: PodmanContainer) -> str:
        """Return the address at which to probe the container's `port`."""
        own = self._containers.details().get(instance.id, ContainerDetails()).address
        return listening_address(spec, port, own, self._declaration.address)
