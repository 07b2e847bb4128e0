"""Whose content a directory has, and whether anything may be started on it (G8). Pure.

A marker in the directory says whose it is. Copies and backups bring it along, an empty mount point has none,
and another disk has another's. The node keeps what it expects to find:

| expected \\ found | nothing | its marker alone | its marker, and more | more, without a marker |
|---|---|---|---|---|
| it was never here | begins | goes on | goes on | goes on, and is marked |
| it began, and has not worked yet | begins | goes on | goes on | goes on; marked once it works |
| its content is to come here | **waits** | goes on | goes on | **waits** |
| its marker | **waits** | goes on | goes on | **waits** |

- A marker alone is what software leaves that empties its own folder.
- Where a container runs on that very folder, whoever took the marker away took nothing else from it: it is
  marked again. Else it may be another disk, half a copy or an old one, and a person has to say.
- Another's marker, and one from before it began anew, waits.
- Where its content comes back from another place, the copy that stayed here has its marker too, and waits.
- So does whatever arrives with fewer `moves` than the data had made before, whether the node knew it or not.
- A commit that says `fresh` has it begin where there is nothing, or its marker alone; once, since `begun`
  counts. What is there stays, and is gone on with.
"""

from __future__ import annotations

from collections.abc import Collection
from enum import Enum, auto

from msgspec import Struct

from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.partial_struct import PartialStruct


class Marker(PartialStruct, frozen=True):
    """Whose content it is: of the mesh with that id, of the identity `as_`, the `directory` by its first
    name, and how often that began anew. `arrived` is when a wait for it last ended, in seconds, and grows
    with each whatever the clock says: a copy that stayed behind at a move, or at one that was taken back, has
    less. `moves` is how often commits had said by then that it came from another machine."""

    NOT_COMPARED = ("arrived", "moves")

    mesh: str
    as_: str
    directory: str
    begun: int = 0
    arrived: int = 0
    moves: int = 0


def marker_of(mesh: str, spec: AssignmentSpec, name: str) -> Marker | None:
    """The marker of an assignment's directory, by the name that its requirement has now; None for the vault's
    store, which knows by itself when it is lost (S49)."""
    directory = spec.directories[name]
    if any(
        each.adapter == "vault" and each.location == directory.location for each in spec.provides.values()
    ):
        return None
    moves = 0 if directory.came is None else directory.came.moves
    return Marker(mesh, spec.as_, directory.was or name, directory.begun, moves=moves)


class AwaitedContent(Struct, frozen=True):
    """Its content is elsewhere, and to be brought here; `begun` as it was when that was said. `left` is
    the `arrived` of the copy that stayed here when it moved away."""

    begun: int = 0
    left: int | None = None


class FreshStart(Struct, frozen=True):
    """It began with nothing, and has no marker before it works."""


ExpectedContent = Marker | AwaitedContent | FreshStart | None
"""What a node expects in a directory; None where it was never here."""


class DirectoryContent(Struct, frozen=True):
    """What lies in a directory: its marker, and whether anything else is there. `runs`: a container runs on
    this very folder."""

    marker: Marker | None = None
    more: bool = False
    runs: bool = False


class ContentVerdict(Enum):
    """What may be done on a directory: begin, go on, go on once it is marked; or nothing, and why."""

    BEGINS = auto()
    GOES_ON = auto()
    UNMARKED = auto()
    GONE = auto()
    ANOTHERS = auto()
    OLDER = auto()
    LEFT = auto()
    DOUBTED = auto()


def classify_content(
    expected: ExpectedContent,
    wanted: Marker,
    content: DirectoryContent,
    others: Collection[str] = (),
    *,
    vouched: bool = False,
    least_moves: int = 0,
) -> ContentVerdict:
    """See the module's table. `others` are the assignment's other directories: a marker that names none of
    them, and not this one either, is of before it was renamed. `vouched`: what was to come here counts
    without a marker; with one, that has `least_moves` or more."""
    marker = content.marker
    before = expected.begun if isinstance(expected, Marker | AwaitedContent) else None
    fresh = before is not None and wanted.begun > before
    if marker is not None:
        if (marker.mesh, marker.as_) != (wanted.mesh, wanted.as_) or marker.directory in others:
            return ContentVerdict.ANOTHERS
        if fresh and not content.more:
            return ContentVerdict.BEGINS
        if not fresh and expected == AwaitedContent(marker.begun, marker.arrived):
            return ContentVerdict.LEFT
        if not fresh and isinstance(expected, AwaitedContent) and marker.moves < least_moves:
            return ContentVerdict.LEFT
        return (
            ContentVerdict.OLDER if before is not None and marker.begun < before else ContentVerdict.GOES_ON
        )
    if not content.more:
        if before is None or fresh:
            return ContentVerdict.BEGINS
        return ContentVerdict.UNMARKED if content.runs else ContentVerdict.GONE
    if isinstance(expected, FreshStart):
        return ContentVerdict.BEGINS
    had_one = isinstance(expected, Marker) or (isinstance(expected, AwaitedContent) and not vouched)
    return ContentVerdict.DOUBTED if had_one and not content.runs else ContentVerdict.UNMARKED
