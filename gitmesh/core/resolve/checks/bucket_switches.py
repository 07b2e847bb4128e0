"""Refuse adding or removing the bucket of a deployed application, which would stop finding its files (G8)."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.record import AssignmentRecord, Record
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.resolve.backups import BUCKET
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_bucket_switches(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Require `fresh` for a new bucket, and `moved` for one that is removed or used again."""
    for assignment, needed in draft.demand.needed:
        id_, before = assignment.id, draft.baseline.of(assignment.id)
        for name in _buckets(draft.next_record, id_):
            has_files = before.places.keys() - ({*draft.next_record.of(id_).fresh} - {*before.fresh})
            if not has_files or name in before.resources or _is_newly_moved(assignment, before, name):
                continue
            if assignment.fresh is True or not assignment.is_fresh(name):
                returns = (id_, name) in (
                    (each.assignment, each.requirement) for each in draft.taken_up.values()
                )
                options = f"--use {name} --{'moved' if returns else 'fresh'} {name}"
                yield _refusal(assignment, name, "adding a bucket would hide the existing files", options)
        for name in _buckets(draft.baseline, id_):
            unused = draft.mesh.modules[assignment.module].requires.keys() - {each.name for each in needed}
            if name in unused and not _is_newly_moved(assignment, before, name):
                options = f"--without {name} --moved {name}"
                yield _refusal(assignment, name, "removing the bucket would hide the files in it", options)


def _is_newly_moved(assignment: Assignment, before: AssignmentRecord, name: str) -> bool:
    """A `fresh` must not remain either, because it would confirm the next addition in advance."""
    return assignment.has_moved(name) and not (before.has_moved(name) or assignment.is_fresh(name))


def _buckets(record: Record, id_: str) -> list[str]:
    return [name for name, resource in record.of(id_).resources.items() if resource.contract == BUCKET]


def _refusal(assignment: Assignment, name: str, problem: str, options: str) -> Refusal:
    steps = "copy the files as described in `gitmesh help object-storage`, and confirm the switch"
    if assignment.fresh or assignment.moved:
        steps = f"deploy a commit that only removes `fresh` and `moved`, then {steps}"
    command = f"gitmesh assign {assignment.module} {assignment.node} {options}"
    fixes = (Fix(steps, command), Fix("or undo the change"))
    return Refusal(Code.MOVE_UNSAID, f"{assignment.id}.{name}", problem, assignment.at, answers=fixes)
