"""Queries podman and systemd for the mesh's state.

One query of each serves a whole pull. The next pull compares the result to detect changes
(`host.pull.glance`).
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from gitmesh.host.node.firewall import blocking_rules
from gitmesh.host.node.port_probe import PortProbe, ports_unchanged
from gitmesh.host.node.programs import podman, run, systemctl
from gitmesh.host.runtimes.nat_rules import NatClient, clients_without_rules, lacks_guard_rules, receives_ipv6
from gitmesh.host.runtimes.podman.dns import Lookup, failed_lookups

if TYPE_CHECKING:
    from gitmesh.core.model.mesh import Json

MAX_PARALLEL_PROBES = 16
"""The number of concurrent probes, so that a hung container does not delay the others."""


class PodmanContainer(Struct, frozen=True):
    """A container as listed by `podman ps`."""

    id: str
    name: str
    assignment: str
    container: str
    identity: str
    runs: bool
    """False if the container exited or never started, for example after a power cut."""
    pid: int
    since: int
    """The start time in Unix seconds."""
    tried: str
    """The result of podman's health check: starting, healthy, unhealthy, or empty."""
    paused: bool = False


class UnitState(Struct, frozen=True):
    """The state of a systemd unit."""

    active: str
    """The ActiveState, such as active, activating, inactive or failed."""
    restarts: int
    """The number of automatic restarts."""
    masked: bool = False
    fragment: str = ""
    """The path of the unit file in effect."""
    drop_ins: tuple[str, ...] = ()
    """The drop-ins specific to this unit or to the mesh's units."""


class ContainerDetails(Struct, frozen=True):
    """Details from `podman inspect`. A container in the host network has no `address`."""

    address: str = ""
    gateway: str = ""
    has_check: bool = True
    publishes: bool = False


class ProbeTarget(Struct, frozen=True):
    """A port that a pull probed. `path` is empty for a TCP check, and a front page has a `status`."""

    address: str
    port: int
    path: str = ""
    https: bool = False
    host: str = ""
    status: int = 0


class PodmanSnapshot(Struct, frozen=True):
    """The state that a pull observed for the mesh with ID `mesh` and unit prefix `name`."""

    mesh: str
    name: str
    containers: tuple[PodmanContainer, ...]
    units: Mapping[str, UnitState]
    answered: tuple[ProbeTarget, ...]
    published: tuple[PortProbe, ...] = ()
    lookups: tuple[Lookup, ...] = ()
    public: bool = False
    """Whether a container has a public port, which the firewall allowed."""
    bridged: bool = False
    """Whether a container uses a podman network, whose outbound traffic the firewall allowed."""
    translated: tuple[NatClient, ...] = ()
    """The containers whose NAT rules were present."""
    job_images: tuple[str, ...] = ()
    """The images used only by jobs, which no container protects from pruning."""
    ipv6_pids: tuple[int, ...] = ()
    """The containers that must receive IPv6 connections."""

    def still(self) -> bool:
        """Return whether containers, units, network and health are unchanged. Raises `ContainerError`."""
        if list_containers(self.mesh) != self.containers or known_units(self.name) != self.units:
            return False
        if (
            not ports_unchanged(self.published)
            or failed_lookups(self.lookups)
            or clients_without_rules(self.translated)
            or not all(map(receives_ipv6, self.ipv6_pids))
            or lacks_guard_rules()
            or (self.job_images and run("podman", "image", "inspect", *self.job_images).returncode)
            or (self.bridged and any(self.public or each.blocks_outbound for each in blocking_rules()))
        ):
            return False
        if not self.answered:
            return True
        # Lazy, because a node without port checks does not need these modules.
        from concurrent.futures import ThreadPoolExecutor

        from gitmesh.core.model.front_page import QUICK_PAGE_SECONDS, PageResponse
        from gitmesh.core.model.health import HttpCheck, TcpCheck
        from gitmesh.host.runtimes.container_probe import probe, probe_site

        def still_responds(target: ProbeTarget) -> bool:
            check = HttpCheck(target.port, target.path, target.https, target.host)
            if target.status:
                return probe_site(check, target.address, QUICK_PAGE_SECONDS) == PageResponse(target.status)
            return probe(check if target.path else TcpCheck(target.port), target.address).works

        with ThreadPoolExecutor(MAX_PARALLEL_PROBES) as pool:
            return all(pool.map(still_responds, self.answered))


def list_containers(mesh: str) -> tuple[PodmanContainer, ...]:
    """Return the containers that carry the mesh's label. Raises `ContainerError`."""
    output = podman("ps", "--all", f"--filter=label=gitmesh.mesh={mesh}", "--format=json")
    return tuple(
        _parse_container(each) for each in json.loads(output or "[]") if "gitmesh.container" in each["Labels"]
    )


def _parse_container(entry: Mapping[str, Json]) -> PodmanContainer:
    labels = entry["Labels"]
    tried = re.search(r"\((starting|healthy|unhealthy)\)", entry["Status"])
    return PodmanContainer(
        id=entry["Id"],
        name=entry["Names"][0],
        assignment=labels.get("gitmesh.assignment", ""),
        container=labels["gitmesh.container"],
        identity=labels.get("gitmesh.identity", ""),
        # podman still reports "running" if its monitor was killed with the container.
        runs=entry["State"] == "running" and Path(f"/proc/{entry['Pid']}").exists(),
        pid=entry["Pid"],
        since=entry["StartedAt"],
        tried="" if tried is None else tried[1],
        paused=entry["State"] == "paused",
    )


def known_units(name: str) -> dict[str, UnitState]:
    """Return the state of each unit prefixed with the mesh's `name`. Raises `ContainerError`."""
    output = systemctl(
        "show",
        "--all",
        "--property=Id,ActiveState,NRestarts,Job,LoadState,FragmentPath,DropInPaths",
        f"{name}.*",
    )
    found = {}
    for block in output.strip().split("\n\n"):
        fields = dict(line.partition("=")[::2] for line in block.splitlines())
        if "Id" in fields:
            # Between restarts, a service is inactive while it waits for its network service.
            queued = fields.get("Job") and fields.get("ActiveState") == "inactive"
            active = "activating" if queued else fields.get("ActiveState", "")
            drop_ins = tuple(each for each in fields.get("DropInPaths", "").split() if f"/{name}." in each)
            masked, restarts = fields.get("LoadState") == "masked", int(fields.get("NRestarts") or 0)
            found[fields["Id"]] = UnitState(
                active, restarts, masked, fields.get("FragmentPath", ""), drop_ins
            )
    return found


def inspect_containers(containers: Iterable[PodmanContainer]) -> dict[str, ContainerDetails]:
    """Return the details of each container, by podman ID. Raises `ContainerError`."""
    ids = [each.id for each in containers]
    if not ids:
        return {}
    found = {}
    # podman fails if a container has just exited, but still prints the others.
    for each in json.loads(run("podman", "container", "inspect", *ids).stdout or "[]"):
        networks = (each["NetworkSettings"].get("Networks") or {}).values()
        address, gateway = next(
            ((one["IPAddress"], one["Gateway"]) for one in networks if one["IPAddress"]), ("", "")
        )
        publishes = any((each["NetworkSettings"].get("Ports") or {}).values())
        found[each["Id"]] = ContainerDetails(
            address, gateway, bool(each["Config"].get("Healthcheck")), publishes
        )
    return found


def nat_clients(details: Mapping[str, ContainerDetails]) -> dict[str, NatClient]:
    """Return the containers that need NAT rules, by podman ID."""
    return {id_: NatClient(each.address, each.publishes) for id_, each in details.items() if each.gateway}


def dns_lookups(
    running: Sequence[PodmanContainer], details: Mapping[str, ContainerDetails]
) -> dict[str, Lookup]:
    """Return one test query to podman's DNS server for each assignment that depends on it.

    Without that server, podman uses the host's resolver, which is enough for a single container.
    """
    found = {}
    for each in running:
        gateway = details.get(each.id, ContainerDetails()).gateway
        neighbours = sum(one.assignment == each.assignment for one in running) > 1
        if gateway and (neighbours or has_name_server()):
            found[each.assignment] = Lookup(each.pid, gateway, each.container)
    return found


@cache
def has_name_server() -> bool:
    """Return whether podman can find and use its DNS server, aardvark-dns."""
    places = ("/usr/local/libexec", "/usr/local/lib", "/usr/libexec", "/usr/lib")
    return any(Path(each, "podman/aardvark-dns").exists() for each in places) and _is_netavark()


def _is_netavark() -> bool:
    """Return whether podman uses netavark. An installation upgraded from version 3 keeps CNI."""
    chosen = Path("/var/lib/containers/storage/defaultNetworkBackend")
    return not chosen.exists() or chosen.read_text() != "cni"
