"""Detects unmanaged containers, so that gitmesh starts nothing on their data or ports.

They are never touched (G12) unless an operator allows a takeover on this node. The replacement then keeps
their data (E6).
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.adopt.inspect_output import MountPoint, RunningContainer, parse_inspect_output
from gitmesh.core.adopt.project_names import is_generic_project
from gitmesh.core.adopt.recognize import has_service_name, is_same_container, is_same_service
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.declaration import PublishSpec
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.paths import contains_any_path, is_at_or_below
from gitmesh.credentials.word_lists import WORD_LISTS
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.programs import ContainerError, podman, run, systemctl
from gitmesh.host.runtimes.podman.installed_units import remove_handed_over_units
from gitmesh.host.runtimes.podman.takeover import load_takeovers, save_takeovers

_DOCKER_SOCKET = Path("/run/docker.sock")
"""The socket, which exists if Docker's daemon is running or is socket-activated."""
_DOCKER_PID_FILE = Path("/run/docker.pid")


def list_local_containers(*, stopped: bool = False, wake: bool = True) -> tuple[RunningContainer, ...]:
    """Return the running containers of Docker and of the current user's podman.

    `stopped` includes stopped containers. Without `wake`, a stopped Docker daemon is not activated. Raises
    `ContainerError` if an engine cannot be queried.
    """
    found: list[RunningContainer] = []
    for engine in (podman, _docker) if (_DOCKER_SOCKET if wake else _DOCKER_PID_FILE).exists() else (podman,):
        found += _inspect_all(engine, stopped=stopped)
    return tuple(found)


def _inspect_all(engine: Callable[..., str], *, stopped: bool) -> Sequence[RunningContainer]:
    """Inspect an engine's containers, except those that are removed meanwhile, such as a finished job's."""
    listing = ("ps", "--quiet", "--no-trunc", *(["--all"] if stopped else []))
    ids = engine(*listing).split()
    while ids:
        try:
            return parse_inspect_output(json.loads(engine("container", "inspect", *ids)), stopped=stopped)
        except ContainerError:
            remaining = set(engine(*listing).split())
            if remaining.issuperset(ids):
                raise
            ids = [each for each in ids if each in remaining]
    return ()


def _docker(*arguments: str) -> str:
    """Run docker and return its output, which is empty if only a compatible socket exists."""
    return run("docker", *arguments).stdout


def second_writers(
    assignments: Iterable[FilledAssignment], default_root: str, unit_of: Callable[[str, str], str]
) -> Iterator[Condition]:
    """Yield a failure for each assignment whose data an unmanaged copy of its software also writes.

    This happens with `docker compose up` after a takeover. Only data outside `default_root` can have had
    another user. `unit_of` returns a container's unit, or "" before its first start, when the unmanaged
    container is the only writer.
    """
    placed = [
        each
        for each in assignments
        if any(not is_at_or_below(one.location, default_root) for one in each.directories.values())
    ]
    try:
        others = [each for each in list_local_containers(wake=False) if not each.is_managed] if placed else []
    except ContainerError:
        return  # an engine failure is not a failure of these assignments
    for filled in placed if others else ():
        units = {name: unit for name in filled.containers if (unit := unit_of(filled.id, name))}
        writers = [each for other in others if (each := _as_second_writer(filled, units, other))]
        if writers:
            shared = ", ".join(
                f"{each.location} with the {each.container.engine} container {each.container.name}"
                for each in writers
            )
            rest = _rest_of_project(filled, [each.container for each in writers], others)
            # Use one command: a restart while any of them runs would start on shared files again.
            ends = " && ".join((*map(_stop_writer_command, writers), *(_stop_command(each) for each in rest)))
            message = (
                f"shares {shared}, and two containers writing the same files corrupt them. If both ran, the "
                "other container's writes may be lost, so take a dump first if possible and check the data "
                "afterwards. Remove the other container from its compose file, and stop it only with this "
                f"command on the node: {ends} && gitmesh restart {filled.id}"
            )
            yield Condition(filled.id, Reason.APPLY_FAILED, message)


def refuse_second_writer(
    filled: FilledAssignment, container: str, unit_of: Callable[[str, str], str], default_root: str
) -> None:
    """Raise `ContainerError` if starting the container would put two writers on the same files.

    The error lists the conflicting containers of the whole assignment.
    """
    alone = replace(filled, containers={container: filled.containers[container]})
    if any(second_writers([alone], default_root, unit_of)):
        for each in second_writers([filled], default_root, unit_of):
            raise ContainerError(f"the service {each.message}", each.reason)


class _SecondWriter(Struct, frozen=True):
    """An unmanaged container that writes to the same `location` as the mesh's `unit`."""

    container: RunningContainer
    location: str
    unit: str


def _as_second_writer(
    filled: FilledAssignment, units: Mapping[str, str], other: RunningContainer
) -> _SecondWriter | None:
    """Return `other` as a second writer if it shares an image and a directory with one of `units`."""
    for name, unit in units.items():
        spec = filled.containers[name].spec
        if repository(spec.image) == repository(other.image):
            mounted = [each.location for each in spec.mounts.values() if not each.read_only]
            for location in _directories_written_by(filled, other):
                if contains_any_path(location, mounted):
                    return _SecondWriter(other, location, unit)
    return None


def _rest_of_project(
    filled: FilledAssignment, writers: Sequence[RunningContainer], others: Iterable[RunningContainer]
) -> list[RunningContainer]:
    """Return the writers' Compose siblings that run the assignment's images and so may hold its ports."""
    images = {repository(each.spec.image) for each in filled.containers.values()}
    projects = {each.project for each in writers if each.project}
    siblings = (each for each in others if each.project in projects and each not in writers)
    return [each for each in siblings if repository(each.image) in images]


def _stop_writer_command(writer: _SecondWriter) -> str:
    """Return a command that kills the writer if the mesh's unit is active, or else stops it cleanly.

    A second PostgreSQL that shuts down cleanly writes a checkpoint from which the first cannot start. The
    command tests the unit itself, because the reported status may be outdated.
    """
    hard, gentle = _stop_command(writer.container, hard=True), _stop_command(writer.container)
    return f"if systemctl is-active --quiet {shlex.quote(writer.unit)}; then {hard}; else {gentle}; fi"


def _stop_command(container: RunningContainer, *, hard: bool = False) -> str:
    """Return a shell command that stops the container permanently. `hard` kills it."""
    name = shlex.quote(container.name)
    if container.engine == "docker":
        return f"docker update --restart=no {name} && docker {'kill' if hard else 'stop'} {name}"
    return f"podman rm --force{' --time=0' * hard} {name}"


class ForeignContainers:
    """The running containers that lack the label of the mesh ID `mesh`, listed once per pull."""

    def __init__(self, root: RootDir, mesh: str) -> None:
        self._root = root
        self._mesh = mesh

    @cached_property
    def _running(self) -> list[RunningContainer]:
        """Return the running containers that do not belong to this mesh."""
        return [each for each in list_local_containers() if each.labels.get("gitmesh.mesh") != self._mesh]

    def check(self, filled: FilledAssignment, container: str) -> None:
        """Raise `ContainerError` if an unmanaged container conflicts and no takeover is allowed.

        It conflicts if it writes the assignment's data or holds the container's port, or if it is the
        imported Compose service and the container would start without its data.
        """
        for each in self._running:
            is_abandoned = self._precedes(filled, container, each) and _would_abandon_data(
                filled, container, each
            )
            if is_abandoned and each.id not in load_takeovers(self._root):
                raise ContainerError(
                    self._awaits_takeover_message(filled, container, each), Reason.AWAITS_TAKE_OVER
                )
        for each, resource in self._conflicts(filled, container):
            if each.id not in load_takeovers(self._root):
                is_clash = _is_port_clash(filled, container, each, resource)
                raise ContainerError(
                    f"the unmanaged {each.engine} container {each.name} uses {resource}; to replace that "
                    f"container, run: {self._full_takeover_command(filled, each)}",
                    Reason.PORT_TAKEN if is_clash else Reason.AWAITS_TAKE_OVER,
                )

    def _precedes(self, filled: FilledAssignment, container: str, foreign: RunningContainer) -> bool:
        """Return whether `foreign` is the Compose service from which the container was imported.

        A project with a generic name is imported under another one, so only its containers identify it.
        """
        images = {name: each.spec.image for name, each in filled.containers.items()}
        if is_same_service(foreign, module_of(filled.id), container, images[container]):
            return True
        if filled.spec.provides or not is_generic_project(foreign.project):
            return False
        project = [each for each in self._running if each.project == foreign.project]
        return is_same_container(foreign, container, images[container]) and _runs_only(project, images)

    def take_over(self, filled: FilledAssignment, container: str) -> None:
        """Permanently stop the containers that this container is allowed to replace, keeping their data.

        A container without data or ports is matched by image. An interruption may leave a stopped container
        behind. Its autostart is disabled first, and the next takeover removes it.
        """
        takeovers = load_takeovers(self._root)
        image = repository(filled.containers[container].spec.image)
        ended = {each.id for each, _ in self._conflicts(filled, container)}
        ended |= {each.id for each in self._running if repository(each.image) == image}
        ended &= takeovers.keys()
        ended |= takeovers.keys() - {each.id for each in self._running}
        for each in self._running:
            if each.id in ended:
                _stop_permanently(self._root, each)
        for id_ in sorted(ended):
            _remove_container(takeovers[id_], id_)
        self._running[:] = [each for each in self._running if each.id not in ended]
        save_takeovers(self._root, {id_: engine for id_, engine in takeovers.items() if id_ not in ended})

    def _awaits_takeover_message(
        self, filled: FilledAssignment, container: str, predecessor: RunningContainer
    ) -> str:
        """Explain how to replace `predecessor`, suggesting adoption unless all directories are shared."""
        ours, command = (
            {each.location for each in filled.directories.values()},
            self._full_takeover_command(filled, predecessor),
        )
        if ours and ours <= {
            one for each in self._running for one in _resources_used_by(filled, container, each)
        }:
            return (
                f"the {predecessor.engine} project {predecessor.project} is still running; to replace it, "
                f"run: {command}"
            )
        return (
            f"the {predecessor.engine} container {predecessor.name} runs the same software, "
            "and this service may start "
            "without its data; to keep the data, run in the mesh repository: gitmesh node adopt "
            f"{filled.id.partition('@')[2]}; if that is done or the data is not needed, run: {command}"
        )

    def _full_takeover_command(self, filled: FilledAssignment, first: RunningContainer) -> str:
        """Return the command that takes over `first`, its matching project peers and other predecessors."""
        images = {repository(each.spec.image) for each in filled.containers.values()}
        project = (each for each in self._running if first.project and each.project == first.project)
        rest = (
            each
            for each in project
            if repository(each.image) in images
            if any(has_service_name(each, name) for name in filled.containers)
        )
        conflicting = (
            each
            for name in filled.containers
            for each, resource in self._conflicts(filled, name)
            if not _is_port_clash(filled, name, each, resource)
        )
        named = {each.id for each in (first, *rest, *conflicting)}
        return takeover_command(each for each in self._running if each.id in named)

    def _conflicts(self, filled: FilledAssignment, container: str) -> Iterator[tuple[RunningContainer, str]]:
        """Yield each conflicting unmanaged container with the first directory or port that it uses."""
        for each in self._running:
            resource = next(_resources_used_by(filled, container, each), None)
            if resource is not None:
                yield each, resource


def _stop_permanently(root: RootDir, container: RunningContainer) -> None:
    """Stop a container and prevent it from starting at boot."""
    unit = container.labels.get("PODMAN_SYSTEMD_UNIT")
    if unit is not None and "gitmesh.left" in container.labels:
        remove_handed_over_units(root, unit.rsplit(".", 2)[0])
        return
    if unit is not None:
        # A generated unit, such as Quadlet's, must be masked; a unit file can only be disabled. Reload last,
        # because systemd forgets how to stop a unit once it reads the mask.
        if run("systemctl", "mask", "--no-reload", unit).returncode:
            systemctl("disable", unit)
        systemctl("stop", unit)
        systemctl("daemon-reload")
        return
    if container.engine == "docker":
        run("docker", "update", "--restart=no", container.id)
    result = run(container.engine, "stop", container.id)
    if result.returncode:
        raise ContainerError(f"the {container.engine} container {container.name} could not be stopped")


def _remove_container(engine: str, id_: str) -> None:
    """Remove a stopped container, unless it is a Docker container with an anonymous volume.

    Without the container, Compose cannot find that volume and `docker volume prune` deletes it. podman
    containers are always removed, because podman 4 cannot disable their start at boot.
    """
    if engine == "docker":
        volumes = run(
            engine, "container", "inspect", "--format={{range .Mounts}}{{.Name}} {{end}}", id_
        ).stdout
        is_needed = any(MountPoint("", each).is_anonymous for each in volumes.split())
        if is_needed and run(engine, "update", "--restart=no", id_).returncode == 0:
            return
    run(engine, "rm", id_)


def _runs_only(project: Sequence[RunningContainer], images: Mapping[str, str]) -> bool:
    """Return whether the project runs the application with these `images` by container, and no other.

    Unrelated projects often have the same stores, so those count only if there is nothing else.
    """
    running = [each for each in project if not _is_store(each.image)]
    if not running:
        return all(map(_is_store, images.values()))
    return all(any(is_same_container(each, *own) for own in images.items()) for each in running)


def _is_store(image: str) -> bool:
    return repository(image).rpartition("/")[2] in WORD_LISTS["stores"]


def _is_port_clash(
    filled: FilledAssignment, container: str, foreign: RunningContainer, resource: str
) -> bool:
    """Return whether `foreign` is unrelated software on the same port rather than a predecessor."""
    image = filled.containers[container].spec.image
    is_port = all(resource != each.location for each in filled.directories.values())
    return is_port and repository(foreign.image) != repository(image)


def _would_abandon_data(filled: FilledAssignment, container: str, foreign: RunningContainer) -> bool:
    """Return whether the data of the container's predecessor `foreign` would not be reused.

    An assignment without directories counts as having data if it has a credential at a provider.
    """
    spec = filled.containers[container].spec
    ours = {each.location for each in filled.directories.values()}
    # A directory that only another container mounts is compared with that container's predecessor.
    mounted = [each.location for each in spec.mounts.values() if not each.read_only]
    ours = {each for each in ours if contains_any_path(each, mounted)} or ours
    return (
        not ours <= set(_resources_used_by(filled, container, foreign)) if ours else bool(filled.spec.checks)
    )


def _directories_written_by(filled: FilledAssignment, foreign: RunningContainer) -> Iterator[str]:
    writable_sources = [Path(each.source).resolve() for each in foreign.mounts.values() if each.writable]
    for directory in filled.directories.values():
        if any(each.is_relative_to(Path(directory.location).resolve()) for each in writable_sources):
            yield directory.location


def _resources_used_by(filled: FilledAssignment, container: str, foreign: RunningContainer) -> Iterator[str]:
    """Yield the assignment's directories and the container's ports that `foreign` uses."""
    yield from _directories_written_by(filled, foreign)
    for port in filled.containers[container].spec.publish:
        if any(_ports_overlap(port, *each) for each in _published_ports(foreign)):
            yield f"port {port.port_text}"


def _published_ports(foreign: RunningContainer) -> Iterator[tuple[int, str, str]]:
    """Yield (port, protocol, address) for each port that `foreign` publishes."""
    for (_, protocol), published in foreign.ports.items():
        for each in published:
            yield each.port, protocol, each.address


def _ports_overlap(port: PublishSpec, number: int, protocol: str, address: str) -> bool:
    same = number in port.node_ports and protocol in port.protocol.split("+")
    return same and (not address or port.reach == "public" or address == port.address)


def takeover_command(containers: Iterable[RunningContainer]) -> str:
    """Return the command, to be run on the node, that allows the mesh to replace `containers`."""
    return " ".join(("gitmesh pull", *(f"--take-over {shlex.quote(each.name)}" for each in containers)))
