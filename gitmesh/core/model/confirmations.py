"""What nodes have said, so that the next record goes by it: who has left a provider for another one and works
with that (D9), whose directory has arrived (G8), and which orphans are purged (D5). Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from gitmesh.core.model.ids import node_of
from gitmesh.core.model.record import AssignmentRecord, DataOrigin, Orphan, Record


def local_moves(id_: str, entry: AssignmentRecord) -> list[str]:
    """The directories of an assignment that have another place on the same machine. Its node sees them
    arrive, so that no commit has to say it; but only a person knows that data has another version."""
    node = node_of(id_)
    return [] if entry.earlier else [name for name, origin in entry.moving.items() if origin.node == node]


def with_local_moves_said(id_: str, entry: AssignmentRecord) -> AssignmentRecord:
    """The entry as if a commit had said `moved` of its local moves, for when it leaves the node that would
    have confirmed them. They need no word, so that its data may be at either place."""
    names = local_moves(id_, entry)
    said = {name: entry.moving[name] for name in names}
    moving = {name: origin for name, origin in entry.moving.items() if name not in names}
    return replace(entry, moving=moving, unconfirmed=with_latest(entry.unconfirmed, said))


def with_latest(
    places: Mapping[str, tuple[DataOrigin, ...]], latest: Mapping[str, DataOrigin]
) -> dict[str, tuple[DataOrigin, ...]]:
    """By directory its `places`, each once, with the `latest` last."""
    added = {
        name: (*(each for each in places.get(name, ()) if each != last), last)
        for name, last in latest.items()
    }
    return {**places, **added}


def not_started_fact(assignment: str) -> str:
    """Return the `confirmed` entry for an assignment whose node still lacks the image of its upgrade."""
    return f"{assignment}:not-started"


def confirm_provider_moves(record: Record, confirmed: Collection[str]) -> Record:
    """The record once each of `confirmed`, such as `gitea@athens.database`, works with its new provider or at
    its new place, each such as `gitea@athens` has stopped on the machine that it left, and each such as `o3`
    is purged. A `not_started_fact` marks its assignment as `not_started`.

    The old provider serves it no more, and what that made for it is an orphan: it may be unassigned, and
    purged.
    """
    gone = {id_: replace(each, gone=True) for id_, each in record.purging.items() if id_ in confirmed}
    record = replace(record, purging={**record.purging, **gone}) if gone else record
    assignments, orphans, number = dict(record.assignments), dict(record.orphans), record.next_orphan
    for id_, entry in record.assignments.items():
        if entry.ran_as:
            assignments[id_] = replace(
                entry,
                ran_as=tuple(each for each in entry.ran_as if each not in confirmed),
            )
        if entry.upgrades and not_started_fact(id_) in confirmed:
            assignments[id_] = replace(assignments[id_], not_started=True)
    for each in sorted(confirmed):
        id_, _, name = each.partition(".")
        entry = record.of(id_)
        if name in entry.unconfirmed:
            others = {other: at for other, at in assignments[id_].unconfirmed.items() if other != name}
            assignments[id_] = replace(assignments[id_], unconfirmed=others)
        if name in local_moves(id_, entry):
            moving = {other: origin for other, origin in assignments[id_].moving.items() if other != name}
            assignments[id_] = replace(assignments[id_], moving=moving)
        provider, resource = entry.leaving.get(name), entry.resources.get(name)
        if provider is None or entry.data_at.get(name) == provider:
            continue  # or its data has still to come along
        leaving = {other: by for other, by in assignments[id_].leaving.items() if other != name}
        returns = {other: to for other, to in assignments[id_].returns.items() if other != name}
        assignments[id_] = replace(assignments[id_], leaving=leaving, returns=returns)
        if resource is not None:
            node = node_of(provider)
            orphans[f"o{number}"] = Orphan(
                kind="resource",
                assignment=id_,
                requirement=name,
                node=node,
                where=provider,
                contract=resource.contract,
                as_=resource.as_,
            )
            number += 1
    if assignments == record.assignments:
        return record
    return replace(record, assignments=assignments, orphans=orphans, next_orphan=number)
