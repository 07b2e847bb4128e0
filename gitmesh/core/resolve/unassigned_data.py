"""What the record keeps of an application that is assigned nowhere, for as long as it has data (G8). Pure.

The vault knows a key by the first name of its requirement. Were that name forgotten with the assignment, an
application that comes back would get a new key for data that the old one encrypts.

It also keeps where the latest data is. An application that comes back elsewhere moves from there, as if it
had stood all along: what any other place has of it is an older copy.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from gitmesh.core.model.confirmations import with_local_moves_said
from gitmesh.core.model.format_versions import FIRST_RELEASE, V0_2, can_read
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import module_of, node_of, orphan_order
from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.record import AssignmentRecord, DataOrigin, Orphan, Record
from gitmesh.core.model.refusal import Code, Cost, Fix, Refusal
from gitmesh.core.resolve.next_record import has_arrived
from gitmesh.core.resolve.orphans import ReclaimedOrphan, describe_orphan
from gitmesh.core.resolve.requirement_renames import new_names, original_names, rename_in_record


def with_unassigned(before: Record, after: Record) -> Record:
    """The record `after` with those that left since `before`, or earlier, and have orphaned data."""
    if not can_read(after.formats or FIRST_RELEASE, V0_2):
        return after
    left = {
        entry.as_: _lasting(id_, entry)
        for id_, entry in before.assignments.items()
        if id_ not in after.assignments
    }
    away = {each.as_ for each in (*after.orphans.values(), *after.purging.values())}
    away -= {each.as_ for each in after.assignments.values()}
    return replace(
        after, unassigned={as_: kept for as_, kept in {**before.unassigned, **left}.items() if as_ in away}
    )


def _lasting(id_: str, entry: AssignmentRecord) -> AssignmentRecord:
    """What an application needs to go on: its first names, its keys, where its latest data is, and the moves
    that are not finished."""
    node, entry = node_of(id_), with_local_moves_said(id_, entry)
    return AssignmentRecord(
        entry.as_,
        providers={name: entry.providers[name] for name in entry.resources if name not in entry.data_at},
        leaving={name: at for name, at in entry.leaving.items() if has_arrived(entry, name)},
        places=entry.places,
        moving={name: DataOrigin(node, where) for name, where in entry.places.items()} | dict(entry.moving),
        begun={name: times for name, times in entry.begun.items() if name in entry.places},
        was=entry.was,
        secrets=entry.secrets,
        data_at=entry.data_at,
        came=entry.came,
        ran_as=(*entry.ran_as, id_),
        unconfirmed=entry.unconfirmed,
        returns=entry.returns,
        awaited=entry.awaited,
        unused=entry.unused,
    )


def follow_renames(mesh: Mesh, record: Record) -> Record:
    """The record with their requirements under the names of today: a module may say `was` just once."""
    unassigned, names = dict(record.unassigned), dict[str, Mapping[str, str]]()
    # In the order of their ids, so that the module is the one that the application had last.
    by_age = sorted(record.orphans, key=orphan_order)
    last = {record.orphans[id_].as_: record.orphans[id_].assignment for id_ in by_age}
    for as_, entry in record.unassigned.items():
        module = mesh.modules.get(module_of(last.get(as_, "")))
        if module is not None and (new := new_names(module.requires, entry)):
            names[last[as_]] = new
            unassigned[as_] = rename_in_record(entry, new, original_names(module.requires, entry))
    orphans = {id_: _called(each, names.get(each.assignment, {})) for id_, each in record.orphans.items()}
    return replace(record, unassigned=unassigned, orphans=orphans)


def _called(orphan: Orphan, names: Mapping[str, str]) -> Orphan:
    return replace(orphan, requirement=names.get(orphan.requirement, orphan.requirement))


def resumed_record(
    mesh: Mesh, record: Record, assignment: Assignment, entry: AssignmentRecord
) -> AssignmentRecord:
    """What an assignment that is new to `record` goes on with: where its latest data is, if that is not where
    `entry` has it. It would else begin empty there, or on an older copy."""
    left = record.unassigned.get(entry.as_)
    if left is None:
        return record.of(assignment.id)
    there = {(each.where, each.as_) for each in record.orphans.values()}
    lying = {DataOrigin(each.node, each.where) for each in record.orphans.values()}

    def still(providers: Mapping[str, str]) -> dict[str, str]:
        return {
            name: at
            for name, at in providers.items()
            if name in entry.resources and at in mesh.assignments and (at, entry.resources[name].as_) in there
        }

    data_at = still(left.data_at)
    leaving = {name: at for name, at in still(left.leaving).items() if name in still(left.providers)}
    providers = {
        name: at
        for name, at in still(left.providers).items()
        if name in leaving or (_is_elsewhere(mesh, left, entry, name) and not assignment.is_fresh(name))
    }
    moving = {
        name: origin
        for name, origin in left.moving.items()
        if origin in lying
        and name in entry.places
        and not _is_at(origin, assignment.node, entry.places[name])
    }
    # What it takes up is no beginning, though a machine that was replaced meanwhile knows nothing of it.
    stays = {
        name: at
        for name, at in still(left.providers).items()
        if at == entry.providers[name] and name not in (*leaving, *assignment.from_)
    }
    here = [name for name, at in left.moving.items() if at in lying and name in entry.places.keys() - moving]
    purged = _purged_in_part(mesh, record, assignment, left, entry)
    here += [name for name in purged if name in entry.places]
    stays |= {name: entry.providers[name] for name in purged if name in entry.resources}
    moves = moving or data_at or providers or left.unconfirmed or left.secrets
    return AssignmentRecord(
        "",
        providers=providers | stays,
        leaving=leaving,
        resources={name: entry.resources[name] for name in (*data_at, *providers, *stays)},
        moving=moving,
        begun=left.begun,
        data_at=data_at,
        had={name: left.begun.get(name, 0) for name in (*here, *stays)},
        came=left.came,
        ran_as=tuple(each for each in left.ran_as if moves and node_of(each) != assignment.node),
        unconfirmed=left.unconfirmed,
        returns=left.returns,
    )


def _purged_in_part(
    mesh: Mesh, record: Record, assignment: Assignment, left: AssignmentRecord, entry: AssignmentRecord
) -> list[str]:
    """The requirements that have no orphan any more, of an application that comes back to other data of its
    own: it would begin empty beside that. One of which all is purged is a new one."""
    kept = (each for id_, each in record.purging.items() if not each.gone and id_ not in mesh.purges)
    if all(each.as_ != entry.as_ for each in (*record.orphans.values(), *kept)):
        return []
    lying = {DataOrigin(each.node, each.where.rstrip("/")) for each in record.orphans.values()}
    there = {(each.where, each.as_) for each in record.orphans.values()}
    found = []
    for name, last in left.moving.items():
        places = (last.node, last.location), (assignment.node, entry.places.get(name, ""))
        if name in entry.places and not any(DataOrigin(node, at.rstrip("/")) in lying for node, at in places):
            found.append(name)
    for name, provider in {**left.providers, **left.data_at}.items():
        resource = entry.resources.get(name)
        contract = resource and mesh.contracts.get(resource.contract)
        if resource and contract and contract.keeps_content and name not in assignment.from_:
            providers = (provider, entry.providers[name], left.leaving.get(name))
            if not any((at, resource.as_) in there for at in providers):
                found.append(name)
    return found


def _is_at(origin: DataOrigin, node: str, location: str) -> bool:
    return (origin.node, origin.location.rstrip("/")) == (node, location.rstrip("/"))


def _is_elsewhere(mesh: Mesh, left: AssignmentRecord, after: AssignmentRecord, name: str) -> bool:
    """Whether the content of a resource was last at another provider than it has in `after`."""
    contract = mesh.contracts.get(after.resources[name].contract)
    last = left.data_at.get(name, left.providers.get(name))
    return last not in (None, after.providers[name]) and (contract is None or contract.keeps_content)


def is_latest(record: Record, orphan: Orphan) -> bool | None:
    """Whether an orphan has the latest data of an unassigned application; None where it has no other copy, or
    a move was left unconfirmed, so that nobody knows."""
    left, name = record.unassigned.get(orphan.as_), orphan.requirement
    copies = sum((each.as_, each.requirement) == (orphan.as_, name) for each in record.orphans.values())
    if left is None or copies <= 1 or name in (*left.unconfirmed, *left.leaving):
        return None
    if name in left.moving:
        return _is_at(left.moving[name], orphan.node, orphan.where)
    last = left.data_at.get(name, left.providers.get(name))
    return None if last is None else last == orphan.where


def check_older(
    mesh: Mesh, before: Record, after: Record, taken: Mapping[str, ReclaimedOrphan]
) -> Iterator[Refusal]:
    """Refuse to come back to an older copy where nothing can be brought from the latest: that is purged, or
    its provider is not assigned. `moved` says that the older one is meant."""
    for id_, each in taken.items():
        kept, name, assignment = (
            after.of(each.assignment),
            each.requirement,
            mesh.assignments[each.assignment],
        )
        left = before.unassigned.get(kept.as_)
        if left is None or name in (*kept.moving, *kept.data_at) or each.assignment in before.assignments:
            continue
        origin, last = left.moving.get(name), None
        if name in kept.places and origin and not _is_at(origin, assignment.node, kept.places[name]):
            last = f"in {origin.location} on {origin.node}"
        elif name in kept.resources and _is_elsewhere(mesh, left, kept, name):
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


def with_returning(record: Record, assignments: Iterable[Assignment]) -> Record:
    """The record as if those of `assignments` that come back had stood all along."""
    new = (each for each in assignments if each.id not in record.assignments and each.fresh is not True)
    back = {each.id: entry for each in new if (entry := record.unassigned.get(identity_of(each, None)))}
    return replace(record, assignments={**record.assignments, **back}) if back else record
