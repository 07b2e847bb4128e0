"""Decide which moves, upgrades and restores the nodes carry out automatically.

The datasets first advance as for a manual move. This stage then hands them to a transfer if it can cover all
of an assignment's moving data. Until the receipt, nobody here knows on which side the data is, so a transfer
can only be cancelled or reverted.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from hashlib import sha256

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.commit_events import locate_events
from gitmesh.core.data.dataset import StartTransfer
from gitmesh.core.data.former_copies import possible_copies
from gitmesh.core.data.orphans import is_trusted
from gitmesh.core.data.receipts import lost_nodes, pending_restore
from gitmesh.core.data.record_format import orphan_at, read_datasets, write_datasets
from gitmesh.core.data.renames import lead_swaps
from gitmesh.core.data.transitions import advance, starts_move
from gitmesh.core.data.unassigned import is_same_path
from gitmesh.core.model.database_images import POSTGRESQL, database_or_mirror
from gitmesh.core.model.hosted import is_hosted_by
from gitmesh.core.model.http_service import is_service_contract
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.image_versions import compare_versions
from gitmesh.core.model.mesh import Assignment, Mesh, RestoreRequest
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.record import AssignmentRecord, Orphan, Record, RecordedTransfer
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.model.replicas import copy_ids, replica_ids
from gitmesh.core.model.transfer import Endpoint, Part, Participant, Storage, Transfer, restore_id
from gitmesh.core.resolve.backups import BUCKET, dumped_requirements, is_application
from gitmesh.core.resolve.checks.transfer_checks import point_owner, requested_data, transfer_pending_refusal
from gitmesh.core.resolve.data_copies import assignments_by_identity
from gitmesh.core.resolve.upgrades import VersionChange, image_data_versions, version_changes


class TransferDecisions(Struct, frozen=True):
    """The record with its transfers, and the assignments whose data they convert to the image's version."""

    record: Record
    converted: frozenset[str] = frozenset()
    refusals: tuple[Refusal, ...] = ()


def decide_transfers(mesh: Mesh, stored: Record, before: Record, after: Record) -> TransferDecisions:
    """Start, cancel and reverse transfers.

    `stored` is the last record with its own assignment IDs, `before` is that record under the commit's IDs,
    and `after` has the commit's entries.
    """
    planner = _TransferPlanner(mesh, stored, before, after)
    changes: dict[str, list[VersionChange]] = {}
    for change in version_changes(mesh, before, after, {}):
        if change.manual:
            changes.setdefault(change.assignment.id, []).append(change)
    for id_, entry in after.assignments.items():
        assignment, old_id = mesh.assignments[id_], planner.old_ids.get(entry.as_, "")
        if pending := before.transfers_of(entry.as_):
            planner.continue_transfer(assignment, old_id, pending[-1])
        elif request := pending_restore(before, assignment):
            planner.start_restore(assignment, old_id, request)
        elif old_id and (entry.moving or entry.data_at or id_ in changes):
            planner.start_move(assignment, old_id, stored.of(old_id), changes.get(id_, ()))
    for writers in _dependent_moves(after, planner.old_ids):
        planner.group_moves(writers)
    return planner.finish()


def _dependent_moves(after: Record, old_ids: Mapping[str, str]) -> Iterator[dict[str, str]]:
    """Yield the old IDs, by new ID, of the services that go from one node to another with a provider."""
    by_nodes: dict[tuple[str, str], dict[str, str]] = {}
    for id_, entry in sorted(after.assignments.items()):
        old_id = old_ids.get(entry.as_, id_)
        if node_of(old_id) != node_of(id_):
            by_nodes.setdefault((node_of(old_id), node_of(id_)), {})[id_] = old_id
    for writers in by_nodes.values():
        if any(provider in writers for id_ in writers for provider in after.of(id_).providers.values()):
            yield writers


class _TransferPlanner:
    """Collects the decisions for one commit."""

    def __init__(self, mesh: Mesh, stored: Record, before: Record, after: Record) -> None:
        self.mesh, self.stored, self.before, self.after = mesh, stored, before, after
        self.entries, self.transfers = dict(after.assignments), dict(before.transfers)
        self.restored, self.number = dict(before.restored), before.next_transfer
        self.old_ids = {entry.as_: id_ for id_, entry in stored.assignments.items()}
        self.converted: set[str] = set()
        self.refusals: list[Refusal] = []

    def start_move(
        self, assignment: Assignment, writer: str, stored: AssignmentRecord, changes: Sequence[VersionChange]
    ) -> None:
        """Start a transfer of the assignment's moving data, unless any of it needs the manual path."""
        id_, entry = assignment.id, self.entries[assignment.id]
        # After an unconfirmed manual move, only the operator knows where the data is.
        is_settled = not (stored.moving or stored.unconfirmed or stored.data_at or stored.ran_as)
        if not is_settled or not stored.leaving.keys().isdisjoint(entry.data_at) or entry.awaited:
            return
        if self._is_marked_moved(assignment) or not _can_move_automatically(self.mesh, assignment):
            return
        if any(
            is_hosted_by(self.mesh, at, entry.resources[name].contract) for name, at in entry.data_at.items()
        ):
            return  # no node can dump a hosted database
        cluster = _upgradable_cluster(changes, stored, entry) if writer == id_ else None
        if (changes and cluster is None) or entry.data_at.keys() - {
            *dumped_requirements(self.mesh, self.after, id_)
        }:
            return
        names = {*entry.moving, *entry.data_at, *filter(None, [cluster])}
        transfer = self._build(id_, writer, sorted(names), cluster=cluster)
        if all(self._participant(node) for node in transfer.spec.data_nodes) and not _has_overlap(
            transfer.spec
        ):
            self._start(transfer)

    def group_moves(self, writers: Mapping[str, str]) -> None:
        """Make the moves cut over together, or a consumer would be down while its provider is copied."""
        # A stopped service has no downtime to save, and its copy must not hold up the others.
        writers = {id_: old for id_, old in writers.items() if not self.mesh.assignments[id_].stopped}
        if not self._new_moves(writers):
            return
        busy = {each.spec.assignment for each in self.transfers.values()}
        swaps = lead_swaps(self.mesh, self.stored, {old: id_ for id_, old in writers.items()})
        for id_, writer in writers.items():
            entry = self.entries[id_]
            if id_ not in busy and writer not in swaps and not (entry.moving or entry.data_at):
                self.start_move(self.mesh.assignments[id_], writer, self.stored.of(writer), ())  # no parts
        members = self._new_moves(writers)
        for id_ in members:
            transfer, others = self.transfers[id_], tuple(sorted(members - {id_}))
            self.transfers[id_] = replace(transfer, spec=replace(transfer.spec, group=others))

    def _new_moves(self, assignments: Collection[str]) -> set[str]:
        started = (each.spec for id_, each in self.transfers.items() if id_ not in self.before.transfers)
        return {each.id for each in started if each.is_move and each.assignment in assignments}

    def start_restore(self, assignment: Assignment, writer: str, request: RestoreRequest) -> None:
        """Consume `request` once all nodes that it needs are enrolled. The restore replaces any move."""
        id_, entry = assignment.id, self.entries[assignment.id]
        if (owner := point_owner(self.mesh, assignment, request)) is None:
            return  # `check_restores` refuses it
        fresh = {*entry.fresh} - {*self.before.of(id_).fresh}
        names = [name for name in requested_data(self.mesh, self.after, id_, owner.id) if name not in fresh]
        names = [name for name in names if not request.only or name in request.only]
        names = [name for name in names if request.point or name in request.logs]
        transfer = self._build(id_, writer if self._participant(node_of(writer)) else "", names)
        point = Endpoint(Storage.POINT, owner.node, request.point, generation=request.generation)
        parts = tuple(
            replace(each, source=_log_source(self.mesh, request, each) or point)
            for each in transfer.spec.parts
        )
        spec = replace(transfer.spec, id=restore_id(entry.as_, request.request), parts=parts)
        spec = replace(spec, trust_dump=request.trust_dump == request.request)
        if request.from_:
            saved_as = {name: each.as_ for name, each in self.after.of(owner.id).resources.items()}
            parts = tuple(replace(each, saved_as=saved_as.get(each.name, "")) for each in parts)
            spec = replace(spec, parts=parts, copy_of=owner.id)
        if all(self._participant(node) for node in spec.data_nodes):
            self.restored[entry.as_] = request.request
            if parts:
                self._start(replace(transfer, spec=spec))

    def continue_transfer(self, assignment: Assignment, old_id: str, transfer: RecordedTransfer) -> None:
        """Keep, cancel or reverse the application's latest open transfer, or refuse the commit."""
        id_, spec = assignment.id, transfer.spec
        before, entry = self.before.of(id_), self.entries[id_]
        events = {
            name: (dataset, event)
            for name, dataset, event in locate_events(self.mesh, assignment.node, before, entry)
        }
        moves = {name for name, each in events.items() if starts_move(*each)}
        if not old_id or transfer.origins.keys() - events.keys() or pending_restore(self.before, assignment):
            self.refusals.append(transfer_pending_refusal(spec, id_, assignment.at))
            return
        is_unchanged = old_id == id_ and not moves
        is_back = (
            id_ == (spec.writer or spec.assignment)
            and not spec.undoes
            and moves <= transfer.origins.keys()
            and all(
                is_same_path(events[name][1].to, each.node, each.where)
                for name, each in transfer.origins.items()
            )
        )
        if spec.is_move and is_back and not is_unchanged:
            self._cancel(spec.id)
            self._start(self._reverse(transfer))
        elif (is_back or is_unchanged) and self._is_withdrawn(assignment, transfer):
            # A conversion has no reversal. If it completed anyway, its receipt corrects the record.
            self._cancel(spec.id)
            self._hand_over(id_, transfer)
        elif not is_unchanged:
            self.refusals.append(transfer_pending_refusal(spec, id_, assignment.at))
        elif self._is_marked_moved(assignment) or transfer.origins.keys() - {*entry.transferring}:
            self._cancel(spec.id)  # the operator takes over with `moved` or `fresh`

    def finish(self) -> TransferDecisions:
        """Cancel the transfers that lost their application or a node, and update all participants."""
        identities = {entry.as_ for entry in self.entries.values()}
        for id_, transfer in self.transfers.items():
            spec = transfer.spec
            # A copy never keeps its source from moving, which takes the backup password away.
            lacks_source = spec.copy_of and spec.copy_of not in self.entries
            if spec.as_ not in identities or lacks_source or (spec.nodes and lost_nodes(self.mesh, spec)):
                spec = replace(spec, cancelled=True)
            self.transfers[id_] = replace(transfer, spec=self._with_participants(spec))
        record = replace(
            self.after,
            assignments=self.entries,
            transfers=self.transfers,
            restored=self.restored,
            next_transfer=self.number,
        )
        return TransferDecisions(record, frozenset(self.converted), tuple(self.refusals))

    def _is_marked_moved(self, assignment: Assignment) -> bool:
        before, entry = self.before.of(assignment.id), self.entries[assignment.id]
        return any(
            assignment.has_moved(name) and not before.has_moved(name)
            for name in (*entry.places, *entry.resources)
        )

    def _is_withdrawn(self, assignment: Assignment, transfer: RecordedTransfer) -> bool:
        """Return whether the commit no longer asks for the transfer's restore or upgrade."""
        spec, request = transfer.spec, assignment.restore
        if spec.has_source(Storage.POINT):
            return request is None or restore_id(spec.as_, request.request) != spec.id
        versions = image_data_versions(module_with_images(self.mesh, assignment))
        return not spec.is_move and all(each.versions == versions for each in transfer.origins.values())

    def _build(
        self, id_: str, writer: str, names: Sequence[str], cluster: str | None = None
    ) -> RecordedTransfer:
        """Return a transfer of the datasets `names` from their current to their assigned locations."""
        entry, before = self.entries[id_], self.before.of(id_)
        datasets = read_datasets(entry, node_of(id_))
        versions = image_data_versions(module_with_images(self.mesh, self.mesh.assignments[id_]))
        origins, targets, parts = {}, {}, []
        for name in names:
            at = datasets[name].at
            assert at is not None
            origin = orphan_at(id_, entry, name, datasets[name].source or at)
            origins[name] = replace(origin, versions={**before.versions, **before.earlier})
            targets[name] = replace(orphan_at(id_, entry, name, at), versions=versions)
            parts.append(
                Part(name, _endpoint(origin, name == cluster), _endpoint(targets[name], name == cluster))
            )
        spec = Transfer(
            id=self._next_id(parts), as_=entry.as_, assignment=id_, parts=tuple(parts), writer=writer
        )
        return RecordedTransfer(spec, origins, targets)

    def _reverse(self, transfer: RecordedTransfer) -> RecordedTransfer:
        spec = transfer.spec
        parts = tuple(Part(each.name, each.target, each.source) for each in spec.parts)
        reverse = replace(
            spec,
            id=self._next_id(parts),
            assignment=spec.writer,
            writer=spec.assignment,
            parts=parts,
            cancelled=False,
            undoes=spec.id,
            group=(),
        )
        return RecordedTransfer(reverse, transfer.targets, transfer.origins)

    def _next_id(self, parts: Sequence[Part]) -> str:
        """Return a new ID. It includes a checksum because a record from a backup repeats numbers."""
        ends = " ".join(f"{end.node}:{end.location}" for each in parts for end in (each.source, each.target))
        return f"t{self.number}-{sha256(ends.encode()).hexdigest()[:4]}"

    def _start(self, transfer: RecordedTransfer) -> None:
        spec = replace(transfer.spec, replicas=self._other_writers(transfer.spec))
        self.transfers[spec.id] = replace(transfer, spec=spec)
        self.number += 1
        self._hand_over(transfer.spec.assignment, transfer)

    def _other_writers(self, spec: Transfer) -> tuple[str, ...]:
        """Return the copies besides the transfer's writer that may be using its databases or buckets."""
        found: set[str] = set()
        for id_, entry in self.stored.assignments.items():
            if not (entry.replicas or entry.former_replicas):
                continue
            servers = {entry.providers[name] for name in entry.resources}
            is_upgraded = spec.has_source(Storage.CLUSTER) and spec.assignment in servers
            if is_upgraded or (entry.as_ == spec.as_ and spec.providers):
                found.update(possible_copies(self.stored, id_))
        return tuple(sorted(found - {spec.writer}))

    def _hand_over(self, id_: str, transfer: RecordedTransfer) -> None:
        """Put the datasets under the transfer's control, which includes stopping the previous writer."""
        entry, spec = self.entries[id_], transfer.spec
        datasets = read_datasets(entry, node_of(id_))
        datasets |= {name: advance(datasets[name], StartTransfer()) for name in transfer.origins}
        others = tuple(each for each in entry.ran_as if each not in (spec.writer, spec.assignment))
        self.entries[id_] = replace(write_datasets(entry, datasets), ran_as=others)
        if not spec.is_move:
            self.converted.add(id_)

    def _cancel(self, id_: str) -> None:
        transfer = self.transfers[id_]
        self.transfers[id_] = replace(transfer, spec=replace(transfer.spec, cancelled=True))

    def _participant(self, name: str) -> Participant | None:
        if not is_trusted(self.mesh, name) or (keys := self.mesh.nodes[name].keys) is None:
            return None
        return Participant(self.mesh.nodes[name].address, keys.sign, keys.seal, keys.epoch)

    def _with_participants(self, spec: Transfer) -> Transfer:
        """Return `spec` with current keys, and with the nodes that must stop or follow a new address."""
        holds, followers = spec.holds, set()
        relaying: tuple[str, ...] = ()
        if spec.writer not in ("", spec.assignment) and spec.assignment in self.entries:
            holds = tuple(sorted(each for id_ in self.entries for each in self._held_copies(id_, spec)))
            followers = {*holds, *self._copies_of(self.entries[spec.assignment].providers.values())}
            relaying = self.before.of(spec.assignment).forwarded_by or ()
            if holds:
                followers.add(self.after.holders.get("mesh-vault", ""))
        if spec.providers and spec.assignment in self.entries:  # a new replica must not start early
            followers.update(replica_ids(self.mesh.assignments[spec.assignment]))
        replicas = tuple(each for each in spec.replicas if self._participant(node_of(each)))
        names = sorted({*spec.nodes, *spec.data_nodes, *map(node_of, (*followers, *replicas)), *relaying})
        nodes = {name: each for name in names if (each := self._participant(name))}
        return replace(spec, holds=holds, nodes=nodes, replicas=replicas)

    def _held_copies(self, id_: str, spec: Transfer) -> Collection[str]:
        """Return a consumer's copies that must stay as they are. A caller is never kept from starting."""
        entry, provider = self.entries[id_], spec.assignment
        names = [name for name, each in entry.providers.items() if each == provider != id_]
        if not names:
            return ()
        requires, copies = self.mesh.modules[module_of(id_)].requires, self._copies_of([id_])
        group = (each.spec.assignment for key, each in self.transfers.items() if key in spec.group)
        if id_ in group or not all(
            each in requires and is_service_contract(self.mesh, requires[each].contract) for each in names
        ):
            return copies
        if entry.moving or entry.data_at or entry.transferring:
            return ()
        # The record soon has the new ID of a caller that moved, so later commits keep the first decision.
        is_decided = spec.id in self.before.transfers and provider in self.before.of(id_).providers.values()
        running = spec.holds if is_decided else possible_copies(self.stored, self.old_ids.get(entry.as_, ""))
        return copies if id_ in running else copies.intersection(running)

    def _copies_of(self, ids: Collection[str]) -> set[str]:
        return {each for id_ in ids for each in copy_ids(self.mesh.assignments[id_])}


def _can_move_automatically(mesh: Mesh, assignment: Assignment) -> bool:
    """Return False for git, the controller and the vault, which a handover needs."""
    is_edge = "mesh-edge" in mesh.modules[assignment.module].seats
    return is_edge or bool(assignment.disposable) or is_application(mesh, assignment.id)


def _upgradable_cluster(
    changes: Sequence[VersionChange], before: AssignmentRecord, entry: AssignmentRecord
) -> str | None:
    """Return the cluster's directory if `changes` is one PostgreSQL upgrade, otherwise None."""
    if len(changes) != 1:
        return None
    (change,) = changes
    # The node checks the image itself before anything stops.
    if (
        database_or_mirror(change.container.image) is not POSTGRESQL
        or compare_versions(change.old, change.new) > 0
    ):
        return None
    names = [name for name in change.data if name in entry.places and name in before.places]
    names = [name for name in names if entry.was.get(name, name) in before.folders] or names
    return names[0] if len(names) == 1 else None


def _log_source(mesh: Mesh, request: RestoreRequest, part: Part) -> Endpoint | None:
    """Return the part's log. It has other services' data, so its server's node reads it while it has one."""
    if (log := request.logs.get(part.name)) is None:
        return None
    server = assignments_by_identity(mesh).get(log.server)
    return Endpoint(
        Storage.POINT, server.node if server else part.target.node, log.until or log.snapshot, log=log
    )


def _endpoint(copy: Orphan, is_cluster: bool) -> Endpoint:
    if copy.kind == "resource":
        kind = Storage.BUCKET if copy.contract == BUCKET else Storage.DATABASE
        return Endpoint(kind, copy.node, copy.as_, copy.where)
    return Endpoint(Storage.CLUSTER if is_cluster else Storage.DIRECTORY, copy.node, copy.where)


def _has_overlap(transfer: Transfer) -> bool:
    """Return whether a target path contains a source or is inside one, except for an upgrade in place."""
    parts = [each for each in transfer.parts if each.source != each.target and not each.target.provider]
    pairs = ((one.source, other.target) for one in parts for other in parts)
    return any(
        is_at_or_below(source.location, target.location) or is_at_or_below(target.location, source.location)
        for source, target in pairs
        if source.node == target.node
    )
