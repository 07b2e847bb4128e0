"""Apply the facts that nodes have confirmed to the record (D5, D9, G8).

| Fact | Meaning |
|---|---|
| `gitea@athens.database` | The service works with the requirement's new location. |
| `gitea@athens` | The assignment has stopped on the node that it left. |
| `gitea@athens:not-started` | The node lacks the image of the assignment's upgrade. |
| `shop@athens:removed` | The former replica has stopped. |
| `shop@athens:no-jobs` | The former lead runs no jobs. |
| `gitea@athens.data:kept=0` | An old copy is set aside (`core.data.old_copies`). |
| `o3` | The orphan is deleted. |
| `o3:saved` | The removed application that left this orphan needs no further restore point. |
| `t1-5e0c:done` | The transfer has ended (`core.data.receipts`). |
"""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from gitmesh.core.data.dataset import NodeConfirms, Purged
from gitmesh.core.data.old_copies import apply_replacements
from gitmesh.core.data.receipts import apply_receipts
from gitmesh.core.data.record_format import orphan_at, read_datasets, read_orphan, write_datasets
from gitmesh.core.data.removed_backups import backup_purges
from gitmesh.core.data.transitions import advance
from gitmesh.core.model.backup import RemovedState, saved_fact
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.record import Record


def not_started_fact(assignment: str) -> str:
    """Return the `confirmed` entry for an assignment whose node still lacks the image of its upgrade."""
    return f"{assignment}:not-started"


def removed_replica_facts(record: Record) -> dict[str, str]:
    """Return the former replicas, keyed by the fact that confirms their stop."""
    return {f"{id_}:removed": id_ for each in record.assignments.values() for id_ in each.former_replicas}


def former_lead_facts(record: Record) -> dict[str, str]:
    """Return the former leads, keyed by the fact that confirms the end of their jobs."""
    return {f"{id_}:no-jobs": id_ for each in record.assignments.values() for id_ in each.former_leads}


def unconfirmed_moves(record: Record) -> list[str]:
    """Return the IDs of the requirements whose move a node can confirm.

    The nodes of a record without `formats` confirm nothing.
    """
    return [
        f"{id_}.{name}"
        for id_, entry in record.assignments.items()
        if record.formats is not None and (entry.leaving or entry.moving or entry.unconfirmed)
        for name, dataset in read_datasets(entry, node_of(id_)).items()
        if (dataset.former or dataset.is_local_move) and not record.transfers_of(entry.as_)
    ]


def apply_confirmations(record: Record, facts: Collection[str]) -> Record:
    """Return the record after `facts`. A resource that its consumer has left becomes an orphan."""
    if not facts:
        return record
    assignments, purging = dict(record.assignments), dict(record.purging)
    orphans, number = dict(record.orphans), record.next_orphan
    removed = {id_ for fact, id_ in removed_replica_facts(record).items() if fact in facts}
    without_jobs = {id_ for fact, id_ in former_lead_facts(record).items() if fact in facts}
    for id_, entry in record.assignments.items():
        if entry.ran_as:
            assignments[id_] = replace(
                entry, ran_as=tuple(each for each in entry.ran_as if each not in facts)
            )
        if entry.former_replicas or entry.former_leads:
            assignments[id_] = replace(
                assignments[id_],
                former_replicas=tuple(each for each in entry.former_replicas if each not in removed),
                former_leads=tuple(each for each in entry.former_leads if each not in without_jobs),
            )
        if entry.upgrades and not_started_fact(id_) in facts:
            assignments[id_] = replace(assignments[id_], not_started=True)
    for fact in sorted(facts):
        id_, _, name = fact.partition(".")
        if fact in purging:
            state = advance(read_orphan(record, fact), NodeConfirms()).state
            purging[fact] = replace(purging[fact], gone=state == Purged())
        elif id_ in assignments and name in (datasets := read_datasets(assignments[id_], node_of(id_))):
            entry, before = assignments[id_], datasets[name]
            after = advance(before, NodeConfirms())
            assignments[id_] = write_datasets(entry, {**datasets, name: after})
            if name in entry.resources and before.former != after.former:
                orphans[f"o{number}"] = orphan_at(id_, entry, name, before.former[0])
                number += 1
    record = replace(record, assignments=assignments, orphans=orphans, purging=purging, next_orphan=number)
    for id_, identity in backup_purges(record, RemovedState.PURGING).items():
        if id_ in facts:
            record = replace(
                record, removed_backups={**record.removed_backups, identity: RemovedState.PURGED}
            )
    unsaved = {
        identity: ids for identity, ids in record.final_points.items() if saved_fact(ids[0]) not in facts
    }
    return apply_receipts(apply_replacements(replace(record, final_points=unsaved), facts), facts)
