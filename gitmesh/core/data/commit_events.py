"""Turn a commit into dataset events, and compute each assignment's next record entry."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from functools import cached_property

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.dataset import Active, Dataset, DatasetKind, Locate, MarkFresh, MarkMoved
from gitmesh.core.data.orphans import ReclaimedOrphan, is_trusted
from gitmesh.core.data.record_format import (
    provider_location,
    read_directory,
    read_resource,
    write_datasets,
)
from gitmesh.core.data.requirements import has_content, stateful_requirements
from gitmesh.core.data.transitions import advance, starts_move
from gitmesh.core.definition.unused import unused_requirements
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Assignment, Mesh, Module
from gitmesh.core.model.record import EMPTY, AssignmentRecord, DataOrigin, ProviderReturn, Record


def locate_events(
    mesh: Mesh, node: str, before: AssignmentRecord, wanted: AssignmentRecord
) -> Iterator[tuple[str, Dataset, Locate]]:
    """Yield (requirement, recorded dataset, event) for each location in `wanted`, the commit's entry."""
    for name, path in wanted.places.items():
        yield name, read_directory(before, name, node), Locate(DataOrigin(node, path))
    for name, provider in wanted.providers.items():
        if name in before.resources:
            content = name in wanted.resources and has_content(mesh, before.resources[name])
            yield name, read_resource(before, name), Locate(provider_location(provider), has_content=content)
        elif name in wanted.resources:
            new = replace(read_resource(before, name), at=None, state=Active())
            yield name, new, Locate(provider_location(provider))


class RecordUpdate(Struct, frozen=True, dict=True):
    """Applies one commit to the recorded assignments."""

    mesh: Mesh
    successors: Collection[str]
    """The assignments that take over the identity of a removed assignment."""
    new_ids: Collection[str]
    """`successors`, plus the assignments on renamed nodes."""

    @cached_property
    def _unused(self) -> dict[str, set[str]]:
        """Return unused requirements by module, cached because a module may have a thousand assignments."""
        return {name: unused_requirements(each) for name, each in self.mesh.modules.items()}

    def next_entry(self, id_: str, before: AssignmentRecord, wanted: AssignmentRecord) -> AssignmentRecord:
        """Return `wanted`, which is derived from the commit alone, with the state of its data."""
        assignment = self.mesh.assignments[id_]
        if self._has_no_data_state(assignment, before, wanted):
            return wanted
        fresh = self._fresh_requirements(assignment, before, wanted)
        datasets = {}
        for name, recorded, event in locate_events(self.mesh, assignment.node, before, wanted):
            is_directory = recorded.kind is DatasetKind.DIRECTORY
            renamed = id_ in self.successors if is_directory else event.to.location in self.new_ids
            dataset = advance(recorded, replace(event, renamed=renamed))
            # A `moved` that is left over from an earlier move does not confirm a new one.
            if assignment.has_moved(name) and not (before.has_moved(name) and starts_move(recorded, event)):
                dataset = advance(dataset, MarkMoved())
            datasets[name] = advance(dataset, MarkFresh()) if name in fresh else dataset
        entry = replace(wanted, moved=assignment.moved, fresh=fresh, begun=before.begun)
        entry = write_datasets(entry, datasets)
        entry = replace(
            _with_key_generations(before, entry),
            awaited={name: each.where for name, each in assignment.awaited.items()},
            unused=_never_used(self._unused[assignment.module], before, entry),
            ran_as=_possible_writers(self.mesh, before) if entry.places or entry.resources else (),
        )
        return _with_removed_requirements(self.mesh.modules[assignment.module], before, entry)

    def _has_no_data_state(
        self, assignment: Assignment, before: AssignmentRecord, wanted: AssignmentRecord
    ) -> bool:
        """Return whether the assignment is new or unchanged, with no event or history to record.

        Nearly all assignments of a large mesh are. Later stages add the fields that this ignores.
        """
        has_events = self.new_ids or assignment.fresh or assignment.moved is not False or assignment.from_
        return not (has_events or self.successors or self._unused[assignment.module]) and replace(
            before, versions={}, upgrades={}, folders={}
        ) in (wanted, EMPTY.of(assignment.id))

    def _fresh_requirements(
        self, assignment: Assignment, before: AssignmentRecord, wanted: AssignmentRecord
    ) -> tuple[str, ...]:
        """Return the requirements that the assignment's `fresh` covers.

        An existing assignment must name a key explicitly. Its `fresh: true` may date from a 0.1.0 record,
        which did not track it, and would otherwise replace the key of existing data.
        """
        if not assignment.fresh:
            return ()
        covers_keys = not before.as_ or assignment.fresh is not True
        keys = (name for name in wanted.secrets if covers_keys or name in before.fresh)
        present = {*wanted.places, *wanted.resources, *keys}
        names = stateful_requirements(self.mesh.modules[assignment.module], self.mesh.contracts)
        return tuple(name for name in names if name in present and assignment.is_fresh(name))


def _with_key_generations(before: AssignmentRecord, entry: AssignmentRecord) -> AssignmentRecord:
    """Return `entry` with each fixed secret as recorded, unless a new `fresh` starts its next generation."""
    secrets, begun = dict(entry.secrets), dict(entry.begun)
    for name in secrets:
        if name in entry.fresh and name not in before.fresh:
            begun[name] = begun.get(name, 0) + 1
        elif name in before.secrets:
            secrets[name] = before.secrets[name]
    return replace(entry, secrets=secrets, begun=begun)


def _never_used(unused: set[str], before: AssignmentRecord, after: AssignmentRecord) -> tuple[str, ...]:
    """Return the directories and keys that no container has ever used."""
    names = {*after.places, *after.secrets} - ({*before.places, *before.secrets} - {*before.unused})
    return tuple(sorted(names & unused))


def _possible_writers(mesh: Mesh, entry: AssignmentRecord) -> tuple[str, ...]:
    """Return the former IDs that must still report a stop: those on trusted nodes and not assigned again."""
    former = dict.fromkeys(entry.ran_as)
    return tuple(id_ for id_ in former if is_trusted(mesh, node_of(id_)) and id_ not in mesh.assignments)


def _with_removed_requirements(
    module: Module, before: AssignmentRecord, after: AssignmentRecord
) -> AssignmentRecord:
    """Return `after` with the original names and keys of requirements that the module dropped.

    A requirement that returns needs its original name, and a new key may be an old one that was renamed over
    two commits.
    """
    names = {*module.requires, *after.was.values()}
    was = {name: first for name, first in before.was.items() if names.isdisjoint((name, first))}
    replaced = after.secrets.keys() - before.secrets.keys()
    secrets = {
        name: each for name, each in before.secrets.items() if not replaced and name not in module.requires
    }
    return replace(after, was={**was, **after.was}, secrets={**secrets, **after.secrets})


def with_stamps(
    mesh: Mesh, before: Record, after: Record, reclaimed: Mapping[str, ReclaimedOrphan]
) -> Record:
    """Return `after` with a stamp for each database that gets a new provider, which may have an older copy.

    Every move ends with an orphan, so the next orphan number is a unique stamp. Reverted moves have none.
    """
    assignments = dict(after.assignments)
    orphaned = {(each.assignment, each.requirement) for each in reclaimed.values()}
    for id_, entry in after.assignments.items():
        for name in entry.leaving:
            recorded, target = read_resource(before.of(id_), name), provider_location(entry.providers[name])
            changed = (recorded.at or recorded.source or target) != target
            reverted = target in recorded.former and (id_, name) not in orphaned
            is_database = name in entry.resources and has_content(mesh, entry.resources[name])
            if changed and not reverted and is_database and name not in (*entry.fresh, *entry.transferring):
                stamp = ProviderReturn(target.location, f"m{after.next_orphan}")
                assignments[id_] = replace(entry, returns={**assignments[id_].returns, name: stamp})
    return replace(after, assignments=assignments)
