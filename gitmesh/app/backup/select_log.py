"""Decide whether `restore --at TIME` replays a server's log, and refuse a time that it cannot restore."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path

from msgspec import Struct

from gitmesh.app.backup.reassign import RestoreSubject
from gitmesh.app.backup.select_point import named_second
from gitmesh.app.edits.handover_evidence import outcomes_of, was_running
from gitmesh.app.errors import RefusedError, UsageError
from gitmesh.app.status.published import fetch_with_reports
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.assess.outcomes import known_outcomes, node_running
from gitmesh.assess.status import MeshStatus
from gitmesh.core.data.writers import is_first_arrival, past_database, past_writer
from gitmesh.core.model.backup import BEFORE_RELEASE, Point
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.service_outcomes import ConfigResult
from gitmesh.core.model.transfer import LogSelection
from gitmesh.core.model.wal import LogSpan, LogState, LogStatus
from gitmesh.core.resolve.checks.transfer_checks import logged_databases, restorable_data
from gitmesh.core.resolve.data_copies import ADMIN, assignments_by_identity, data_keys
from gitmesh.repo.git.approved_commit import deployed_commits
from gitmesh.repo.git.kept_outcomes import kept_outcomes
from gitmesh.repo.load.last_record import records_until
from gitmesh.text.wording import iso_time


class LogChoice(Struct, frozen=True):
    """The `logs` that replace a restore point, by requirement, and what the operator must know.

    `moment` is a point without an ID. Its commit is the last that was healthy before its time, if known.
    """

    moment: Point | None = None
    logs: Mapping[str, LogSelection] = {}
    notes: Sequence[str] = ()


class _Writer(Struct, frozen=True):
    """The `server` that took a database's writes. `database` is its name on a former server."""

    server: str
    log: LogStatus
    database: str = ""


class _UnreachableError(Exception):
    """The log cannot restore the time. A restore point may."""


def select_logs(
    subject: RestoreSubject, status: MeshStatus, at: str | None, only: Sequence[str], credentials: Path | None
) -> LogChoice:
    """Return the logs for `at`, or none if the restore uses a point. Raises CommandError."""
    checkout, id_, settings = subject.checkout, subject.assignment, subject.checkout.mesh.backup
    second = named_second(at or "")
    if second is None or not (settings and settings.continuous):
        return LogChoice()
    covered = [] if subject.changes else _covered_databases(checkout, status, id_)
    parts = only or restorable_data(checkout.mesh, checkout.record, id_)
    if not parts or not set(covered) >= set(parts):
        return LogChoice(notes=[_why_point(id_, covered, second)])
    if second > status.now:
        raise UsageError(
            f"{describe_second(second)} is in the future; it is {describe_second(status.now)}\n"
            "--at is in UTC unless it has an offset, and a minute means its last second"
        )
    try:
        writers = {name: _find_writer(checkout, status, id_, name, second) for name in parts}
        logs = {name: _select_log(checkout, each, second) for name, each in writers.items()}
        for each in writers.values():
            _check_refilled(checkout, status, id_, each.log, second)
        _check_keys(checkout, id_, second, credentials)
    except _UnreachableError as error:
        raise _point_advice(subject, str(error), only, second) from None
    commit = healthy_commit_before(checkout, checkout.mesh.assignments[id_], status, second)
    notes = ["includes every transaction committed up to the end of that second, and no later one"]
    entry = checkout.record.of(id_)
    for name, writer in writers.items():
        resource, saved_until = entry.resources[name], writer.log.unsaved_since
        if writer.server != entry.providers[name]:
            notes.append(f"reads the log of {writer.server}, which had `{name}` then")
        if 0 < saved_until < second:
            notes.append(
                f"cannot finish until {writer.server} uploads its log again; "
                f"the storage has it only up to {describe_second(saved_until)}"
            )
        if (writer.database or resource.name or resource.as_) in writer.log.unlogged:
            notes.append(f"leaves the unlogged tables of {name} empty; only a restore point has their rows")
    # Any later release must be kept from migrating the data again, as after that kind of point.
    return LogChoice(
        Point(generation=0, time=second, id="", commit=commit, reason=BEFORE_RELEASE), logs, notes
    )


def describe_second(second: int) -> str:
    return f"{datetime.fromtimestamp(second, UTC):%F %T} UTC"


def _covered_databases(checkout: Checkout, status: MeshStatus, id_: str) -> list[str]:
    """Return the requirements whose present server reports a log."""
    providers = checkout.record.of(id_).providers
    names = logged_databases(checkout.mesh, checkout.record, id_)
    return [name for name in names if _reported_log(status, providers[name])]


def _reported_log(status: MeshStatus, server: str) -> LogStatus | None:
    node = node_running(status, server)
    log = (node.backups.logs or {}).get(server) if node else None
    return log if log and log.state is not LogState.UNCOVERED else None


def _why_point(id_: str, covered: Sequence[str], second: int) -> str:
    if not covered:
        return "uses a restore point, because no server's log covers this data"
    only = " ".join(f"--only {name}" for name in covered)
    return (
        "uses a restore point, because only PostgreSQL databases can return to any second; to do that and "
        f"keep the other data as it is now, run: gitmesh restore {id_} {only} --at {iso_time(second)}"
    )


def _select_log(checkout: Checkout, writer: _Writer, second: int) -> LogSelection:
    spans = [each for each in writer.log.spans if each.start <= second <= (each.end or second)]
    if not spans:
        raise _UnreachableError(f"the log of {writer.server} {_describe_miss(writer.log.spans, second)}")
    identity, generation = checkout.record.of(writer.server).as_, max(each.generation for each in spans)
    return LogSelection(identity, generation, iso_time(second), database=writer.database)


def _find_writer(checkout: Checkout, status: MeshStatus, id_: str, name: str, second: int) -> _Writer:
    """Return the server that took the database's writes in that second. Refuse if that is not certain."""
    entry = checkout.record.of(id_)
    provider = entry.providers[name]
    present = checkout.record.of(provider).as_
    past = records_until(checkout.folder, checkout.mesh.branch, second)
    then = next(past, EMPTY)
    identity = past_writer(then, entry, name)
    if identity is None:
        outcomes = outcomes_of(status)
        is_handed_over = not then.transfers_of(entry.as_) or was_running(checkout, outcomes, id_, second)
        if not (is_handed_over and is_first_arrival(chain([then], past), entry, name, present)):
            raise _UnreachableError(f"`{name}` was moving between servers then")
        identity = present
    if identity == present and (log := _reported_log(status, provider)):
        return _Writer(provider, log)
    former = assignments_by_identity(checkout.mesh).get(identity)
    if former and (log := _reported_log(status, former.id)):
        return _Writer(former.id, log, past_database(then, entry, name) or entry.resources[name].as_)
    raise _UnreachableError(f"`{name}` was not at {provider} then, whose log has only its later data")


def _check_refilled(checkout: Checkout, status: MeshStatus, id_: str, log: LogStatus, second: int) -> None:
    """Refuse a second in which a new server had a log, but still awaited the restore of its lost data."""
    began, identity = (
        max(each.start for each in log.spans if each.start <= second),
        checkout.record.of(id_).as_,
    )

    def restores_at(time: int) -> set[str]:
        record = next(records_until(checkout.folder, checkout.mesh.branch, time), EMPTY)
        return {each.spec.id for each in record.transfers_of(identity) if not each.spec.is_move}

    if (
        (then := restores_at(second))
        and then & restores_at(began)
        and not was_running(checkout, outcomes_of(status), id_, second, started_after=began)
    ):
        raise _UnreachableError("its data had not been restored to its new server yet")


def _describe_miss(spans: Sequence[LogSpan], second: int) -> str:
    ended = max((each.end for each in spans if each.end and each.end < second), default=None)
    began = min((each.start for each in spans if each.start > second), default=None)
    if ended and began:
        return f"has a gap between {describe_second(ended)} and {describe_second(began)}"
    if began:
        return f"begins at {describe_second(began)}"
    return f"ends at {describe_second(ended)}" if ended else "has not been saved yet"


def _check_keys(checkout: Checkout, id_: str, second: int, credentials: Path | None) -> None:
    """Refuse data that was encrypted with a key's earlier value."""
    if not (names := data_keys(checkout.mesh.modules[module_of(id_)]).keys() - {ADMIN}):
        return
    index = fetch_with_reports(checkout.folder, credentials).indexes.get(node_of(id_))
    if index is None:
        raise _UnreachableError(f"the vault has not listed the keys of {id_}, which may have changed since")
    for name in sorted(names):
        key = index.secrets.get(f"{id_}.{name}")
        if key and key.made and key.version > 1 and key.made > second:
            raise _UnreachableError(
                f"{id_}.{name} was replaced at {describe_second(key.made)}, and cannot decrypt older data"
            )


def _point_advice(subject: RestoreSubject, why: str, only: Sequence[str], second: int) -> RefusedError:
    id_ = subject.assignment
    message = f"cannot restore {id_} to {describe_second(second)}: {why}"
    if (point := max((each for each in subject.points if each.time <= second), default=None)) is None:
        return RefusedError(message, f"gitmesh backup list {id_}")
    return RefusedError(
        f"{message}\nchoose another time, or the restore point of {describe_second(point.time)}",
        shlex.join(["gitmesh", "restore", id_, "--at", point.id, *(f"--only={each}" for each in only)]),
    )


def healthy_commit_before(checkout: Checkout, service: Assignment, status: MeshStatus, time: int) -> str:
    """Return the commit of the service's last configuration that had become healthy by `time`, or ""."""
    kept = kept_outcomes(checkout.folder, f"refs/remotes/origin/{checkout.mesh.branch}")
    approvals = deployed_commits(checkout.folder, checkout.mesh.branch)
    ids = {*kept, *(id_ for node in status.nodes for id_ in node.outcomes)}
    candidates = []
    for id_ in (each for each in ids if module_of(each) == service.module):  # it may have moved since
        healthy = (each for each in known_outcomes(status, kept, id_) if each.result is ConfigResult.HEALTHY)
        candidates += [
            (each.first, id_) for each in healthy if each.since <= time and each.first in approvals
        ]
    for approval, id_ in sorted(candidates, reverse=True):
        was = open_mesh(checkout.folder, approvals[approval], like=checkout).mesh.assignments.get(id_)
        if was and identity_of(was, None) == identity_of(service, None):
            return approvals[approval]
    return ""
