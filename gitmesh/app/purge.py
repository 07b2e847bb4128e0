"""Find orphaned data and write the requests that delete it (D5)."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.log import warn
from gitmesh.app.names import matching_ids
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.request_edits import request_changes
from gitmesh.app.workspace.save_edits import MeshEdit
from gitmesh.core.model.frozen_text import is_unrecorded_resource
from gitmesh.core.model.record import EMPTY, Orphan
from gitmesh.repo.git.run import RepoError
from gitmesh.report.safe import safe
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
        command = "gitmesh check" if found.refused else "git fetch && gitmesh purge"
        owners = {id_: f"{each.assignment}.{each.requirement}" for id_, each in found.known.items()}
        named = {owner for name in unknown for owner in matching_ids(name, owners.values())}
        # A name may cover both an old copy and the only one, so deleting always takes the ID.
        if meant := [f"{id_} ({owner})" for id_, owner in owners.items() if owner in named]:
            why, command = f"; that service's data is listed as {', '.join(meant)}", "gitmesh purge"
        raise RefusedError(f"no orphan has the ID {', '.join(unknown)}{why}", command)


def fetch_unrecorded_data(checkout: Checkout) -> list[str]:
    """Return the nodes' remarks about server data without an orphan ID, such as restored databases."""
    from gitmesh.app.nodes.mesh_status import fetch_remarks

    try:
        remarks = [] if checkout.record == EMPTY else fetch_remarks(checkout)
    except (CommandError, RepoError, VerificationError) as error:
        warn(safe(f"warning: cannot check the servers for unrecorded data: {error.message}"))
        return []
    return [safe(each) for each in remarks if is_unrecorded_resource(each)]


def purge_edit(checkout: Checkout, ids: Iterable[str], *, done: bool) -> MeshEdit:
    """Return the edit that requests deletion of the orphans `ids` or, with `done`, removes the requests."""
    changes = request_changes(checkout, "purges", {(each,): None if done else True for each in ids})
    return MeshEdit(checkout, changes or {"purges.yaml": checkout.files.get("purges.yaml")})
