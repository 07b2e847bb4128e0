"""The drivers for an application's directories.

A copy is staged beside its target and renamed into place. A mount point cannot be renamed, so its copy is
staged inside it and moved up entry by entry.
"""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Callable
from fnmatch import fnmatch
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.marker import AwaitedContent, Marker, OnMount, marker_of
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.transfer import replaced_paths
from gitmesh.fsops import RootDir
from gitmesh.host.data.drivers.base import NoSpaceError, PartContext, TransferError
from gitmesh.host.data.drivers.rsync import NOT_DATA, run_to_end
from gitmesh.host.data.store import expected_in, record_delivery
from gitmesh.host.fill.result import FilledDirectory
from gitmesh.host.node.disks import mount_of, rename_range
from gitmesh.host.node.markers import (
    MARKER,
    expectations,
    folder_of,
    holds_anything,
    marker_blob,
    marker_in,
)
from gitmesh.host.node.programs import run
from gitmesh.host.runtimes.postgres_upgrade import NO_LIMIT

_MAX_RESERVE_BYTES = 1 << 30


class DirectorySource(Struct, frozen=True):
    """A directory in use. `applied` is the declaration from which its application runs, if known."""

    context: PartContext
    applied: Declaration | None

    def observe(self) -> int:
        return 0 if self._was_never_created() else _disk_usage(self._checked_path())

    def export(self, into: Path, *, final: bool) -> Path:
        return into if self._was_never_created() else self._checked_path()

    def _was_never_created(self) -> bool:
        """Return whether the service has never started here, so that it moves with an empty directory."""
        root, part = self.context.root, self.context.part
        if self.applied is not None or root.exists(part.source.location):
            return False
        return expected_in(root, folder_of(self.context.transfer.as_, part.name)) is None

    def _checked_path(self) -> Path:
        """Return the directory, unless it is an empty mount point, an older copy or other data."""
        root, part, as_ = self.context.root, self.context.part, self.context.transfer.as_
        path, found = Path(root.shown(part.source.location)), marker_in(root, part.source.location)
        known = expectations(self.applied).get(part.source.location.rstrip("/")) if self.applied else None
        folder = known.folder if known else folder_of(as_, found.directory if found else part.name)
        match expected := expected_in(root, folder):
            case Marker():
                is_current = found is not None and marker_blob(found) == marker_blob(expected)
            case OnMount():
                is_current = mount_of(path) == expected.at
            case AwaitedContent():
                is_current = False
            case _:
                is_current = found.as_ == as_ if found else known is not None
        if not (is_current and path.is_dir()):
            raise TransferError(
                f"{path} does not hold the current data of {part.name}; mount or restore that data"
            )
        return path


class _StagedDirectory(Struct, frozen=True):
    """What `promote` needs, since the declaration may change. `is_cleared`: the old entries are set aside."""

    marker: Marker
    subs: tuple[str, ...]
    is_inside: bool
    is_unused: bool
    is_cleared: bool = False


class DirectoryTarget(Struct, frozen=True):
    """A directory of `declaration` that receives data. `applied` is as in `DirectorySource`."""

    context: PartContext
    declaration: Declaration
    applied: Declaration | None = None

    @property
    def _location(self) -> str:
        return self.context.part.target.location.rstrip("/")

    def _staging(self, *, is_inside: bool) -> str:
        return staging_path(self._location, self.context.transfer.id, is_inside=is_inside)

    def observe(self, size: int) -> None:
        self._check_replaceable()
        inbox = self.inbox()
        free = shutil.disk_usage(inbox).free + _disk_usage(inbox)
        needed = size + min(size // 10, _MAX_RESERVE_BYTES)
        if free < needed:
            self.discard()
            raise NoSpaceError(
                f"the disk of {self.context.root.shown(self._location)} has {free // 10**6:,} MB free, but "
                f"the copy needs {needed // 10**6:,} MB; free up space there"
            )

    def space_needed(self, size: int, files: int) -> dict[Path, int]:
        return {Path(self.context.root.shown(self._location)): size}

    def inbox(self) -> Path:
        root = self.context.root
        staging = self._staging(is_inside=is_mount_point(root, self._location))
        if not root.exists(staging):
            root.make_directory(staging, 0o700)
        return Path(root.shown(staging))

    def stage(self, *, final: bool) -> None:
        root = self.context.root
        if final:
            self._check_replaceable()
            (marker, subs), is_inside = self._declared(), is_mount_point(root, self._location)
            staging = self._staging(is_inside=is_inside)
            copied = marker_in(root, staging)
            # A later arrival marks every other copy as outdated.
            known = (copied, expected_in(root, folder_of(marker.as_, marker.directory)))
            times = [each.arrived + 1 for each in known if isinstance(each, Marker)]
            marker = replace(marker, arrived=max([self.context.started, *times]))
            # Some software initialises only a directory that has no marker yet.
            is_unused = copied is None and not holds_anything(root, staging, subs)
            if not is_unused:
                root.write(f"{staging}/{MARKER}", marker_blob(marker), 0o444)
            self.context.save(_StagedDirectory(marker, subs, is_inside, is_unused))
        run_to_end("sync", "--file-system", str(self.inbox()))

    def promote(self) -> str | None:
        root, location, staged = self.context.root, self._location, self.context.load(_StagedDirectory)
        staging = self._staging(is_inside=staged.is_inside)
        kept = replaced_paths(location, self.context.transfer.id)[staged.is_inside]
        if (top := root.stat(staging)) and staged.is_inside:
            if not staged.is_cleared:
                _move_entries(root, location, kept)
                self.context.save(replace(staged, is_cleared=True))
            _move_entries(root, staging, location)
            root.make_directory(location, stat.S_IMODE(top.st_mode), (top.st_uid, top.st_gid))
            for name in os.listxattr(root.shown(staging)):
                os.setxattr(root.shown(location), name, os.getxattr(root.shown(staging), name))
        elif top:
            if root.exists(location) and not root.remove_directory(location):
                root.rename(location, kept)
            root.rename(staging, location)
        if not staged.is_unused and root.read_if_there(f"{location}/{MARKER}") != marker_blob(staged.marker):
            raise TransferError(f"the copy in {root.shown(staging)} is missing; mount its disk")
        record_delivery(root, staged.marker, staged.subs, is_unused=staged.is_unused)
        return kept if root.exists(kept) else None

    def discard(self) -> None:
        for is_inside in (False, True):
            self.context.root.remove_tree(self._staging(is_inside=is_inside))

    def _declared(self) -> tuple[Marker, tuple[str, ...]]:
        """Return the directory's marker and its subdirectories."""
        spec, name = (
            self.declaration.assignments.get(self.context.transfer.assignment),
            self.context.part.name,
        )
        if spec and name in spec.directories and (marker := marker_of(self.declaration.mesh, spec, name)):
            return marker, spec.directories[name].subs
        raise TransferError(f"the directory {name} is no longer declared")

    def _check_replaceable(self) -> None:
        """Raise `TransferError` unless the target is empty or holds this dataset, which can be set aside."""
        root, location, (marker, subs) = self.context.root, self._location, self._declared()
        found, entries = marker_in(root, location), _data_entries(root, location)
        source, shown = self.context.part.source, root.shown(location)
        # A restore may replace data that lost its marker, but not what it finds at a new path.
        is_in_use = self.applied is not None and location in expectations(self.applied)
        is_own = replace(found, begun=marker.begun) == marker if found else is_in_use and not source.is_live
        if entries and not is_own and (found or holds_anything(root, location, subs)):
            raise TransferError(
                f"{shown} holds other data; move that data away, or revert the commit and use an empty folder"
            )
        is_local = (
            source.is_live and source.node == self.declaration.node and source != self.context.part.target
        )
        if is_local and entries and Path(shown).samefile(root.shown(source.location)):
            raise TransferError(f"{shown} is the same directory as {source.location}; revert the commit")
        for name in (*entries, *subs):
            if is_mount_point(root, f"{location}/{name}"):
                raise TransferError(f"{shown} cannot be replaced while {name} is mounted in it; unmount it")


def set_old_copy_aside(root: RootDir, directory: FilledDirectory, in_use: Callable[[str], bool]) -> list[str]:
    """Clear the directory of its earlier generation, and return where that is kept. Raises OSError."""
    location, wanted = directory.location.rstrip("/"), directory.marker
    found, (beside, inside) = marker_in(root, location), replaced_paths(location, directory.replacing)
    if found and wanted and found.begun < wanted.begun and replace(found, begun=wanted.begun) == wanted:
        if in_use(directory.location):
            raise OSError("holds an old copy that a container still uses; stop that container")
        for name in (*_data_entries(root, location), *directory.subs):
            if is_mount_point(root, f"{location}/{name}"):
                raise OSError(f"cannot be replaced while {name} is mounted in it; unmount it")
        if is_mount_point(root, location):
            record_delivery(root, wanted, directory.subs, is_unused=True)  # the copy counts as content
            _move_entries(root, location, inside)
        else:
            root.rename(location, beside)
    return [path for path in (beside, inside) if root.exists(path)]


def staging_path(location: str, name: str, *, is_inside: bool) -> str:
    """Return the folder `name` for incoming data: beside a directory, or inside a mount point."""
    return f"{location}{'/.gitmesh' * is_inside}.staging-{name}"


def is_mount_point(root: RootDir, location: str) -> bool:
    found, path = root.stat(location), Path(root.shown(location))
    return found is not None and stat.S_ISDIR(found.st_mode) and rename_range(path) == str(path.resolve())


def _data_entries(root: RootDir, location: str) -> list[str]:
    return [name for name in root.entries(location) if not any(fnmatch(name, each) for each in NOT_DATA)]


def _move_entries(root: RootDir, source: str, target: str) -> None:
    """Move the marker last, so that it shows whether the source has anything left."""
    for name in sorted(_data_entries(root, source), key=lambda each: each == MARKER):
        if not root.exists(target):
            root.make_directory(target, 0o700)
        root.rename(f"{source}/{name}", f"{target}/{name}")


def _disk_usage(path: Path) -> int:
    # `du` fails if a file disappears, but still prints the total.
    total = run("du", "--summarize", "--block-size=1", f"{path}/", limit=NO_LIMIT).stdout.split()
    return int(total[0]) if total else 0
