"""Delete the orphaned directories listed in purges.yaml, each only once (D5, E5).

Resources in a provider's backend are purged by its adapter instead.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path

from msgspec import Struct, field

from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.core.data.marker import FreshStart
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.record import Orphan
from gitmesh.core.model.transfer import replaced_paths
from gitmesh.fsops import PathEscapeError, RootDir
from gitmesh.host.apply.placement import error_reason
from gitmesh.host.data.store import expected_in, forget
from gitmesh.host.node.disks import is_same_folder
from gitmesh.host.node.home import HOME
from gitmesh.host.node.markers import MARKER, expectations, folder_of, holds_anything, marker_in
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import AppliedState

_GITMESH_PATHS = (f"/{HOME}", "/run/gitmesh", "/etc/gitmesh")
_ESCAPED = re.compile(rb"\\([0-3][0-7]{2})")


class PurgeResult(Struct):
    """The `ids` of purged orphans still listed in purges.yaml, with success and failure messages."""

    ids: list[str] = field(default_factory=list)
    done: list[str] = field(default_factory=list)
    failed: dict[str, str] = field(default_factory=dict)


def purge(
    root: RootDir,
    declaration: Declaration,
    applied: AppliedState,
    *,
    already_purged: tuple[str, ...],
    awaited: Callable[[str], bool] = lambda _: False,
    containers: Callable[[], Iterable[RunningContainer]] = tuple,
) -> PurgeResult:
    """Delete each directory marked for purging, skipping ids in `already_purged` even if the path exists.

    A directory is kept and reported if it is in use (also by `containers`), contains a mount point, may hold
    unrelated data, or belongs to an assignment still `awaited` at a new location. The next pull resumes an
    interrupted purge.
    """
    purged = PurgeResult()
    for id_, orphan in sorted(declaration.purging.items()):
        if orphan.kind != "directory":
            continue
        if id_ not in already_purged:
            try:
                _check_purgeable(root, orphan.where, dict(_paths_in_use(declaration, applied)))
                if root.stat(orphan.where) is not None:
                    _disown_if_mounted(root, orphan, declaration, containers())
                if awaited(orphan.assignment) and holds_anything(root, orphan.where):
                    raise OSError(
                        f"it may be the only copy, so it is kept until {orphan.assignment} is healthy at "
                        "its new location; copy the data there, or remove the directory manually if it is "
                        "not needed"
                    )
                if not _belongs_to_orphan(root, orphan, declaration) and holds_anything(root, orphan.where):
                    raise OSError(
                        f"no marker shows that its content belonged to {orphan.assignment}; remove the "
                        "directory manually if it is not needed, otherwise revert the purge commit"
                    )
                forget(root, orphan.where, declaration)
                if _delete_directory(root, orphan.where):
                    purged.done.append(f"purged {id_}: {root.shown(orphan.where)}")
                if orphan.disposable and orphan.assignment not in declaration.assignments:
                    _remove_preview_folders(root, orphan)
            except (OSError, PathEscapeError, ContainerError) as error:
                purged.failed[id_] = f"{root.shown(orphan.where)} was not purged: {error_reason(error)}"
                continue
        purged.ids.append(id_)
    return purged


def _remove_preview_folders(root: RootDir, orphan: Orphan) -> None:
    """Remove the directory's state, even if it never had a marker, and the parents that are now empty."""
    state = folder_of(orphan.as_, orphan.requirement)
    root.remove_tree(state)
    for path in (state, orphan.where):
        root.remove_directory(path.rpartition("/")[0])


def _belongs_to_orphan(root: RootDir, orphan: Orphan, declaration: Declaration) -> bool:
    """Return whether the directory's content is known to belong to the orphan.

    A mistyped path also becomes an orphan, although nothing ran there. An orphan without an identity predates
    markers, and a service that was never healthy has no marker.
    """
    if not orphan.as_:
        return True
    marker = marker_in(root, orphan.where)
    if marker is not None:
        return (marker.mesh, marker.as_) == (declaration.mesh, orphan.as_)
    folder = folder_of(orphan.as_, orphan.requirement)
    # A declared directory's expectation describes its current location, not the orphan.
    declared = any(each.folder == folder for each in expectations(declaration).values())
    return not declared and isinstance(expected_in(root, folder), FreshStart)


def _delete_directory(root: RootDir, where: str) -> bool:
    """Delete a directory and return whether it existed. The marker goes last, so a purge can resume."""
    for path in (f"{where}/{name}" for name in root.entries(where) if name != MARKER):
        found = root.stat(path)
        (root.remove_tree if found and stat.S_ISDIR(found.st_mode) else root.remove)(path)
    return root.remove_tree(where)


def _paths_in_use(declaration: Declaration, applied: AppliedState) -> Iterator[tuple[str, str]]:
    """Yield (path, user) for each path that gitmesh or an assignment needs."""
    yield from ((path, "gitmesh") for path in _GITMESH_PATHS)
    for id_, spec in declaration.assignments.items():
        yield from ((each.location, id_) for each in spec.directories.values())
        for container in spec.runs:
            yield from ((each.location, id_) for each in container.mounts.values())
    for id_, was in applied.assignments.items():
        yield from ((each.location, id_) for each in was.directories.values())


def _check_purgeable(root: RootDir, where: str, used: Mapping[str, str]) -> None:
    """Raise OSError if the directory is in use, contains a mount point or is on an unmounted disk."""
    for path, by in used.items():
        if where.startswith(replaced_paths(path, "")[1]):
            continue  # a transfer set this data aside inside a mount point
        if path.startswith("/") and (_is_within(root, path, where) or _is_within(root, where, path)):
            raise OSError(f"{by} uses {root.shown(path)}; revert the purge commit")
    whole = root.shown(where)
    mounted = next((each for each in _mount_points() if is_at_or_below(each, whole)), None)
    if mounted is not None:
        raise OSError(f"a file system is mounted at {mounted}; unmount it first")
    # An unmounted disk would look like a manually deleted directory, and the purge would never be retried.
    for point in _fstab_mount_points(root):
        if not point or not where.startswith(f"{point}/"):
            continue  # do not probe it: an offline network disk may hang
        if os.path.realpath(root.shown(point)) not in _mount_points() and not holds_anything(root, where):
            raise OSError(
                f"its disk is not mounted at {point}; mount the disk, or remove it from /etc/fstab if it no "
                "longer exists"
            )


def _disown_if_mounted(
    root: RootDir, orphan: Orphan, declaration: Declaration, containers: Iterable[RunningContainer]
) -> None:
    """Raise OSError and delete the orphan's marker if a container outside the mesh mounts the orphan.

    An adopted service may be back on Compose. Mounts of parent folders (monitoring, backups) are ignored.
    """
    for each in (each for each in containers if not each.is_managed):
        # The mount source may be a symlink.
        if any(
            _is_within(root, os.path.realpath(mount.source), orphan.where) for mount in each.mounts.values()
        ):
            # If the marker remained, the data would be purged after the next `compose down`.
            if _belongs_to_orphan(root, orphan, declaration):
                forget(root, orphan.where, declaration)
                root.remove(f"{orphan.where}/{MARKER}")
            raise OSError(
                f"{each.engine} container {each.name} mounts it; revert the purge commit, or remove the "
                "directory manually if it is not needed"
            )


def _is_within(root: RootDir, inner: str, outer: str) -> bool:
    """Return whether `inner` is at or below `outer`, even if a bind mount gives them different paths."""
    return any(
        is_same_folder(root, str(Path(outer)), str(each)) for each in (Path(inner), *Path(inner).parents)
    )


def _mount_points() -> list[str]:
    """Return the current mount points (proc(5)). Raises OSError."""
    lines = Path("/proc/self/mountinfo").read_bytes().splitlines()
    return [_decode_octal_escapes(line.split()[4]) for line in lines]


def _fstab_mount_points(root: RootDir) -> list[str]:
    """Return the mount points in fstab(5), or an empty list if the file is unreadable."""
    try:
        lines = [line.split() for line in root.read("etc/fstab").splitlines()]
    except (OSError, PathEscapeError):
        return []
    return [
        _decode_octal_escapes(each[1]).rstrip("/")
        for each in lines
        if each[1:] and not each[0].startswith(b"#")
    ]


def _decode_octal_escapes(path: bytes) -> str:
    return os.fsdecode(_ESCAPED.sub(lambda found: bytes([int(found[1], 8)]), path))
