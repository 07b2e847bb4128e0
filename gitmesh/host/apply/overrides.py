"""Find the assignments that an operator stopped or paused, which a pull must not start."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress

from msgspec.structs import replace

from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import AppliedAssignment
from gitmesh.host.runtimes.base import Runtime


def with_due_stops(newest: FilledDeclaration, applied: Mapping[str, AppliedAssignment]) -> FilledDeclaration:
    """Return `newest` with no version to run for stopped assignments. Only a transfer delays a stop."""
    due = newest.declared - newest.untouched
    due |= {id_ for id_, each in applied.items() if each.stopped}
    stopped = {id_: spec for id_, spec in newest.stopped.items() if id_ in due}
    return replace(exclude_paused(newest, stopped), stopped=stopped)


def manual_overrides(
    runtime: Runtime, newest: FilledDeclaration, applied: Mapping[str, AppliedAssignment]
) -> dict[str, str]:
    """Return a reason for each assignment that an operator stopped outside gitmesh.

    An assignment that was stopped for a data move is resumed instead, and starts when its data arrives.
    """
    found = {}
    for id_ in sorted(applied.keys() & newest.declared - newest.awaiting_data.keys()):
        with suppress(ContainerError, OSError):  # applying the assignment reports this error
            if has_moved_directory(newest.assignments.get(id_), applied[id_]):
                runtime.resume(id_)
            elif why_ := runtime.overruled(id_):
                found[id_] = f"left unchanged: {why_}"
    return found


def has_moved_directory(new: FilledAssignment | None, was: AppliedAssignment) -> bool:
    places = {} if new is None else new.directories
    return any(
        name in was.directories and was.directories[name].location != each.location
        for name, each in places.items()
    )


def exclude_paused(newest: FilledDeclaration, paused: Collection[str]) -> FilledDeclaration:
    return replace(
        newest,
        assignments={id_: each for id_, each in newest.assignments.items() if id_ not in paused},
        awaiting_data={id_: each for id_, each in newest.awaiting_data.items() if id_ not in paused},
        untouched=newest.untouched.union(paused),
    )
