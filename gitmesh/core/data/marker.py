"""Markers, which identify the data in a directory, and what a node expects to find there (G8).

Copies and backups include the marker. An empty mount point has none, and the wrong disk has a different one.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import astuple, replace

from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.partial_struct import PartialStruct


class Marker(PartialStruct, frozen=True):
    """The identity of a directory's data. All copies of one generation compare equal.

    The field names are stored on disk.
    """

    NOT_COMPARED = ("arrived", "moves")

    mesh: str
    as_: str
    directory: str
    """The requirement's first name, which survives renames."""
    begun: int = 0
    """The generation: how often a commit has requested a fresh start."""
    arrived: int = 0
    """When the data last arrived, in seconds. It always increases, so a copy left behind has less."""
    moves: int = 0
    """The number of confirmed moves between nodes."""

    def is_identical(self, other: Marker | None) -> bool:
        """Compare all fields, as the boot guard does."""
        return other is not None and astuple(self) == astuple(other)

    def has_same_owner(self, other: Marker) -> bool:
        return (self.mesh, self.as_) == (other.mesh, other.as_)

    def for_subdirectory(self, sub: str) -> Marker:
        return replace(self, directory=f"{self.directory}/{sub}")


def marker_of(mesh: str, spec: AssignmentSpec, name: str) -> Marker | None:
    """Return the marker of directory `name`, or None for the vault's store, which detects loss itself."""
    directory = spec.directories[name]
    if any(
        each.adapter == "vault" and each.location == directory.location for each in spec.provides.values()
    ):
        return None
    moves = 0 if directory.came is None else directory.came.moves
    return Marker(mesh, spec.as_, directory.was or name, directory.begun, moves=moves)


class AwaitedContent(Struct, frozen=True):
    """Generation `begun` must be copied here. `left` is the `arrived` of a known outdated copy."""

    begun: int = 0
    left: int | None = None


class FreshStart(Struct, frozen=True):
    """The directory started empty. It gets a marker once its service works."""


class OnMount(Struct, frozen=True):
    """The node cannot write a marker, as on some network disks, so it checks the mount point instead."""

    at: str


ExpectedContent = Marker | AwaitedContent | FreshStart | OnMount | None
"""What a node expects in a directory. None means that the node has never had the directory."""
