"""Turns a node's report into the status of its assignments (G10). Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

from gitmesh.assess.blocked import blocked_remarks
from gitmesh.assess.causes import silent_nodes
from gitmesh.assess.from_format1 import (
    conditions_of,
    describe_reported_wait,
    failures_of,
    remarks_of,
    states_of,
)
from gitmesh.assess.message_layout import group_remarks
from gitmesh.assess.status import (
    APPLIED,
    BEHIND,
    FAILED,
    PAUSED,
    STALE,
    STARTING,
    WAITING,
    NodeStatus,
)
from gitmesh.core.data.orphans import describe_orphan, moved_to, purge_warning
from gitmesh.core.model.backup import BackupReport
from gitmesh.core.model.condition import Condition, Reason, Severity, escalate_overdue
from gitmesh.core.model.heartbeat import CLOCK_SKEW_SECONDS, SILENT_AFTER_SECONDS
from gitmesh.core.model.ids import assignment_of, module_of, node_of
from gitmesh.core.model.node_warning import BACKUP_LATE_SECONDS
from gitmesh.core.model.paths import contains_any_path
from gitmesh.core.model.record import Record
from gitmesh.core.model.trait import Trait
from gitmesh.text.wording import in_utc, short_time
from gitmesh.trust.documents import NodeState, Report, ReportedPause, Slice, with_purge_command
from gitmesh.trust.moved_away import may_run


def is_postdated(report: Report, now: int) -> bool:
    """Return whether the report is dated in the future, so that its age is unknown."""
    return report.issued > now + CLOCK_SKEW_SECONDS


def read_report(
    report: Report,
    approved: Slice,
    assignments: Collection[str],
    *,
    record: Record,
    now: int,
    notes: Iterable[str] = (),
    is_excused: bool = False,
    was_postdated: bool = False,
) -> NodeStatus:
    """Return a node's status at `now` from its report, its `approved` slice and any extra `notes`.

    If the node `is_excused` from later deployments, it may still report on assignments that those removed.
    A report that `was_postdated` at an earlier reading is older than its date says.
    """
    is_current = report.applied is not None and report.applied.sha256 == approved.declaration_sha256
    vault = record.holders.get("mesh-vault", "")
    states: dict[str, str] = {}
    why: dict[str, list[str]] = {}
    for id_, state, text in states_of(report, assignments, vault, is_current=is_current):
        if id_ in assignments and states.setdefault(id_, state) == state:
            why.setdefault(id_, []).append(text)
    blocked = blocked_remarks(report, assignments, record)
    remarks, notes = group_remarks([*_remarks(report, record), *blocked, *notes], assignments)
    conditions = _trusted_conditions(
        conditions_of(report, vault),
        report.node,
        assignments,
        record,
        is_current=is_current and not is_excused,
    )
    # A renamed machine may report its assignments under its old name.
    unassigned = set(map(module_of, report.runs or ())) - set(map(module_of, assignments))
    node = NodeStatus(
        node=report.node,
        seq=report.deploy_seq,
        age=max(0, now - report.issued),
        assignments={id_: states.get(id_, APPLIED if is_current else BEHIND) for id_ in assignments},
        why=why,
        waits_on={describe_reported_wait(each): each.on for each in report.waiting},
        remarks=remarks,
        notes=notes,
        backups=report.backups or BackupReport(),
        capacity=report.capacity,
        warnings=report.warnings or (),
        images=report.images or (),
        outcomes={id_: each for id_, each in (report.outcomes or {}).items() if node_of(id_) == report.node},
        restarts={id_: each for id_, each in (report.restarts or {}).items() if id_ in assignments},
        serving=report.serving,
        not_installed={id_ for id_ in assignments if may_run(report, id_) is False},
        confirmed=report.confirmed,
        calls={id_: each for id_, each in (report.calls or {}).items() if node_of(id_) == report.node},
        uncertified=report.uncertified or {},
        lists_copies=report.runs is not None,
        transfers={id_: each.phase for id_, each in (report.transfers or {}).items()},
        leaving=tuple(f"{module}@{report.node}" for module in sorted(unassigned)),
        failures=failures_of(report, assignments, vault),
        # A wait becomes overdue by the local clock, but only the report's own time can make it a failure.
        conditions=[_mark_if_overdue(escalate_overdue(each, report.issued), now) for each in conditions],
    )
    if report.has_left:
        message = "has left the mesh: `gitmesh leave` was run on it"
        left = Condition(node.node, Reason.NODE_LEFT, message, Severity.FAILED, report.issued)
        return replace(_with_uniform_state(node, STALE, report.stale or ""), conditions=[left], failures=[])
    if pause := active_pause(report.paused, approved, now):
        ongoing = [pause_condition(node.node, pause), *_moves_blocked_by_pause(report, assignments, record)]
        ongoing += _backup_problems_in_pause(node, now)
        return replace(_with_uniform_state(node, PAUSED), paused=describe_pause(pause), conditions=ongoing)
    if was_postdated or is_postdated(report, now):
        message = (
            f"may be down: its last report was postdated to {in_utc(report.issued)}, "
            "so its clock or the local clock is wrong"
        )
        silent = Condition(node.node, Reason.NODE_SILENT, message, Severity.FAILED)
        return replace(_with_uniform_state(node, STALE, f"its node {message}"), conditions=[silent])
    if now - report.issued > SILENT_AFTER_SECONDS:
        message = f"has not reported since {short_time(report.issued, now)}"
        silent = Condition(node.node, Reason.NODE_SILENT, message, Severity.FAILED, report.issued)
        text = report.stale or f"its node has not reported since {in_utc(report.issued)}"
        return replace(_with_uniform_state(node, STALE, text), conditions=[silent])
    return _with_uniform_state(node, STALE, report.stale) if report.stale else node


def _backup_problems_in_pause(node: NodeStatus, now: int) -> Iterator[Condition]:
    """Yield the reported problems, and the backups that the node has missed while it was off."""
    reported = [each for each in node.conditions if each.reason.has(Trait.BACKUP)]
    yield from reported
    overdue = {each.subject for each in reported if each.reason is Reason.BACKUP_OVERDUE}
    is_off = (node.age or 0) > SILENT_AFTER_SECONDS
    for name, saved in node.backups.sets.items() if is_off else ():
        subject, late = name if name in node.assignments else node.node, saved.due + BACKUP_LATE_SECONDS
        if saved.due and late < now and subject not in overdue:
            overdue.add(subject)
            message = f"has missed the backup of {in_utc(saved.due)}: {node.node} is paused and not reporting"
            yield Condition(subject, Reason.BACKUP_OVERDUE, message, Severity.FAILED, late)


def _moves_blocked_by_pause(
    report: Report, assignments: Collection[str], record: Record
) -> Iterator[Condition]:
    """Yield a failure for each assignment moved to this paused node, which is an unintended outage."""
    for id_ in assignments:
        entry = record.of(id_)
        origins = (*entry.moving.values(), *(each for some in entry.unconfirmed.values() for each in some))
        has_left = entry.ran_as or any(each.node != report.node for each in origins)
        if has_left and may_run(report, id_) is False:
            is_local = report.paused is not None and report.paused.here
            resume = (
                f"on {report.node}: sudo gitmesh node resume"
                if is_local
                else f"gitmesh node resume {report.node}"
            )
            message = f"cannot start because it was moved to a paused node; revert the move, or run {resume}"
            yield Condition(id_, Reason.AWAITS_PULL, message, Severity.FAILED)


def _with_uniform_state(node: NodeStatus, state: str, *why: str) -> NodeStatus:
    """Return `node` with every assignment in `state`, regardless of its report."""
    ids = node.assignments
    return replace(node, assignments=dict.fromkeys(ids, state), why={id_: list(why) for id_ in ids})


def _mark_if_overdue(condition: Condition, now: int) -> Condition:
    """Return a wait marked overdue if it is so at `now`. Never escalate it to a failure."""
    later = escalate_overdue(condition, now)
    return later if later.severity is Severity.OVERDUE else condition


def pause_condition(node: str, pause: ReportedPause) -> Condition:
    """Return the condition for a paused node, which replaces its earlier conditions."""
    return Condition(node, Reason.NODE_PAUSED, f"is {describe_pause(pause)}", Severity.PAUSED)


def _trusted_conditions(
    conditions: Iterable[Condition],
    node: str,
    assignments: Collection[str],
    record: Record,
    *,
    is_current: bool,
) -> Iterator[Condition]:
    """Yield the conditions that a node may report: about itself, its assignments and their consumers.

    Other failures are attributed to the node if it runs the approved declaration (`is_current`).
    """
    for each in conditions:
        providers = record.of(each.subject).providers.values()
        # A database's node does its part of a restore, such as a replay, which the consumer only waits for.
        is_of_provider = each.reason in (Reason.PROVIDER_REFUSED, Reason.TRANSFER_FAILED)
        serves = is_of_provider and any(one in assignments for one in providers)
        if each.subject in assignments or each.subject == node or serves:
            yield each
        elif each.severity is Severity.FAILED and is_current:
            # A node cannot blame others, so attribute this failure, such as a failed removal, to the node.
            # Ignore it if the node is behind, because it may concern an assignment that the deployment
            # removed.
            message = f"reports that {each.subject} {each.message}"
            yield Condition(node, Reason.PULL_FAILED, message, each.severity, each.since)


def with_neighbour_reports(nodes: Sequence[NodeStatus], now: int) -> list[NodeStatus]:
    """Return `nodes`, marking as stale those that have not reported since becoming unreachable."""
    silent = dict(silent_nodes(nodes, now))
    return [
        node
        if (condition := silent.get(node.node)) is None
        else replace(
            _with_uniform_state(node, STALE, f"its node {condition.message}"), conditions=[condition]
        )
        for node in nodes
    ]


def active_pause(reported: ReportedPause | None, approved: Slice, now: int) -> ReportedPause | None:
    """Return the unexpired pause that the node reported, or else an approved pause, or None."""
    approved_pause = approved.pause if approved.state is NodeState.PAUSED else None
    return next((each for each in (reported, approved_pause) if each is not None and each.until > now), None)


def describe_pause(pause: ReportedPause) -> str:
    """Return a phrase with a pause's origin, end and reason."""
    where = " on the machine" if pause.here else ""
    return f"paused{where} until {in_utc(pause.until)}" + (f": {pause.reason}" if pause.reason else "")


def with_provider_reports(nodes: Sequence[NodeStatus]) -> list[NodeStatus]:
    """Return `nodes` with each provider's failure moved to the affected consumer, on any node.

    Only the named provider's node can report a failure for another node's assignment.
    """
    found = {node.node: node for node in nodes}
    for node in nodes:
        for failure in (each for each in node.failures if each.of_provider):
            id_ = assignment_of(failure.subject)
            summary = found.get(node_of(id_))
            if summary is not None and summary.assignments.get(id_) in (APPLIED, STARTING, WAITING, FAILED):
                before = summary.why.get(id_, ()) if summary.assignments[id_] == FAILED else ()
                found[summary.node] = replace(
                    summary,
                    assignments={**summary.assignments, id_: FAILED},
                    why={**summary.why, id_: [*before, failure.message]},
                )
                reporter = found[node.node]
                found[node.node] = replace(reporter, failures=[e for e in reporter.failures if e != failure])
    return list(found.values())


def _remarks(report: Report, record: Record) -> Iterator[str]:
    """Yield a node's remarks, each prefixed with its assignment if it has one."""
    yield from map(with_purge_command, remarks_of(report))
    yield from _orphan_remarks(report, record)


def _orphan_remarks(report: Report, record: Record) -> Iterator[str]:
    """Yield a remark for each directory or resource on the node that no assignment owns."""
    orphans = {id_: each for id_, each in record.orphans.items() if each.node == report.node}
    if not orphans and not report.orphans:
        return  # the rest reads the whole record
    writes = {
        entry.as_: old
        for entry in record.assignments.values()
        for old in entry.ran_as
        if node_of(old) == report.node and may_run(report, old) is not False
    }
    lacking = {each.subject for each in report.conditions or () if each.reason is Reason.DATA_MISSING}
    yield from [
        f"still in use: {describe_orphan(each)}, until {writes[each.as_]} has stopped"
        if each.kind == "directory" and each.as_ in writes
        else f"kept: {id_}, {describe_orphan(each)}, {warning}"
        if (warning := purge_warning(record, each))
        else f"kept: {id_}, {describe_orphan(each)}, may be the only copy: {now_at} is missing its data"
        if (now_at := moved_to(record, each)) in lacking
        else f"orphaned: {id_}, {describe_orphan(each)}, was {each.assignment}'s {each.requirement}"
        for id_, each in orphans.items()
    ]
    listed = {each.where for each in orphans.values()}
    kept = (each for id_, each in record.assignments.items() if report.node in (node_of(id_), *each.replicas))
    in_use = [where for each in kept for where in each.places.values()]
    origins = (origin for each in record.assignments.values() for origin in each.moving.values())
    in_use += [each.location for each in origins if each.node == report.node]
    yield from [
        f"kept, but not used by any assignment: {each}"
        for each in report.orphans
        if each not in listed and not contains_any_path(each, in_use)
    ]
