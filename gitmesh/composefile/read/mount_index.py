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

from gitmesh.composefile.common.grouping import group_by_key
from gitmesh.composefile.common.value import UNSET, ComposeValue
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.read.long_forms import was_relative
from gitmesh.composefile.read.mount_kinds import MountSource, classify_running_source, classify_source
from gitmesh.credentials.word_lists import WORD_LISTS
from gitmesh.credentials.words import words

_PERSISTENT = ("directory", "access")


class ServiceMount(Struct, frozen=True):
    """A mount at `target` in a service, defined by `value` under the Compose `key`.

    `spelling` is the source as written. `source_id` is equal for all mounts of the same source.
    """

    service: str
    key: str
    value: ComposeValue
    target: str
    spelling: str
    source: MountSource
    read_only: bool = False
    source_id: str = ""

    @property
    def about(self) -> str:
        """Return the mount's key path in the ledger."""
        return f"{self.service}.{self.key}"

    @property
    def is_written(self) -> bool:
        """Return whether the mount is persistent and writable."""
        return self.source.kind in _PERSISTENT and not self.read_only

    def contains(self, other: ServiceMount) -> bool:
        """Return whether the source of `other` is inside this mount's source."""
        return (
            self.source_id != other.source_id
            and PurePosixPath(self.source_id) in PurePosixPath(other.source_id).parents[:-1]
        )

    def covers(self, other: ServiceMount) -> bool:
        """Return whether this mount alone already exposes the source of `other` at its target."""
        inside = other.source_id.removeprefix(self.source_id)
        return (
            self.service == other.service
            and self.contains(other)
            and other.target == self.target.rstrip("/") + inside
        )


class MountIndex:
    """A project's mounts, indexed by service, by source and by the folders above each source."""

    def __init__(self, mounts: Iterable[ServiceMount]) -> None:
        self._mounts = mounts = tuple(mounts)
        self.by_service: Final = group_by_key((each.service, each) for each in mounts)
        self.by_source: Final = group_by_key((each.source_id, each) for each in mounts)
        self._at = group_by_key(
            (PurePosixPath(each.source_id), position) for position, each in enumerate(mounts)
        )
        self._below = group_by_key(
            (parent, each) for each in mounts for parent in PurePosixPath(each.source_id).parents[:-1]
        )

    def __iter__(self) -> Iterator[ServiceMount]:
        return iter(self._mounts)

    def inside(self, mount: ServiceMount) -> Sequence[ServiceMount]:
        """Return the mounts whose source is inside the source of `mount`."""
        return self._below.get(PurePosixPath(mount.source_id), ())

    def around(self, mount: ServiceMount) -> list[ServiceMount]:
        """Return the mounts whose source contains the source of `mount`, in file order."""
        positions = (
            each
            for parent in PurePosixPath(mount.source_id).parents[:-1]
            for each in self._at.get(parent, ())
        )
        return [self._mounts[each] for each in sorted(positions)]


def index_mounts(project: Project) -> MountIndex:
    """Classify and index the volumes and devices of all services."""
    own = MountIndex(
        each
        for service, value in project.services.items()
        for each in _service_mounts(service, value, is_running=project.is_running)
    )
    if project.is_running:
        return own
    found = MountIndex(
        replace(each, source=_shared_source(each, own.by_source[each.source_id])) for each in own
    )
    written = MountIndex(each for each in found if each.is_written and not is_project_folder(project, each))
    return MountIndex(
        replace(each, source=_personal_parent(project, each, found) or _uncopied_if_written(each, written))
        for each in found
    )


def is_project_folder(project: Project, mount: ServiceMount) -> bool:
    """Return whether the source is the project's folder or an ancestor, which holds all its configuration."""
    return mount.source_id.startswith("/") and project.folder.resolve().is_relative_to(mount.source_id)


def _service_mounts(service: str, value: ComposeValue, *, is_running: bool) -> Iterator[ServiceMount]:
    """Yield a service's volumes and devices, classified without regard to other services."""
    for target, volume in value.under("volumes").items():
        kind, spelling = volume.text_at("type", default="volume"), volume.text_at("source")
        ro = volume.text_at("read_only") == "true"
        same = spelling.rstrip("/") or spelling or f"{service}:{target}"
        if is_running:
            found = classify_running_source(kind, spelling, target, read_only=ro)
        else:
            found = classify_source(kind, spelling, target, relative=was_relative(volume), read_only=ro)
            if kind == "bind" and spelling and _is_resolvable(spelling):
                same = os.path.realpath(spelling)
        yield ServiceMount(
            service=service,
            key="volumes",
            value=volume,
            target=target,
            spelling=spelling,
            source=found,
            read_only=ro,
            source_id=same,
        )
    for target, device in value.under("devices").items():
        path = device.map["source"].text
        yield ServiceMount(
            service=service,
            key="devices",
            value=device,
            target=target,
            spelling=path,
            source=MountSource("device", path if _is_resolvable(path) else ""),
            source_id=path,
        )


def _shared_source(mount: ServiceMount, same: Sequence[ServiceMount]) -> MountSource:
    """Return the mount's source, made persistent if any mount of the `same` source is."""
    if mount.source.kind not in ("folder", "missing", "volume", *_PERSISTENT):
        return mount.source
    kept = (
        each
        for ro in (False, True)
        for each in same
        if each.read_only is ro and each.source.kind in _PERSISTENT
    )
    if first := next(kept, None):
        return first.source
    # If only some services mount it `ro`, the others are meant to write.
    writers, readers = ({each.service for each in same if each.read_only is ro} for ro in (False, True))
    if mount.source.kind == "folder" and readers and writers - readers:
        return MountSource("directory", mount.source.path)
    return mount.source


def _personal_parent(project: Project, mount: ServiceMount, mounts: MountIndex) -> MountSource | None:
    """Return an `access` source if the mount contains a mounted personal folder, such as music, or None.

    As a managed directory, its owner would be changed and a purge would delete its contents.
    """
    is_outside = not Path(mount.source_id).is_relative_to(project.folder.resolve())
    inner = (each.source_id.removeprefix(mount.source_id) for each in mounts.inside(mount))
    is_around = any(words(each) & WORD_LISTS["shared"] for each in inner)
    is_persons = mount.source.kind == "directory" and is_outside and is_around
    if not is_persons or is_project_folder(project, mount):
        return None
    return MountSource("access", mount.source_id if _is_resolvable(mount.source_id) else "")


def _is_resolvable(path: str) -> bool:
    """Return whether `path` is independent of the shell that ran Compose."""
    return UNSET not in path and not path.startswith("~")


def _uncopied_if_written(mount: ServiceMount, written: MountIndex) -> MountSource:
    """Return the mount's source, changed from a copy to a mount if it overlaps a `written` folder."""
    source = mount.source
    # An outer mount that exposes the source at the same path already includes it.
    outer = (each for each in written.around(mount) if not each.covers(mount))
    if source.kind not in ("folder", "file") or not (written.inside(mount) or any(outer)):
        return source
    return (
        MountSource("directory", source.path)
        if source.kind == "folder"
        else MountSource("access", mount.source_id)
    )
