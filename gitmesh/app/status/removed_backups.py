"""Find the removed applications whose backups the vault's node has reported."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.names import matching_ids
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.status.saved_orphans import saved_orphans
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.assess.backups import RemovedApplication, removed_applications
from gitmesh.assess.status import MeshStatus
from gitmesh.core.data.orphans import describe_orphan
from gitmesh.core.data.receipts import may_be_replaced_by_restore
from gitmesh.core.data.requirements import has_content
from gitmesh.core.data.unassigned import is_latest
from gitmesh.core.model.record import Resource
from gitmesh.core.resolve.final_points import is_backed_up, removed_owner
from gitmesh.repo.git.run import RepoError
from gitmesh.text.safe import safe
from gitmesh.text.wording import in_utc
from gitmesh.trust.errors import VerificationError

UNLISTED_HINT = "removed applications are listed once the vault's node has reported them"


def matching_removed(status: MeshStatus, name: str | None) -> dict[str, RemovedApplication]:
    """Return the removed applications of a module, assignment or identity `name`, or all, by identity."""
    return {
        each.identity: each
        for each in removed_applications(status)
        if name is None or name == each.identity or matching_ids(name, [each.assignment])
    }


def unsaved_orphans(checkout: Checkout, ids: Iterable[str]) -> dict[str, str]:
    """Return a warning for each orphan that may have writes which are in no backup, by ID."""
    mesh, record, owners, warnings = checkout.mesh, checkout.record, {}, {}
    for id_ in record.orphans.keys() & ids if mesh.backup else ():
        orphan = record.orphans[id_]
        has_data = orphan.kind == "directory" or has_content(mesh, Resource(orphan.contract, orphan.as_))
        if may_be_replaced_by_restore(orphan):
            warnings[id_] = "was replaced, and its last writes may be in no backup"
        elif has_data and is_latest(record, orphan) is not False and (owner := removed_owner(record, orphan)):
            owners[id_] = owner
    removed = _fetch_removed(checkout) if owners else {}
    for id_, owner in sorted(owners.items()):
        saved = removed.get(owner)
        if not is_backed_up(mesh, record.orphans[id_]):
            warnings[id_] = "no backup covers this data"
        elif saved is None or not saved.has_last_writes:
            warnings[id_] = _describe_gap(saved)
    return dict(sorted(warnings.items()))


def unsaved_on_node(checkout: Checkout, node: str, *, moving: Collection[str]) -> Iterator[str]:
    """Yield a warning for such data that is lost with `node`. The `moving` servers take theirs along."""
    orphans = checkout.record.orphans
    left = [id_ for id_, each in orphans.items() if each.node == node and each.where not in moving]
    for id_, warning in unsaved_orphans(checkout, left).items():
        owner = orphans[id_].assignment
        yield f"{describe_orphan(orphans[id_])} ({id_}, of {owner}) is not copied: {warning}"


def restore_remarks(checkout: Checkout, node: str) -> dict[str, str]:
    """Return a clause with the command that brings back each of the node's saved orphans, by ID."""
    mesh, record = checkout.mesh, checkout.record
    if not (mesh.backup and any(each.node == node for each in record.orphans.values())):
        return {}
    saved = saved_orphans(_fetch_removed(checkout).values(), mesh, record)
    return {
        id_: f"; it has a final restore point: gitmesh restore {owner} --at latest"
        for id_, owner in saved.items()
        if not may_be_replaced_by_restore(record.orphans[id_])
    }


def _fetch_removed(checkout: Checkout) -> dict[str, RemovedApplication]:
    try:
        return matching_removed(collect_status(checkout.folder), None)
    except (CommandError, RepoError, VerificationError) as error:
        warn(safe(f"warning: cannot check the backups of removed applications: {error.message}"))
        return {}


def _describe_gap(saved: RemovedApplication | None) -> str:
    gap = "may be newer than any backup; none is listed"
    if saved and saved.points:
        gap = f"may be newer than any backup; the last is from {in_utc(saved.points[-1].time)}"
    return f"{gap}, and its final restore point is still to come" if saved and saved.awaits_final else gap
