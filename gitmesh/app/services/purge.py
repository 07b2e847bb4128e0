"""Find orphaned data and write the requests that delete it (D5)."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec import Struct

from gitmesh.app.edits.kept_in_log import kept_in_log_notes
from gitmesh.app.edits.request_edits import request_changes
from gitmesh.app.edits.save_edits import MeshEdit
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.log import warn
from gitmesh.app.names import matching_ids, only_match
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.data.removed_backups import has_backups
from gitmesh.core.model.backup import backup_purge_id
from gitmesh.core.model.frozen_text import is_unrecorded_resource
from gitmesh.core.model.record import EMPTY, Orphan, Record
from gitmesh.repo.git.run import RepoError
from gitmesh.text.safe import safe
from gitmesh.text.wording import in_utc
from gitmesh.trust.errors import VerificationError


class OrphanedData(Struct, frozen=True):
    """The directories and databases that no assignment uses."""

    known: dict[str, Orphan]
    """Data that is already orphaned, by ID."""
    upcoming: list[Orphan]
    """Data that the next deploy orphans. It has no ID yet, because another commit may be deployed first."""
    refused: bool
    """Whether the mesh fails to resolve, so that upcoming and reclaimed orphans cannot be determined."""


def find_orphans(checkout: Checkout) -> OrphanedData:
    recorded = {**checkout.record.purging, **checkout.record.orphans}
    resolution, refused = checkout.resolve()
    if refused:
        free = {id_: each for id_, each in recorded.items() if id_ not in checkout.mesh.purges}
        return OrphanedData(
            {id_: each for id_, each in free.items() if not _is_owner_assigned(checkout, each)},
            [],
            refused=True,
        )
    left = resolution.record.orphans
    known = {id_: each for id_, each in left.items() if id_ in recorded}
    return OrphanedData(known, [each for id_, each in left.items() if id_ not in recorded], refused=False)


def _is_owner_assigned(checkout: Checkout, orphan: Orphan) -> bool:
    """Return whether the orphan's former assignment exists, even as an invalid file."""
    module, _, node = orphan.assignment.partition("@")
    return (
        orphan.assignment in checkout.mesh.assignments
        or f"assignments/{node}/{module}.yaml" in checkout.files
    )


def check_orphan_ids(checkout: Checkout, found: OrphanedData, ids: Iterable[str]) -> None:
    """Raise RefusedError if an ID belongs to neither an orphan nor an existing purge request."""
    unknown = [each for each in ids if each not in found.known and each not in checkout.mesh.purges]
    if unknown:
        why = ", possibly because the mesh has validation errors" if found.refused else ""
        command = "gitmesh check" if found.refused else "gitmesh purge"
        owners = {id_: f"{each.assignment}.{each.requirement}" for id_, each in found.known.items()}
        named = {owner for name in unknown for owner in matching_ids(name, owners.values())}
        # A name may cover both an old copy and the only one, so deleting always takes the ID.
        if meant := [f"{id_} ({owner})" for id_, owner in owners.items() if owner in named]:
            why, command = f"; that service's data is listed as {', '.join(meant)}", "gitmesh purge"
        raise RefusedError(f"no orphan has the ID {', '.join(unknown)}{why}", command)


def fetch_unrecorded_data(checkout: Checkout) -> list[str]:
    """Return the nodes' remarks about server data without an orphan ID, such as restored databases."""
    from gitmesh.app.status.published import fetch_remarks

    try:
        remarks = [] if checkout.record == EMPTY else fetch_remarks(checkout)
    except (CommandError, RepoError, VerificationError) as error:
        warn(safe(f"warning: cannot check the servers for unrecorded data: {error.message}"))
        return []
    return [safe(each) for each in remarks if is_unrecorded_resource(each)]


def find_unsaved(checkout: Checkout, ids: Collection[str]) -> dict[str, str]:
    """Return a warning for each of the orphans `ids` that may be newer than any backup."""
    from gitmesh.app.status.removed_backups import unsaved_orphans

    return unsaved_orphans(checkout, ids)


def find_backups_to_purge(checkout: Checkout, names: Iterable[str]) -> dict[str, str]:
    """Describe the backups of the removed applications `names`, by request ID. Raises CommandError."""
    from gitmesh.app.status.mesh_status import collect_status
    from gitmesh.app.status.removed_backups import UNLISTED_HINT, matching_removed

    status, described = collect_status(checkout.folder), {}
    for name in names:
        if not (found := matching_removed(status, name)):
            if matching_ids(name, checkout.mesh.assignments):
                raise RefusedError(
                    f"`{name}` is still assigned, and only a removed application's backups can be purged\n"
                    "to keep fewer points, lower `backup.keep` in mesh.yaml"
                )
            message = f"`{name}` is not a removed application with backups\n{UNLISTED_HINT}"
            raise RefusedError(message, "gitmesh backup list")
        removed = found[only_match(name, list(found))]
        text = f"all backups of the removed {removed.assignment}"
        if removed.points:
            text += f", up to {in_utc(removed.points[-1].time)}"
        if checkout.mesh.backup and checkout.mesh.backup.append_only:
            text = f"the passwords to {text}; delete {removed.identity}-* on the append-only storage yourself"
        described[backup_purge_id(removed.identity)] = text
    return described


def _kept_backup_notes(record: Record, ids: Iterable[str]) -> list[str]:
    owners = {record.orphans[id_].as_ for id_ in ids if id_ in record.orphans}
    return [
        f"the backups of {identity} are kept; to delete them: gitmesh purge --backups {identity}"
        for identity in sorted(owners & record.removed_backups.keys())
        if has_backups(record, identity)
    ]


def purge_edit(checkout: Checkout, ids: Collection[str], *, done: bool) -> MeshEdit:
    """Return the edit that requests deletion of the orphans `ids` or, with `done`, removes the requests."""
    changes = request_changes(checkout, "purges", {(each,): None if done else True for each in ids})
    notes = [] if done else _kept_backup_notes(checkout.record, ids)
    purged = [each for id_, each in checkout.record.orphans.items() if id_ in ids and not done]
    notes += kept_in_log_notes(checkout.mesh, ((each.assignment, each.where) for each in purged))
    return MeshEdit(checkout, changes or {"purges.yaml": checkout.files.get("purges.yaml")}, [], notes)
