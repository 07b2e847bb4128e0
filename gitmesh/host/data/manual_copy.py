"""Heuristics for data that an operator copied or restored manually (G8).

Such a copy has no receipt, so its state is inferred from timestamps, modes and layout. The boot guard repeats
the timestamp checks in shell. Functions only read, and may raise OSError.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import chain
from pathlib import Path

from msgspec.structs import replace

from gitmesh.core.data.admission_types import (
    UnfinishedCopy,
)
from gitmesh.core.data.marker import Marker
from gitmesh.core.model.database_images import POSTGRESQL, database_from_image
from gitmesh.core.model.image_versions import version_in, version_of
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import (
    FilledAssignment,
    FilledDeclaration,
    FilledDirectory,
)
from gitmesh.host.node.markers import (
    MARKER,
    QUIET,
    has_marker,
)
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import AppliedAssignment
from gitmesh.host.runtimes.data_versions import cluster_versions
from gitmesh.host.runtimes.podman.images import image_environment


def find_nested_copy(root: RootDir, location: str, marker: Marker) -> str | None:
    """Find a copy that `cp -a`, `tar` or `rsync` without a trailing slash left below `location`."""
    candidates = (f"{location}/{name}" for name in (*root.entries(location), location.strip("/")))
    return next((each for each in candidates if has_marker(root, each, marker)), None)


def find_unfinished_copy(
    root: RootDir, location: str, folder: str, now: int, await_quiet: bool
) -> UnfinishedCopy | None:
    """Detect a copy that delivered the marker but not all the data. `folder` is the state folder."""
    if await_quiet and _is_being_written(root, location, folder, now):
        return UnfinishedCopy()
    path = interrupted_restore_path(root, location, folder)
    return None if path is None else UnfinishedCopy(str(path))


def _is_being_written(root: RootDir, location: str, folder: str, now: int) -> bool:
    if _copied_marker(root, location, folder) is None:
        return False
    try:
        # `now` is when the pull began; much later times come from a wrong clock.
        return any(now - QUIET < each.lstat().st_ctime < now + 3600 for each in _walk(root, location))
    except FileNotFoundError:
        return True


def interrupted_restore_path(root: RootDir, location: str, folder: str) -> Path | None:
    """Return the path at which a restore appears to have stopped, or None.

    `rsync -a`, `cp -a` and `tar` restore each entry's modification time once it is complete, so an entry that
    arrived after the marker and lacks its old time is incomplete. restic restores times and modes last, and
    keeps files at mode 0600 until then.
    """
    marker, top = _copied_marker(root, location, folder), root.path / location.lstrip("/")
    if marker is None:
        return None
    if marker.st_mtime_ns == marker.st_ctime_ns:
        return top if stat.S_IMODE(marker.st_mode) == 0o600 else None
    waited = (root.stat(f"{folder}/since") or marker).st_mtime_ns
    for each in chain(_walk(root, location), [top]):
        with suppress(FileNotFoundError):
            found = each.lstat()
            # Creating the marker modifies the top folder, so allow that folder one second.
            if found.st_mtime_ns == found.st_ctime_ns > marker.st_ctime_ns + 10**9 * (each == top):
                return each
            closed = found.st_uid == 0 and found.st_mode == stat.S_IFREG | 0o600
            if closed and found.st_mtime_ns == found.st_ctime_ns > waited >= marker.st_mtime_ns:
                return each
    return None


def _copied_marker(root: RootDir, location: str, folder: str) -> os.stat_result | None:
    """Return the marker's status if it was copied during the wait. A remounted disk's marker is older."""
    since, marker = root.stat(f"{folder}/since"), root.stat(f"{location}/{MARKER}")
    return None if since is None or marker is None or marker.st_ctime_ns <= since.st_mtime_ns else marker


def _walk(root: RootDir, location: str) -> Iterator[Path]:
    for above, folders, files in os.walk(root.path / location.lstrip("/")):
        yield from (Path(above, name) for name in (*folders, *files))


def with_older_data(
    root: RootDir, declaration: FilledDeclaration, applied: Mapping[str, AppliedAssignment]
) -> FilledDeclaration:
    """Require an upgrade for directories whose last location holds another PostgreSQL major version.

    The record forgets a version when its directory is purged, but a restored machine may still have that
    data. Its operator must not be told to move files that the image cannot read.
    """
    assignments = dict(declaration.assignments)
    for id_ in assignments.keys() & applied.keys():
        filled = assignments[id_]
        if older := dict(_directories_to_upgrade(root, filled, applied[id_])):
            assignments[id_] = replace(filled, directories={**filled.directories, **older})
    return replace(declaration, assignments=assignments)


def _directories_to_upgrade(
    root: RootDir, filled: FilledAssignment, before: AppliedAssignment
) -> Iterator[tuple[str, FilledDirectory]]:
    for name, each in filled.directories.items():
        last = before.directories[name].location if name in before.directories else each.location
        if each.moving is not None or last == each.location:
            continue
        earlier = each.earlier or _unreadable_version(cluster_versions(root, last), filled, each.location)
        if earlier is not None:
            yield name, replace(each, earlier=earlier, left=each.left or last)


def _unreadable_version(found: set[str], filled: FilledAssignment, location: str) -> str | None:
    """Return the newest version in `found` if the servers at `location` can read none of them."""
    images = (
        each.spec.image
        for each in filled.containers.values()
        for mount in each.spec.mounts.values()
        if found and not mount.read_only and is_at_or_below(mount.location, location)
    )
    reads = set(filter(None, map(_version_read_by, images)))
    return max(found, key=int) if reads and reads.isdisjoint(found) else None


def _version_read_by(image: str) -> str | None:
    """Return the PostgreSQL version from the image's name or, once downloaded, its environment."""
    if database_from_image(image) is POSTGRESQL:
        return version_of(image, POSTGRESQL.upgrade)
    try:
        return version_in(image_environment(image).get(POSTGRESQL.version, ""), POSTGRESQL.upgrade)
    except ContainerError:
        return None
