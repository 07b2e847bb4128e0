"""Decide what becomes of the unfinished moves of lost nodes.

A move that lost its destination is called off, because its source has newer data than any backup. A move that
lost its source is restored at its destination, unless its receipt shows that the data has arrived.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.edits.assignment_edits import pin_provider, place_requirement
from gitmesh.app.edits.data_outcomes import later_restore_command
from gitmesh.app.edits.lost_data import LogFinder, LostService
from gitmesh.app.edits.rename_edits import move_in_files
from gitmesh.app.edits.save_edits import MeshEdit
from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.deploy_hints import publish_command
from gitmesh.core.data.receipts import apply_receipts
from gitmesh.core.data.writers import ReportedTransfers, writing_server
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.record import Record
from gitmesh.core.model.transfer import Transfer, TransferPhase
from gitmesh.core.resolve.backups import dumped_requirements


class ReturnedMove(Struct, frozen=True):
    """The assignment `id` continues as `source`, with its directories and databases where they were."""

    id: str
    source: str
    places: dict[str, str] = {}
    pins: dict[str, str] = {}

    def describe(self) -> Iterator[str]:
        if self.source != self.id:
            yield (
                f"the move of {self.id} is called off; it keeps the data on {node_of(self.source)}, "
                f"and loses only what it may have written on {node_of(self.id)}"
            )
        for name, server in self.pins.items():
            yield (
                f"the move of {self.id}.{name} is called off; it keeps the data of {server}, "
                "and loses only what it may have written on the new server"
            )


def open_moves(record: Record, gone: Collection[str]) -> list[str]:
    """Return the IDs of the moves that involve a lost node, and have no receipt."""
    moves = (each.spec for each in record.transfers.values() if each.spec.is_move)
    return [each.id for each in moves if not each.data_nodes.isdisjoint(gone)]


def ending_moves(record: Record, gone: Collection[str]) -> list[Transfer]:
    """Return the cancelled moves that will get a receipt. A committed one waits forever for a lost target."""
    moves = [record.transfers[id_].spec for id_ in open_moves(record, gone)]
    stuck = {each.as_ for each in moves if any(part.target.node in gone for part in each.parts)}
    return [each for each in moves if each.cancelled and each.as_ not in stuck]


def with_moves_cancelled(checkout: Checkout, gone: Collection[str]) -> Checkout:
    """Return the checkout with the record that results if none of the `open_moves` has handed over."""
    receipts = [f"{id_}:{TransferPhase.CANCELLED}" for id_ in open_moves(checkout.record, gone)]
    return replace(checkout, record=apply_receipts(checkout.record, receipts)) if receipts else checkout


def unarrived_data(checkout: Checkout, gone: Collection[str]) -> set[tuple[str, str]]:
    """Return the assignments and requirements whose data was leaving a lost node, or is on such a server."""
    record, found = with_moves_cancelled(checkout, gone).record, set[tuple[str, str]]()
    for id_, entry in record.assignments.items():
        if node_of(id_) not in gone:
            found.update((id_, name) for name, source in entry.moving.items() if source.node in gone)
    servers = {id_ for id_, _ in found}
    for id_, entry in record.assignments.items():
        for name in dumped_requirements(checkout.mesh, record, id_):
            provider = entry.providers[name]
            is_leaving = name in entry.data_at and node_of(entry.data_at[name]) in gone
            if provider in servers or (is_leaving and node_of(provider) not in gone):
                found.add((id_, name))
    return found


def moves_to_call_off(
    checkout: Checkout, gone: Collection[str], find_logs: LogFinder, reported: ReportedTransfers | None = None
) -> tuple[ReturnedMove, ...]:
    """Return the moves whose data is best taken from their source. Raises `CommandError`."""
    cancelled, accepted = with_moves_cancelled(checkout, gone), list[ReturnedMove]()
    for id_, entry in sorted(cancelled.record.assignments.items()):
        if not (entry.moving or entry.data_at) or id_ not in checkout.mesh.assignments:
            continue
        move = ReturnedMove(
            id_, id_, pins=dict(_returning_databases(checkout, id_, gone, find_logs, reported))
        )
        sources = {each.node for each in entry.moving.values()}
        is_intact = len(sources) == 1 and sources.isdisjoint(gone)
        if node_of(id_) in gone and is_intact and not _has_logged_at_destination(checkout, id_, find_logs):
            paths = {name: each.location for name, each in entry.moving.items()}
            move = replace(move, source=f"{module_of(id_)}@{min(sources)}", places=paths)
        if (move.pins or move.places) and _is_deployable(cancelled, [*accepted, move]):
            accepted.append(move)
    return tuple(accepted)


def _returning_databases(
    checkout: Checkout,
    id_: str,
    gone: Collection[str],
    find_logs: LogFinder,
    reported: ReportedTransfers | None,
) -> Iterator[tuple[str, str]]:
    """Yield each database with its source, if that server still has it or its log."""
    entry = with_moves_cancelled(checkout, gone).record.of(id_)
    is_interrupted = entry.data_at != checkout.record.of(id_).data_at
    for name, source in entry.data_at.items():
        # Without reports, a surviving source is the safer choice: it has every write up to a handover.
        is_only_evidence = reported is None and node_of(source) not in gone
        if not is_only_evidence and writing_server(checkout.record, id_, name, reported, gone) != source:
            continue  # a committed move cannot be cancelled, and its target may have later writes
        if node_of(source) not in gone:
            if is_interrupted or node_of(entry.providers[name]) in gone:
                yield name, source
        elif name in find_logs(id_, None):
            yield name, source


def _has_logged_at_destination(checkout: Checkout, server: str, find_logs: LogFinder) -> bool:
    """Return whether the server saved writes on its new node, although no receipt has come from there."""
    record = checkout.record
    identity = record.of(server).as_
    latest = (identity, len(record.backups.get(identity, ())))
    consumers = (id_ for id_, entry in record.assignments.items() if server in entry.providers.values())
    logs = (log.selection for id_ in consumers for log in find_logs(id_, None).values())
    return any((each.server, each.generation) == latest for each in logs)


def _is_deployable(checkout: Checkout, moves: Sequence[ReturnedMove]) -> bool:
    with suppress(CommandError):
        is_vacant = all(
            each.source == each.id or each.source not in checkout.mesh.assignments for each in moves
        )
        return is_vacant and not call_off(checkout, moves).resolve()[1]
    return False


def call_off(checkout: Checkout, moves: Sequence[ReturnedMove]) -> Checkout:
    """Return the mesh with the `moves` reverted. It is unchanged if they are."""
    after, moves = checkout, [each for each in moves if each.id in checkout.mesh.assignments]
    for each in moves:
        for name, server in each.pins.items():
            after = after.with_files(pin_provider(after, [(each.id, name)], server).changes)
        for name, path in each.places.items():
            if checkout.record.of(each.id).places.get(name) != path:
                after = after.with_files(place_requirement(after, each.id, name, path).changes)
    if names := {each.id: each.source for each in moves if each.source != each.id}:
        after = after.with_files(MeshEdit(after, move_in_files(after, names)).final_changes())
    return after


def without_moves(checkout: Checkout, gone: Collection[str], moves: Sequence[ReturnedMove]) -> Checkout:
    """Return the mesh and its record once the `moves` are called off, in which to look for backups."""
    if not moves:
        return checkout
    after = call_off(with_moves_cancelled(checkout, gone), moves)
    return replace(after, record=after.resolve()[0].record)


def later_commands(service: LostService, record: Record) -> str:
    """Return the commands that restore a `refused` service. Its own move may wait for the lost data."""
    commands = []
    for move in record.transfers_of(record.of(service.id).as_):
        if move.spec.is_move and not (move.spec.undoes or move.spec.cancelled):
            source = move.spec.writer
            commands += [f"gitmesh move {service.id} {node_of(source)} --no-sync"] * (source != service.id)
            for name, origin in move.origins.items():
                if origin.where != move.targets[name].where:
                    verb = "pin" if origin.contract else "place"
                    commands.append(shlex.join(["gitmesh", verb, source, name, origin.where, "--no-sync"]))
            commands.append(publish_command())
            service = replace(service, target=source)
    return "; ".join([*commands, later_restore_command(service)])
