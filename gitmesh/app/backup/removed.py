"""Find the backups of a removed application by name."""

from __future__ import annotations

from gitmesh.app.names import matching_ids, only_match
from gitmesh.report.backups import RemovedApplication, backups_of, removed_applications
from gitmesh.report.status import MeshStatus


def matching_removed(status: MeshStatus, name: str | None) -> dict[str, RemovedApplication]:
    """Return the removed applications of a module, assignment or identity `name`, or all, by identity."""
    return {
        each.identity: each
        for each in removed_applications(status)
        if name is None or name == each.identity or matching_ids(name, [each.assignment])
    }


def find_removed(status: MeshStatus, name: str) -> RemovedApplication | None:
    """Return the removed application `name`, unless a current one has that name. Raises `UsageError`."""
    found = matching_removed(status, name)
    if not found or matching_ids(name, backups_of(status).sets):
        return None
    return found[only_match(name, list(found))]
