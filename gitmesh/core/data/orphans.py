"""Track copies of data that no assignment uses, until they are reclaimed or purged (D5, G8)."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.dataset import (
    Purged,
    Purging,
    RequestPurge,
    WithdrawPurge,
)
from gitmesh.core.data.record_format import (
    orphan_at,
    provider_location,
    read_orphan,
)
from gitmesh.core.data.transitions import advance
from gitmesh.core.model.hosted import is_hosted_by
from gitmesh.core.model.identity import dns_label
from gitmesh.core.model.ids import node_of, orphan_order
from gitmesh.core.model.mesh import Json, Mesh, Module
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.preview import preview_purge_id
from gitmesh.core.model.record import AssignmentRecord, DataOrigin, Orphan, PurgedResource, Record
from gitmesh.core.model.transfer import replaced_paths

_CopyKey = tuple[str, ...]
"""Identifies a copy: ("directory", node, path) or ("resource", provider, contract, identity)."""

SQL_CONTRACTS = ("postgres-database", "mariadb-database")
MAX_PURGED = 100
"""The number of purged resources that the record keeps for each provider."""


class ReclaimedOrphan(Struct, frozen=True):
    """An orphan that an assignment uses again."""

    assignment: str
    requirement: str
    orphan: Orphan


def is_trusted(mesh: Mesh, node: str) -> bool:
    """Return whether `node` is in the mesh and not revoked. Nothing waits for any other node."""
    return node in mesh.nodes and mesh.nodes[node].state != "revoked"


def update_orphans(
    mesh: Mesh, before: Record, after: Record, in_transit: Iterable[Orphan] = ()
) -> tuple[Record, dict[str, ReclaimedOrphan]]:
    """Return `after` with existing and new orphans, and the reclaimed orphans by ID."""
    locations = attrgetter("as_", "places", "moving", "providers", "leaving", "resources")
    changed = (
        each for each in before.assignments.items() if locations(each[1]) != locations(after.of(each[0]))
    )
    candidates = [*(copy for id_, entry in changed for copy in copies_of(id_, entry)), *in_transit]
    if not (candidates or before.orphans or before.purging):
        return replace(after, next_orphan=before.next_orphan), {}
    in_use = _copies_in_use(after)
    orphans: dict[str, Orphan] = {}
    purging: dict[str, Orphan] = {}
    reclaimed = {}
    # Only recorded orphans can be purged, so one commit cannot both orphan and delete data.
    for id_, recorded in {**before.orphans, **before.purging}.items():
        event = RequestPurge() if id_ in mesh.purges else WithdrawPurge(_is_traceable(mesh, before, recorded))
        state = advance(read_orphan(before, id_), event).state
        if state == Purged():
            continue
        orphan, key = replace(recorded, gone=False), _copy_key(recorded)
        if key in in_use:
            # A reopened preview uses whatever its purge has left, and waits for nothing.
            if not (orphan.disposable and after.of(in_use[key][0]).disposable):
                reclaimed[id_] = ReclaimedOrphan(*in_use[key], orphan)
        else:
            (purging if state == Purging() else orphans)[id_] = orphan
    after = _with_expected(after, (each for id_, each in reclaimed.items() if id_ in before.purging))
    after = replace(after, orphans=orphans, purging=purging, next_orphan=before.next_orphan)
    candidates = [each for each in candidates if _copy_key(each) not in in_use]
    candidates.sort(key=lambda each: (each.assignment, each.requirement, _copy_key(each)))
    after = with_new_orphans(after, candidates) if candidates else after
    kept = {id_: each for id_, each in after.orphans.items() if not _was_on_lost_disk(mesh, id_, each)}
    return _with_preview_purges(mesh, replace(after, orphans=kept)), reclaimed


def _was_on_lost_disk(mesh: Mesh, id_: str, orphan: Orphan) -> bool:
    node = mesh.nodes.get(orphan.node)
    if node is None or not node.lost_orphans_below or is_hosted_by(mesh, orphan.where, orphan.contract):
        return False
    return node.state == "revoked" or int(id_.removeprefix("o")) < node.lost_orphans_below


def _with_preview_purges(mesh: Mesh, record: Record) -> Record:
    """Start or continue the purges of closed previews, including data that this commit orphans.

    Unlike a request by ID, such a request does not keep an orphan in the record once its node deleted it.
    """
    orphans, purging = dict(record.orphans), dict(record.purging)
    for id_, orphan in record.orphans.items():
        if orphan.disposable and preview_purge_id(orphan.assignment) in mesh.purges:
            del orphans[id_]
            if _is_traceable(mesh, record, orphan):
                purging[id_] = orphan
    return replace(record, orphans=orphans, purging=purging)


def with_new_orphans(record: Record, copies: Iterable[Orphan]) -> Record:
    """Give an orphan ID to each of `copies` that has none and that no assignment or transfer uses."""
    in_transfer = (copy for each in record.transfers.values() for copy in each.copies)
    known = {
        *_copies_in_use(record),
        *map(_copy_key, (*record.orphans.values(), *record.purging.values(), *in_transfer)),
    }
    orphans, number = dict(record.orphans), record.next_orphan
    for copy in copies:
        if _copy_key(copy) not in known:
            known.add(_copy_key(copy))
            orphans[f"o{number}"] = copy
            number += 1
    return replace(record, orphans=orphans, next_orphan=number)


def _is_traceable(mesh: Mesh, record: Record, orphan: Orphan) -> bool:
    """Return whether a node would confirm the orphan's deletion, so that silence means it still exists."""
    if not is_trusted(mesh, orphan.node) or record.formats is None:
        return False  # the nodes of a record without `formats` confirmed no purge
    if orphan.kind == "directory" or orphan.where in mesh.assignments:
        return True
    # A resource of an unassigned provider exists for as long as the provider's own data does.
    others = (*record.orphans.values(), *record.purging.values())
    return any(each.assignment == orphan.where and not each.gone for each in others)


def copies_of(id_: str, entry: AssignmentRecord) -> Iterator[Orphan]:
    """Yield every copy that an assignment uses, as the orphan that it would become."""
    for name, path in entry.places.items():
        yield orphan_at(id_, entry, name, DataOrigin(node_of(id_), path))
    for name, source in entry.moving.items():
        yield orphan_at(id_, entry, name, source)
    for name, provider in (*entry.providers.items(), *entry.leaving.items()):
        if name in entry.resources:
            yield orphan_at(id_, entry, name, provider_location(provider))


def _copies_in_use(record: Record) -> dict[_CopyKey, tuple[str, str]]:
    """Map each copy in use to its (assignment, requirement)."""
    return {
        _copy_key(each): (each.assignment, each.requirement)
        for id_, entry in record.assignments.items()
        for each in copies_of(id_, entry)
    }


def _copy_key(each: Orphan) -> _CopyKey:
    if each.kind == "directory":
        return "directory", each.node, each.where.rstrip("/")
    return "resource", each.where, each.contract, each.as_


def _with_expected(record: Record, reclaimed: Iterable[ReclaimedOrphan]) -> Record:
    """Return the record with data marked as expected if it was reclaimed during its purge.

    Only the node knows whether the purge ran. It uses the data if it exists, and waits otherwise.
    """
    assignments = dict(record.assignments)
    for each in reclaimed:
        entry, name = assignments[each.assignment], each.requirement
        if name not in (*entry.moving, *entry.data_at, *entry.leaving, *entry.fresh):
            assignments[each.assignment] = replace(entry, had={**entry.had, name: entry.begun.get(name, 0)})
    return replace(record, assignments=assignments)


def with_purged(mesh: Mesh, before: Record, after: Record) -> Record:
    """Return `after` with recently purged logins, so that a restored backup cannot enable them again.

    An entry is dropped when its name is used again or its provider's data is gone.
    """
    if not (before.purged or before.purging):
        return after
    found = {provider: list(each) for provider, each in before.purged.items()}
    for _, each in sorted(before.purging.items(), key=lambda item: orphan_order(item[0])):
        if each.disposable:
            continue  # previews would soon displace the entries of real services
        contract = mesh.contracts.get(each.contract)
        if each.kind == "resource" and contract is not None and contract.credential is not None:
            gone = PurgedResource(each.contract, each.as_, f"{each.assignment}.{each.requirement}", each.name)
            found.setdefault(before.of(each.where).as_, []).append(gone)
    left = [*after.orphans.values(), *after.purging.values()]
    providers = {each.as_ for each in after.assignments.values()} | {each.as_ for each in left if each.as_}
    keys = (*_copies_in_use(after), *map(_copy_key, left))
    existing = {
        (after.of(key[1]).as_ or before.of(key[1]).as_, *key[2:]) for key in keys if key[0] == "resource"
    }
    purged = {
        provider: tuple(each for each in resources if (provider, each.contract, each.as_) not in existing)
        for provider, resources in found.items()
        if provider in providers
    }
    return replace(after, purged={provider: each[-MAX_PURGED:] for provider, each in purged.items() if each})


def orphans_in_transit(record: Record, names: Mapping[str, str]) -> Iterator[Orphan]:
    """Yield the copies that assignments may leave behind by changing nodes during a move.

    `names` maps old assignment IDs to new ones.
    """
    for old, new in names.items():
        entry, node = record.of(old), node_of(old)
        if node_of(new) != node:
            for name in entry.places.keys() & entry.moving.keys():
                yield Orphan("directory", new, name, node, entry.places[name], as_=entry.as_)
                if entry.moving[name].node == node:
                    yield Orphan("directory", new, name, node, entry.moving[name].location, as_=entry.as_)


def moved_to(record: Record, orphan: Orphan) -> str | None:
    """Return the assignment that now has the orphaned directory at another location, or None.

    `moved` can be premature, so the orphan may be the only copy until that assignment works.
    """
    if orphan.kind == "directory":
        for id_, entry in record.assignments.items():
            if entry.as_ == orphan.as_ and orphan.requirement in (
                *entry.places,
                *entry.was.values(),
            ):
                return id_
    return None


def was_left_by(entry: AssignmentRecord, orphan: Orphan) -> bool:
    """Return whether the orphan is an earlier copy of one of the entry's datasets."""
    if orphan.kind == "directory":
        return entry.as_ == orphan.as_ and orphan.requirement in entry.places
    resource = entry.resources.get(orphan.requirement)
    return resource is not None and (resource.contract, resource.as_) == (orphan.contract, orphan.as_)


def purge_warning(record: Record, orphan: Orphan) -> str | None:
    """Return why purging the orphan is risky or impossible, or None.

    `moved` can be premature, and `fresh` can be a mistake for `moved`. The record does not show which orphan
    a `fresh` left behind, so all orphans of that requirement get the warning.
    """
    place = DataOrigin(orphan.node, orphan.where)
    for id_, each in record.assignments.items():
        for used in (
            each.places.values() if orphan.kind == "directory" and node_of(id_) == orphan.node else ()
        ):
            overlaps = is_at_or_below(orphan.where, used) or is_at_or_below(used, orphan.where)
            if overlaps and not orphan.where.startswith(replaced_paths(used, "")):
                return f"cannot be purged while {id_} uses {used}"
        if any(place in places for places in each.unconfirmed.values()):
            return f"may be the only copy: no deploy has recorded yet that {id_} works at its new location"
        if was_left_by(each, orphan) and each.begun.get(orphan.requirement):
            return (
                f"may be the only copy: {id_} once started with an empty `{orphan.requirement}`, "
                "because of `fresh` or a lost node"
            )
    if _was_unassigned_during_move(record, orphan):
        return (
            f"may be the only copy: {orphan.assignment} was unassigned during a move, so check both locations"
        )
    return None


def _was_unassigned_during_move(record: Record, orphan: Orphan) -> bool:
    """Return whether the orphan's application was unassigned before a move of this data was confirmed."""
    left, name = record.unassigned.get(orphan.as_), orphan.requirement
    if left is None:
        return False
    if name in left.moving and name in left.places and left.ran_as:
        last = DataOrigin(node_of(left.ran_as[-1]), left.places[name])
        return left.moving[name] != last or name in left.unconfirmed
    return name in left.leaving


def orphans_of(orphans: Mapping[str, Orphan], id_: str) -> dict[str, Orphan]:
    """Return the newest orphan of each requirement of the assignment `id_`."""
    ids = sorted(orphans, key=orphan_order)
    return {orphans[each].requirement: orphans[each] for each in ids if orphans[each].assignment == id_}


def reclaim_settings(
    module: Module, left: Mapping[str, Orphan], as_: str, usual: Collection[str] = ()
) -> dict[str, Json]:
    """Return the assignment settings that reclaim the orphans in `left`.

    `as_` is the default identity and `usual` lists the default paths, which need no setting.
    """
    # A requirement with its own `as` suffix has a resource name that differs from the identity.
    plain = {name for name, each in module.requires.items() if each.as_word is None}
    identities = {each.as_ for name, each in left.items() if name in plain} - {"", as_}
    pins: dict[str, Json] = {name: each.where for name, each in left.items() if each.kind == "resource"}
    place: dict[str, Json] = {
        name: each.where
        for name, each in left.items()
        if each.kind == "directory" and each.where not in usual
    }
    settings: dict[str, Json] = {
        "as": identities.pop() if len(identities) == 1 else None,
        "pins": pins,
        "place": place,
    }
    return {key: each for key, each in settings.items() if each}


def describe_orphan(orphan: Orphan) -> str:
    """Return the orphan's location for use in messages."""
    if orphan.kind == "directory":
        return f"{orphan.where} on {orphan.node}"
    name = dns_label(orphan.as_) if orphan.contract == "bucket" else orphan.as_
    return f"`{orphan.name or name}` of {orphan.where}"


def read_command(id_: str, orphan: Orphan) -> str | None:
    """Return the command that reads the orphan with the ID `id_`, if there is one."""
    if orphan.kind == "directory":
        return f"gitmesh restore {id_} --extract {orphan.requirement} --to rescued"
    if orphan.contract == "mariadb-database" and "_until_" in orphan.as_:
        return f"gitmesh exec {id_} --db > {orphan.requirement}.sql"
    return f"gitmesh exec {id_} --db" if orphan.contract in SQL_CONTRACTS else None
