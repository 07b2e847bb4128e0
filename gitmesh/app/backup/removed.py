"""Find the backups of a removed application by name."""

from __future__ import annotations

from gitmesh.app.backup.run import no_backups_error
from gitmesh.app.errors import UsageError
from gitmesh.app.names import candidates_hint, matching_ids, only_match
from gitmesh.app.status.removed_backups import UNLISTED_HINT, matching_removed
from gitmesh.assess.backups import RemovedApplication, backups_of, removed_applications
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.backup import BackupStatus


def find_removed(status: MeshStatus, name: str) -> RemovedApplication | None:
    """Return the removed application `name`, unless a current one has that name. Raises `UsageError`."""
    found = matching_removed(status, name)
    if not found or matching_ids(name, backups_of(status).sets):
        return None
    return found[only_match(name, list(found))]


def select_listed(
    status: MeshStatus, name: str | None
) -> tuple[dict[str, BackupStatus], dict[str, RemovedApplication]]:
    """Return the current and the removed applications that `name` matches. Raises `CommandError` for none."""
    sets, removed = backups_of(status).sets, matching_removed(status, name)
    if not sets:
        raise no_backups_error(status)
    if name is None:
        return dict(sets), removed
    current = {each: sets[each] for each in matching_ids(name, sets)}
    if not (current or removed):
        known = [*sets, *(each.assignment for each in removed_applications(status))]
        message = f"unknown backup `{name}`{candidates_hint(name, known)}\n{UNLISTED_HINT}"
        raise UsageError(message, "gitmesh backup list")
    return current, removed
