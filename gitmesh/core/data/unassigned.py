"""Remember unassigned applications for as long as they have orphaned data (G8).

The vault identifies a key by its requirement's original name. Without that name, a reassigned application
would get a new key for data that the old key encrypts. The record also keeps the location of the latest data,
so an application that is reassigned elsewhere moves from there instead of using an older copy.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.dataset import (
    Active,
    Dataset,
)
from gitmesh.core.data.record_format import (
    provider_location,
    read_directory,
    read_resource,
    write_datasets,
)
from gitmesh.core.data.renames import leave_node
from gitmesh.core.data.requirements import has_content
from gitmesh.core.data.transitions import state_of
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.record import AssignmentRecord, DataOrigin, Orphan, Record


def with_unassigned(before: Record, after: Record) -> Record:
    """Return `after` with an entry for each unassigned application that still has orphans."""
    left = {
        entry.as_: _unassigned_entry(id_, entry)
        for id_, entry in before.assignments.items()
        if id_ not in after.assignments and not entry.disposable
    }
    orphaned = {each.as_ for each in (*after.orphans.values(), *after.purging.values())}
    orphaned |= {each.spec.as_ for each in after.transfers.values()}
    orphaned -= {each.as_ for each in after.assignments.values()}
    return replace(
        after,
        unassigned={as_: entry for as_, entry in {**before.unassigned, **left}.items() if as_ in orphaned},
    )


def with_returning(record: Record, assignments: Iterable[Assignment]) -> Record:
    """Return the record with reassigned applications included as if they had never been removed."""
    new = (each for each in assignments if each.id not in record.assignments and each.fresh is not True)
    returning = {each.id: entry for each in new if (entry := record.unassigned.get(identity_of(each, None)))}
    return replace(record, assignments={**record.assignments, **returning}) if returning else record


def _unassigned_entry(id_: str, entry: AssignmentRecord) -> AssignmentRecord:
    """Return the state that a reassignment needs: names, keys, data locations and unfinished moves."""
    left = leave_node(id_, entry)
    return AssignmentRecord(
        entry.as_,
        providers={name: entry.providers[name] for name in entry.resources if name not in entry.data_at},
        leaving={
            name: at for name, at in entry.leaving.items() if read_resource(entry, name).is_claimed_copy
        },
        places=entry.places,
        moving=left.moving,
        begun={name: times for name, times in entry.begun.items() if name in entry.places},
        was=entry.was,
        secrets=entry.secrets,
        data_at=entry.data_at,
        came=entry.came,
        ran_as=left.ran_as,
        unconfirmed=left.unconfirmed,
        returns=entry.returns,
        awaited=entry.awaited,
        unused=entry.unused,
        environment=entry.environment,
        instance_of=entry.instance_of,
    )


def resume_entry(
    mesh: Mesh, record: Record, assignment: Assignment, wanted: AssignmentRecord
) -> AssignmentRecord:
    """Return the state that a new assignment starts from, which is empty unless it was assigned before."""
    left = record.unassigned.get(wanted.as_)
    if left is None:
        return record.of(assignment.id)
    resumed = _Reassignment(mesh=mesh, record=record, assignment=assignment, left=left, wanted=wanted)
    directories = {name: resumed.directory(name) for name in wanted.places}
    resources = {name: each for name in wanted.resources if (each := resumed.resource(name))}
    moves = any(each.source for each in directories.values()) or any(
        each.expected is None for each in resources.values()
    )
    writers = left.ran_as if moves or left.unconfirmed or left.secrets else ()
    entry = AssignmentRecord(
        "",
        resources={name: wanted.resources[name] for name in resources},
        begun=left.begun,
        ran_as=tuple(each for each in writers if node_of(each) != assignment.node),
    )
    return write_datasets(entry, directories | resources)


class _Reassignment(Struct, frozen=True, kw_only=True):
    """Rebuilds datasets from an unassigned entry (`left`) and the orphans that still exist.

    Reclaimed data is marked as expected, because a node that was replaced meanwhile does not know about it.
    So is purged data if the application has other data, beside which it must not start empty.
    """

    mesh: Mesh
    record: Record
    assignment: Assignment
    left: AssignmentRecord
    wanted: AssignmentRecord

    def directory(self, name: str) -> Dataset:
        target = DataOrigin(self.assignment.node, self.wanted.places[name])
        dataset = replace(read_directory(self.left, name, target.node), at=None)
        latest = dataset.source
        if latest is None:
            return dataset
        copies = [each.at for each in self.record.orphans.values()]
        if latest in copies and not is_same_path(latest, target.node, target.location):
            return dataset
        exists = any(is_same_path(copy, at.node, at.location) for copy in copies for at in (latest, target))
        expected = latest in copies or (not exists and self._has_other_data())
        return replace(
            dataset, state=state_of(None, dataset.former), expected=dataset.generation if expected else None
        )

    def resource(self, name: str) -> Dataset | None:
        """Return the resource's dataset, or None if the resource is new."""
        dataset, resource = read_resource(self.left, name), self.wanted.resources[name]
        latest, target = dataset.source or dataset.at, provider_location(self.wanted.providers[name])
        copies = {
            provider_location(each.where) for each in self.record.orphans.values() if each.as_ == resource.as_
        }
        served = {each for each in copies if each.location in self.mesh.assignments}
        if latest in served:
            if dataset.source or served.intersection(dataset.former):
                return dataset
            if latest != target:
                moves = has_content(self.mesh, resource) and not self.assignment.is_fresh(name)
                return replace(dataset, state=Active()) if moves else None
        else:
            is_purged = latest is not None and copies.isdisjoint((latest, target, *dataset.former))
            if not (is_purged and has_content(self.mesh, resource) and self._has_other_data()):
                return None
        if name in self.assignment.from_:
            return None
        return replace(dataset, at=target, state=Active(), expected=dataset.generation)

    def _has_other_data(self) -> bool:
        purging = self.record.purging.items()
        withdrawn = (each for id_, each in purging if not each.gone and id_ not in self.mesh.purges)
        return any(each.as_ == self.wanted.as_ for each in (*self.record.orphans.values(), *withdrawn))


def was_at_other_provider(mesh: Mesh, left: AssignmentRecord, after: AssignmentRecord, name: str) -> bool:
    """Return whether the unassigned entry `left` last had a resource's data at another provider."""
    latest = left.data_at.get(name, left.providers.get(name))
    return latest not in (None, after.providers[name]) and has_content(mesh, after.resources[name])


def is_same_path(origin: DataOrigin, node: str, location: str) -> bool:
    return (origin.node, origin.location.rstrip("/")) == (node, location.rstrip("/"))


def is_latest(record: Record, orphan: Orphan) -> bool | None:
    """Return whether the orphan is the latest of an unassigned application's copies.

    Return None if there is only one copy, or if an unconfirmed move leaves the answer open.
    """
    left, name = record.unassigned.get(orphan.as_), orphan.requirement
    copies = sum((each.as_, each.requirement) == (orphan.as_, name) for each in record.orphans.values())
    if left is None or copies <= 1 or name in (*left.unconfirmed, *left.leaving):
        return None
    if name in left.moving:
        return is_same_path(left.moving[name], orphan.node, orphan.where)
    last = left.data_at.get(name, left.providers.get(name))
    return None if last is None else last == orphan.where
