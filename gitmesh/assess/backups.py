"""Merges the nodes' restore points, and finds how much data each application can lose. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from enum import StrEnum

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.backup import REMOVAL, BackupReport, BackupStatus, Point
from gitmesh.core.model.declaration import MESH_MODULE
from gitmesh.core.model.declaration_outline import BackupOutline, DeclarationOutline
from gitmesh.core.model.hosted import NOT_BACKED_UP
from gitmesh.core.model.ids import assignment_of, module_of, node_of
from gitmesh.core.model.schedule import fixed_interval
from gitmesh.core.model.wal import LogState, LogStatus

_UPLOAD_SECONDS = 60
_UNNOTICED_SECONDS = 2 * _UPLOAD_SECONDS
"""How old the last upload can be when a node reports that none is late."""


class Protection(StrEnum):
    """What a recovery of some data would start from."""

    CONTINUOUS = "continuous"
    POINTS = "points"
    NONE = "none"


class DataAtRisk(Struct, frozen=True, kw_only=True):
    """How many `seconds` of writes a requirement loses with `node`. None means all, or an unknown number.

    `kind` is `database` or `files`. Unless it is `reported`, this assumes that the declared backups work.
    """

    assignment: str
    requirement: str
    kind: str
    node: str
    protection: Protection
    seconds: int | None
    reported: bool = True


class RemovedApplication(Struct, frozen=True):
    """The `points` of the former `assignment`, which only the vault's `node` can open."""

    identity: str
    assignment: str
    node: str
    points: tuple[Point, ...]
    awaits_final: bool = False

    @property
    def has_last_writes(self) -> bool:
        """Return whether the newest point was taken after the removal."""
        return not self.awaits_final and bool(self.points) and self.points[-1].reason == REMOVAL


def removed_applications(status: MeshStatus) -> Iterator[RemovedApplication]:
    """Yield the removed applications whose backups are kept, as the vault's node lists them.

    Until that list is sure to have the final point, the application's former node reports it.
    """
    finals = {node.node: node.backups.final or {} for node in status.nodes}
    for node in status.nodes:
        for identity, each in sorted(node.backups.sets.items()):
            if each.removed and status.vault in node.assignments:
                final = finals.get(node_of(each.removed), {}).get(identity)
                points = {*each.points, *([final.point] if final and final.point else [])}
                is_pending = final.pending if final else bool(each.awaits_final)
                yield RemovedApplication(identity, each.removed, node.node, tuple(sorted(points)), is_pending)


def backups_of(status: MeshStatus) -> BackupReport:
    """Merge the nodes' reports. A node counts only for its own assignments, and the vault's for the mesh."""
    sets: dict[str, BackupStatus] = {}
    uncovered: dict[str, str] = {}
    owned: set[str] = set()
    for node in status.nodes:
        owned.update(node.assignments)
        own = {*node.assignments, *([MESH_MODULE] if status.vault in node.assignments else [])}
        sets |= {name: each for name, each in node.backups.sets.items() if name in own}
        uncovered |= {name: why for name, why in node.backups.uncovered.items() if assignment_of(name) in own}
        for id_ in own & status.services.keys():  # without backups, nodes report no uncovered data
            uncovered |= dict.fromkeys(status.services[id_].hosted, NOT_BACKED_UP)
    saved = (each for plan in status.declared_backups for id_, each in plan.sets.items() if id_ in owned)
    servers = owned.union(dump.provider for each in saved for dump in each.databases.values())
    logs = {id_: each for id_, each in status.logs.items() if id_ in servers}
    return BackupReport(dict(sorted(sets.items())), uncovered, logs=logs or None)


def with_declared_backups(status: MeshStatus, declarations: Iterable[DeclarationOutline]) -> MeshStatus:
    """Add what the nodes must save. A covered server that its node does not report yet is starting."""
    declared = [each.backup for each in declarations if each.backup]
    reports = {node.node: node.backups.logs or {} for node in status.nodes}
    logs = {}
    for plan in declared:
        for id_ in plan.logs:
            logs[id_] = reports.get(node_of(id_), {}).get(id_, LogStatus(state=LogState.STARTING))
        for id_, why in plan.without_log.items():
            logs[id_] = LogStatus(state=LogState.UNCOVERED, message=why)
    return replace(status, declared_backups=declared, logs=dict(sorted(logs.items())))


def data_at_risk(status: MeshStatus) -> list[DataAtRisk]:
    """Return how much each backed-up requirement can lose, according to the nodes' reports."""
    sets, found = backups_of(status).sets, []
    report_ages = {each.node: each.age or 0 for each in status.nodes}
    for declared, server in _declared_data(status.declared_backups):
        if (saved := sets.get(declared.assignment)) is None:
            continue
        log = status.logs.get(server)
        if log and f"{module_of(declared.assignment)}.{declared.requirement}" in (log.lacks or ()):
            log = None
        choices = [
            (_loss_with_log(log, status.now, report_ages.get(node_of(server), 0)), Protection.CONTINUOUS),
            (_loss_with_points(saved, declared.seconds, status.now), Protection.POINTS),
        ]
        known = [(seconds, how) for seconds, how in choices if seconds is not None]
        otherwise = Protection.POINTS if saved.unlisted else Protection.NONE
        seconds, protection = min(known) if known else (None, otherwise)
        found.append(replace(declared, protection=protection, seconds=seconds, reported=True))
    return found


def declared_risks(declared: Sequence[BackupOutline]) -> Iterator[DataAtRisk]:
    """Yield how much each backed-up requirement can lose if its backups work."""
    covered = {id_ for plan in declared for id_ in plan.logs}
    for each, server in _declared_data(declared):
        if server in covered:
            yield replace(each, protection=Protection.CONTINUOUS, seconds=_UPLOAD_SECONDS)
        else:
            yield each


def _declared_data(declared: Sequence[BackupOutline]) -> Iterator[tuple[DataAtRisk, str]]:
    """Yield each requirement with the interval of its restore points, and the server that stores it."""
    for plan in declared:
        for id_, saved in sorted(plan.sets.items()):
            if not (saved.scheduled or saved.databases):
                continue  # a server, whose data belongs to its applications
            parts = [
                (name, "files" if dump.engine == "s3" else "database", dump.provider)
                for name, dump in saved.databases.items()
            ]
            parts += [(name, "files", "") for name in saved.directories]
            for name, kind, server in parts:
                data = DataAtRisk(
                    assignment=id_,
                    requirement=name,
                    kind=kind,
                    node=node_of(server or id_),
                    protection=Protection.POINTS,
                    seconds=fixed_interval(saved.schedule or plan.settings.schedule),
                    reported=False,
                )
                yield data, server


def _loss_with_points(saved: BackupStatus, interval: int | None, now: int) -> int | None:
    """Return the schedule's interval, or more if the newest point is or will be older than that."""
    if not saved.points:
        return None
    return max(interval or 0, max(saved.due, now) - saved.points[-1].time)


def _loss_with_log(log: LogStatus | None, now: int, report_age: int) -> int | None:
    """Return None unless the server's node reports a restorable span.

    Only that report confirms an upload. Later ones may have failed, and the node may be unable to say so.
    """
    if log is None or not log.spans or log.state is LogState.UNCOVERED:
        return None
    awaits_base = bool(log.message)
    is_current = log.state is LogState.SAVING and not log.unsaved_since
    if is_current or (log.state is LogState.STOPPED and not awaits_base):
        return _UNNOTICED_SECONDS + report_age
    saved_until = log.spans[-1].end or log.unsaved_since
    return max(_UPLOAD_SECONDS, now - saved_until) if saved_until else None


def backups_are_off(status: MeshStatus) -> bool:
    """Return whether no backups are scheduled. The reports count too, because the clone may be outdated."""
    return status.lacks_backup_settings and not any(each.due for each in backups_of(status).sets.values())


def format_size(size: int) -> str:
    power = min(4, max(0, size.bit_length() - 1) // 10)
    return f"{size / 1024**power:.1f} {'KMGT'[power - 1]}iB" if power else f"{size} B"
