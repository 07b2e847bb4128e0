"""Data that no assignment has any more: listed by an id, taken up again, or purged (D5, G8)."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.format_versions import V0_2, can_read, formats_of
from gitmesh.core.model.ids import node_of, orphan_order
from gitmesh.core.model.mesh import Json, Mesh, Module
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.record import (
    AssignmentRecord,
    DataOrigin,
    Orphan,
    ProviderReturn,
    PurgedResource,
    Record,
    Resource,
)
from gitmesh.core.model.refusal import At, Code, Cost, Fix, Put, Refusal, drop_fix

Key = tuple[str, ...]
"""What makes data the same: (directory, node, location) or (resource, provider, contract, name)."""

REMEMBERED = 100
"""So many purged resources of each provider stay in the record."""


class ReclaimedOrphan(Struct, frozen=True):
    """Orphaned data that has an assignment again."""

    assignment: str
    requirement: str
    orphan: Orphan


def update_orphans(
    mesh: Mesh, before: Record, after: Record, on_the_way: Iterable[Orphan] = ()
) -> tuple[Record, dict[str, ReclaimedOrphan]]:
    """The record `after` with the orphans of `before` and those that came, and what was taken up, by id."""
    left = [*_left(before, after), *on_the_way]
    if not (left or before.orphans or before.purging):
        return replace(after, next_orphan=before.next_orphan), {}
    live = _live(after)
    purging = {
        id_: replace(each, gone=False)
        for id_, each in before.purging.items()
        if id_ in mesh.purges or _is_kept(mesh, before, each)
    }
    known = {**before.orphans, **purging}
    taken = {
        id_: ReclaimedOrphan(*live[_key(each)], each) for id_, each in known.items() if _key(each) in live
    }
    after = _with_expected(after, (each for id_, each in taken.items() if id_ in purging))
    orphans = {id_: each for id_, each in known.items() if id_ not in taken}
    listed = {_key(each) for each in known.values()}
    number = before.next_orphan
    for each in sorted(left, key=_order):
        if _key(each) not in live and _key(each) not in listed:
            listed.add(_key(each))
            orphans[f"o{number}"] = each
            number += 1
    # An id counts only once it was given: nobody purges what is orphaned by the same commit.
    purging = {id_: orphans[id_] for id_ in mesh.purges if id_ in known and id_ in orphans}
    orphans = {id_: each for id_, each in orphans.items() if id_ not in purging}
    return replace(after, orphans=orphans, purging=purging, next_orphan=number), taken


def _with_expected(record: Record, taken: Iterable[ReclaimedOrphan]) -> Record:
    """The record in which data is expected that is `taken` up after its purge was published. Only its node
    knows whether that was carried out: it goes on with what is there, and waits where nothing is."""
    assignments = dict(record.assignments)
    for each in taken if record.formats is not None else ():
        entry, name = assignments[each.assignment], each.requirement
        if name not in (*entry.moving, *entry.data_at, *entry.leaving, *entry.fresh):
            assignments[each.assignment] = replace(entry, had={**entry.had, name: entry.begun.get(name, 0)})
    return replace(record, assignments=assignments)


def with_returns(mesh: Mesh, before: Record, after: Record, taken: Mapping[str, ReclaimedOrphan]) -> Record:
    """The record `after` with a stamp for each resource that gets another provider: that may have an older
    one, known or not. A move that is taken back has none. Each move ends with an orphan, so that the number
    of the next is a new stamp. Older formats can't say it."""
    if after.formats is None or not can_read(after.formats, V0_2):
        return after
    assignments = dict(after.assignments)
    orphaned = {(each.assignment, each.requirement) for each in taken.values()}
    for id_, kept in after.assignments.items():
        for name in kept.leaving:
            earlier, provider = before.of(id_), kept.providers[name]
            changed = earlier.providers.get(name, earlier.data_at.get(name, provider)) != provider
            back = earlier.leaving.get(name) == provider and (id_, name) not in orphaned
            resource = kept.resources.get(name)
            contract = None if resource is None else mesh.contracts.get(resource.contract)
            if changed and not back and contract and contract.keeps_content and name not in kept.fresh:
                stamp = ProviderReturn(provider, f"m{after.next_orphan}")
                assignments[id_] = replace(kept, returns={**assignments[id_].returns, name: stamp})
    return replace(after, assignments=assignments)


def with_purged(mesh: Mesh, before: Record, after: Record) -> Record:
    """The record `after` with what was purged lately and had a login, so that no backup lets that in again on
    a machine that never knew it. It goes where its name is in use there again, and with its provider's data.
    Older formats can't say it."""
    if not (before.purged or before.purging) or after.formats is None:
        return after
    found = {provider: list(each) for provider, each in before.purged.items()}
    for _, each in sorted(before.purging.items(), key=lambda item: orphan_order(item[0])):
        contract = mesh.contracts.get(each.contract)
        if each.kind == "resource" and contract is not None and contract.credential is not None:
            gone = PurgedResource(each.contract, each.as_, f"{each.assignment}.{each.requirement}")
            found.setdefault(before.of(each.where).as_, []).append(gone)
    left = [*after.orphans.values(), *after.purging.values()]
    providers = {each.as_ for each in after.assignments.values()} | {each.as_ for each in left if each.as_}
    keys = (*_live(after), *map(_key, left))
    there = {
        (after.of(key[1]).as_ or before.of(key[1]).as_, *key[2:]) for key in keys if key[0] == "resource"
    }
    purged = {
        provider: tuple(each for each in all_ if (provider, each.contract, each.as_) not in there)
        for provider, all_ in found.items()
        if provider in providers
    }
    return replace(after, purged={provider: each[-REMEMBERED:] for provider, each in purged.items() if each})


def _is_kept(mesh: Mesh, before: Record, orphan: Orphan) -> bool:
    """Whether data is still there whose line left purges.yaml: the purge was taken back before its node said
    that it is gone. Older formats can't say that, and nobody waits for a node that is no more."""
    node = mesh.nodes.get(orphan.node)
    if orphan.gone or node is None or node.state == "revoked":
        return False
    if not can_read(formats_of(mesh.gitmesh, before), V0_2):
        return False
    if orphan.kind == "directory" or orphan.where in mesh.assignments:
        return True
    left = (*before.orphans.values(), *before.purging.values())
    return any(each.assignment == orphan.where and not each.gone for each in left)


def _left(before: Record, after: Record) -> Iterator[Orphan]:
    """What assignments had before, and may still have: only of those that changed."""
    for id_, entry in before.assignments.items():
        if entry != after.assignments.get(id_):
            yield from _of(id_, entry)


def _of(id_: str, entry: AssignmentRecord) -> Iterator[Orphan]:
    """Everything an assignment has, as it would be orphaned."""
    node = node_of(id_)
    for name, where in entry.places.items():
        yield Orphan("directory", id_, name, node, where, as_=entry.as_)
    for name, origin in entry.moving.items():
        yield Orphan("directory", id_, name, origin.node, origin.location, as_=entry.as_)
    for name, resource in entry.resources.items():
        for provider in {entry.providers.get(name), entry.leaving.get(name)} - {None}:
            where = str(provider)
            yield Orphan(
                kind="resource",
                assignment=id_,
                requirement=name,
                node=node_of(where),
                where=where,
                contract=resource.contract,
                as_=resource.as_,
            )


def orphans_in_transit(record: Record, names: Mapping[str, str]) -> Iterator[Orphan]:
    """The directories of assignments that go on to another machine, by their old names in `names`, before
    their data was known to have come, and the places that it was to come from. A copy may be at each."""
    for old, new in names.items():
        kept, node = record.of(old), node_of(old)
        if node_of(new) != node:
            for name in kept.places.keys() & kept.moving.keys():
                yield Orphan("directory", new, name, node, kept.places[name], as_=kept.as_)
                if kept.moving[name].node == node:
                    yield Orphan("directory", new, name, node, kept.moving[name].location, as_=kept.as_)


def _live(record: Record) -> dict[Key, tuple[str, str]]:
    return {
        _key(each): (each.assignment, each.requirement)
        for id_, entry in record.assignments.items()
        for each in _of(id_, entry)
    }


def _key(each: Orphan) -> Key:
    if each.kind == "directory":
        return "directory", each.node, each.where.rstrip("/")
    return "resource", each.where, each.contract, each.as_


def moved_to(record: Record, orphan: Orphan) -> str | None:
    """The assignment that has an orphaned directory at another place now. Until that works there, the orphan
    may be the only copy: a commit can say `moved` too early."""
    if orphan.kind == "directory":
        for id_, entry in record.assignments.items():
            if entry.as_ == orphan.as_ and orphan.requirement in (
                *entry.places,
                *entry.was.values(),
            ):
                return id_
    return None


def was_left_by(entry: AssignmentRecord, orphan: Orphan) -> bool:
    """Whether an orphan is what an assignment that stands had at an earlier place or provider."""
    if orphan.kind == "directory":
        return entry.as_ == orphan.as_ and orphan.requirement in entry.places
    return entry.resources.get(orphan.requirement) == Resource(orphan.contract, orphan.as_)


def purge_warning(record: Record, orphan: Orphan) -> str | None:
    """Why an orphan is no plain one: it overlaps a directory in use, which its node won't purge; or its data
    was left by a commit's word alone. `moved` may have come too early, and `fresh` may have been meant as
    `moved`. The record does not say which orphan a beginning left, so each of that requirement counts."""
    place = DataOrigin(orphan.node, orphan.where)
    for id_, each in record.assignments.items():
        for used in (
            each.places.values() if orphan.kind == "directory" and node_of(id_) == orphan.node else ()
        ):
            if is_at_or_below(orphan.where, used) or is_at_or_below(used, orphan.where):
                return f"cannot be purged while {id_} uses {used}"
        if any(place in places for places in each.unconfirmed.values()):
            return f"may be the only copy: no deploy has recorded yet that {id_} works at its new location"
        if was_left_by(each, orphan) and each.begun.get(orphan.requirement):
            return (
                f"may be the only copy: {id_} started with an empty `{orphan.requirement}` because of `fresh`"
            )
    if _left_while_moving(record, orphan):
        return (
            f"may be the only copy: {orphan.assignment} was unassigned during a move, so check both locations"
        )
    return None


def _left_while_moving(record: Record, orphan: Orphan) -> bool:
    """Whether an unassigned application had a move of this data of whose end no deploy has heard."""
    left, name = record.unassigned.get(orphan.as_), orphan.requirement
    if left is None:
        return False
    if name in left.moving and name in left.places and left.ran_as:
        last = DataOrigin(node_of(left.ran_as[-1]), left.places[name])
        return left.moving[name] != last or name in left.unconfirmed
    return name in left.leaving


def _order(each: Orphan) -> Key:
    return each.assignment, each.requirement, *_key(each)


# --- what is refused -----------------------------------------------------------------------------------


def check_orphans(
    mesh: Mesh, before: Record, after: Record, taken: Mapping[str, ReclaimedOrphan]
) -> Iterator[Refusal]:
    """Refuse to take up data for one that is to begin `fresh`, to begin empty beside data that the assignment
    had when it stood last, to move data onto another's, and purges of what is no orphan."""
    yield from _passed_over(mesh, before, after, taken)
    for id_, each in taken.items():
        assignment = mesh.assignments[each.assignment]
        if assignment.is_fresh(each.requirement) and id_ not in mesh.purges:
            yield _found(mesh, id_, each)
        elif id_ not in mesh.purges and _is_in_the_way(after.assignments[each.assignment], each):
            yield _in_the_way(mesh, id_, each, after.assignments[each.assignment].as_)
    for number, id_ in enumerate(mesh.purges):
        if id_ not in after.purging:
            yield _purge(At("purges.yaml", (number,)), id_, taken.get(id_), before.orphans)


def _found(mesh: Mesh, id_: str, each: ReclaimedOrphan) -> Refusal:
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


def _is_in_the_way(entry: AssignmentRecord, each: ReclaimedOrphan) -> bool:
    """Whether data is to be copied to where another identity left its own. That would be an orphan no more,
    and the two would be mixed."""
    return each.requirement in entry.moving and each.orphan.as_ not in ("", entry.as_)


def _in_the_way(mesh: Mesh, id_: str, each: ReclaimedOrphan, as_: str) -> Refusal:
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


def orphans_of(orphans: Mapping[str, Orphan], id_: str) -> dict[str, Orphan]:
    """What an assignment had when it stood last, by its requirement, of the `orphans` by their ids."""
    ids = sorted(orphans, key=orphan_order)
    return {orphans[each].requirement: orphans[each] for each in ids if orphans[each].assignment == id_}


def reclaim_settings(
    module: Module, left: Mapping[str, Orphan], as_: str, usual: Collection[str] = ()
) -> dict[str, Json]:
    """What an assignment of `module`, which is called `as_` by itself and has its directories at the `usual`
    places, has to say to have what it `left` again."""
    # What a provider made for a requirement with a word of its own is called by that too.
    plain = {name for name, each in module.requires.items() if each.as_word is None}
    called = {each.as_ for name, each in left.items() if name in plain} - {"", as_}
    pins: dict[str, Json] = {name: each.where for name, each in left.items() if each.kind == "resource"}
    place: dict[str, Json] = {
        name: each.where
        for name, each in left.items()
        if each.kind == "directory" and each.where not in usual
    }
    settings: dict[str, Json] = {
        "as": called.pop() if len(called) == 1 else None,
        "pins": pins,
        "place": place,
    }
    return {key: each for key, each in settings.items() if each}


def _passed_over(
    mesh: Mesh, before: Record, after: Record, taken: Mapping[str, ReclaimedOrphan]
) -> Iterator[Refusal]:
    standing = {each.as_ for each in before.assignments.values()}
    has = {(each.assignment, each.requirement) for each in taken.values()}
    known = {id_: each for id_, each in before.orphans.items() if id_ in after.orphans}
    for id_ in sorted({each.assignment for each in known.values()} & after.assignments.keys()):
        kept, assignment = after.assignments[id_], mesh.assignments[id_]
        if id_ in before.assignments or kept.as_ in standing:
            continue
        empty = {
            name: each
            for name, each in orphans_of(known, id_).items()
            if name in (kept.places if each.kind == "directory" else kept.resources)
            and (id_, name) not in has
            and not assignment.is_fresh(name)
        }
        if empty:
            had = reclaim_settings(mesh.modules[assignment.module], empty, kept.as_)
            again = " and ".join(f"`{key}: {_flow(each)}`" for key, each in had.items())
            anew = "".join(f" --fresh {name}" for name in empty)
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
                        f"to reuse the data, set {again} in {assignment.at.file}",
                        edits=() if assignment.spread else tuple(_puts(assignment.at, had)),
                    ),
                    Fix("start empty", f"gitmesh assign {assignment.module} {assignment.node}{anew}"),
                ),
            )


def _puts(at: At, value: Json) -> Iterator[Put]:
    """Key by key, so that what a map has besides stays."""
    if isinstance(value, Mapping):
        for key, each in value.items():
            yield from _puts(at.child(key), each)
    else:
        yield Put(at, value)


def _flow(value: Json) -> str:
    if not isinstance(value, Mapping):
        return str(value)
    return "{" + ", ".join(f"{key}: {each}" for key, each in value.items()) + "}"


def _purge(at: At, id_: str, taken: ReclaimedOrphan | None, orphans: Mapping[str, Orphan]) -> Refusal:
    if taken is not None:
        why = f"{describe_orphan(taken.orphan)} is in use by {taken.assignment}.{taken.requirement}"
    else:
        known = ", ".join(f"`{each}`" for each in sorted(orphans, key=orphan_order))
        why = f"no orphan has this id (known orphans: {known or 'none'})"
    remove = Fix(f"remove `{id_}` from purges.yaml", f"gitmesh purge {id_} --done")
    return Refusal(Code.PURGE_REFUSED, id_, why, at, answers=(remove,))


def describe_orphan(orphan: Orphan) -> str:
    """An orphan in words."""
    if orphan.kind == "directory":
        return f"{orphan.where} on {orphan.node}"
    return f"`{orphan.as_}` of {orphan.where}"
