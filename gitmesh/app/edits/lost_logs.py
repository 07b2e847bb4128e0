"""Find the last saved write of each database on a lost PostgreSQL server."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from datetime import datetime
from itertools import chain

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.edits.handover_evidence import ReportedOutcomes, was_running
from gitmesh.app.edits.restore_request import request_history
from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.data.record_format import name_at
from gitmesh.core.data.writers import ReportedTransfers, is_first_arrival, may_be_outdated, writing_server
from gitmesh.core.model.backup import Point
from gitmesh.core.model.mesh import RestoreRequest
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.transfer import LogSelection, restore_id
from gitmesh.core.model.wal import select_history
from gitmesh.core.resolve.backups import why_no_log
from gitmesh.core.resolve.checks.transfer_checks import logged_databases
from gitmesh.host.backup.restic import Repository
from gitmesh.host.backup.wal.store import list_logs
from gitmesh.repo.load.last_record import records_until
from gitmesh.text.safe import safe


class SavedLog(Struct, frozen=True):
    """One pinned log snapshot, which has every write up to `time`. It is kept until `expires`, if known."""

    selection: LogSelection
    time: int
    expires: int = 0
    unlogged: tuple[str, ...] = ()
    """The selected databases that have unlogged tables."""


class LostLogQuery(Struct, frozen=True):
    """The log of the assignment `server` up to `generation`. Later ones belong to its empty replacement."""

    server: str
    identity: str
    generation: int


LogReader = Callable[[LostLogQuery], SavedLog | None]
"""A function that returns the last log snapshot, if there is one. It raises `UnreadableLogError`."""


class UnreadableLogError(Exception):
    """The log may exist, but could not be listed."""


def last_log(identity: str, repositories: Iterable[tuple[int, Repository]]) -> SavedLog | None:
    """Return the last snapshot in the first of these generations that has one. Raises `BackupError`."""
    for generation, repository in repositories:
        if last := select_history(list_logs(repository)):
            return SavedLog(
                LogSelection(identity, generation, snapshot=last.id), last.time, unlogged=last.unlogged
            )
    return None


def requested_logs(request: RestoreRequest) -> dict[str, SavedLog]:
    """Return the logs that a request replays. Their time is a lower bound unless the request states it."""
    taken = 0
    with suppress(ValueError):  # the time is only a comment
        taken = int(datetime.fromisoformat(request.taken).timestamp())
    return {name: SavedLog(each, each.second or taken) for name, each in request.logs.items()}


class LostLogs(Struct, kw_only=True):
    """The logs of the servers on the nodes that are `gone`.

    Each is read once, so that all its databases share one replay even if the old node still uploads.
    If one cannot be read, restore points are used only with `allows_fallback`, which `fallback_command` sets.
    """

    gone: Collection[str]
    read: LogReader
    allows_fallback: bool = False
    fallback_command: str | None = None
    reported: ReportedTransfers | None = None
    outcomes: ReportedOutcomes | None = None
    _found: dict[LostLogQuery, SavedLog | None] = {}

    def of_service(self, checkout: Checkout, id_: str, point: Point | None) -> dict[str, SavedLog]:
        """Return the log of each lost database that has one, by requirement. Raises `CommandError`."""
        mesh, entry, logs = checkout.mesh, checkout.record.of(id_), dict[str, SavedLog]()
        if not (mesh.backup and mesh.backup.continuous):
            return {}
        for name in logged_databases(mesh, checkout.record, id_):
            writer = writing_server(checkout.record, id_, name, self.reported, self.gone)
            query = self._query(checkout, writer) if writer else None
            if not (query or self._query(checkout, entry.providers[name])):
                continue
            if request := _unfinished_restore(checkout, id_, name, point):
                # The server's own log has the data that this restore replaces, or none at all.
                logs |= {name: requested_logs(request)[name]} if name in request.logs else {}
            elif query and (log := self._read_once(query)):
                if self._may_end_before_arrival(checkout, id_, name, log):
                    continue
                resource = entry.resources[name]
                database = name_at(entry, name, query.server)
                logs[name] = SavedLog(
                    replace(log.selection, database=database),
                    log.time,
                    expires=log.time + mesh.backup.continuous_seconds,
                    unlogged=tuple(each for each in log.unlogged if each == (database or resource.as_)),
                )
        return logs

    def _may_end_before_arrival(self, checkout: Checkout, id_: str, name: str, log: SavedLog) -> bool:
        """Without outcomes, a first arrival is worth a try, because a replay without the database fails."""
        past = records_until(checkout.folder, checkout.mesh.branch, log.time)
        then, entry, server = next(past, EMPTY), checkout.record.of(id_), log.selection.server
        if may_be_outdated(chain([then], past), entry, name, server):
            return True
        past = records_until(checkout.folder, checkout.mesh.branch, log.time)
        is_arriving = then.transfers_of(entry.as_) and is_first_arrival(past, entry, name, server)
        if not is_arriving or self.outcomes is None:
            return False
        return not was_running(checkout, self.outcomes, id_, log.time)

    def _query(self, checkout: Checkout, server: str) -> LostLogQuery | None:
        mesh, identity = checkout.mesh, checkout.record.of(server).as_
        lost_keys = {keys.sign for name in self.gone if (keys := mesh.nodes[name].keys)}
        generations = enumerate(checkout.record.backups.get(identity, ()), 1)
        last = max((number for number, key in generations if key in lost_keys), default=0)
        return LostLogQuery(server, identity, last) if last and why_no_log(mesh, server) == "" else None

    def _read_once(self, query: LostLogQuery) -> SavedLog | None:
        if query not in self._found:
            try:
                self._found[query] = self.read(query)
            except UnreadableLogError as error:
                problem = safe(f"cannot read the continuous backup of {query.server}: {error}")
                if not self.allows_fallback:
                    advice = "repeat the command, or accept the older restore points with --allow-fallback"
                    raise CommandError(f"{problem}\n{advice}", self.fallback_command) from None
                warn(f"warning: {problem}; using restore points")
                self._found[query] = None
        return self._found[query]


def _unfinished_restore(
    checkout: Checkout, id_: str, name: str, point: Point | None
) -> RestoreRequest | None:
    """Return the request that was restoring the database `name`, unless a later point shows that it ended."""
    request, record = checkout.mesh.assignments[id_].restore, checkout.record
    if request is None or (request.only and name not in request.only):
        return None
    identity = record.of(id_).as_
    if request.request > record.restored.get(identity, 0):
        return request if request.logs else None
    if restore_id(identity, request.request) not in record.transfers:
        return None
    times = (each.time for each in request_history(checkout, id_) if each.request == request)
    return None if point and point.time > min(times, default=point.time) else request
