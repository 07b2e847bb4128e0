"""Pause a node locally or in git (G7), or one assignment locally. Pauses expire automatically.

During a pause nothing is applied, repaired or restarted. Functions that read pauses raise `DamagedStateError`
and OSError.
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
_ASSIGNMENTS_FILE = f"{HOME}/paused-assignments.json"
_NO_END = 253402300799
"""The last representable second, used if a slice's pause has no end."""


class _Pauses(Struct, frozen=True):
    """The local pause, and the pause from the newest approval, stored so that it applies offline."""

    here: ReportedPause | None = None
    approved: ReportedPause | None = None


class _AssignmentPauses(Struct, frozen=True):
    paused: Mapping[str, ReportedPause] = field(default_factory=dict)


_State = TypeVar("_State")


def pause_here(root: RootDir, reason: str, until: int) -> None:
    """Pause this node until the Unix time `until`, regardless of its state in git."""
    _save_if_changed(
        root, replace(_read_pause_file(root, _FILE, _Pauses), here=ReportedPause(reason, until, here=True))
    )


def resume_here(root: RootDir) -> bool:
    """End the node's local pause, and return whether there was one."""
    pauses = _read_pause_file(root, _FILE, _Pauses)
    _save_if_changed(root, replace(pauses, here=None))
    return pauses.here is not None


def paused_assignments(root: RootDir, now: int) -> dict[str, ReportedPause]:
    """Return the unexpired assignment pauses by assignment id."""
    stored = _read_pause_file(root, _ASSIGNMENTS_FILE, _AssignmentPauses)
    return {id_: each for id_, each in stored.paused.items() if each.until > now}


def pause_assignment(root: RootDir, id_: str, pause: ReportedPause | None, now: int) -> None:
    """Pause one assignment, or resume it if `pause` is None."""
    pauses = {**paused_assignments(root, now), id_: pause}
    stored = _AssignmentPauses({each: entry for each, entry in pauses.items() if entry is not None})
    root.write(_ASSIGNMENTS_FILE, json.dumps(encode(stored, strict=True), sort_keys=True).encode(), 0o600)


def active_pause(root: RootDir, newest: Slice | None, now: int) -> ReportedPause | None:
    """Return the node's active pause, preferring the local pause, or None.

    The pause in the `newest` slice is stored, and is used later if no slice is available.
    """
    pauses = _read_pause_file(root, _FILE, _Pauses)
    if newest is not None:
        paused = newest.state is NodeState.PAUSED
        pauses = replace(pauses, approved=(newest.pause or ReportedPause("", _NO_END)) if paused else None)
        _save_if_changed(root, pauses)
    return next((each for each in (pauses.here, pauses.approved) if each and each.until > now), None)


def _read_pause_file(root: RootDir, path: str, kind: type[_State]) -> _State:
    try:
        return decode(kind, json.loads(root.read(path)), "paused", strict=True)
    except FileNotFoundError:
        return kind()
    except (ValueError, RecursionError, DecodeError):
        shown = root.shown(path)
        raise DamagedStateError(
            shown, "is damaged", f"remove the file, which also ends any local pause: `rm {shown}`"
        ) from None


def _save_if_changed(root: RootDir, pauses: _Pauses) -> None:
    if pauses != _read_pause_file(root, _FILE, _Pauses):
        root.write(_FILE, json.dumps(encode(pauses, strict=True), sort_keys=True).encode(), 0o600)
