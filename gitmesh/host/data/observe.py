"""Collect the facts about directories that `core.data.admission` needs. Nothing here writes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.admission import missed_move
from gitmesh.core.data.admission_types import (
    AcceptData,
    ExpectedDirectory,
    FormerWriter,
    ObservedDirectory,
    ObservedFolder,
    ReadFailure,
    StoredState,
)
from gitmesh.core.data.marker import AwaitedContent, FreshStart, Marker, OnMount
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.system_folders import is_system_folder
from gitmesh.fsops import PathEscapeError, RootDir
from gitmesh.host.data import store
from gitmesh.host.data.manual_copy import find_nested_copy, find_unfinished_copy
from gitmesh.host.fill.result import (
    FilledAssignment,
    FilledDeclaration,
    FilledDirectory,
    UnconfirmedStop,
)
from gitmesh.host.node.disks import is_same_folder, mount_of
from gitmesh.host.node.markers import (
    holds_anything,
    marker_in,
)
from gitmesh.host.node.state import ManagedDirectory, StateStore

_Fact = TypeVar("_Fact")


class DirectoryObserver(Struct, frozen=True):
    """Observes one assignment's directories. `in_use` tests whether a container runs on a location."""

    root: RootDir
    filled: FilledAssignment
    in_use: Callable[[str], bool]
    now: int
    starts_containers: bool

    def observe(
        self, name: str, applied: Mapping[str, ManagedDirectory]
    ) -> tuple[ExpectedDirectory, ObservedDirectory]:
        """Return the arguments for `admit`. Raises OSError if the node's own state is unreadable."""
        directory, expected = self.filled.directories[name], self._expected(name, applied)
        own, target = expected.marker, expected.location
        state = expected.stored[own.directory] if own else StoredState()
        moving = expected.source is not None or expected.applied_at != target
        folders = {target: self._folder(directory, target, own, thorough=moving)}
        for location, marker in _subdirectories(directory):
            own_disk = _attempt(self._is_on_other_disk, target, location)
            tracked = own_disk or expected.stored[marker.directory].content is not None
            folder = self._folder(replace(directory, subs=()), location, marker if tracked else None)
            folders[location] = replace(folder, own_disk=own_disk)
        sources = {expected.applied_at, state.wait.source}
        if not expected.remote or expected.applied_at is None:
            sources.add(expected.source)
        if moving or folders[target].marker is None:
            sources.add(expected.previous)  # otherwise leave the old disk alone: it may hang
        for source in filter(None, sources - {target}):
            own_disk = source in folders and folders[source].own_disk
            folders[source] = replace(self._folder(directory, source, own), own_disk=own_disk)
        writer = FormerWriter.STOPPED
        if directory.unstopped is not None:
            writer = FormerWriter.RUNNING if directory.unstopped.seen else FormerWriter.UNKNOWN
        return expected, ObservedDirectory(folders, writer, self.now)

    def initialised_folders(self) -> Iterator[AcceptData]:
        """Yield an update for each folder that started empty and now has content or a running container."""
        for each in self.filled.directories.values():
            folders = [(each.location, each.marker, each.subs)] if each.marker else []
            folders += [
                (at, marker, ())
                for at, marker in _subdirectories(each)
                if self._is_on_other_disk(each.location, at)
            ]
            for location, marker, subs in folders:
                is_new = isinstance(store.expected_in(self.root, store.state_folder(marker)), FreshStart)
                if is_new and (holds_anything(self.root, location, subs) or self.in_use(location)):
                    yield AcceptData(location, marker)

    def _expected(self, name: str, applied: Mapping[str, ManagedDirectory]) -> ExpectedDirectory:
        each = self.filled.directories[name]
        keys = (name, *(f"{name}/{sub}" for sub in each.subs))
        remote = each.moving is not None and each.moving.node != node_of(self.filled.id)
        min_moves = 0
        if each.marker and each.came and each.moved and not each.lost:
            # The source counted every move but this one, and unconfirmed moves may never have happened.
            min_moves = each.marker.moves - 1 - len(each.unconfirmed)
        return ExpectedDirectory(
            location=each.location,
            marker=each.marker,
            subs=each.subs,
            stored={marker.directory: store.load_state(self.root, marker) for marker in _markers(each)},
            siblings=frozenset(
                marker.directory for one in self.filled.directories.values() for marker in _markers(one)
            ),
            applied_at=applied[name].location if name in applied else None,
            created=frozenset(applied[key].location for key in keys if key in applied),
            new_location=remote and name not in applied and not self._is_applied(each.location),
            source=each.moving.location if each.moving else None,
            remote=remote,
            source_lost=each.lost,
            previous=each.left,
            moved=each.moved,
            min_moves=min_moves,
            needs_upgrade=each.earlier is not None,
            markers_optional=each.markers_optional,
        )

    def _folder(
        self, directory: FilledDirectory, location: str, own: Marker | None, thorough: bool = False
    ) -> ObservedFolder:
        """Observe a location. The costly facts are collected only if `thorough` or something is amiss."""
        root = self.root
        folder = ObservedFolder(
            exists=_attempt(root.exists, location),
            marker=_attempt(marker_in, root, location),
            has_content=_attempt(holds_anything, root, location, directory.subs),
            has_entries=_attempt(holds_anything, root, location),
            mount=_attempt(mount_of, Path(root.shown(location))),
            is_target=is_same_folder(root, location, directory.location),
            system_files=_attempt(holds_system_files, root, location),
        )
        if own is not None:
            state = store.state_folder(own)
            stored = store.expected_in(root, state)
            unfinished = _attempt(
                find_unfinished_copy, root, location, state, self.now, self.starts_containers
            )
            lacks_marker = folder.marker is None and not isinstance(stored, OnMount)
            thorough = thorough or lacks_marker or unfinished is not None
            nested = _attempt(find_nested_copy, root, location, own) if thorough else None
            folder = replace(folder, unfinished=unfinished, nested_copy=nested)
        return replace(folder, in_use=thorough and folder.exists is True and self.in_use(location))

    def _is_on_other_disk(self, parent: str, location: str) -> bool:
        above, found = self.root.stat(parent), self.root.stat(location)
        return above is not None and found is not None and above.st_dev != found.st_dev

    def _is_applied(self, location: str) -> bool:
        applied = StateStore(self.root).applied().assignments.values()
        return any(one.location == location for each in applied for one in each.directories.values())


def is_awaited(root: RootDir, directory: FilledDirectory) -> bool:
    """Return whether the directory's data is moving here and has not been accepted yet. Raises OSError."""
    if directory.marker is None or directory.moving is not None:
        return directory.moving is not None
    stored = store.expected_in(root, store.state_folder(directory.marker))
    return isinstance(stored, AwaitedContent) or (directory.moved and missed_move(stored, directory.marker))


def with_former_writers(
    root: RootDir, filled: FilledDeclaration, unstopped: Callable[[Collection[str]], UnconfirmedStop | None]
) -> FilledDeclaration:
    """Note on each awaited directory whether its service may still run on its former node.

    Reports are read only for awaited data, so running services never depend on reaching the git host.
    """
    assignments = {}
    for id_, assignment in filled.assignments.items():
        directories = dict(assignment.directories)
        for name, each in assignment.directories.items() if assignment.spec.ran_as else ():
            with suppress(OSError):  # reported when the directory is placed
                if is_awaited(root, each):
                    directories[name] = replace(each, unstopped=unstopped(assignment.spec.ran_as))
        assignments[id_] = replace(assignment, directories=directories)
    return replace(filled, assignments=assignments)


def holds_system_files(root: RootDir, location: str) -> bool:
    """Return whether a system folder has unmarked content. An empty one, like /mnt, may be a data disk."""
    return is_system_folder(location) and holds_anything(root, location) and marker_in(root, location) is None


def _subdirectories(directory: FilledDirectory) -> list[tuple[str, Marker]]:
    own = directory.marker
    return [(f"{directory.location}/{sub}", own.for_subdirectory(sub)) for sub in directory.subs if own]


def _markers(directory: FilledDirectory) -> list[Marker]:
    own = directory.marker
    return [own, *map(own.for_subdirectory, directory.subs)] if own else []


def _attempt(read: Callable[..., _Fact], *arguments: object) -> _Fact | ReadFailure:
    try:
        return read(*arguments)
    except (OSError, PathEscapeError) as error:
        return ReadFailure(error)
