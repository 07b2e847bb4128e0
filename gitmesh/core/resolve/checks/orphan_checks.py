"""Refuse commits that ignore, overwrite or wrongly reuse orphaned data (D5, G8)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.core.data.orphans import (
    ReclaimedOrphan,
    describe_orphan,
    orphans_of,
    reclaim_settings,
    was_left_by,
)
from gitmesh.core.data.removed_backups import backup_purges
from gitmesh.core.data.unassigned import is_same_path, was_at_other_provider
from gitmesh.core.model.backup import BACKUP_PURGE_PREFIX, RemovedState
from gitmesh.core.model.ids import orphan_order
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.preview import PREVIEW_PURGE_PREFIX
from gitmesh.core.model.record import AssignmentRecord, Orphan, Record
from gitmesh.core.model.refusal import At, Code, Cost, Fix, Put, Refusal, drop_fix


def check_orphans(
    mesh: Mesh, before: Record, after: Record, reclaimed: Mapping[str, ReclaimedOrphan]
) -> Iterator[Refusal]:
    """Refuse an empty start on or beside an orphan, a move onto foreign data, and invalid purges."""
    yield from _check_ignored_orphans(mesh, before, after, reclaimed)
    for id_, each in reclaimed.items():
        assignment, entry = mesh.assignments[each.assignment], after.assignments[each.assignment]
        is_set_aside = each.requirement in entry.replacing and was_left_by(entry, each.orphan)
        # `fresh` applies once, and a repair leaves it in the file. The data of a later move is not new.
        is_moving = each.requirement in (*entry.moving, *entry.transferring)
        is_used = is_moving and each.requirement in entry.fresh
        starts_empty = assignment.is_fresh(each.requirement) and not is_used
        if starts_empty and id_ not in mesh.purges and not is_set_aside:
            yield _fresh_on_orphan_refusal(mesh, id_, each)
        elif id_ not in mesh.purges and _belongs_to_other_identity(entry, each):
            yield _occupied_target_refusal(mesh, id_, each, entry.as_)
    backups = backup_purges(after, RemovedState.PURGING, RemovedState.PURGED)
    for number, id_ in enumerate(mesh.purges):
        # A preview may be closed before any deploy has recorded it.
        if id_ not in after.purging and id_ not in backups and not id_.startswith(PREVIEW_PURGE_PREFIX):
            yield _purge_refusal(At("purges.yaml", (number,)), id_, reclaimed.get(id_), before.orphans)


def _fresh_on_orphan_refusal(mesh: Mesh, id_: str, each: ReclaimedOrphan) -> Refusal:
    assignment = mesh.assignments[each.assignment]
    return Refusal(
        Code.ORPHAN_FOUND,
        f"{each.assignment}.{each.requirement}",
        f"`fresh` is set, but the location contains orphaned data: {id_}, {describe_orphan(each.orphan)}",
        assignment.at.child("fresh"),
        answers=(
            drop_fix("to reuse the data, remove `fresh`"),
            Fix(
                f"to purge the orphan first, add `{id_}` to purges.yaml in an earlier commit",
                cost=Cost.LOSES_DATA,
            ),
        ),
    )


def _belongs_to_other_identity(entry: AssignmentRecord, each: ReclaimedOrphan) -> bool:
    """Return whether a move would mix the entry's data with the orphan of another identity."""
    return each.requirement in (*entry.moving, *entry.transferring) and each.orphan.as_ not in ("", entry.as_)


def _occupied_target_refusal(mesh: Mesh, id_: str, each: ReclaimedOrphan, as_: str) -> Refusal:
    beside = f"{each.orphan.where.rstrip('/')}-{as_}"
    return Refusal(
        Code.ORPHAN_FOUND,
        f"{each.assignment}.{each.requirement}",
        (
            f"the data would move to a location that contains orphaned data of {each.orphan.as_}: {id_}, "
            f"{describe_orphan(each.orphan)}"
        ),
        mesh.assignments[each.assignment].at,
        answers=(
            Fix("choose another path", f"gitmesh place {each.assignment} {each.requirement} {beside}"),
            Fix(
                f"to purge the orphan first, add `{id_}` to purges.yaml in an earlier commit",
                cost=Cost.LOSES_DATA,
            ),
        ),
    )


def _check_ignored_orphans(
    mesh: Mesh, before: Record, after: Record, reclaimed: Mapping[str, ReclaimedOrphan]
) -> Iterator[Refusal]:
    """Refuse a reassigned service that would start empty although its previous data exists."""
    deployed = {each.as_ for each in before.assignments.values()}
    reused = {(each.assignment, each.requirement) for each in reclaimed.values()}
    known = {id_: each for id_, each in before.orphans.items() if id_ in after.orphans}
    for id_ in sorted({each.assignment for each in known.values()} & after.assignments.keys()):
        entry, assignment = after.assignments[id_], mesh.assignments[id_]
        if id_ in before.assignments or entry.as_ in deployed:
            continue
        empty = {
            name: each
            for name, each in orphans_of(known, id_).items()
            if name in (entry.places if each.kind == "directory" else entry.resources)
            and (id_, name) not in reused
            and name not in entry.transferring
            and not assignment.is_fresh(name)
        }
        if empty:
            settings = reclaim_settings(mesh.modules[assignment.module], empty, entry.as_)
            as_yaml = " and ".join(f"`{key}: {_flow_yaml(each)}`" for key, each in settings.items())
            options = "".join(f" --fresh {name}" for name in empty)
            yield Refusal(
                Code.MOVE_UNSAID,
                id_,
                (
                    "the service would start empty, but its previous data still exists: "
                    f"{', '.join(map(describe_orphan, empty.values()))}"
                ),
                assignment.at,
                answers=(
                    Fix(
                        f"to reuse the data, set {as_yaml} in {assignment.at.file}",
                        edits=() if assignment.spread else tuple(_put_edits(assignment.at, settings)),
                    ),
                    Fix("start empty", f"gitmesh assign {assignment.module} {assignment.node}{options}"),
                ),
            )


def _put_edits(at: At, value: Json) -> Iterator[Put]:
    """Yield one edit per leaf of `value`, which preserves the other keys of existing mappings."""
    if isinstance(value, Mapping):
        for key, each in value.items():
            yield from _put_edits(at.child(key), each)
    else:
        yield Put(at, value)


def _flow_yaml(value: Json) -> str:
    if not isinstance(value, Mapping):
        return str(value)
    return "{" + ", ".join(f"{key}: {each}" for key, each in value.items()) + "}"


def _purge_refusal(
    at: At, id_: str, reclaimed: ReclaimedOrphan | None, orphans: Mapping[str, Orphan]
) -> Refusal:
    if reclaimed is not None:
        why = (
            f"{describe_orphan(reclaimed.orphan)} is in use by {reclaimed.assignment}.{reclaimed.requirement}"
        )
    elif id_.startswith(BACKUP_PURGE_PREFIX):
        why = (
            "purging backups needs an application that an earlier deployment removed, "
            "and `backup` in mesh.yaml"
        )
    else:
        known = ", ".join(f"`{each}`" for each in sorted(orphans, key=orphan_order))
        why = f"no orphan has this id (known orphans: {known or 'none'})"
    remove = Fix(f"remove `{id_}` from purges.yaml", f"gitmesh purge {id_} --done")
    return Refusal(Code.PURGE_REFUSED, id_, why, at, answers=(remove,))


def check_older_copies(
    mesh: Mesh, before: Record, after: Record, reclaimed: Mapping[str, ReclaimedOrphan]
) -> Iterator[Refusal]:
    """Refuse to reclaim an older copy without `moved` if the latest copy is purged or unreachable."""
    for id_, each in reclaimed.items():
        entry, name, assignment = (
            after.of(each.assignment),
            each.requirement,
            mesh.assignments[each.assignment],
        )
        left = before.unassigned.get(entry.as_)
        if (
            left is None
            or name in (*entry.moving, *entry.data_at, *entry.transferring)
            or each.assignment in before.assignments
        ):
            continue
        origin, last = left.moving.get(name), None
        if name in entry.places and origin and not is_same_path(origin, assignment.node, entry.places[name]):
            last = f"in {origin.location} on {origin.node}"
        elif name in entry.resources and was_at_other_provider(mesh, left, entry, name):
            last = f"at {left.data_at.get(name) or left.providers[name]}"
        if last and not (assignment.has_moved(name) or assignment.is_fresh(name)):
            yield Refusal(
                Code.ORPHAN_FOUND,
                f"{each.assignment}.{name}",
                f"{id_} ({describe_orphan(each.orphan)}) is an older copy: the latest data was {last}, "
                "which is purged or not assigned",
                assignment.at,
                answers=(
                    Fix("assign that provider again, or replace the older copy with a backup"),
                    Fix(
                        "continue with the data that is there",
                        f"gitmesh assign {assignment.module} {assignment.node} --moved {name}",
                        cost=Cost.LOSES_DATA,
                    ),
                ),
            )
