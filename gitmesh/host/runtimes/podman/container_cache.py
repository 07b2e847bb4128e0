"""Caches podman's description of the mesh's containers during one pull."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.host.node.programs import await_starts
from gitmesh.host.runtimes.podman import state as podman_state
from gitmesh.host.runtimes.podman.state import ContainerDetails, PodmanContainer
from gitmesh.host.runtimes.units import MeshOwner


class ContainerCache:
    """The mesh's containers. Call `clear` after one starts or stops."""

    def __init__(self, owner: MeshOwner, *, booting: bool) -> None:
        self._owner = owner
        self._booting = booting
        self._containers: tuple[PodmanContainer, ...] | None = None
        self._cached_details: Mapping[str, ContainerDetails] | None = None

    def clear(self) -> None:
        self._containers = self._cached_details = None

    def listed(self) -> tuple[PodmanContainer, ...]:
        """Return the mesh's containers, cached. After a boot, first wait for starts in progress."""
        if self._booting:
            # A container that starts between this listing and the end of the pull would mix an old unit with
            # new files.
            self._booting = False
            await_starts(self._owner.name)
        if self._containers is None:
            self._containers = podman_state.list_containers(self._owner.mesh)
        return self._containers

    def running(self) -> list[PodmanContainer]:
        return [each for each in self.listed() if each.runs]

    def find_running(self, assignment: str, container: str) -> PodmanContainer | None:
        own_key = (assignment, container)
        instance = (each for each in self.running() if (each.assignment, each.container) == own_key)
        return next(instance, None)

    def details(self) -> Mapping[str, ContainerDetails]:
        if self._cached_details is None:
            self._cached_details = podman_state.inspect_containers(self.running())
        return self._cached_details
