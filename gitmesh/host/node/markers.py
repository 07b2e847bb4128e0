"""Read directory markers, and locate the state files that the boot guard compares them with."""

from __future__ import annotations

import errno
import json
import stat
from collections.abc import Collection
from urllib.parse import quote

from msgspec import Struct

from gitmesh.core.data.marker import Marker, marker_of
from gitmesh.core.model import codec
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.request_log import REQUEST_LOG_FOLDER
from gitmesh.fsops import PathEscapeError, RootDir
from gitmesh.host.node.home import HOME

MARKER = ".gitmesh"
CONTENT = f"{HOME}/content"
"""Contains one state folder per directory, written by `host.data.store`."""
NEXT_PLACE = "next"
"""The state file that names the target of a manual upgrade."""
QUIET = 30
"""A manual restore counts as finished after this many seconds without a write."""
_NOT_CONTENT = frozenset({MARKER, "lost+found", REQUEST_LOG_FOLDER})
_DISK_ERRORS = frozenset({errno.EACCES, errno.EPERM, errno.EIO, errno.ESTALE})


def folder_of(as_: str, directory: str) -> str:
    """Return the root-relative state folder for an identity and a directory's first name."""
    return f"{CONTENT}/{as_}/{quote(directory, safe='')}"


class ExpectedMarker(Struct, frozen=True):
    """A directory's assignment and state folder."""

    assignment: str
    folder: str


def expectations(declaration: Declaration) -> dict[str, ExpectedMarker]:
    """Return the state folder of every declared directory and subdirectory, by location."""
    found = {}
    for id_, spec in declaration.assignments.items():
        for name, each in spec.directories.items():
            marker = marker_of(declaration.mesh, spec, name)
            if marker is not None:
                for sub in ("", *(f"/{sub}" for sub in each.subs)):
                    folder = folder_of(marker.as_, marker.directory + sub)
                    found[each.location.rstrip("/") + sub] = ExpectedMarker(id_, folder)
    return found


def marker_in(root: RootDir, location: str) -> Marker | None:
    """Return a directory's marker, or None if it is missing or invalid. Disk errors raise OSError."""
    try:
        return parse_marker(root.read(f"{location}/{MARKER}", limit=4096))
    except OSError as error:
        if error.errno in _DISK_ERRORS:
            raise
        return None


def has_marker(root: RootDir, location: str, marker: Marker) -> bool:
    """Return whether the directory is readable and has this marker."""
    try:
        return marker_in(root, location) == marker
    except (OSError, PathEscapeError):
        return False


def can_have_marker(root: RootDir, location: str) -> bool:
    """Return whether looking for a marker succeeds."""
    try:
        marker_in(root, location)
    except OSError:
        return False
    return True


def marker_blob(marker: Marker) -> bytes:
    """Serialise a marker. The boot guard compares these bytes."""
    return json.dumps(codec.encode(marker), sort_keys=True, separators=(",", ":")).encode() + b"\n"


def parse_marker(blob: bytes) -> Marker | None:
    try:
        return codec.decode(Marker, json.loads(blob))
    except (ValueError, RecursionError, codec.DecodeError):
        return None


def holds_anything(root: RootDir, location: str, subs: Collection[str] = ()) -> bool:
    """Return whether a directory has data, ignoring markers, sockets, `lost+found` and empty `subs`."""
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
