"""What stands behind the mounts of a project. It is decided once for each source, by all who mount it: a
folder that one service writes is no configuration for another."""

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
    """Something that the service `part` has mounted at `target`: the compose file's `value` below `key`, what
    it calls the source, and what stands behind that. `same` is equal for all mounts of one source."""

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
        """What the lists call it."""
        return f"{self.part}.{self.key}"

    @property
    def is_written(self) -> bool:
        """Whether it is kept, and the service may write there."""
        return self.source.kind in _KEPT and not self.read_only

    def holds(self, other: ServiceMount) -> bool:
        """Whether the source of the other lies inside this one's."""
        return self.same != other.same and PurePosixPath(self.same) in PurePosixPath(other.same).parents[:-1]

    def shows(self, other: ServiceMount) -> bool:
        """Whether the container would have the other's source at its target by this mount alone."""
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
    """The volumes and devices of all services."""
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
    """Whether it is the project's own folder or one above, in which all of its configuration lies."""
    return mount.same.startswith("/") and project.folder.resolve().is_relative_to(mount.same)


def _own(part: str, value: ComposeValue, *, runs: bool) -> Iterator[ServiceMount]:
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
    """What is kept for one is kept for all."""
    if mount.source.kind not in ("folder", "missing", "volume", *_KEPT):
        return mount.source
    kept = (
        each for ro in (False, True) for each in same if each.read_only is ro and each.source.kind in _KEPT
    )
    if first := next(kept, None):
        return first.source
    # Who says `ro` for one service and not for another means that one to write.
    writers, readers = ({each.part for each in same if each.read_only is ro} for ro in (False, True))
    if mount.source.kind == "folder" and readers and writers - readers:
        return MountSource("directory", mount.source.path)
    return mount.source


def _around(project: Project, mount: ServiceMount, mounts: MountIndex) -> MountSource | None:
    """A folder around a person's own is that person's too: a node sets a directory's owner, and a purge
    removes all that is in it."""
    is_outside = not Path(mount.same).is_relative_to(project.folder.resolve())
    inner = (each.same.removeprefix(mount.same) for each in mounts.inside(mount))
    is_around = any(words(each) & LISTS["shared"] for each in inner)
    is_persons = mount.source.kind == "directory" and is_outside and is_around
    if not is_persons or is_project_folder(project, mount):
        return None
    return MountSource("access", mount.same if _is_known(mount.same) else "")


def _is_known(path: str) -> bool:
    """Whether a path says where it is without the shell that ran compose."""
    return UNSET not in path and not path.startswith("~")


def _beside(mount: ServiceMount, written: MountIndex) -> MountSource:
    """No copy is made of what lies inside or around a folder that is written."""
    source = mount.source
    # Where the folder's own mount has it at the same place, it comes along with that.
    outer = (each for each in written.around(mount) if not each.shows(mount))
    if source.kind not in ("folder", "file") or not (written.inside(mount) or any(outer)):
        return source
    return (
        MountSource("directory", source.path)
        if source.kind == "folder"
        else MountSource("access", mount.same)
    )
