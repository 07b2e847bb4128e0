"""What would leave data of a standing assignment behind, unsaid (G8, D9)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from gitmesh.core.definition.unused import unused_requirements
from gitmesh.core.model.format_versions import raise_release_fix, release_needed
from gitmesh.core.model.ids import orphan_order
from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.record import AssignmentRecord, Record
from gitmesh.core.model.refusal import Code, Cost, Drop, Fix, Put, Refusal, RelatedPlace, drop_fix
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.resolve.next_record import possible_data_holders, previous_providers, repeated_moves
from gitmesh.core.resolve.orphans import ReclaimedOrphan, was_left_by
from gitmesh.core.resolve.requirement_renames import (
    SuspectedRename,
    suspected_renames,
    undeclared_rename_refusal,
)
from gitmesh.core.resolve.upgrades import image_data_versions


def check_moves(
    mesh: Mesh, record: Record, entries: Mapping[str, AssignmentRecord], counts: bool
) -> Iterator[Refusal]:
    """Refuse what would leave data behind unsaid. `entries` has what is kept of the assignments that stand.
    `counts`: the formats let a node wait for the data of another provider."""
    emptied: dict[tuple[str, str], list[tuple[Assignment, str]]] = {}
    renamed: dict[tuple[str, str], list[SuspectedRename]] = {}
    for id_, fresh in entries.items():
        each, kept = mesh.assignments[id_], record.assignments.get(id_)
        for name in () if counts else each.awaited:
            feature = f"`{name}` waits for its data"
            yield release_needed(f"{id_}.{name}", feature, each.at.child("from", name), mesh.gitmesh)
        if counts and each.moved:
            yield from _both_words(mesh, record, each, fresh)
        if kept is None:
            continue
        yield from _never_copied(each, kept, fresh)
        if counts and each.moved is True and not kept.moved:
            yield from _all_moved(mesh, each, kept, fresh)
        if _kept_of(kept) == _kept_of(fresh) and not kept.unused:
            continue
        yield from _changed(mesh, record, each, kept, fresh)
        for name in previous_providers(mesh, kept, fresh) if counts else ():
            two = possible_data_holders(kept, name)
            if two and fresh.providers[name] not in two and not each.is_fresh(name):
                yield _third(mesh, each, name, two, name in kept.data_at)
        unused = unused_requirements(mesh.modules[each.module]) if counts else set()
        for lost in suspected_renames(each, kept, fresh, unused):
            renamed.setdefault((each.module, lost.name), []).append(lost)
        for name, old in {} if counts else previous_providers(mesh, kept, fresh).items():
            if not (each.has_moved(name) or each.is_fresh(name)):
                emptied.setdefault((old, fresh.providers[name]), []).append((each, name))
    for (old, new), consumers in emptied.items():
        yield _emptied(mesh, old, new, consumers)
    for group in renamed.values():
        yield undeclared_rename_refusal(mesh, group, counts)


def _never_copied(each: Assignment, before: AssignmentRecord, after: AssignmentRecord) -> Iterator[Refusal]:
    """Without its `from` a database that is still outside the mesh would begin empty in it."""
    for name, where in before.awaited.items():
        if name in after.resources and not (
            name in each.from_ or each.has_moved(name) or each.is_fresh(name)
        ):
            assign = f"gitmesh assign {each.module} {each.node}"
            yield Refusal(
                Code.MOVE_UNSAID,
                f"{each.id}.{name}",
                f"`from` was removed, but the copy of the data from {where} is not confirmed",
                each.at,
                answers=(
                    Fix("restore `from` from git, or run `gitmesh node adopt` to write it again"),
                    Fix("if the data was copied, confirm it", f"{assign} --moved {name}"),
                    Fix("or start empty", f"{assign} --fresh {name}"),
                ),
            )


def _kept_of(each: AssignmentRecord) -> tuple[object, ...]:
    return each.as_, each.places, each.resources, each.providers, each.secrets


def _changed(
    mesh: Mesh, record: Record, each: Assignment, before: AssignmentRecord, after: AssignmentRecord
) -> Iterator[Refusal]:
    if before.as_ != after.as_:
        if before.places or before.resources:
            yield _identity(each, before.as_, after.as_, record)
        return
    if any(map(each.has_moved, repeated_moves(mesh, before, after))):
        yield _leftover(each, "moved", "the data is moving", "set `moved` again after the data is copied")
    for name in filter(before.has_moved, each.awaited):
        yield Refusal(
            Code.MOVED_LEFTOVER,
            f"{each.id}.{name}",
            f"the data is moving, but `from` would restore the outdated data of {each.from_[name].where}",
            each.at.child("from", name),
            answers=(drop_fix(f"remove `{name}` from `from` in {each.at.file}"),),
        )
    moving = [
        name
        for name in previous_providers(mesh, before, after)
        if after.providers[name] != before.providers.get(name)
    ]
    moving += [name for name, where in after.places.items() if before.places.get(name, where) != where]
    spent = [name for name in moving if name in before.fresh and each.is_fresh(name)]
    if spent:
        event = f"the data of `{spent[0]}` is moving"
        yield _leftover(each, "fresh", event, "to start empty again, set `fresh` in a later commit")


def _both_words(mesh: Mesh, record: Record, each: Assignment, after: AssignmentRecord) -> Iterator[Refusal]:
    """`moved` is newly said of what `fresh` begins anew, so that nothing waits for it. Beside a `fresh` that
    has counted it may still speak of another version, or of a later move."""
    before = record.of(each.id)
    of_version = before.earlier or before.versions != image_data_versions(mesh.modules[each.module])
    for number, name in enumerate(() if isinstance(each.moved, bool) else each.moved):
        counted = name in before.fresh
        if not each.is_fresh(name) or before.has_moved(name):
            continue
        under_way = name in (*before.moving, *before.data_at) or _kept_of(before) != _kept_of(after)
        if counted and (of_version or under_way):
            continue
        drop = Drop(each.at.child("moved")) if each.moved == (name,) else Drop()
        answers = [Fix(f"to start empty, remove `{name}` from `moved`", edits=(drop,))]
        if not counted:
            answers.insert(0, Fix(f"if the data is in place, remove `{name}` from `fresh`"))
        elif back := _way_back(record, each, name):
            text = (
                f"to return to the old data, remove `{name}` from `fresh` and `moved`, run this command, "
                "deploy, and check the status"
            )
            answers.insert(0, Fix(text, back))
        yield Refusal(
            Code.MOVE_UNSAID,
            f"{each.id}.{name}",
            f"the requirement {'started' if counted else 'would start'} empty because of `fresh`, and "
            "`moved` does not copy any data",
            each.at.child("moved", number),
            related=(RelatedPlace(each.at.child("fresh"), "set here"),),
            answers=tuple(answers),
        )


def _way_back(record: Record, each: Assignment, name: str) -> str | None:
    """The command that takes a requirement to where it left data last, if it did."""
    entry = record.of(each.id)
    if name in entry.leaving:
        return f"gitmesh pin {each.id} {name} {entry.leaving[name]}"
    for id_ in sorted(record.orphans, key=orphan_order, reverse=True):
        left = record.orphans[id_]
        if left.requirement == name and was_left_by(entry, left):
            if left.kind == "resource":
                return f"gitmesh pin {each.id} {name} {left.where}"
            if left.node != each.node:
                return f"gitmesh move {each.id} {left.node}"
            return f"gitmesh place {each.id} {name} {left.where}"
    return None


def _all_moved(
    mesh: Mesh, each: Assignment, before: AssignmentRecord, after: AssignmentRecord
) -> Iterator[Refusal]:
    """`moved` of all at once, while the data of several is on its way: who brought one database over would
    have the other begin empty."""
    left = previous_providers(mesh, before, after)
    places = (name for name, where in after.places.items() if before.places.get(name, where) != where)
    under_way = sorted({name for name in (*left, *before.moving, *places) if not each.is_fresh(name)})
    if left and len(under_way) > 1:
        yield Refusal(
            Code.MOVE_UNSAID,
            each.id,
            f"{' and '.join(f'`{name}`' for name in under_way)} are moving, but `moved` does not specify "
            "which data has been copied",
            each.at.child("moved"),
            answers=tuple(
                Fix(
                    f"confirm the move of `{name}`",
                    f"gitmesh assign {each.module} {each.node} --moved {name}",
                )
                for name in under_way
            ),
        )


def _third(mesh: Mesh, each: Assignment, name: str, two: Sequence[str], taken_back: bool) -> Refusal:
    """A third provider, while `moved` may have been said too early: a copy from the wrong one of the `two`
    would bring nothing, or lose what was written since."""
    own, other = two
    until = (
        "`moved` confirms that the data is there"
        if taken_back
        else "a deploy has recorded that the service works there"
    )
    pins = mesh.modules[each.module].requires[name].seat is None
    return Refusal(
        Code.MOVE_UNSAID,
        f"{each.id}.{name}",
        f"the previous move is not finished, so the data may be at {own} or at {other}",
        each.at.child("pins", name),
        answers=(
            Fix(f"keep using {own} until {until}", f"gitmesh pin {each.id} {name} {own}" if pins else None),
            Fix("start empty", f"gitmesh assign {each.module} {each.node} --fresh {name}"),
        ),
    )


def check_returns(
    mesh: Mesh, before: Record, after: Record, taken: Mapping[str, ReclaimedOrphan]
) -> Iterator[Refusal]:
    """Refuse `moved` in the very commit that has data go back to where it was before. Whoever reverts commits
    brings back the word of that time, which speaks of the older copy that lies there."""
    back = {(each.assignment, each.requirement) for each in taken.values()}
    for id_, entry in before.assignments.items():
        if id_ in after.assignments:
            providers = after.assignments[id_].providers
            back |= {(id_, name) for name, left in entry.leaving.items() if providers.get(name) == left}
    for id_, name in sorted(back):
        each, entry = mesh.assignments[id_], before.of(id_)
        stays = entry.providers.get(name) == after.assignments[id_].providers.get(name)
        had = name in entry.places or name in entry.moving or (name in entry.resources and not stays)
        known = name in entry.data_at or name in repeated_moves(mesh, entry, after.assignments[id_])
        if had and each.has_moved(name) and not known:
            event = f"the data of `{name}` is moving back to a location that has an older copy"
            yield _leftover(each, "moved", event, "set `moved` again after the data is copied")


def _leftover(each: Assignment, word: str, moves: str, again: str) -> Refusal:
    """A word that counts once stands there since it did. Without `moved`, a `from` would count anew."""
    words = [word, "from"] if word == "moved" and each.from_ and not each.awaited else [word]
    named = " and ".join(f"`{one}`" for one in words)
    edits = (Drop(), *(Drop(each.at.child(one)) for one in words[1:]))
    return Refusal(
        Code.MOVED_LEFTOVER,
        each.id,
        f"{moves}, but `{word}` is left over from an earlier move",
        each.at.child(word),
        answers=(Fix(f"remove {named} from {each.at.file}; {again}", edits=edits),),
    )


def _emptied(mesh: Mesh, old: str, new: str, consumers: Sequence[tuple[Assignment, str]]) -> Refusal:
    """Another provider, in formats that can't let a node wait for the data: one refusal for all that move."""
    first, name = consumers[0]
    requirement = mesh.modules[first.module].requires[name]
    also = [f"{each.id}.{other}" for each, other in consumers[1:]]
    others = f"; so would {first_and_more(also)}" if also else ""
    stay = f"gitmesh pin {first.id} {name} {old}" if requirement.seat is None else None
    return Refusal(
        Code.MOVE_UNSAID,
        f"{first.id}.{name}",
        f"the data is at {old}, but the service would start empty at {new}{others}",
        first.at.child("pins", name),
        related=(RelatedPlace(requirement.at, "required here"),),
        answers=(
            raise_release_fix(mesh.gitmesh, "deploy this change to move the data"),
            Fix(
                "start empty at the new provider",
                f"gitmesh assign {first.module} {first.node} --fresh {name}",
            ),
            Fix(f"keep using {old}", stay),
        ),
    )


def _identity(each: Assignment, old: str, new: str, record: Record) -> Refusal:
    keep = f"to keep the identity, set `as: {old}` in {each.at.file}"
    then = "to start empty, unassign the module and assign it again with `fresh: true`"
    if new in record.unassigned:
        then = f"to reuse the data of `{new}`, unassign the module, deploy, and assign it with `as: {new}`"
    return Refusal(
        Code.IDENTITY_CHANGED,
        each.id,
        f"this commit would change the identity from `{old}` to `{new}`, but the data belongs to `{old}`",
        each.at if each.as_ is None else each.at.child("as"),
        answers=(
            Fix(keep, edits=() if each.spread else (Put(each.at.child("as"), old),)),
            Fix(
                f"{then} in a later commit",
                cost=Cost.LOSES_DATA,
            ),
        ),
    )
