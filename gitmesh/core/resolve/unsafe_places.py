"""Refuse new directories at paths that endanger their data or the node. Deployed ones only get a warning."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.definition.checker import place_fix
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.record import AssignmentRecord
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.core.model.system_folders import unsafe_place_problem
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_unsafe_places(draft: ResolutionDraft) -> list[Refusal]:
    """Refuse the unsafe places that the record does not know."""
    return [finding for finding, is_deployed in _judge_places(draft) if not is_deployed]


def unsafe_place_warnings(draft: ResolutionDraft) -> list[Refusal]:
    return [finding for finding, is_deployed in _judge_places(draft) if is_deployed]


def _judge_places(draft: ResolutionDraft) -> Iterator[tuple[Refusal, bool]]:
    """Yield the finding for each unsafe place, and whether it is already deployed."""
    found = list(find_unsafe_places(draft.mesh))
    in_use, left = (set(_places_in_use(draft)), set(_places_left(draft))) if found else (set(), set())
    for assignment, path, finding in found:
        place = path.rstrip("/")
        yield finding, (identity_of(assignment, None), place) in in_use or (assignment.module, place) in left


def find_unsafe_places(mesh: Mesh) -> Iterator[tuple[Assignment, str, Refusal]]:
    """Yield each unsafely placed directory's assignment, path and refusal."""
    for id_, each in sorted(mesh.assignments.items()):
        requires = mesh.modules[each.module].requires if each.module in mesh.modules else {}
        for name, place in each.place.items():
            if name not in requires or requires[name].contract != "directory":
                continue
            if not isinstance(place, str) or place == "/":  # refused when it is bound
                continue
            if problem := unsafe_place_problem(place):
                at = each.at.child("place", name).of_value()
                fix = place_fix(each, requires[name], "choose another path")
                yield each, place, Refusal(Code.PLACE_BAD, f"{id_}.{name}", problem, at, answers=(fix,))


def _places_in_use(draft: ResolutionDraft) -> Iterator[tuple[str, str]]:
    """Yield (identity, path) for each deployed directory. An identity follows its service's moves."""
    for entry in (*draft.record.assignments.values(), *draft.baseline.assignments.values()):
        yield from ((entry.as_, each.rstrip("/")) for each in _paths_of(entry))


def _places_left(draft: ResolutionDraft) -> Iterator[tuple[str, str]]:
    """Yield (module, path) for each directory to which a service can return."""
    record = draft.record
    copies = (copy for each in record.transfers.values() for copy in each.copies)
    for each in (*record.orphans.values(), *copies):
        yield module_of(each.assignment), each.where.rstrip("/")


def _paths_of(entry: AssignmentRecord) -> Iterator[str]:
    yield from entry.places.values()
    yield from (each.location for each in entry.moving.values())
    yield from (each.location for each in entry.came.values())
    yield from (each.location for origins in entry.unconfirmed.values() for each in origins)
