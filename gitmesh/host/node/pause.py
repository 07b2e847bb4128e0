"""Whether this node is paused: on the machine itself, or in git (G7). A pause ends by itself.

A paused node is left as it is: nothing new is applied, nothing is repaired, what somebody stopped stays so.
One assignment is paused in the same way, on the machine.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import TypeVar

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.codec import DecodeError, decode, encode
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME, DamagedStateError
from gitmesh.trust.documents import NodeState, ReportedPause, Slice

_FILE = f"{HOME}/paused.json"
_OF_ASSIGNMENTS = f"{HOME}/paused-assignments.json"
_NO_END = 253402300799
"""The last second that a date can say: of a slice that tells no end."""


class _Pauses(Struct, frozen=True):
    """What was said `here`, and what the newest approval said: that counts without a network too."""

    here: ReportedPause | None = None
    approved: ReportedPause | None = None


class _Assignments(Struct, frozen=True):
    paused: Mapping[str, ReportedPause] = field(default_factory=dict)


_Noun = TypeVar("_Noun")


def pause_here(root: RootDir, reason: str, until: int) -> None:
    """Pause this node until a time in seconds, whatever git says. Raises `DamagedStateError` and OSError."""
    _save(root, replace(_read(root, _FILE, _Pauses), here=ReportedPause(reason, until, here=True)))


def resume_here(root: RootDir) -> bool:
    """End what `pause_here` began; returns whether there was anything to end. Raises as that does."""
    pauses = _read(root, _FILE, _Pauses)
    _save(root, replace(pauses, here=None))
    return pauses.here is not None


def paused_assignments(root: RootDir, now: int) -> dict[str, ReportedPause]:
    """The pauses of single assignments that stand at `now`. Raises as `pause_here` does."""
    stored = _read(root, _OF_ASSIGNMENTS, _Assignments)
    return {id_: each for id_, each in stored.paused.items() if each.until > now}


def pause_assignment(root: RootDir, id_: str, pause: ReportedPause | None, now: int) -> None:
    """Pause one assignment of this node; None ends that. Raises as `pause_here` does."""
    pauses = {**paused_assignments(root, now), id_: pause}
    stored = _Assignments({each: entry for each, entry in pauses.items() if entry is not None})
    root.write(_OF_ASSIGNMENTS, json.dumps(encode(stored, strict=True), sort_keys=True).encode(), 0o600)


def paused_now(root: RootDir, newest: Slice | None, now: int) -> ReportedPause | None:
    """The pause that stands at `now`, the machine's own first; `newest` is what git says of this node, None
    where that is not known now. Raises as `pause_here` does."""
    pauses = _read(root, _FILE, _Pauses)
    if newest is not None:
        paused = newest.state is NodeState.PAUSED
        pauses = replace(pauses, approved=(newest.pause or ReportedPause("", _NO_END)) if paused else None)
        _save(root, pauses)
    return next((each for each in (pauses.here, pauses.approved) if each and each.until > now), None)


def _read(root: RootDir, path: str, kind: type[_Noun]) -> _Noun:
    try:
        return decode(kind, json.loads(root.read(path)), "paused", strict=True)
    except FileNotFoundError:
        return kind()
    except (ValueError, RecursionError, DecodeError):
        shown = root.shown(path)
        raise DamagedStateError(
            shown, "is damaged", f"remove the file, which also ends any local pause: `rm {shown}`"
        ) from None


def _save(root: RootDir, pauses: _Pauses) -> None:
    if pauses != _read(root, _FILE, _Pauses):
        root.write(_FILE, json.dumps(encode(pauses, strict=True), sort_keys=True).encode(), 0o600)
