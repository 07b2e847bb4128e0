"""Create an assignment's directories and files, and detect drift (E3).

Paths that already match the declaration are not written (E1).
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Container, Iterator, Mapping
from contextlib import suppress

from msgspec import Struct, field

from gitmesh.core.data.admission import admit, admit_unchanged, admit_upgrade
from gitmesh.core.data.admission_types import DirectoryDecision, DirectoryReason, ReadFailure, Start, Stop
from gitmesh.core.model.condition import Reason
from gitmesh.fsops import Owner, PathEscapeError, RootDir
from gitmesh.host.data.instructions import DirectoryInstructions
from gitmesh.host.data.observe import DirectoryObserver, holds_system_files
from gitmesh.host.data.store import apply_updates
from gitmesh.host.fill.result import FilledAssignment, FilledDirectory
from gitmesh.host.node.markers import MARKER, holds_anything
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import APPLYING, AppliedAssignment, ManagedDirectory
from gitmesh.host.runtimes.base import FILES, KEEP_FILE, SECRETS, Runtime, RuntimeFile


class Placement(Struct):
    """The file system findings and changes of one assignment during one apply."""

    files: dict[str, str] = field(default_factory=dict)
    directories: dict[str, ManagedDirectory] = field(default_factory=dict)
    changed: list[str] = field(default_factory=list)
    drifted: list[str] = field(default_factory=list)
    removed: list[str] = field(default_factory=list)
    unset: list[str] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)
    failed: dict[str, str] = field(default_factory=dict)
    reasons: dict[str, Reason] = field(default_factory=dict)
    """Status reasons for the entries of `failed` that have a specific cause."""
    matching: dict[str, bool] = field(default_factory=dict)
    """Whether each file matched the declaration. Unreadable files are omitted."""
    cleared: set[str] = field(default_factory=set)
    """Obsolete files that were removed early to make room for new paths."""
    blocked: dict[str, str] = field(default_factory=dict)
    """The reason why no container may start on a directory, by location."""
    outdated: bool = False
    """Whether a blocked directory is a stale copy from a move, so running containers must stop too."""


def awaits_upgrade(
    directories: DirectoryObserver, before: AppliedAssignment, placement: Placement, has_containers: bool
) -> bool:
    """Return whether the assignment must stay unchanged until an operator upgrades its data (G8).

    The reasons are recorded in `placement`.
    """
    all_ = directories.filled.directories
    upgraded = [name for name, each in all_.items() if each.moving is not None and each.earlier is not None]
    if not upgraded:
        return False
    missing, awaited = {}, {}
    for name in sorted(all_.keys() - upgraded):
        try:
            decision = admit_unchanged(*directories.observe(name, before.directories))
            if instructions := _record_decision(directories, name, decision):
                missing[name] = instructions.describe()
        except (OSError, PathEscapeError) as error:
            missing[name] = error_reason(error)
    for name in upgraded:
        try:
            target = directories.root.shown(all_[name].location)
            decision = admit_upgrade(*directories.observe(name, before.directories), target)
            if instructions := _record_decision(directories, name, decision):
                awaited[name] = instructions.describe_upgrade(has_containers and not missing)
        except (OSError, PathEscapeError) as error:
            awaited[name] = error_reason(error)
    for name, why in (missing | awaited if awaited else {}).items():
        shown = directories.root.shown(all_[name].location)
        placement.failed[shown] = placement.blocked[all_[name].location] = why
        placement.reasons[shown] = Reason.DATA_MISSING
    return bool(awaited)


def place_directories(
    root: RootDir,
    runtime: Runtime,
    directories: DirectoryObserver,
    before: AppliedAssignment,
    placement: Placement,
) -> None:
    """Create the directories with their owners and modes (E5, E6).

    A directory fails and is left unchanged if its data is missing or still at a previous location (G8).
    """
    filled = directories.filled
    for name, each in filled.directories.items():
        wanted = {name: each.location} | {f"{name}/{sub}": f"{each.location}/{sub}" for sub in each.subs}
        shown = root.shown(each.location)
        try:
            if each.replacing:
                from gitmesh.host.data.drivers.directory import set_old_copy_aside  # lazy: rarely needed

                placement.kept += set_old_copy_aside(root, each, directories.in_use)
            expected, observed = directories.observe(name, before.directories)
            decision = admit(expected, observed)
            instructions = _record_decision(directories, name, decision)
            # A copy from another node needs its destination to exist.
            creates = instructions is None or instructions.problem.reason is DirectoryReason.ON_OTHER_NODE
            for key, location in wanted.items() if creates else ():
                shown = root.shown(location)
                directory = _desired_directory(
                    root,
                    runtime,
                    filled,
                    directory=each,
                    location=location,
                    before=before.directories.get(key),
                )
                if each.owner is None and instructions is None and not root.exists(location):
                    runtime.populate(filled, location, (directory.owner, directory.mode))
                _place_directory(root, key, directory, before, placement)
            shown = root.shown(each.location)
            if isinstance(decision, Start):
                apply_updates(root, decision.once_created)
                placement.drifted += (root.shown(f"{at}/{MARKER}") for at in decision.repaired)
            elif instructions is not None:
                last = each.location if expected.remote else expected.applied_at or each.location
                why = placement.blocked[each.location] = instructions.describe()
                placement.failed[shown] = instructions.with_other_locations(why, last)
                placement.reasons[shown] = Reason.DATA_MISSING
                placement.outdated |= isinstance(decision, Stop)
        except (OSError, PathEscapeError, ContainerError) as error:
            placement.failed[shown] = error_reason(error)
            if isinstance(error, OSError) and error.errno == errno.ELOOP:
                place = f"gitmesh place {filled.id} {name} PATH"
                placement.failed[shown] += f"; mount the directory there, or specify its real path: {place}"


def _record_decision(
    directories: DirectoryObserver, name: str, decision: DirectoryDecision
) -> DirectoryInstructions | None:
    """Store the decision's updates, and return instructions unless it is `Start`. Raises any read error."""
    apply_updates(directories.root, decision.updates)
    if isinstance(decision, Start):
        return None
    if isinstance(decision.why, ReadFailure):
        raise decision.why.error
    return DirectoryInstructions(directories.root, directories.filled, name, decision.why)


def _desired_directory(
    root: RootDir,
    runtime: Runtime,
    filled: FilledAssignment,
    *,
    directory: FilledDirectory,
    location: str,
    before: ManagedDirectory | None,
) -> ManagedDirectory:
    """Return the owner and mode for `location`, which is `directory` or one of its subdirectories.

    If the module specifies none, a new directory follows its image and an existing directory keeps its own.
    """
    if directory.owner is not None and directory.mode is not None:
        return ManagedDirectory(location, directory.owner, directory.mode)
    found = root.stat(location)
    if found is not None and stat.S_ISDIR(found.st_mode):
        existing = ManagedDirectory(location, (found.st_uid, found.st_gid), stat.S_IMODE(found.st_mode))
        # An unrecorded, empty, root-owned directory is a new disk or the remainder of a killed pull.
        if found.st_uid or existing == before or holds_anything(root, location):
            return existing
    return ManagedDirectory(location, *runtime.ownership(filled, location))


def _place_directory(
    root: RootDir, key: str, wanted: ManagedDirectory, before: AppliedAssignment, placement: Placement
) -> None:
    """Create the directory or fix its owner and mode. Raise OSError for a system directory."""
    shown = root.shown(wanted.location)
    found = root.stat(wanted.location)
    keeps_owner = _chown_failed_before(root, before, wanted.location)
    if found is None or not _directory_matches(found, wanted, keeps_owner):
        was_ours = any(each.location == wanted.location for each in before.directories.values())
        if found is not None and not was_ours and holds_system_files(root, wanted.location):
            owner = ":".join(map(str, wanted.owner))
            raise OSError(
                "is a system directory, so its owner and mode were not changed; place the data in a "
                f"subdirectory; to use the whole directory: chown {owner} {shown} && chmod {wanted.mode:o} "
                f"{shown}"
            )
        if before.directories.get(key) == wanted:
            placement.drifted.append(shown)
        placement.changed.append(shown)
        try:
            keeps_owner = not root.make_directory(wanted.location, wanted.mode, wanted.owner)
        except OSError as error:
            raise OSError(error.errno, f"cannot be created: {error_reason(error)}") from error
    if keeps_owner:
        placement.unset.append(shown)
    placement.directories[key] = wanted


def _directory_matches(found: os.stat_result, wanted: ManagedDirectory, keeps_owner: bool) -> bool:
    """Return whether `found` is a directory with the wanted mode and, unless `keeps_owner`, owner."""
    owned = keeps_owner or (found.st_uid, found.st_gid) == wanted.owner
    return stat.S_ISDIR(found.st_mode) and stat.S_IMODE(found.st_mode) == wanted.mode and owned


def check_placed_files(
    root: RootDir,
    items: Mapping[str, RuntimeFile],
    before: AppliedAssignment,
    placement: Placement,
    booted: bool,
) -> frozenset[str]:
    """Record whether each file matches the declaration, and return the units with drifted files."""
    edited = set()
    for path, item in items.items():
        with suppress(OSError, PathEscapeError):
            matches = _file_matches(root, path, item, _chown_failed_before(root, before, path))
            placement.matching[path] = matches
            if not matches and not item.applied and _is_drift(root, path, item, before, booted):
                edited.add(item.unit)
    return frozenset(edited)


def remove_obstacles(
    root: RootDir, items: Mapping[str, RuntimeFile], before: AppliedAssignment, placement: Placement
) -> None:
    """Remove obsolete files that block a new path, or that a container would read from a mounted folder.

    Other obsolete files are pruned last.
    """
    obsolete = before.files.keys() - items.keys()
    folders = {above for path in items for above in _parent_folders(path)} if obsolete else set()
    copied = {item.mounted_in for item in items.values()}
    for path in sorted(obsolete):
        is_mounted = f"{path.rpartition('/')[0]}/{KEEP_FILE}" in items
        is_mounted |= not copied.isdisjoint(_parent_folders(path))
        if is_mounted or path in folders or not items.keys().isdisjoint(_parent_folders(path)):
            placement.cleared.add(path)
            with suppress(NotADirectoryError):  # a killed run already wrote the replacement
                found = root.stat(path)
                if found is None or not stat.S_ISDIR(found.st_mode):
                    prune(root, {path: before.files[path]}, placement, keep=copied)


def _parent_folders(path: str) -> Iterator[str]:
    while path := path.rpartition("/")[0]:
        yield path


def place_files(
    root: RootDir,
    items: Mapping[str, RuntimeFile],
    before: AppliedAssignment,
    placement: Placement,
    booted: bool,
) -> None:
    """Write files that differ, or that a killed run or failed write may have left unsynced.

    Changes and failures are recorded in `placement`. If just `booted`, missing secrets are not drift.
    """
    for path, item in sorted(items.items()):
        try:
            _place_file(root, path, item, before=before, placement=placement, booted=booted)
        except (OSError, PathEscapeError) as error:
            placement.failed[root.shown(path)] = f"cannot be written: {error_reason(error)}"
            # The previous file still exists, so keep tracking it for removal.
            if path in before.files:
                placement.files[path] = before.files[path]


def _place_file(
    root: RootDir,
    path: str,
    item: RuntimeFile,
    *,
    before: AppliedAssignment,
    placement: Placement,
    booted: bool,
) -> None:
    shown, secret = root.shown(path), path.startswith(f"{SECRETS}/")
    keeps_owner = _chown_failed_before(root, before, path)
    matches = (
        placement.matching[path]
        if path in placement.matching
        else _file_matches(root, path, item, keeps_owner)
    )
    if not matches or before.result == APPLYING or shown in before.failed:
        is_drift = not matches and _is_drift(root, path, item, before, booted)
        if secret:
            _ensure_secrets_directory(root)
        keeps_owner = not root.write(path, item.content, item.mode, item.owner)
        placement.changed.append(shown)
        if is_drift:
            placement.drifted.append(shown)
    if keeps_owner:
        placement.unset.append(shown)
    placement.files[path] = item.mark


def _is_drift(root: RootDir, path: str, item: RuntimeFile, before: AppliedAssignment, booted: bool) -> bool:
    """Return whether a mismatching file was written correctly and changed afterwards."""
    known = before.files.get(path) == item.mark and before.result != APPLYING
    return known and root.shown(path) not in before.failed and not (path.startswith(f"{SECRETS}/") and booted)


def _ensure_secrets_directory(root: RootDir) -> None:
    found = root.stat(SECRETS)
    if found is None or stat.S_IMODE(found.st_mode) != 0o700:
        root.make_directory(SECRETS, 0o700)


def _file_matches(root: RootDir, path: str, item: RuntimeFile, keeps_owner: bool) -> bool:
    """Return whether the file has `item`'s content, mode and, unless `keeps_owner`, owner."""
    found = root.stat(path)
    if found is None or not stat.S_ISREG(found.st_mode) or stat.S_IMODE(found.st_mode) != item.mode:
        return False
    owner: Owner = (found.st_uid, found.st_gid)
    if item.owner not in (None, owner) and not keeps_owner:
        return False
    return found.st_size == len(item.content) and root.read(path) == item.content


def _chown_failed_before(root: RootDir, before: AppliedAssignment, path: str) -> bool:
    """Return whether the current user previously failed to set the owner of `path`."""
    return root.shown(path) in before.unset


def prune(
    root: RootDir, obsolete: Mapping[str, str], placement: Placement, keep: Container[str | None] = ()
) -> None:
    """Remove obsolete generated files and any folders that become empty (G12), except those in `keep`."""
    for path, mark in sorted(obsolete.items()):
        shown = root.shown(path)
        try:
            if root.remove(path):
                placement.removed.append(shown)
            _remove_empty_parents(root, path, keep)
        except (OSError, PathEscapeError) as error:
            placement.failed[shown] = f"cannot be removed: {error_reason(error)}"
            placement.files[path] = mark


def _remove_empty_parents(root: RootDir, path: str, keep: Container[str | None]) -> None:
    folder = path.rpartition("/")[0]
    while folder not in keep and folder.startswith((f"{FILES}/", f"{SECRETS}/")):
        if not root.remove_directory(folder) and root.exists(folder):
            return
        folder = folder.rpartition("/")[0]


def error_reason(error: OSError | PathEscapeError | ContainerError) -> str:
    """Return the error's message without its path, which callers print separately."""
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error)
