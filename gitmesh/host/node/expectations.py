"""What a node expects to find in its directories, and what lies there (`core.model.marker` has the rules).

It stands in a folder for each directory, by identity and first name, where a line of each service's unit
reads it too (`runtimes.units`): at a boot nothing starts on an empty mount point, gitmesh there or not.
"""

from __future__ import annotations

import errno
import json
import os
import re
import stat
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from itertools import chain
from pathlib import Path
from urllib.parse import quote

from msgspec import Struct

from gitmesh.core.model import codec
from gitmesh.core.model.data_copy import STAMPS
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.frozen_text import EXPECT_AWAITED, EXPECT_MOUNTED
from gitmesh.core.model.guarded_command import AWAITED, GUARDED
from gitmesh.core.model.marker import AwaitedContent, ExpectedContent, FreshStart, Marker, marker_of
from gitmesh.fsops import PathEscapeError, RootDir
from gitmesh.host.node.home import HOME

MARKER = ".gitmesh"
"""The marker's name in a directory."""
CONTENT = f"{HOME}/content"
"""Where the node keeps what it expects."""
MEANT = "meant"
"""The file beside what is expected by which a person says that content without a marker is it."""
NEXT_PLACE = "next"
"""The file beside what is expected that names where a person is bringing the data, for another version. Once
the marker is there, nothing starts at the old place."""
QUIET = 30
"""After so many seconds without a write a restore counts as finished."""
_NOT_CONTENT = frozenset({MARKER, "lost+found"})
_TOLD = frozenset({errno.EACCES, errno.EPERM, errno.EIO, errno.ESTALE})
"""What is wrong with a disk. Anything else at a marker's place is no marker."""


class OnMount(Struct, frozen=True):
    """Nobody here may write in the directory, as on some network disks. It has no marker, and its content
    while that disk is mounted `at` its place."""

    at: str


def folder_of(as_: str, directory: str) -> str:
    """The folder, below the root, for the directory of that identity and first name."""
    return f"{CONTENT}/{as_}/{quote(directory, safe='')}"


class Expectation(Struct, frozen=True):
    """Whose directory it is, and the folder with what is expected of it."""

    assignment: str
    folder: str


def expectations(declaration: Declaration) -> dict[str, Expectation]:
    """By location, of every directory of the node and of those below that are mounted alone."""
    found = {}
    for id_, spec in declaration.assignments.items():
        for name, each in spec.directories.items():
            marker = marker_of(declaration.mesh, spec, name)
            if marker is not None:
                for sub in ("", *(f"/{sub}" for sub in each.subs)):
                    folder = folder_of(marker.as_, marker.directory + sub)
                    found[each.location.rstrip("/") + sub] = Expectation(id_, folder)
    return found


# --- what is expected ----------------------------------------------------------------------------------


def expected_in(root: RootDir, folder: str) -> ExpectedContent | OnMount:
    """What the node expects of a directory. Raises OSError."""
    try:
        text = root.read(f"{folder}/expected").decode("utf-8", "replace").strip()
    except FileNotFoundError:
        return None
    if not text:
        return FreshStart()
    if text.startswith(EXPECT_MOUNTED):
        return OnMount(text.removeprefix(EXPECT_MOUNTED))
    numbers = text.removeprefix(EXPECT_AWAITED).split(" ", 1)
    return AwaitedContent(*map(int, numbers)) if all(map(str.isdecimal, numbers)) else _marker(text.encode())


def expect(root: RootDir, folder: str, expected: Marker | AwaitedContent | FreshStart | OnMount) -> None:
    """Keep what is expected from here on; the same again writes nothing. Raises OSError."""
    match expected:
        case Marker():
            blob = marker_blob(expected)
        case AwaitedContent():
            left = "" if expected.left is None else f" {expected.left}"
            blob = f"{EXPECT_AWAITED}{expected.begun}{left}\n".encode()
        case FreshStart():
            blob = b""
        case OnMount():
            blob = f"{EXPECT_MOUNTED}{expected.at}\n".encode()
    root.update(f"{folder}/expected", blob)


def unknown_directories(root: RootDir, declaration: Declaration) -> dict[str, AwaitedContent]:
    """By folder, the directories of which nothing is expected yet, each as one whose content is to be
    brought here. Raises OSError."""
    found = {}
    for spec in declaration.assignments.values():
        for name in spec.directories:
            marker = marker_of(declaration.mesh, spec, name)
            if marker is not None:
                found[folder_of(marker.as_, marker.directory)] = AwaitedContent(marker.begun)
    return {folder: each for folder, each in found.items() if expected_in(root, folder) is None}


def forget(root: RootDir, location: str, declaration: Declaration) -> None:
    """Expect nothing any more of a directory that is about to go with its content, unless that was a copy of
    what is declared elsewhere. Raises OSError."""
    marker = marker_in(root, location)
    if marker is not None:
        folder = folder_of(marker.as_, marker.directory)
        if all(each.folder != folder for each in expectations(declaration).values()):
            root.remove_tree(folder)


def waits_since(root: RootDir, folder: str, now: int) -> int:
    """Since when nothing is started on a directory, in seconds; from `now` on where it is new."""
    try:
        return int(root.read(f"{folder}/since"))
    except (FileNotFoundError, ValueError):
        root.write(f"{folder}/since", f"{now}\n".encode())
        return now


def clear_wait(root: RootDir, folder: str) -> None:
    """It may be started on again."""
    for name in ("since", "from", MEANT, NEXT_PLACE):
        if root.exists(f"{folder}/{name}"):
            root.remove(f"{folder}/{name}")


def allow_commands(root: RootDir, messages: Iterable[str]) -> None:
    """Let the guarded commands in these `messages` hold, and no others. Raises OSError."""
    wanted = {found["file"] for each in messages for found in GUARDED.finditer(each)}
    there = set(root.entries(AWAITED))
    for name in sorted(there - wanted):
        root.remove(f"{AWAITED}/{name}")
    for name in sorted(wanted - there):
        root.write(f"{AWAITED}/{name}", b"")


def is_stamped_here(root: RootDir, to: str, stamp: str) -> bool:
    """Whether a person left the `stamp` of the requirement `to` on this node, as its server keeps none."""
    try:
        return root.read(f"{STAMPS}/{to}").strip() == stamp.encode()
    except OSError:
        return False


def move_source(root: RootDir, folder: str) -> str | None:
    """The place on this machine that an awaited directory is to come from. Raises OSError."""
    blob = root.read_if_there(f"{folder}/from")
    return None if blob is None else blob.decode("utf-8", "replace")


def save_move_source(root: RootDir, folder: str, location: str | None) -> None:
    """Keep that, for when no declaration says it any more; None for another machine. Raises OSError."""
    if move_source(root, folder) == location:
        return
    if location is None:
        root.remove(f"{folder}/from")
    else:
        root.write(f"{folder}/from", location.encode())


# --- what lies there -----------------------------------------------------------------------------------


def marker_in(root: RootDir, location: str) -> Marker | None:
    """The marker of a directory; None where there is none, or something that is none. Raises OSError."""
    try:
        return _marker(root.read(f"{location}/{MARKER}", limit=4096))
    except OSError as error:
        if error.errno in _TOLD:
            raise
        return None


def has_marker(root: RootDir, location: str, marker: Marker) -> bool:
    """Whether a folder has this marker; what can't be looked into has none."""
    try:
        return marker_in(root, location) == marker
    except (OSError, PathEscapeError):
        return False


def unmark_early_copy(root: RootDir, folder: str, origin: str, location: str) -> None:
    """Where a directory was in use at `origin` until now, take the marker from a copy that lies at its next
    `location` already: that lacks what was written since. The next copy brings it again. Nothing is written
    at `origin`, whose disk may be full. Raises OSError."""
    own = expected_in(root, folder)
    if not isinstance(own, Marker) or not has_marker(root, location, own):
        return
    old = marker_in(root, origin)  # once it has arrived, that one is earlier than what is expected
    if old is not None and marker_blob(old) == marker_blob(own) and holds_anything(root, origin):
        with suppress(PermissionError):  # as on some network disks
            root.remove(f"{location}/{MARKER}")


def is_being_restored(root: RootDir, location: str, folder: str, now: int) -> bool:
    """Whether its marker was copied in while it was waited for, and something is still written there: rsync
    brings the marker first. A disk that is mounted again has its marker from before. Raises OSError."""
    if _copied_marker(root, location, folder) is None:
        return False
    try:
        # `now` is when the pull began; what is much later was written by a wrong clock.
        return any(now - QUIET < each.lstat().st_ctime < now + 3600 for each in _below(root, location))
    except FileNotFoundError:
        return True


def interrupted_restore_path(root: RootDir, location: str, folder: str) -> Path | None:
    """Where a restore ended that did not finish. `rsync -a`, `cp -a` and `tar` give each file and folder its
    old time once it is whole: if the marker has its old time, whatever came later without one is not. restic
    gives times and modes once all is there, and has its files for root alone until then. Raises OSError."""
    marker, top = _copied_marker(root, location, folder), root.path / location.lstrip("/")
    if marker is None:
        return None
    if marker.st_mtime_ns == marker.st_ctime_ns:
        return top if stat.S_IMODE(marker.st_mode) == 0o600 else None
    waited = (root.stat(f"{folder}/since") or marker).st_mtime_ns
    for each in chain(_below(root, location), [top]):
        with suppress(FileNotFoundError):
            found = each.lstat()
            # The marker's own arrival writes to its folder: that counts from a second later on.
            if found.st_mtime_ns == found.st_ctime_ns > marker.st_ctime_ns + 10**9 * (each == top):
                return each
            closed = found.st_uid == 0 and found.st_mode == stat.S_IFREG | 0o600
            if closed and found.st_mtime_ns == found.st_ctime_ns > waited >= marker.st_mtime_ns:
                return each
    return None


def _copied_marker(root: RootDir, location: str, folder: str) -> os.stat_result | None:
    """A directory's marker, if that was copied in while it was waited for."""
    since, marker = root.stat(f"{folder}/since"), root.stat(f"{location}/{MARKER}")
    return None if since is None or marker is None or marker.st_ctime_ns <= since.st_mtime_ns else marker


def _below(root: RootDir, location: str) -> Iterator[Path]:
    for above, folders, files in os.walk(root.path / location.lstrip("/")):
        yield from (Path(above, name) for name in (*folders, *files))


def can_have_marker(root: RootDir, location: str) -> bool:
    """Whether one can look for a marker there."""
    try:
        marker_in(root, location)
    except OSError:
        return False
    return True


def marker_blob(marker: Marker) -> bytes:
    """A marker as it lies in a directory."""
    return json.dumps(codec.encode(marker), sort_keys=True, separators=(",", ":")).encode() + b"\n"


def _marker(blob: bytes) -> Marker | None:
    try:
        return codec.decode(Marker, json.loads(blob))
    except (ValueError, RecursionError, codec.DecodeError):
        return None


def holds_anything(root: RootDir, location: str, subs: Collection[str] = ()) -> bool:
    """Whether anything lies there but a marker, a socket, what each new disk has, and `subs` that are empty.
    Raises OSError."""
    for name in root.entries(location):
        below = [rest for first, _, rest in (sub.partition("/") for sub in subs) if first == name]
        if name not in _NOT_CONTENT and not below and not _is_socket(root, f"{location}/{name}"):
            return True
        if below and holds_anything(root, f"{location}/{name}", [each for each in below if each]):
            return True
    return False


def _is_socket(root: RootDir, path: str) -> bool:
    found = root.stat(path)
    return found is not None and stat.S_ISSOCK(found.st_mode)


def is_same_folder(root: RootDir, one: str, other: str) -> bool:
    """Whether two places are one, also by a link or a bind mount."""
    try:
        return one == other or Path(root.shown(one)).samefile(root.shown(other))
    except OSError:
        return False


def rename_range(path: Path) -> str:
    """The top of the folders within which a path, or what there is of it, can be renamed: `mount_of`, or a
    bind mount below that. Raises OSError."""
    disk, path = Path(mount_of(path)), path.resolve()
    while path != disk and not (path.exists() and _mount_id(path) != _mount_id(path.parent)):
        path = path.parent
    return str(path)


def _mount_id(path: Path) -> list[str]:
    opened = os.open(path, os.O_PATH)
    try:
        return re.findall(r"mnt_id:.*", Path(f"/proc/self/fdinfo/{opened}").read_text())
    finally:
        os.close(opened)


def mount_of(path: Path) -> str:
    """Where the disk of a path, or of what there is of it, is mounted. Raises OSError."""
    path = path.resolve()
    while not path.exists():
        path = path.parent
    device = path.stat().st_dev
    while path != path.parent and path.parent.stat().st_dev == device:
        path = path.parent
    return str(path)
