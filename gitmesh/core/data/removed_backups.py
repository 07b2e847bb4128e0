"""Track the backups of removed applications, which stay until a request of their own purges them."""

from __future__ import annotations

from gitmesh.core.model.backup import RemovedState, backup_purge_id
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Record


def next_removed_backups(mesh: Mesh, before: Record, after: Record) -> dict[str, RemovedState]:
    """Return the state of each identity that has backups but no assignment."""
    assigned = {each.as_ for each in after.assignments.values()}
    states: dict[str, RemovedState] = {}
    for identity in sorted(before.backups.keys() - assigned):
        last = before.removed_backups.get(identity)
        if last is RemovedState.PURGED:
            states[identity] = last
        # The removal must be recorded, so that one commit cannot also delete the backups.
        elif last and mesh.backup and backup_purge_id(identity) in mesh.purges:
            states[identity] = RemovedState.PURGING
        else:
            states[identity] = RemovedState.KEPT
    return states


def backup_purges(record: Record, *states: RemovedState) -> dict[str, str]:
    """Return the identities whose backups are in one of `states`, by the ID of their purge request."""
    removed = record.removed_backups.items()
    return {backup_purge_id(identity): identity for identity, state in removed if state in states}


def has_backups(record: Record, identity: str) -> bool:
    """Return whether the storage may hold restore points of an application."""
    return identity in record.backups and record.removed_backups.get(identity) is not RemovedState.PURGED
