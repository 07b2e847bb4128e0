"""Lead an operator from missing data to its backups. A node knows only its own backups. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from gitmesh.assess.backups import backups_of
from gitmesh.assess.status import REVOKED, MeshStatus
from gitmesh.core.data.orphans import SQL_CONTRACTS
from gitmesh.core.model.backup import BackupStatus
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.record import AssignmentRecord, Record
from gitmesh.core.model.wal import LogState
from gitmesh.text.wording import iso_time


def lacks_data(condition: Condition) -> bool:
    """Return whether a service's directory, database or bucket is missing."""
    return condition.facts.is_data_lost or condition.reason is Reason.DATA_MISSING


def with_restore_advice(status: MeshStatus, record: Record) -> MeshStatus:
    """Return the status with its `restores`, and with these first in each message about missing data."""
    conditions = [each for node in status.nodes for each in node.conditions]
    lacking = {each.subject for each in conditions if lacks_data(each)}
    lacking -= {each.subject for each in conditions if each.reason is Reason.TRANSFERRING}
    if not lacking:
        return status
    sets, restores = backups_of(status).sets, {}
    lost = {node.node for node in status.nodes if node.note == REVOKED or node.silent}
    repairs = {node.node: node.removal_command or status.repairs.get(node.node) for node in status.nodes}
    without_files = {each.subject for each in conditions if each.reason is Reason.DATA_MISSING}

    def restore_command(id_: str) -> str:
        """Rows may name files, so a service that has lost a directory returns to its point as a whole."""
        replay = "" if id_ in without_files else _replay_options(status, record.of(id_), sets.get(id_))
        return f"gitmesh restore {id_}{replay or ' --at latest'}"

    for id_ in lacking:
        sources = {each.node for each in record.of(id_).moving.values()}
        if not sources <= lost:
            continue  # it awaits a copy
        if id_ in status.logs and (repair := next(filter(None, map(repairs.get, sorted(sources))), None)):
            restores[id_] = [repair]  # restore points would lose the writes that only the log has
        elif commands := list(_restore_commands(id_, sets, record, restore_command)):
            restores[id_] = commands
    nodes = [
        replace(node, conditions=[_with_advice(each, restores, record) for each in node.conditions])
        for node in status.nodes
    ]
    return replace(status, nodes=nodes, restores=restores)


def _restore_commands(
    id_: str, sets: Mapping[str, BackupStatus], record: Record, restore_command: Callable[[str], str]
) -> Iterator[str]:
    def has_points(name: str) -> bool:
        saved = sets.get(name, BackupStatus())
        has_moved = len(record.backups.get(record.of(name).as_, ())) > 1  # its new node may not list them yet
        return bool(saved.points or saved.unlisted or (saved.due and has_moved))

    def keeps_data_there(entry: AssignmentRecord) -> bool:
        arrived = entry.resources.keys() - {*entry.transferring, *entry.data_at}
        return any(entry.providers.get(each) == id_ for each in arrived)

    entries = sorted(record.assignments.items())
    consumers = [name for name, entry in entries if keeps_data_there(entry) and has_points(name)]
    is_server = id_ in sets and not sets[id_].due  # its data is saved with its consumers
    if is_server and consumers:
        fresh = "".join(f" --fresh {name}" for name in record.of(id_).places)
        yield f"gitmesh assign {id_}{fresh} --sync"
        yield from map(restore_command, consumers)
    elif has_points(id_):
        yield restore_command(id_)


def _replay_options(status: MeshStatus, entry: AssignmentRecord, saved: BackupStatus | None) -> str:
    """Return the options that replay a log which has ended after the newest point, or an empty string."""
    point_time = saved.points[-1].time if saved and saved.points else 0
    for server in sorted(status.logs.keys() & set(entry.providers.values())):
        log = status.logs[server]
        is_late = log.state is LogState.SAVING
        ends = [log.unsaved_since if is_late else 0, *(each.end or 0 for each in log.spans)]
        if max(ends) > point_time:
            names = sorted(name for name in entry.resources if entry.providers.get(name) == server)
            return "".join(f" --only {name}" for name in names) + f" --at {iso_time(max(ends))} --keep-images"
    return ""


def _with_advice(condition: Condition, restores: Mapping[str, Sequence[str]], record: Record) -> Condition:
    """Put the commands first, because alerts truncate a message."""
    if condition.subject not in restores or not lacks_data(condition):
        return condition
    commands = ", then ".join(restores[condition.subject])
    advice = f"lacks data that backups can replace; if the data is lost, run: {commands}"
    details = f"details: {condition.subject} {condition.message}"
    resources = record.of(condition.subject).resources.values()
    if condition.reason is Reason.DATA_MISSING and any(each.contract in SQL_CONTRACTS for each in resources):
        advice += "; that rewinds its database too, unless you name the lost directories with --only"
    return replace(condition, message=f"{advice}; {details}")
