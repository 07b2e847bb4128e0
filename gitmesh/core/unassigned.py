"""What the record keeps of an application that is assigned nowhere, for as long as it has data (G8). Pure.

The vault knows a key by the first name of its requirement. Were that name forgotten with the assignment, an
application that comes back would get a new key for data that the old one encrypts.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from gitmesh.core.identity import identity_of
from gitmesh.core.model import Assignment, Mesh
from gitmesh.core.record import Origin, Orphan, Record, Recorded
from gitmesh.core.release import FIRST, V0_2, reads
from gitmesh.core.renames import first_names, new_names, renamed
from gitmesh.core.settled import has_arrived


def with_unassigned(before: Record, now: Record) -> Record:
    """The record `now` with those that left since `before`, or earlier, and have orphaned data."""
    if not reads(now.formats or FIRST, V0_2):
        return now
    left = {
        kept.as_: _lasting(kept) for id_, kept in before.assignments.items() if id_ not in now.assignments
    }
    away = {each.as_ for each in (*now.orphans.values(), *now.purging.values())}
    away -= {each.as_ for each in now.assignments.values()}
    return replace(
        now, unassigned={as_: kept for as_, kept in {**before.unassigned, **left}.items() if as_ in away}
    )


def _lasting(kept: Recorded) -> Recorded:
    """What an application needs to go on: its first names, its keys, and the moves that are not finished."""
    said = [name for name in kept.leaving if has_arrived(kept, name)]
    return Recorded(
        kept.as_,
        providers={name: kept.providers[name] for name in said},
        leaving={name: kept.leaving[name] for name in said},
        places=kept.places,
        moving=kept.moving,
        was=kept.was,
        secrets=kept.secrets,
        data_at=kept.data_at,
        came=kept.came,
        ran_as=kept.ran_as,
        unconfirmed=kept.unconfirmed,
        returns=kept.returns,
    )


def follow_renames(mesh: Mesh, record: Record) -> Record:
    """The record with their requirements under the names of today: a module may say `was` just once."""
    unassigned, names = dict(record.unassigned), dict[str, Mapping[str, str]]()
    # In the order of their ids, so that the module is the one that the application had last.
    by_age = sorted(record.orphans, key=lambda id_: (len(id_), id_))
    last = {record.orphans[id_].as_: record.orphans[id_].assignment for id_ in by_age}
    for as_, kept in record.unassigned.items():
        module = mesh.modules.get(last.get(as_, "").partition("@")[0])
        if module is not None and (new := new_names(module.requires, kept)):
            names[last[as_]] = new
            unassigned[as_] = renamed(kept, new, first_names(module.requires, kept))
    orphans = {id_: _called(each, names.get(each.assignment, {})) for id_, each in record.orphans.items()}
    return replace(record, unassigned=unassigned, orphans=orphans)


def _called(orphan: Orphan, names: Mapping[str, str]) -> Orphan:
    return replace(orphan, requirement=names.get(orphan.requirement, orphan.requirement))


def under_way(mesh: Mesh, record: Record, now: Recorded) -> Recorded:
    """What an assignment that is new to `record` goes on with: where its data still is, if it left before
    that was known to be at another provider or place. It would else begin empty there."""
    left = record.unassigned.get(now.as_)
    if left is None:
        return Recorded("")
    there = {(each.where, each.as_) for each in record.orphans.values()}
    lying = {Origin(each.node, each.where) for each in record.orphans.values()}

    def still(providers: Mapping[str, str]) -> dict[str, str]:
        return {
            name: at
            for name, at in providers.items()
            if name in now.resources and at in mesh.assignments and (at, now.resources[name].as_) in there
        }

    data_at = still(left.data_at)
    leaving = {name: at for name, at in still(left.leaving).items() if name in still(left.providers)}
    return Recorded(
        "",
        providers={name: left.providers[name] for name in leaving},
        leaving=leaving,
        resources={name: now.resources[name] for name in (*data_at, *leaving)},
        moving={name: origin for name, origin in left.moving.items() if origin in lying},
        data_at=data_at,
        came=left.came,
        ran_as=left.ran_as,
        unconfirmed=left.unconfirmed,
        returns=left.returns,
    )


def with_returning(record: Record, assignments: Iterable[Assignment]) -> Record:
    """The record as if those of `assignments` that come back had stood all along."""
    new = (each for each in assignments if each.id not in record.assignments and each.fresh is not True)
    back = {each.id: kept for each in new if (kept := record.unassigned.get(identity_of(each, None)))}
    return replace(record, assignments={**record.assignments, **back}) if back else record
