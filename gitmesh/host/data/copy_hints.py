"""Build the shell commands and advice for copying a directory manually (G8)."""

from __future__ import annotations

import shlex
from pathlib import Path

from gitmesh.core.data.command_guard import AWAITED, UNTIL, guarded_here
from gitmesh.core.data.marker import Marker
from gitmesh.core.model.frozen_text import RSYNC
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.record import DataOrigin
from gitmesh.fsops import RootDir
from gitmesh.host.data.observe import holds_system_files
from gitmesh.host.fill.result import (
    FilledDirectory,
    assign_command,
)
from gitmesh.host.node.disks import rename_range
from gitmesh.host.node.markers import (
    MARKER,
    has_marker,
    holds_anything,
    marker_in,
)

UPGRADE_PAGE = "`gitmesh help upgrade-database`"
_PUT_ASIDE = "the command moves that content aside, so choose another place if something else uses it"
_ENTRIES = "-mindepth 1 -maxdepth 1"


def guarded(root: RootDir, command: str) -> str:
    """Wrap `command` so that it works only while this node suggests it."""
    return guarded_here(command, shlex.quote(root.shown(AWAITED)))


def describe_marker(marker: Marker, mesh: str | None = None) -> str:
    """Name a marker's dataset, noting if it belongs to a mesh other than `mesh`."""
    other = "" if mesh in (None, marker.mesh) else " in another mesh"
    return f"`{marker.directory}` of {marker.as_}{other}"


def with_earlier_places(
    root: RootDir, id_: str, name: str, *, each: FilledDirectory, location: str, why: str
) -> str:
    """Prefix `why` with the earlier locations that may still hold the data."""
    node, options = node_of(id_), []
    is_at_hand = (
        each.moving is not None and each.moving.node == node and not _is_bare(root, each.moving.location)
    )
    for place in each.unconfirmed:
        is_local = place.node == node and each.earlier is None
        if place == DataOrigin(node, each.location):
            if each.moving is not None:
                options.append(
                    f"it is already here, so confirm the move: {assign_command(id_, f'--moved {name}')}"
                )
        elif is_local and each.marker is not None and has_marker(root, place.location, each.marker):
            taken = holds_anything(root, each.location, each.subs)
            options.append(move_hint(root, place.location, each.location, taken))
        elif is_local and is_at_hand:
            continue  # for example, a mistyped location that never received data
        elif place.node == node or each.earlier is not None:
            options.append(f"it is in {place.location} on {place.node}: copy it from there")
        else:
            options.append(f"it is in {place.location} on {place.node}: {rsync(root, place, location)}")
    if not options:
        return why
    doubt = (
        "no deploy has recorded the result of an earlier move or `place`; if the data was not moved further,"
    )
    return f"{doubt} {'; or '.join(options)}; otherwise {why}"


def copies_aside(root: RootDir, each: FilledDirectory) -> str:
    """Return a message prefix that lists the content that a copy replaced, if the directory is empty."""
    if each.marker is None or holds_anything(root, each.location, each.subs):
        return ""
    place = Path(each.location)
    until = place.name + UNTIL.partition("$")[0]
    beside = (
        str(place.with_name(name)) for name in root.entries(str(place.parent)) if name.startswith(until)
    )
    found = sorted(root.shown(at) for at in beside if has_marker(root, at, each.marker))
    return f"the content that a copy replaced is in {', '.join(found)}; " if found else ""


def last_place(root: RootDir, each: FilledDirectory, last: str) -> str:
    """Return a message prefix if the `last` location is empty too, since its disk may be the missing one."""
    if last == each.location or each.marker is None or each.earlier is not None:
        return ""
    if not (_is_bare(root, last, each.subs) and _is_bare(root, each.location, each.subs)):
        return ""
    return f"{_missing_source_hint(root, last)}; at the new location: "


def _is_bare(root: RootDir, location: str, subs: tuple[str, ...] = ()) -> bool:
    return not holds_anything(root, location, subs) and marker_in(root, location) is None


def _missing_source_hint(root: RootDir, origin: str) -> str:
    return (
        f"its data was last in {root.shown(origin)}, which is now empty or missing; mount or restore it there"
    )


def _backup_options(location: str) -> str:
    """Return rsync options that keep replaced and deleted files, which may be the only copy.

    `-@-1` compares times in nanoseconds, to catch writes made just after an earlier copy.
    """
    return f"-@-1 --delete -b --backup-dir={location}{UNTIL} "


def move_hint(root: RootDir, origin: str, location: str, taken: bool, moved: str = "") -> str:
    """Explain how to move data from `origin` to `location` on this node.

    If the location is `taken`, its content is moved aside. `moved` is the confirmation command, which is
    needed if the origin cannot be emptied.
    """
    old, new = (root.shown(each).rstrip("/") for each in (origin, location))
    if _is_bare(root, origin):
        return _missing_source_hint(root, origin)
    if taken and (why := _must_stay(root, origin, location)):
        return f"its data is still in {old}, and {why}"
    old_disk, new_disk = rename_range(Path(old)), rename_range(Path(new))
    stays, then = old_disk == old, ""
    if Path(origin) in Path(location).parents:
        stays = True
        first = Path(location).relative_to(origin).parts[0]
        is_left = set(root.entries(origin)) - {first, "lost+found"}
        if moved and not is_left and root.exists(f"{location}/{MARKER}"):
            return f"its data was moved here from {old}; confirm the move: {moved}"
        old, new, first = map(shlex.quote, (root.shown(origin), new, first))
        how = f"mkdir -p {new} && find {old} {_ENTRIES} ! -name {first} -exec mv -b -t {new} {{}} +"
    elif Path(location) in Path(origin).parents:
        # Rename the folder first, because it may contain an entry with its own name.
        old, new = map(shlex.quote, (root.shown(origin).rstrip("/"), new))
        lift = f"find {old}.moved {_ENTRIES} -exec mv -b -t {new} {{}} +"
        how = f"mv -T {old} {old}.moved && {lift} && rmdir {old}.moved"
    elif old_disk != new_disk:
        # An interrupted `mv` between disks would leave a partial source that looks complete.
        old, new = map(shlex.quote, (old, new))
        how = (
            f"rsync -aHAXS {_backup_options(new)}{old}/ {new}/"
            if taken
            else f"mkdir -p {new} && cp -a {old}/. {new}/"
        )
        if not stays:
            how += f" && mv -T {old} {old}{UNTIL}"
            then = "; the old files stay on their disk until you remove them"
    else:
        old, new, above = map(shlex.quote, (root.shown(origin), new, new.rpartition("/")[0] or "/"))
        aside = f"mv -T {new} {new}{UNTIL} && " if taken else ""
        how = f"{aside}mkdir -p {above} && mv -T {old} {new}"
    if stays and moved:
        then = f", then confirm the move: {moved}"
    is_aside = taken and Path(location) not in Path(origin).parents
    other = f", and this directory has other content ({_PUT_ASIDE})" if is_aside else ""
    return (
        f"its data is still in {old}{other}; stop everything that uses it, then run: "
        f"{guarded(root, how)}{then}"
    )


def _must_stay(root: RootDir, origin: str, location: str) -> str:
    """Explain why the content of `location` must not be moved aside, or return an empty string."""
    if holds_system_files(root, location):
        return "this is a system directory; choose a subdirectory with `gitmesh place`"
    ours, theirs = marker_in(root, origin), marker_in(root, location)
    # On another disk, the content may come from an interrupted move.
    is_beside = rename_range(Path(root.shown(origin))) == rename_range(Path(root.shown(location)))
    if ours and not theirs and is_beside and Path(origin) in Path(location).parents:
        return (
            "this directory is part of that data; revert the `gitmesh place` change, or choose a new "
            "directory"
        )
    if ours and theirs and describe_marker(ours) != describe_marker(theirs):
        return (
            f"this directory holds {describe_marker(theirs)}, which must be moved out first; to swap the "
            "two, use `gitmesh place` to move this data to a third location first"
        )
    return ""


def upgrade_hint(version: str, id_: str = "") -> str:
    """Explain how to upgrade data. Pass the assignment `id_` if the data stays on this node."""
    how = f"dump the data and load it here (see {UPGRADE_PAGE})"
    if id_:
        module, _, node = id_.partition("@")
        how = (
            f"to upgrade PostgreSQL automatically, run `gitmesh pull --upgrade {module}` on {node}; to "
            f"upgrade manually, {how}"
        )
    return f"was written by version {version}, and the new image cannot read it; {how}"


def copy_hint(
    root: RootDir,
    id_: str,
    name: str,
    *,
    origin: DataOrigin,
    location: str,
    older: bool,
    each: FilledDirectory,
) -> str:
    """Explain how to copy a directory from another node. `older` means that this node has a copy."""
    last_step = f"confirm the move: {assign_command(id_, f'--moved {name}')}"
    if each.lost:
        gone = f"its data was on {origin.node}, which is revoked"
        return f"{gone}; restore a backup to {location}, then {last_step}"
    copy = f"copy the data: {rsync(root, origin, location)}"
    if each.removed:
        # A removed node neither receives deploys nor reports.
        copy = (
            "that node was removed from the mesh but may still run the service, so first run `sudo gitmesh "
            f"leave` there, then {copy}"
        )
    if older and DataOrigin(node_of(id_), each.location) in each.unconfirmed:
        # `with_earlier_places` offers the confirmation. This node may have the only copy.
        return f"its data is on {origin.node}; check that {origin.location} is not empty there, then {copy}"
    if older:
        return (
            f"its data is on {origin.node}, and this node has a copy; if the copy is up to date, "
            f"{last_step}; otherwise {copy}"
        )
    backup = f"if that machine is gone, restore a backup to {location}"
    return f"its data is on {origin.node}; {backup}; otherwise {copy}, then {last_step}"


def rsync(root: RootDir, origin: DataOrigin, location: str) -> str:
    """Return the command that replaces `location` with a directory from another node."""
    there, here = shlex.quote(f"{origin.node}:{origin.location}/"), shlex.quote(f"{location}/")
    aside = _backup_options(shlex.quote(location.rstrip("/")))
    return guarded(root, f"{RSYNC} {aside}{there} {here}")
