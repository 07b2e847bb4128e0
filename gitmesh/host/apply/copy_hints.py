"""What a person is told to type to bring a directory's data. Each command holds while it is told (G8)."""

from __future__ import annotations

import shlex
from pathlib import Path

from gitmesh.core.model.frozen_text import RSYNC
from gitmesh.core.model.guarded_command import AWAITED, UNTIL, guarded_here
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.marker import Marker
from gitmesh.core.model.record import DataOrigin
from gitmesh.core.model.system_folders import is_system_folder
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledDirectory, assign_command
from gitmesh.host.node.expectations import MARKER, has_marker, holds_anything, marker_in, rename_range

UPGRADE_PAGE = "docs/how-to/upgrade-database.md"
_PUT_ASIDE = "the command moves that content aside, so choose another place if something else uses it"
_ENTRIES = "-mindepth 1 -maxdepth 1"


def guarded(root: RootDir, command: str) -> str:
    """`command`, which does nothing once this node has stopped saying it."""
    return guarded_here(command, shlex.quote(root.shown(AWAITED)))


def describe_marker(marker: Marker, mesh: str | None = None) -> str:
    """Whose directory it is, for a reader in `mesh`."""
    other = "" if mesh in (None, marker.mesh) else " in another mesh"
    return f"`{marker.directory}` of {marker.as_}{other}"


def with_earlier_places(
    root: RootDir, id_: str, name: str, *, each: FilledDirectory, location: str, why: str
) -> str:
    """`why` a directory at `location` waits, after the earlier places that its data may still be at."""
    node, ways = node_of(id_), []
    is_at_hand = (
        each.moving is not None and each.moving.node == node and not _is_bare(root, each.moving.location)
    )
    for place in each.unconfirmed:
        is_local = place.node == node and each.earlier is None
        if place == DataOrigin(node, each.location):
            if each.moving is not None:
                ways.append(
                    f"it is already here, so confirm the move: {assign_command(id_, f'--moved {name}')}"
                )
        elif is_local and each.marker is not None and has_marker(root, place.location, each.marker):
            taken = holds_anything(root, each.location, each.subs)
            ways.append(move_hint(root, place.location, each.location, taken))
        elif is_local and is_at_hand:
            continue  # such as a mistyped place, to which nothing was brought
        elif place.node == node or each.earlier is not None:
            ways.append(f"it is in {place.location} on {place.node}: copy it from there")
        else:
            ways.append(f"it is in {place.location} on {place.node}: {rsync(root, place, location)}")
    if not ways:
        return why
    doubt = (
        "no deploy has recorded the result of an earlier move or `place`; if the data was not moved further,"
    )
    return f"{doubt} {'; or '.join(ways)}; otherwise {why}"


def copies_aside(root: RootDir, each: FilledDirectory) -> str:
    """Of an empty directory, the copies that a command put aside, as the beginning of a message: the copy
    that took their place may have brought nothing. Raises OSError."""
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
    """Of an empty directory, the place on this machine where it was `last`, if that is empty too, as the
    beginning of a message: the disk that is missing may be that one. Raises OSError."""
    if last == each.location or each.marker is None or each.earlier is not None:
        return ""
    if not (_is_bare(root, last, each.subs) and _is_bare(root, each.location, each.subs)):
        return ""
    return f"{_absent(root, last)}; at the new location: "


def is_left_at(root: RootDir, each: FilledDirectory) -> bool:
    """Whether a directory is empty, and its marker lies at the place that it is said to have `left`."""
    if each.left is None or each.marker is None:
        return False
    return _is_bare(root, each.location, each.subs) and has_marker(root, each.left, each.marker)


def _is_bare(root: RootDir, location: str, subs: tuple[str, ...] = ()) -> bool:
    return not holds_anything(root, location, subs) and marker_in(root, location) is None


def _absent(root: RootDir, origin: str) -> str:
    return (
        f"its data was last in {root.shown(origin)}, which is now empty or missing; mount or restore it there"
    )


def is_in_systems_use(root: RootDir, location: str) -> bool:
    """Whether it is a folder of the system with content that is no directory's. An empty one may be a disk
    of its own, as at /mnt."""
    return is_system_folder(location) and holds_anything(root, location) and marker_in(root, location) is None


def is_foreign(root: RootDir, origin: str, own: Marker | None, last: str | None) -> bool:
    """Whether what lies at a directory's earlier place is another's: a directory that has come there since,
    or a folder of the system that the node never took. `last` is where the node has made it last."""
    there = marker_in(root, origin)
    if there is None:
        return is_in_systems_use(root, origin) and origin != last
    return own is not None and describe_marker(there) != describe_marker(own)


def _aside(location: str) -> str:
    """The options that have rsync put aside whatever it replaces or deletes: it may be the only copy, should
    nothing be where it copies from. By whole seconds it would miss what was written just after an earlier
    copy: `-@-1` has it compare times to the nanosecond."""
    return f"-@-1 --delete -b --backup-dir={location}{UNTIL} "


def move_hint(root: RootDir, origin: str, location: str, taken: bool, moved: str = "") -> str:
    """Where its data is on this machine, and how to bring it to `location`; what has `taken` that, such as an
    older copy, is put aside. `moved` is the command that says that it is there, which has to end a move whose
    old place does not get empty."""
    old, new = (root.shown(each).rstrip("/") for each in (origin, location))
    if _is_bare(root, origin):
        return _absent(root, origin)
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
        # Under another name first: something in it may be called as it is.
        old, new = map(shlex.quote, (root.shown(origin).rstrip("/"), new))
        lift = f"find {old}.moved {_ENTRIES} -exec mv -b -t {new} {{}} +"
        how = f"mv -T {old} {old}.moved && {lift} && rmdir {old}.moved"
    elif old_disk != new_disk:
        # Not `mv`: cut off while it removes the old files, it leaves a part that looks like all of them.
        old, new = map(shlex.quote, (old, new))
        how = (
            f"rsync -aHAXS {_aside(new)}{old}/ {new}/" if taken else f"mkdir -p {new} && cp -a {old}/. {new}/"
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
    """Why what lies at `location` is not to be put aside, and what to do; empty where it may be."""
    if is_in_systems_use(root, location):
        return "this is a system directory; choose a subdirectory with `gitmesh place`"
    ours, theirs = marker_in(root, origin), marker_in(root, location)
    # On another disk it may be what a move that broke off has brought.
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
    """What is said of data that no copy of its files brings over. `id_` is its assignment, where the data
    stays on this machine."""
    how = f"dump the data and load it here ({UPGRADE_PAGE})"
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
    """Where the data of a directory is that comes from another node, and how to bring it to `location`, where
    it takes the place of an `older` copy: files that were deleted since must not be back. From a node that is
    `lost` nothing is copied."""
    last_step = f"confirm the move: {assign_command(id_, f'--moved {name}')}"
    if each.lost:
        gone = f"its data was on {origin.node}, which is revoked"
        return f"{gone}; restore a backup to {location}, then {last_step}"
    copy = f"copy the data: {rsync(root, origin, location)}"
    if each.removed:
        # It takes no deploy any more, and nobody hears whether it has stopped.
        copy = (
            "that node was removed from the mesh but may still run the service, so first run `sudo gitmesh "
            f"leave` there, then {copy}"
        )
    if older and DataOrigin(node_of(id_), each.location) in each.unconfirmed:
        # `with_earlier_places` offers the word. There may be nothing to copy, and this be the only data.
        return f"its data is on {origin.node}; check that {origin.location} is not empty there, then {copy}"
    if older:
        return (
            f"its data is on {origin.node}, and this node has a copy; if the copy is up to date, "
            f"{last_step}; otherwise {copy}"
        )
    backup = f"if that machine is gone, restore a backup to {location}"
    return f"its data is on {origin.node}; {backup}; otherwise {copy}, then {last_step}"


def rsync(root: RootDir, origin: DataOrigin, location: str) -> str:
    """The command that brings a directory of another node to `location`, in the place of what is there."""
    there, here = shlex.quote(f"{origin.node}:{origin.location}/"), shlex.quote(f"{location}/")
    aside = _aside(shlex.quote(location.rstrip("/")))
    return guarded(root, f"{RSYNC} {aside}{there} {here}")
