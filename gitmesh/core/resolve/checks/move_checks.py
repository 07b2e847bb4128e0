"""Refuse commits that would separate an assignment from its data (G8, D9)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from gitmesh.core.data.commit_events import locate_events
from gitmesh.core.data.dataset import (
    DatasetKind,
)
from gitmesh.core.data.orphans import ReclaimedOrphan, was_left_by
from gitmesh.core.data.record_format import (
    read_resource,
)
from gitmesh.core.data.transitions import advance, starts_move
from gitmesh.core.definition.unused import unused_requirements
from gitmesh.core.model.ids import orphan_order
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.record import AssignmentRecord, Record
from gitmesh.core.model.refusal import Code, Cost, Drop, Fix, Put, Refusal, RelatedPlace, drop_fix
from gitmesh.core.resolve.requirement_renames import (
    SuspectedRename,
    suspected_renames,
    undeclared_rename_refusal,
)
from gitmesh.core.resolve.upgrades import image_data_versions


def check_moves(mesh: Mesh, record: Record, entries: Mapping[str, AssignmentRecord]) -> Iterator[Refusal]:
    """Compare the commit's `entries` with the record, and refuse changes that would leave data behind."""
    renamed: dict[tuple[str, str], list[SuspectedRename]] = {}
    for id_, after in entries.items():
        assignment, before = mesh.assignments[id_], record.assignments.get(id_)
        if assignment.moved:
            yield from _check_moved_with_fresh(mesh, record, assignment, after)
        if before is None:
            continue
        yield from _check_removed_imports(assignment, before, after)
        if assignment.moved is True and not before.moved:
            yield from _check_ambiguous_moved(mesh, assignment, before, after)
        if _data_settings(before) == _data_settings(after) and not before.unused:
            continue
        yield from _check_leftover_marks(mesh, record, assignment, before, after)
        for name in _source_providers(mesh, assignment.node, before, after):
            holders = [each.location for each in read_resource(before, name).possible_holders]
            if holders and after.providers[name] not in holders and not assignment.is_fresh(name):
                yield _third_provider_refusal(mesh, assignment, name, holders, name in before.data_at)
        unused = unused_requirements(mesh.modules[assignment.module])
        for lost in suspected_renames(assignment, before, after, unused):
            renamed.setdefault((assignment.module, lost.name), []).append(lost)
    for group in renamed.values():
        yield undeclared_rename_refusal(mesh, group)


def _source_providers(
    mesh: Mesh, node: str, before: AssignmentRecord, after: AssignmentRecord
) -> dict[str, str]:
    """Map each resource that is moving in `after` to the provider that has its data."""
    return {
        name: source.location
        for name, dataset, event in locate_events(mesh, node, before, after)
        if dataset.kind is DatasetKind.RESOURCE and (source := advance(dataset, event).source)
    }


def _repeated_moves(mesh: Mesh, node: str, before: AssignmentRecord, after: AssignmentRecord) -> list[str]:
    """Return the requirements that start to move although `moved` is recorded from an earlier move."""
    events = locate_events(mesh, node, before, after)
    return [name for name, dataset, event in events if before.has_moved(name) and starts_move(dataset, event)]


def _check_removed_imports(
    assignment: Assignment, before: AssignmentRecord, after: AssignmentRecord
) -> Iterator[Refusal]:
    """Refuse the removal of `from` while the database is still outside the mesh."""
    for name, where in before.awaited.items():
        if name in after.resources and not (
            name in assignment.from_ or assignment.has_moved(name) or assignment.is_fresh(name)
        ):
            assign = f"gitmesh assign {assignment.module} {assignment.node}"
            yield Refusal(
                Code.MOVE_UNSAID,
                f"{assignment.id}.{name}",
                f"`from` was removed, but the copy of the data from {where} is not confirmed",
                assignment.at,
                answers=(
                    Fix("restore `from` from git, or run `gitmesh node adopt` to write it again"),
                    Fix("if the data was copied, confirm it", f"{assign} --moved {name}"),
                    Fix("or start empty", f"{assign} --fresh {name}"),
                ),
            )


def _data_settings(entry: AssignmentRecord) -> tuple[object, ...]:
    return entry.as_, entry.places, entry.resources, entry.providers, entry.secrets


def _check_leftover_marks(
    mesh: Mesh, record: Record, assignment: Assignment, before: AssignmentRecord, after: AssignmentRecord
) -> Iterator[Refusal]:
    """Refuse a changed identity, and a `moved`, `from` or `fresh` that belongs to an earlier move."""
    if before.as_ != after.as_:
        if before.places or before.resources:
            yield _identity_refusal(assignment, before.as_, after.as_, record)
        return
    if any(map(assignment.has_moved, _repeated_moves(mesh, assignment.node, before, after))):
        yield _leftover_refusal(
            assignment, "moved", "the data is moving", "set `moved` again after the data is copied"
        )
    for name in filter(before.has_moved, assignment.awaited):
        yield Refusal(
            Code.MOVED_LEFTOVER,
            f"{assignment.id}.{name}",
            "the data is moving, but `from` would restore the outdated data of "
            f"{assignment.from_[name].where}",
            assignment.at.child("from", name),
            answers=(drop_fix(f"remove `{name}` from `from` in {assignment.at.file}"),),
        )
    moving = [
        name
        for name in _source_providers(mesh, assignment.node, before, after)
        if after.providers[name] != before.providers.get(name)
    ]
    moving += [name for name, where in after.places.items() if before.places.get(name, where) != where]
    spent = [name for name in moving if name in before.fresh and assignment.is_fresh(name)]
    if spent:
        event = f"the data of `{spent[0]}` is moving"
        yield _leftover_refusal(
            assignment, "fresh", event, "to start empty again, set `fresh` in a later commit"
        )


def _check_moved_with_fresh(
    mesh: Mesh, record: Record, assignment: Assignment, after: AssignmentRecord
) -> Iterator[Refusal]:
    """Refuse a new `moved` for data that `fresh` starts empty.

    Once `fresh` has been applied, `moved` may still confirm an upgrade or a later move.
    """
    before = record.of(assignment.id)
    changes_version = before.earlier or before.versions != image_data_versions(
        module_with_images(mesh, assignment)
    )
    for number, name in enumerate(() if isinstance(assignment.moved, bool) else assignment.moved):
        is_applied = name in before.fresh
        if not assignment.is_fresh(name) or before.has_moved(name):
            continue
        pending = name in (*before.moving, *before.data_at) or _data_settings(before) != _data_settings(after)
        if is_applied and (changes_version or pending):
            continue
        drop = Drop(assignment.at.child("moved")) if assignment.moved == (name,) else Drop()
        answers = [Fix(f"to start empty, remove `{name}` from `moved`", edits=(drop,))]
        if not is_applied:
            answers.insert(0, Fix(f"if the data is in place, remove `{name}` from `fresh`"))
        elif back := _return_command(record, assignment, name):
            text = (
                f"to return to the old data, remove `{name}` from `fresh` and `moved`, run this command, "
                "deploy, and check the status"
            )
            answers.insert(0, Fix(text, back))
        yield Refusal(
            Code.MOVE_UNSAID,
            f"{assignment.id}.{name}",
            f"the requirement {'started' if is_applied else 'would start'} empty because of `fresh`, and "
            "`moved` does not copy any data",
            assignment.at.child("moved", number),
            related=(RelatedPlace(assignment.at.child("fresh"), "set here"),),
            answers=tuple(answers),
        )


def _return_command(record: Record, assignment: Assignment, name: str) -> str | None:
    """Return the command that points a requirement at the copy that it left last, or None."""
    entry = record.of(assignment.id)
    if name in entry.leaving:
        return f"gitmesh pin {assignment.id} {name} {entry.leaving[name]}"
    for id_ in sorted(record.orphans, key=orphan_order, reverse=True):
        left = record.orphans[id_]
        if left.requirement == name and was_left_by(entry, left):
            if left.kind == "resource":
                return f"gitmesh pin {assignment.id} {name} {left.where}"
            if left.node != assignment.node:
                return f"gitmesh move {assignment.id} {left.node}"
            return f"gitmesh place {assignment.id} {name} {left.where}"
    return None


def _check_ambiguous_moved(
    mesh: Mesh, assignment: Assignment, before: AssignmentRecord, after: AssignmentRecord
) -> Iterator[Refusal]:
    """Refuse `moved: true` during several moves, because a database that was forgotten would start empty."""
    left = _source_providers(mesh, assignment.node, before, after)
    places = (name for name, where in after.places.items() if before.places.get(name, where) != where)
    pending = sorted({name for name in (*left, *before.moving, *places) if not assignment.is_fresh(name)})
    if left and len(pending) > 1:
        yield Refusal(
            Code.MOVE_UNSAID,
            assignment.id,
            f"{' and '.join(f'`{name}`' for name in pending)} are moving, but `moved` does not specify "
            "which data has been copied",
            assignment.at.child("moved"),
            answers=tuple(
                Fix(
                    f"confirm the move of `{name}`",
                    f"gitmesh assign {assignment.module} {assignment.node} --moved {name}",
                )
                for name in pending
            ),
        )


def _third_provider_refusal(
    mesh: Mesh, assignment: Assignment, name: str, holders: Sequence[str], is_reverted: bool
) -> Refusal:
    """Return the refusal for a third provider while either of holders `holders` may have the data."""
    own, other = holders
    until = (
        "`moved` confirms that the data is there"
        if is_reverted
        else "a deploy has recorded that the service works there"
    )
    pins = mesh.modules[assignment.module].requires[name].seat is None
    return Refusal(
        Code.MOVE_UNSAID,
        f"{assignment.id}.{name}",
        f"the previous move is not finished, so the data may be at {own} or at {other}",
        assignment.at.child("pins", name),
        answers=(
            Fix(
                f"keep using {own} until {until}",
                f"gitmesh pin {assignment.id} {name} {own}" if pins else None,
            ),
            Fix("start empty", f"gitmesh assign {assignment.module} {assignment.node} --fresh {name}"),
        ),
    )


def check_returns(
    mesh: Mesh, before: Record, after: Record, reclaimed: Mapping[str, ReclaimedOrphan]
) -> Iterator[Refusal]:
    """Refuse `moved` in the commit that moves data back to a former location.

    A revert restores the `moved` of that time, which refers to the older copy at that location.
    """
    back = {(each.assignment, each.requirement) for each in reclaimed.values()}
    for id_, entry in before.assignments.items():
        if id_ in after.assignments:
            providers = after.assignments[id_].providers
            back |= {(id_, name) for name, left in entry.leaving.items() if providers.get(name) == left}
    for id_, name in sorted(back):
        assignment, entry = mesh.assignments[id_], before.of(id_)
        stays = entry.providers.get(name) == after.assignments[id_].providers.get(name)
        had = name in entry.places or name in entry.moving or (name in entry.resources and not stays)
        known = name in entry.data_at or name in _repeated_moves(
            mesh, assignment.node, entry, after.assignments[id_]
        )
        if had and assignment.has_moved(name) and not known:
            event = f"the data of `{name}` is moving back to a location that has an older copy"
            yield _leftover_refusal(assignment, "moved", event, "set `moved` again after the data is copied")


def _leftover_refusal(assignment: Assignment, key: str, moves: str, again: str) -> Refusal:
    """Return the refusal for a leftover `key`. `from` must go with `moved`, or it would apply again."""
    keys = [key, "from"] if key == "moved" and assignment.from_ and not assignment.awaited else [key]
    named = " and ".join(f"`{one}`" for one in keys)
    edits = (Drop(), *(Drop(assignment.at.child(one)) for one in keys[1:]))
    return Refusal(
        Code.MOVED_LEFTOVER,
        assignment.id,
        f"{moves}, but `{key}` is left over from an earlier move",
        assignment.at.child(key),
        answers=(Fix(f"remove {named} from {assignment.at.file}; {again}", edits=edits),),
    )


def _identity_refusal(assignment: Assignment, old: str, new: str, record: Record) -> Refusal:
    keep = f"to keep the identity, set `as: {old}` in {assignment.at.file}"
    then = "to start empty, remove the service and assign it again with `fresh: true`"
    if new in record.unassigned:
        then = f"to reuse the data of `{new}`, remove the service, deploy, and assign it with `as: {new}`"
    return Refusal(
        Code.IDENTITY_CHANGED,
        assignment.id,
        f"this commit would change the identity from `{old}` to `{new}`, but the data belongs to `{old}`",
        assignment.at if assignment.as_ is None else assignment.at.child("as"),
        answers=(
            Fix(keep, edits=() if assignment.spread else (Put(assignment.at.child("as"), old),)),
            Fix(
                f"{then} in a later commit",
                cost=Cost.LOSES_DATA,
            ),
        ),
    )
