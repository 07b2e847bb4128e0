"""Decide how each assignment gets back the data that was on lost nodes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from itertools import count

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.edits.allowances import allow_drop
from gitmesh.app.edits.assignment_draft import AssignmentDraft, open_assignment
from gitmesh.app.edits.assignment_edits import place_requirement, unassign_module
from gitmesh.app.edits.lost_logs import SavedLog
from gitmesh.app.edits.move import move_assignment
from gitmesh.app.edits.replica_edits import replace_replicas
from gitmesh.app.edits.restore_request import data_nodes, next_request, put_restore_request, saved_data
from gitmesh.app.edits.save_edits import Changes, changes_between
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.data.orphans import was_left_by
from gitmesh.core.model.backup import Point
from gitmesh.core.model.codec import encode
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.record import DataOrigin
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.replicas import replica_ids
from gitmesh.core.resolve.backups import BUCKET, is_application, is_dumped
from gitmesh.core.resolve.edge_certificates import certificate_providers

LogFinder = Callable[[str, Point | None], Mapping[str, SavedLog]]
"""A function that returns the logs of an assignment's lost databases, given its restore point."""


class LostService(Struct, frozen=True, kw_only=True):
    """An assignment or replica that lost its node or data, and will run as `target`.

    Its `parts` are restored: the `replayed` ones from `logs`, and the others from `point`.
    `fresh` requirements start empty. `missing` ones have no backup, and wait for the operator's decision.
    """

    id: str
    target: str
    point: Point | None = None
    parts: tuple[str, ...] = ()
    request: int = 0
    fresh: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    stranded: bool = False
    """Whether it stays on its lost node, because the new node has the module or a spread defines it."""
    refused: str = ""
    """Why it is not restored. The other services are recovered without it."""
    is_replica: bool = False
    is_redundant: bool = False
    """Whether `target` is another copy of the service, which then has one copy fewer."""
    is_spare: bool = False
    """Whether it is removed, because it provides the edge's certificate and `target` does so too."""
    databases: tuple[str, ...] = ()
    """Its requirements that are SQL databases."""
    surviving: tuple[str, ...] = ()
    """Its requirements whose data is on nodes that are not lost."""
    logs: Mapping[str, SavedLog] = {}
    """The logs of its lost databases that have later writes than `point`."""
    replayed: tuple[str, ...] = ()

    @property
    def restored_point(self) -> Point | None:
        is_unused = self.replayed and {*self.parts} <= {*self.replayed}
        return None if self.refused or is_unused else self.point

    @property
    def is_restored(self) -> bool:
        return not self.refused and bool(self.point or self.replayed)

    @property
    def has_later_database(self) -> bool:
        """Return whether `with_latest_database` would lose fewer writes."""
        return self.is_restored and self.with_latest_database() != self

    @property
    def rewinds_surviving_database(self) -> bool:
        return self.is_restored and bool({*self.databases} & {*self.surviving} & {*self.parts})

    def with_latest_database(self) -> LostService:
        """Return the service with its surviving databases kept, and its lost ones replayed."""
        kept = {*self.databases} & {*self.surviving}
        parts = tuple(name for name in self.parts if name not in kept)
        if not parts:
            return self  # a request without parts would restore all of them
        return replace(self, parts=parts, replayed=tuple(name for name in parts if name in self.logs))


def plan_lost_services(
    checkout: Checkout,
    node: str,
    lost: Collection[str],
    newest_point: Callable[[str], Point | None],
    *,
    is_intact: bool = False,
    find_logs: LogFinder = lambda *_: {},
    left_behind: Collection[tuple[str, str]] = (),
) -> Iterator[LostService]:
    """Yield the affected assignments if `node` takes over from the `lost` nodes.

    Unless `node` is intact, it has a new machine and lost its own data too. `left_behind` are the assignments
    and requirements whose data is lost although their server has moved on.
    """
    mesh, gone = checkout.mesh, set(lost) if is_intact else {node, *lost}
    taken, certificates = set(mesh.assignments), {each.id for each in certificate_providers(mesh)}
    for id_, each in sorted(mesh.assignments.items()):
        target = f"{each.module}@{node}" if each.node in lost else id_
        if target != id_ and target in taken and id_ in certificates and not each.spread:
            yield LostService(id=id_, target=target, is_redundant=True, is_spare=True)
            continue
        if target != id_ and (target in taken or each.spread):
            yield LostService(id=id_, target=id_, stranded=True)
            continue
        taken.add(target)
        yield from _lost_replicas(each, node, lost)
        module = mesh.modules[each.module]
        nodes = data_nodes(checkout, id_)
        entry = checkout.record.of(id_)
        data = [name for name, at in nodes.items() if at in gone or (id_, name) in left_behind]
        surviving = tuple(name for name in nodes if name not in data)
        is_redundant = target != id_ and node in each.replicas
        if is_redundant and is_intact:  # that copy of an edge has its own directories
            data = [name for name in data if name not in entry.places]
        if {"mesh-vault", "mesh-git"} & set(each.holds) or not (data or target != id_):
            continue
        # An SQL or S3 server is refilled by its applications' restores.
        has_backups = is_application(mesh, id_) and not any(map(is_dumped, module.provides.values()))
        point = newest_point(id_) if data and has_backups else None
        saved = saved_data(checkout, id_, point) if point else []
        found = find_logs(id_, point) if data and has_backups else {}
        logs = {
            name: log
            for name, log in found.items()
            if not (point and name in saved and point.time > log.time)
        }
        parts, replayed = _parts_to_restore(data, saved, found.keys(), logs.keys())
        empty = tuple(name for name in data if name not in parts)
        is_disposable = not has_backups or "mesh-edge" in each.holds
        yield LostService(
            id=id_,
            target=target,
            point=point if len(empty) < len(data) else None,
            parts=parts,
            request=next_request(checkout, id_),
            fresh=empty if is_disposable else (),
            missing=() if is_disposable else empty,
            is_redundant=is_redundant,
            databases=tuple(
                name for name, used in entry.resources.items() if name in nodes and used.contract != BUCKET
            ),
            surviving=surviving,
            logs=logs,
            replayed=replayed,
        )


def _parts_to_restore(
    lost: Sequence[str], saved: Sequence[str], logged: Collection[str], later: Collection[str]
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the parts to restore, and those of them to replay.

    The point has the `saved` parts, and the `later` ones among the `logged` databases have newer writes.
    Rows may name files, so if anything without a log is lost, everything returns to the point.
    """
    if any(name in saved and name not in logged for name in lost):
        only_logged = tuple(name for name in later if name not in saved)
        return (*saved, *only_logged), only_logged
    if not logged:
        return tuple(saved), ()
    return tuple(logged), tuple(later)


def _lost_replicas(lead: Assignment, node: str, lost: Collection[str]) -> Iterator[LostService]:
    """Yield the lead's replicas on `lost` nodes. They have no data, and `node` takes at most one of them."""
    has_copy = lead.node in lost or node in (lead.node, *lead.replicas)
    for id_ in replica_ids(lead):
        if node_of(id_) in lost:
            yield LostService(id=id_, target=f"{lead.module}@{node}", is_replica=True, is_redundant=has_copy)
            has_copy = True


def clear_confirmations(checkout: Checkout, services: Sequence[LostService]) -> Changes:
    """Return the changes that drop used `fresh` entries, so that a later commit can set them again."""
    changes = {}
    for each in services:
        id_ = each.target if each.target in checkout.mesh.assignments else each.id
        if each.fresh and checkout.mesh.assignments[id_].fresh:
            draft, _ = open_assignment(checkout, id_)
            draft.drop(["fresh"])
            changes[draft.path] = draft.blob
    return changes


def restore_services(checkout: Checkout, services: Sequence[LostService]) -> Changes:
    """Return the changes that move and restore the services; none once they are applied."""
    after = checkout
    for each in services:
        if not (each.is_replica or each.target in after.mesh.assignments):
            after = after.with_files(move_assignment(after, each.id, each.target).changes)
        if each.is_restored or each.fresh:
            draft, _ = open_assignment(after, each.target)
            for name in each.fresh:
                draft.add("fresh", name)
            if each.is_restored:
                _put_request(draft, each)
            after = draft.after()
        if each.target != each.id:
            after = _beside_old_copies(after, each)
    for each in services:  # last, because a lead that moves to a replica's node swaps with it
        if each.target != each.id:
            after = replace_replicas(after, node_of(each.id), node_of(each.target), module_of(each.id))
    spare = (each.id for each in services if each.is_spare and each.target != each.id)
    return changes_between(checkout, without_spare_certificates(after, spare))


def _beside_old_copies(checkout: Checkout, service: LostService) -> Checkout:
    """Give a new path to each directory that starts empty on an orphan which its node cannot set aside.

    That needs a copy of the same service that is not being purged.
    """
    record, node = checkout.record, node_of(service.target)
    orphans = (*record.orphans.values(), *record.purging.values())
    taken = {each.where.rstrip("/") for each in orphans if each.node == node and each.kind == "directory"}
    if not (taken and service.fresh):
        return checkout
    entry = checkout.resolve()[0].record.of(service.target)
    own = {each.at for each in record.orphans.values() if was_left_by(entry, each)}
    own -= {record.orphans[id_].at for id_ in record.orphans.keys() & checkout.mesh.purges}
    for name, path in entry.places.items():
        is_set_aside = name in entry.replacing and DataOrigin(node, path) in own
        if name in service.fresh and (path := path.rstrip("/")) in taken and not is_set_aside:
            beside = next(each for number in count(2) if (each := f"{path}-{number}") not in taken)
            checkout = checkout.with_files(place_requirement(checkout, service.target, name, beside).changes)
    return checkout


def describe_old_copies(before: Checkout, after: Checkout, services: Sequence[LostService]) -> Iterator[str]:
    """Yield what happens to each orphan in whose place one of the `services` would start empty."""
    record = after.resolve()[0].record
    for each in services:
        entry, assignment = record.of(each.target), before.mesh.assignments.get(each.id)
        for name in sorted(entry.places.keys() & each.fresh):
            path, node = entry.places[name], node_of(each.target)
            if assignment and after.mesh.assignments[each.target].place.get(name) != assignment.place.get(
                name
            ):
                yield (
                    f"{each.target}.{name} starts in {path}; the old copy beside it is kept as an orphan; "
                    "if that is a mount point, the new directory is on its parent's disk"
                )
            elif any(orphan.at == DataOrigin(node, path) for orphan in before.record.orphans.values()):
                yield f"the old copy in {path} on {node} is set aside, and kept as an orphan"


def _put_request(draft: AssignmentDraft, service: LostService) -> None:
    logs = {name: service.logs[name] for name in service.replayed}
    if point := service.restored_point:
        put_restore_request(draft, point, service.request, service.parts)
    else:
        taken = f"{datetime.fromtimestamp(min(each.time for each in logs.values()), UTC):%FT%TZ}"
        draft.put(["restore"], {"taken": taken, "only": list(service.parts), "request": service.request})
    if logs:
        draft.put(["restore", "logs"], {name: encode(each.selection) for name, each in logs.items()})


def without_spare_certificates(checkout: Checkout, ids: Iterable[str]) -> Checkout:
    """Return the mesh without these providers of a certificate, which must leave together with their edge."""
    after = checkout
    for id_ in ids:
        if id_ in after.mesh.assignments:
            after = after.with_files(unassign_module(after, after.mesh.assignments[id_]).final_changes())
            if any(each.code is Code.DROP_UNSAID for each in after.resolve()[1]):
                after = after.with_files(allow_drop(after, node_of(id_)))
    return after
