"""Find the removed applications whose backups the vault's node has reported."""

from __future__ import annotations

from gitmesh.app.names import matching_ids
from gitmesh.report.backups import RemovedApplication, removed_applications
from gitmesh.report.status import MeshStatus

UNLISTED_HINT = (
    "removed applications are listed once the vault's node has reported them, "
    "with `gitmesh: 0.4.0` or later in mesh.yaml"
)


def matching_removed(status: MeshStatus, name: str | None) -> dict[str, RemovedApplication]:
    """Return the removed applications of a module, assignment or identity `name`, or all, by identity."""
    return {
        each.identity: each
        for each in removed_applications(status)
        if name is None or name == each.identity or matching_ids(name, [each.assignment])
    }
