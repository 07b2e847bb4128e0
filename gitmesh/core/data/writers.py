"""Decide which server takes a database's writes, and therefore whose log has them.

The record names a move's destination from the start, and a former server keeps an outdated database.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from gitmesh.core.data.handover import has_reached, voters
from gitmesh.core.data.record_format import name_at
from gitmesh.core.model.record import AssignmentRecord, Record
from gitmesh.core.model.transfer import Transfer, TransferPhase, TransferProgress

ReportedTransfers = Mapping[str, Mapping[str, TransferProgress]]
"""The progress in each node's last report, by node and transfer."""


def writing_server(
    record: Record, id_: str, name: str, reported: ReportedTransfers | None = None, gone: Collection[str] = ()
) -> str | None:
    """Return the provider that has the latest writes of the database `name`, or None if that is unknown.

    Only the reports of the record's time show on which side of its handover an open transfer is.
    The nodes that are `gone` will report nothing more.
    """
    entry = record.of(id_)
    moves = [
        each
        for each in record.transfers_of(entry.as_)
        if name in each.origins and each.origins[name].where != each.targets[name].where
    ]
    if not moves:
        is_unconfirmed = name in entry.leaving
        return entry.data_at.get(name) or (None if is_unconfirmed else entry.providers.get(name))
    if reported is None:
        return None
    server = moves[0].origins[name].where
    for move in moves:  # a move, and perhaps its reversal
        has_arrived = _has_handed_over(move.spec, reported, gone)
        if not has_arrived:
            return None if has_arrived is None else server
        server = move.targets[name].where
    return server


def past_writer(then: Record, entry: AssignmentRecord, name: str) -> str | None:
    """Return the identity of the `writing_server` in an earlier record, or "" if it lacks the database."""
    for id_, former_name in _past_requirements(then, entry, name):
        writer = writing_server(then, id_, former_name)
        return writer and then.of(writer).as_
    return ""


def past_database(then: Record, entry: AssignmentRecord, name: str) -> str:
    """Return the database's name on its `past_writer`, or "" if that is the default."""
    for id_, former_name in _past_requirements(then, entry, name):
        return name_at(then.of(id_), former_name, writing_server(then, id_, former_name) or "")
    return ""


def _past_requirements(then: Record, entry: AssignmentRecord, name: str) -> Iterator[tuple[str, str]]:
    """Yield the assignment's ID and the requirement's name in an earlier record, if it has them."""
    for id_, former in then.assignments.items():
        for former_name in former.resources if former.as_ == entry.as_ else ():
            if former.was.get(former_name, former_name) == entry.was.get(name, name):
                yield id_, former_name


def may_be_outdated(past: Iterable[Record], entry: AssignmentRecord, name: str, server: str) -> bool:
    """Return whether the server with this identity may have had only an old copy of the database.

    `past` has the record of the time in question, and then the earlier ones. During a move, a server without
    an old copy has the current data or none.
    """
    for age, then in enumerate(past):
        if (writer := past_writer(then, entry, name)) is None:
            continue
        return writer not in ("", server) and (_has_old_copy(then, entry, name, server) or not age)
    return False


def is_first_arrival(past: Iterable[Record], entry: AssignmentRecord, name: str, server: str) -> bool:
    """Return whether the database was moving to this server, which then had the current data or none.

    `past` is as for `may_be_outdated`.
    """
    for then in past:
        if (writer := past_writer(then, entry, name)) is not None:
            return writer not in ("", server) and not _has_old_copy(then, entry, name, server)
        entries = [each for each in then.assignments.values() if each.as_ == entry.as_]
        origins = [each.where for move in then.transfers_of(entry.as_) for each in move.origins.values()]
        sources = {then.of(id_).as_ for each in entries for id_ in (*origins, *each.leaving.values())}
        providers = {then.of(id_).as_ for each in entries for id_ in each.providers.values()}
        if server in sources or server not in providers:
            return False
    return False


def _has_old_copy(then: Record, entry: AssignmentRecord, name: str, server: str) -> bool:
    copies = (each for each in (*then.orphans.values(), *then.purging.values()) if each.contract)
    return any(each.as_ == entry.resources[name].as_ and then.of(each.where).as_ == server for each in copies)


def _has_handed_over(transfer: Transfer, reported: ReportedTransfers, gone: Collection[str]) -> bool | None:
    """Return None from the last vote until the leader's outcome."""
    progress = {node: reported.get(node, {}).get(transfer.id) for node in voters(transfer)}
    leader = progress[transfer.leader]
    if has_reached(leader, TransferPhase.COMMITTED):
        return has_reached(leader, TransferPhase.DONE) or None
    if leader and leader.phase in (TransferPhase.ABORTED, TransferPhase.CANCELLED):
        return False
    if leader and transfer.leader in gone:
        return False  # the others follow only a reported commit, so they cancel the move
    # The leader commits before it reports, but it reads the other nodes' votes from these reports.
    others = progress.keys() - {transfer.leader} or {transfer.leader}
    votes = [progress[node] for node in others & reported.keys()]  # an unreadable report proves nothing
    return False if any(not has_reached(each, TransferPhase.STAGED) for each in votes) else None
