"""Measure the mesh's containers on this node, for `gitmesh top`."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.live_usage import ContainerUsage
from gitmesh.host.runtimes.podman.process_usage import KernelUsage
from gitmesh.host.runtimes.podman.restart_log import restart_counts
from gitmesh.host.runtimes.podman.state import PodmanContainer, UnitState, known_units, list_containers
from gitmesh.host.runtimes.slots import declared_name, slots_of
from gitmesh.host.runtimes.units import MeshOwner

_SAMPLE_SECONDS = 1.0
_NO_UNIT = UnitState("inactive", 0)


def container_usage(declaration: Declaration, slots: Mapping[str, Mapping[str, str]]) -> list[ContainerUsage]:
    """Return the running containers, and the declared ones that do not run. Raises `ContainerError`.

    `slots` has each assignment's serving slots, by container.
    """
    running = [each for each in list_containers(declaration.mesh) if each.runs or each.paused]
    units = known_units(declaration.name)
    restarts = restart_counts(units)
    absent = absent_containers(declaration, slots, running, units, restarts)
    found = [*measure_running(running, restarts), *absent]
    return sorted(found, key=lambda each: (each.assignment, each.container, each.slot or ""))


def measure_running(
    running: Sequence[PodmanContainer], restarts: Mapping[str, int]
) -> Iterator[ContainerUsage]:
    """Yield the usage of each container, with its CPU time during one second."""
    kernel, start = KernelUsage(), time.monotonic()
    before = [kernel.cpu_seconds(each.id, each.pid) for each in running]
    time.sleep(_SAMPLE_SECONDS if running else 0)
    kernel, elapsed = KernelUsage(), time.monotonic() - start
    after = [kernel.cpu_seconds(each.id, each.pid) for each in running]
    for each, earlier, later in zip(running, before, after, strict=True):
        memory, limit = kernel.memory_bytes(each.id, each.pid)
        yield replace(
            _unmeasured(each.assignment, each.container, "paused" if each.paused else "running"),
            cpu_percent=round(100 * max(0, later - earlier) / elapsed, 1),
            memory_bytes=memory,
            memory_limit_bytes=limit,
            restarts=restarts.get(each.name, 0),
            uptime_seconds=max(0, int(time.time()) - each.since),
        )


def absent_containers(
    declaration: Declaration,
    slots: Mapping[str, Mapping[str, str]],
    running: Sequence[PodmanContainer],
    units: Mapping[str, UnitState],
    restarts: Mapping[str, int],
) -> Iterator[ContainerUsage]:
    """Yield the declared containers that do not run, and any slot that is between two starts."""
    owner = MeshOwner(declaration.mesh, declaration.name)
    names = {each.name for each in running}
    served = {(module_of(each.assignment), declared_name(each.container)) for each in running}
    for id_, spec in declaration.assignments.items():
        for container in spec.containers:
            starting = [
                each
                for each in (container, *slots_of(container))
                if units.get(owner.service(id_, each), _NO_UNIT).active == "activating"
                and owner.unit(id_, each) not in names
            ]
            states = dict.fromkeys(starting, "starting")
            if not states and (module_of(id_), container) not in served:
                states[slots.get(id_, {}).get(container, container)] = "stopped" if spec.stopped else "down"
            for each, state in states.items():
                yield replace(_unmeasured(id_, each, state), restarts=restarts.get(owner.unit(id_, each), 0))


def _unmeasured(assignment: str, name: str, state: str) -> ContainerUsage:
    """Return the entry of a container or slot, without figures."""
    container = declared_name(name)
    slot = None if name == container else name[-1]
    return ContainerUsage(assignment=assignment, container=container, slot=slot, state=state)
