"""Index a project's mounts, and classify each source once for all services that mount it.

For example, a folder that one service writes is not copied as configuration for another.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path, PurePosixPath
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.composefile.common.grouping import grouped
from gitmesh.composefile.common.value import UNSET, ComposeValue
from gitmesh.composefile.common.words import LISTS, words
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.read.long_forms import is_near
from gitmesh.composefile.read.mount_kinds import MountSource, source_in_use, source_of

_KEPT = ("directory", "access")


class ServiceMount(Struct, frozen=True):
    """A mount at `target` in a service, defined by `value` under the Compose `key`.

    `spelling` is the source as written. `source_id` is equal for all mounts of the same source.
    """

    part: str
    key: str
    value: ComposeValue
    target: str
    spelling: str
    source: MountSource
    read_only: bool = False
    same: str = ""

    @property
    def about(self) -> str:
        """The mount's key path in the ledger."""
        return f"{self.part}.{self.key}"

    @property
    def is_written(self) -> bool:
        """Whether the mount is persistent and writable."""
        return self.source.kind in _KEPT and not self.read_only

    def holds(self, other: ServiceMount) -> bool:
        """Return whether the source of `other` is inside this mount's source."""
        return self.same != other.same and PurePosixPath(self.same) in PurePosixPath(other.same).parents[:-1]

    def shows(self, other: ServiceMount) -> bool:
        """Return whether this mount alone already exposes the source of `other` at its target."""
        inside = other.same.removeprefix(self.same)
        return (
            self.part == other.part and self.holds(other) and other.target == self.target.rstrip("/") + inside
        )


class MountIndex:
    """A project's mounts, indexed by service, by source and by the folders above each source."""

    def __init__(self, mounts: Iterable[ServiceMount]) -> None:
        self._mounts = mounts = tuple(mounts)
        self.by_service: Final = grouped((each.part, each) for each in mounts)
        self.by_source: Final = grouped((each.same, each) for each in mounts)
        self._at = grouped((PurePosixPath(each.same), position) for position, each in enumerate(mounts))
        self._below = grouped(
            (parent, each) for each in mounts for parent in PurePosixPath(each.same).parents[:-1]
        )

    def __iter__(self) -> Iterator[ServiceMount]:
        return iter(self._mounts)

    def inside(self, mount: ServiceMount) -> Sequence[ServiceMount]:
        """Return the mounts whose source is inside the source of `mount`."""
        return self._below.get(PurePosixPath(mount.same), ())

    def around(self, mount: ServiceMount) -> list[ServiceMount]:
        """Return the mounts whose source contains the source of `mount`, in file order."""
        positions = (
            each for parent in PurePosixPath(mount.same).parents[:-1] for each in self._at.get(parent, ())
        )
        return [self._mounts[each] for each in sorted(positions)]


def mounts_of(project: Project) -> MountIndex:
    """Classify and index the volumes and devices of all services."""
    own = MountIndex(
        each for part, value in project.parts.items() for each in _own(part, value, runs=project.runs)
    )
    if project.runs:
        return own
    found = MountIndex(replace(each, source=_shared(each, own.by_source[each.same])) for each in own)
    written = MountIndex(each for each in found if each.is_written and not is_project_folder(project, each))
    return MountIndex(
        replace(each, source=_around(project, each, found) or _beside(each, written)) for each in found
    )


def is_project_folder(project: Project, mount: ServiceMount) -> bool:
    """Return whether the source is the project's folder or an ancestor, which holds all its configuration."""
    return mount.same.startswith("/") and project.folder.resolve().is_relative_to(mount.same)


def _own(part: str, value: ComposeValue, *, runs: bool) -> Iterator[ServiceMount]:
    """Yield a service's volumes and devices, classified without regard to other services."""
    for target, volume in value.under("volumes").items():
        kind, spelling = volume.text_at("type", default="volume"), volume.text_at("source")
        ro = volume.text_at("read_only") == "true"
        same = spelling.rstrip("/") or spelling or f"{part}:{target}"
        if runs:
            found = source_in_use(kind, spelling, target, read_only=ro)
        else:
            found = source_of(kind, spelling, target, near=is_near(volume), read_only=ro)
            if kind == "bind" and spelling and _is_known(spelling):
                same = os.path.realpath(spelling)
        yield ServiceMount(
            part=part,
            key="volumes",
            value=volume,
            target=target,
            spelling=spelling,
            source=found,
            read_only=ro,
            same=same,
        )
    for target, device in value.under("devices").items():
        path = device.map["source"].text
        yield ServiceMount(
            part=part,
            key="devices",
            value=device,
            target=target,
            spelling=path,
            source=MountSource("device", path if _is_known(path) else ""),
            same=path,
        )


def _shared(mount: ServiceMount, same: Sequence[ServiceMount]) -> MountSource:
    """Return the mount's source, made persistent if any mount of the `same` source is."""
    if mount.source.kind not in ("folder", "missing", "volume", *_KEPT):
        return mount.source
    kept = (
        each for ro in (False, True) for each in same if each.read_only is ro and each.source.kind in _KEPT
    )
    if first := next(kept, None):
        return first.source
    # If only some services mount it `ro`, the others are meant to write.
    writers, readers = ({each.part for each in same if each.read_only is ro} for ro in (False, True))
    if mount.source.kind == "folder" and readers and writers - readers:
        return MountSource("directory", mount.source.path)
    return mount.source


def _around(project: Project, mount: ServiceMount, mounts: MountIndex) -> MountSource | None:
    """Return an `access` source if the mount contains a personal folder, otherwise None.

    As a managed directory, its owner would be changed and a purge would delete its contents.
    """
    is_outside = not Path(mount.same).is_relative_to(project.folder.resolve())
    inner = (each.same.removeprefix(mount.same) for each in mounts.inside(mount))
    is_around = any(words(each) & LISTS["shared"] for each in inner)
    is_persons = mount.source.kind == "directory" and is_outside and is_around
    if not is_persons or is_project_folder(project, mount):
        return None
    return MountSource("access", mount.same if _is_known(mount.same) else "")


def _is_known(path: str) -> bool:
    """Return whether `path` is independent of the shell that ran Compose."""
    return UNSET not in path and not path.startswith("~")


def _beside(mount: ServiceMount, written: MountIndex) -> MountSource:
    """Return the mount's source, changed from a copy to a mount if it overlaps a `written` folder."""
    source = mount.source
    # An outer mount that exposes the source at the same path already includes it.
    outer = (each for each in written.around(mount) if not each.shows(mount))
    if source.kind not in ("folder", "file") or not (written.inside(mount) or any(outer)):
        return source
    return (
        MountSource("directory", source.path)
        if source.kind == "folder"
        else MountSource("access", mount.same)
    )
