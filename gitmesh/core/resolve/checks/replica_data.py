"""Refuse paths that a replica of the edge cannot use. The record does not track its directories (B26)."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.data.orphans import describe_orphan
from gitmesh.core.data.unassigned import is_same_path
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.refusal import Code, Cost, Fix, Refusal
from gitmesh.core.model.replicas import replica_ids
from gitmesh.core.resolve.checks.replica_checks import is_edge
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_replica_data(draft: ResolutionDraft) -> Iterator[Refusal]:
    for lead in draft.demand.assignments:
        if not (lead.replicas and is_edge(draft.mesh.modules[lead.module])):
            continue
        yield from _check_changed_paths(draft, lead)
        for id_ in draft.replicas.keys() & replica_ids(lead):
            for each in draft.replicas[id_].values():
                if each.requirement.contract == "directory":
                    yield from _check_path(draft, lead, node_of(id_), str(each.fields["location"]))


def _check_changed_paths(draft: ResolutionDraft, lead: Assignment) -> Iterator[Refusal]:
    before = draft.record.of(lead.id)
    for name, path in draft.entries[lead.id].places.items():
        if before.replicas and before.places.get(name, path) != path:
            yield Refusal(
                Code.REPLICA_UNSAFE,
                f"{lead.id}.{name}",
                "the directory's path changes, but its data would move only on the lead's node",
                lead.at.child("place", name),
                answers=(Fix("remove `replicas`, and add them again once the directory has moved"),),
            )


def _check_path(draft: ResolutionDraft, lead: Assignment, node: str, path: str) -> Iterator[Refusal]:
    """Refuse a path that is or will be an orphan, whose purge would delete the replica's certificates."""
    record, at = draft.next_record, lead.at.child("replicas").of_value()
    for id_, orphan in {**record.orphans, **record.purging}.items():
        if is_same_path(orphan.at, node, path):
            fix = Fix(
                "purge it before you add the replica", f"gitmesh purge {id_} --sync", cost=Cost.LOSES_DATA
            )
            if id_ in record.purging:
                fix = Fix("wait until it is deleted, and end the purge", f"gitmesh purge {id_} --done")
            message = f"the replica's directory contains orphaned data: {id_}, {describe_orphan(orphan)}"
            yield Refusal(Code.ORPHAN_FOUND, lead.id, message, at, answers=(fix,))

    entry = record.of(lead.id)
    transferred = (copy.at for each in record.transfers_of(entry.as_) for copy in each.copies)
    if any(is_same_path(each, node, path) for each in (*entry.moving.values(), *transferred)):
        fix = Fix("finish the move, and purge the old copy before you add the replica", "gitmesh status")
        message = f"the lead's data is still moving from the replica's directory, {path} on {node}"
        yield Refusal(Code.REPLICA_UNSAFE, lead.id, message, at, answers=(fix,))
