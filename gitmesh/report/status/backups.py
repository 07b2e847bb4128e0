"""Render the nodes' restore points, the continuous backups, and the data that can be lost."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import pairwise

from msgspec.structs import replace

from gitmesh.assess.backups import (
    DataAtRisk,
    Protection,
    RemovedApplication,
    backups_are_off,
    backups_of,
    data_at_risk,
    format_size,
)
from gitmesh.assess.status import STOPPED, MeshStatus, format_age
from gitmesh.core.model.backup import BackupProgress, BackupReport, BackupStatus, Point
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.wal import LogSpan, LogState, LogStatus
from gitmesh.report.screen import PIPE, Screen
from gitmesh.text.wording import in_utc, join_with_and

_LOSS_UNITS = ((86400, "d"), (3600, "h"), (60, "min"))
_RECENT_SPANS = 3


def backup_summary(status: MeshStatus) -> Iterator[str]:
    """Yield the lines for `gitmesh status`, with the ages of the least recent backup and verification."""
    if backups_are_off(status) and not status.is_demo:
        yield "backups are off; to turn them on: gitmesh backup enable URL"
    report = backups_of(status)
    stopped = {id_ for node in status.nodes for id_, state in node.assignments.items() if state == STOPPED}
    sets = {name: each for name, each in report.sets.items() if each.due or (each.points and name in stopped)}
    conditions = [each for node in status.nodes for each in node.conditions]
    failed = {each.subject for each in conditions if each.reason == Reason.BACKUP_FAILED}
    # A stopped service has a due backup only until its last writes are saved.
    unsaved = [name for name, each in sets.items() if name in stopped and (each.due or name in failed)]
    saved = {name: each for name, each in sets.items() if each.points and name not in unsaved}
    for is_verified in (True, False):
        if group := {name: each for name, each in saved.items() if bool(each.verified) == is_verified}:
            oldest = format_ago(min(each.points[-1].time for each in group.values()), status.now)
            age = _verification(min(group.values(), key=lambda each: each.verified), status.now)
            verified = f"verified: {age}" if is_verified else "awaiting verification"
            label = "least recent" if len(group) > 1 else "last"
            yield f"backed up: {join_with_and(group)} ({label} backup: {oldest}; {verified})"
    for name in unsaved:
        if points := sets[name].points:
            last = format_ago(points[-1].time, status.now)
            yield f"awaiting a final backup: {name}, which is stopped (last backup: {last})"
    # During a move, the new node has not yet listed the points that the old node took.
    moving = {each.subject for each in conditions if each.reason == Reason.TRANSFERRING}
    unlisted = [name for name, each in report.sets.items() if each.unlisted and name not in moving]
    if unlisted:
        yield f"backups unknown, because the storage has not been read yet: {join_with_and(unlisted)}"
    if missing := [
        name for name, each in sets.items() if not (each.points or each.unlisted or name in moving)
    ]:
        yield f"no backup yet: {join_with_and(missing)}"
    finals = (each for node in status.nodes for each in (node.backups.final or {}).values())
    if pending := sorted(each.assignment for each in finals if each.pending):
        yield f"no final restore point yet: the removed {join_with_and(pending)}"
    yield from _loss_summary(data_at_risk(status))
    yield from log_lines(status, report.logs or {}, _RECENT_SPANS)
    yield from _fallback_lines(report.sets, status.now)
    yield from progress_lines(report.sets)
    yield from _uncovered_lines(report)


def describe_loss(data: DataAtRisk) -> str:
    """Return how many of the latest writes the data can lose."""
    if data.protection is Protection.NONE:
        return "everything"
    if data.seconds is None:
        return "the writes since the last restore point"
    # Round up, and to a smaller unit if that would add much.
    seconds = max(60, data.seconds)
    size, unit = next(each for each in _LOSS_UNITS if each[0] == 60 or -seconds % each[0] <= seconds / 4)
    amount = f"{math.ceil(seconds / size)} {unit}"
    is_estimate = data.protection is Protection.CONTINUOUS and not data.reported
    return f"about {amount}" if is_estimate else f"up to {amount}"


def _loss_summary(risks: Iterable[DataAtRisk]) -> Iterator[str]:
    """Yield one line for all applications. Those without any backup have another line."""
    groups: dict[tuple[str, str], list[str]] = {}
    for each in sorted(risks, key=lambda each: (each.kind, each.seconds or 0)):
        if each.protection is not Protection.NONE:
            groups.setdefault((each.kind, describe_loss(each)), []).append(each.assignment)
    parts = [f"{amount} of the {kind} of {join_with_and(ids, 3)}" for (kind, amount), ids in groups.items()]
    if parts:
        yield f"can lose: {'; '.join(parts)}"


def loss_table(risks: Iterable[DataAtRisk], screen: Screen = PIPE) -> Iterator[str]:
    """Yield a row for each application, with the most that any of its databases and its files can lose."""
    cells: dict[str, dict[str, str]] = {}
    for each in sorted(risks, key=lambda each: (each.seconds is None, each.seconds or 0)):
        cells.setdefault(each.assignment, {})[each.kind] = describe_loss(each)
    rows = [(id_, each.get("database", "-"), each.get("files", "-")) for id_, each in sorted(cells.items())]
    if rows:
        yield from screen.table(("NAME", "DATABASE CAN LOSE", "FILES CAN LOSE"), rows)


def log_lines(status: MeshStatus, logs: Mapping[str, LogStatus], most: int | None = None) -> Iterator[str]:
    """Yield the state of each server's continuous backup, with its `most` recent spans."""
    silent = {node.node for node in status.nodes if node.silent}
    uncovered: dict[str, list[str]] = {}
    for id_, log in logs.items():
        if log.state is LogState.UNCOVERED:
            uncovered.setdefault(log.message, []).append(id_)
            continue
        open_end = "its node's last report" if node_of(id_) in silent else "now"
        yield f"continuous backup of {id_}: {'; '.join(_describe_log(log, open_end, status.now, most))}"
        if log.unlogged:
            yield f"unlogged tables, which a replay leaves empty: in {join_with_and(log.unlogged)} on {id_}"
    for why, ids in uncovered.items():
        yield f"no continuous backup: {join_with_and(ids, 12)} ({why})"


def _describe_log(log: LogStatus, open_end: str, now: int, most: int | None) -> Iterator[str]:
    if log.state is LogState.STARTING:
        why = f", because {log.message}" if log.message else ""
        yield f"starting{why}; new writes are not restorable until its base is saved"
    elif log.state is LogState.FAILING:
        yield f"failing, with unsaved writes since {in_utc(log.unsaved_since)}"
    elif log.unsaved_since:
        yield "an upload has failed or is overdue"
    if not log.spans:
        return
    if log.state is not LogState.SAVING or log.unsaved_since:
        open_end = in_utc(log.unsaved_since) if log.unsaved_since else "its last write"
    # A lost node that was only cut off may upload again, but a restore prefers its successor's log.
    earlier = [replace(old, end=min(old.end or new.start, new.start)) for old, new in pairwise(log.spans)]
    shown = [*earlier, log.spans[-1]][-(most or len(log.spans)) :]
    spans = ", then a gap, then ".join(_describe_span(each, open_end) for each in shown)
    yield f"restorable {spans}"
    if len(shown) < len(log.spans):
        yield "for earlier times, see `gitmesh backup list`"
    yield f"last test replay: {format_ago(log.replayed, now)}"


def _describe_span(span: LogSpan, open_end: str) -> str:
    """Show only whole minutes that the span contains, because `--at HH:MM` means that minute's end."""
    end = open_end if span.end is None else in_utc(max(span.start, span.end - 59))
    return f"from {in_utc(span.start)} to {end}"


def set_table(report: BackupReport, now: int, screen: Screen = PIPE) -> Iterator[str]:
    """Yield a row for each application, followed by the uncovered data."""
    rows = []
    for name, each in report.sets.items():
        if name in (report.logs or {}) and not (each.points or each.due):
            continue  # "never" would contradict the line about this server's log
        last, size = (each.points[-1].time, format_size(each.points[-1].size)) if each.points else (0, "-")
        due = in_utc(max(each.due, now)) if each.due else "not scheduled"
        known = (format_ago(last, now), size, str(len(each.points)), _verification(each, now))
        rows.append((name, *(("unknown", "-", "-", "-") if each.unlisted else known), due))
    yield from screen.table(("NAME", "LAST BACKUP", "SIZE", "POINTS", "VERIFIED", "NEXT BACKUP"), rows)
    for line in (*_fallback_lines(report.sets, now), *progress_lines(report.sets), *_uncovered_lines(report)):
        yield from screen.wrap(line, indent=2)


def removed_table(removed: Collection[RemovedApplication], now: int, screen: Screen = PIPE) -> Iterator[str]:
    """Yield a row for each removed application, followed by the commands that apply to them."""
    rows = []
    for each in removed:
        last, size = (each.points[-1].time, format_size(each.points[-1].size)) if each.points else (0, "-")
        rows.append((each.assignment, each.identity, format_ago(last, now), size, str(len(each.points))))
    yield from screen.table(("REMOVED", "IDENTITY", "LAST BACKUP", "SIZE", "POINTS"), rows)
    if pending := [each.assignment for each in removed if each.awaits_final]:
        yield f"no final restore point yet: {join_with_and(pending)}"
    yield "to bring one back: gitmesh restore NAME --at latest"
    yield "to delete its backups: gitmesh purge --backups NAME"


def point_table(sets: Mapping[str, BackupStatus], screen: Screen = PIPE) -> Iterator[str]:
    """Yield a row for each restore point, oldest first."""
    rows = [
        (name, each.id, in_utc(each.time), format_size(each.size), _reason(each), each.commit[:12])
        for name, status in sets.items()
        for each in status.points
    ]
    yield from progress_lines(sets)
    yield from screen.table(("NAME", "POINT", "TIME", "SIZE", "REASON", "COMMIT"), rows)


def describe_progress(name: str, progress: BackupProgress) -> str:
    activity = "verifying" if progress.task == "verify" else "backing up"
    remaining = f", {format_size(max(0, progress.total - progress.done))} remaining" if progress.total else ""
    return f"{activity} {name}: {format_size(progress.done)} done{remaining}"


def progress_lines(sets: Mapping[str, BackupStatus]) -> Iterator[str]:
    return (describe_progress(name, each.progress) for name, each in sets.items() if each.progress)


def _reason(point: Point) -> str:
    return f"{point.reason} (fallback)" if point.fallback else point.reason


def _fallback_lines(sets: Mapping[str, BackupStatus], now: int) -> Iterator[str]:
    for name, status in sets.items():
        if status.points and status.points[-1].fallback:
            consistent = max((each.time for each in status.points if not each.fallback), default=0)
            yield (
                f"fallback point: the last backup of {name} may be inconsistent (last consistent point: "
                f"{format_ago(consistent, now)}); raise `backup.max-pause` in mesh.yaml"
            )


def _uncovered_lines(report: BackupReport) -> Iterator[str]:
    for why in sorted(set(report.uncovered.values())):
        names = sorted(name for name, each in report.uncovered.items() if each == why)
        yield f"not backed up: {join_with_and(names, 12)} ({why})"


def _verification(status: BackupStatus, now: int) -> str:
    return format_ago(status.verified, now) + (", in part" if status.read_only else "")


def format_ago(time: int, now: int) -> str:
    """Round up to minutes, so that `status --watch` does not redraw every second."""
    return f"{format_age(max(60, now - time))} ago" if time else "never"
