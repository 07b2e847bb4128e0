"""Convert a pull's findings to the format 1 lists `waiting`, `failed` and `stands`. This module is pure.

Status reads assignments' states from them. They also determine `gitmesh pull --format json`, the exit
code and `Report.works`. `assess.from_format1` parses them. See
docs/development/decisions/0030-report-and-alert-by-cause.md.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.declaration import AssignmentSpec, Declaration
from gitmesh.core.model.frozen_text import parse_pause
from gitmesh.core.model.ids import assignment_of
from gitmesh.core.model.trait import Trait
from gitmesh.host.apply.summary import ApplySummary
from gitmesh.host.pull.reporting.conditions import PullFinding
from gitmesh.trust.documents import ApplyFailure, AssignmentNote, ReportedWait, Rollout, RunState

_WAIT_TEXTS = {
    Reason.AWAITS_BACKUP: ("a backup", "its upgrade"),
    Reason.AWAITS_IMAGE: ("its registry", "its image"),
    Reason.UPDATING: ("its containers", "its update"),
    Reason.AWAITS_JOB: ("a job", "its start"),
}
"""The `on` and `requirement` texts of the wait for each reason."""
_LISTED_ELSEWHERE = (Reason.VAULT_FAILED, Reason.PULL_FAILED)
"""Reasons whose errors are listed under a different subject than their condition."""
_DRIFT_REPORT_SECONDS = 86400
"""How long drift is reported. It is repaired immediately, but operators look later."""


def waiting_entries(
    found: Sequence[PullFinding],
    conditions: Iterable[Condition],
    declaration: Declaration | None,
    before: Iterable[ReportedWait],
    now: int,
) -> Iterator[ReportedWait]:
    """Yield the `waiting` entries, taking start times from `conditions` and the last report (`before`)."""
    since = {(each.assignment, each.on, each.requirement): each.since for each in before}
    for key in ((wait.assignment, wait.on, wait.requirement) for each in found if (wait := each.wait)):
        yield ReportedWait(*key, since=min(since.get(key) or now, now))
    details = {each.condition.message: each.detail for each in found if each.detail}
    for each in conditions:
        if each.reason in _WAIT_TEXTS:
            yield ReportedWait(each.subject, *_WAIT_TEXTS[each.reason], each.since)
        elif each.reason is Reason.AWAITS_TAKE_OVER:
            # Status shows the `on` field of a wait, so the fix command must be in that field.
            on = f"a person ({details.get(each.message) or each.message})"
            yield ReportedWait(each.subject, on, "its start", each.since)
        # An edge that cannot reach one site still works.
        elif (
            each.reason.has(Trait.UNREACHABLE)
            and declaration
            and each.on in declaration.assignments[each.subject].needs
        ):
            yield ReportedWait(each.subject, each.on, "a connection", each.since)


def failed_entries(found: Iterable[PullFinding], conditions: Iterable[Condition]) -> list[ApplyFailure]:
    """Return the `failed` entries: step errors, then failed conditions of subjects without an error."""
    errors = [each.error for each in found if each.error]
    listed = {assignment_of(each.subject) for each in errors}
    return errors + [
        ApplyFailure(each.subject, each.message)
        for each in conditions
        if each.severity is Severity.FAILED
        and each.subject not in listed
        and not each.reason.has(Trait.UNREACHABLE | Trait.BACKGROUND | Trait.BACKUP)
        and each.reason not in (Reason.ASSIGNMENT_PAUSED, Reason.TUNNEL_SILENT, *_LISTED_ELSEWHERE)
    ]


def remarks(conditions: Iterable[Condition]) -> list[str]:
    """Return assignment pauses as remarks, because format 1 has no list for them."""
    paused = (each for each in conditions if each.reason is Reason.ASSIGNMENT_PAUSED)
    return [f"{each.subject}: {parse_pause(each.message)}" for each in paused]


def assignment_notes(
    summary: ApplySummary,
    declaration: Declaration,
    rollout: Rollout | None,
    before: Sequence[AssignmentNote],
    now: int,
) -> Iterator[AssignmentNote]:
    """Yield the `stands` entries for rolled back, starting, stopped, drifted and held assignments.

    They come from `summary`, because no condition covers drift or rollouts. `before` is the last reported
    list.
    """
    for each in summary.failing:
        if each.rolled_back:
            yield AssignmentNote(each.assignment, RunState.ROLLED_BACK, each.since, each.why)
    for id_, since in summary.starting.items():
        if id_ not in summary.looping:  # each of its starts would cause a push
            yield AssignmentNote(id_, RunState.STARTING, since)
    yield from (AssignmentNote(id_, RunState.STOPPED) for id_ in sorted(summary.stopped))
    drifted = {
        each.assignment: each
        for each in before
        if each.way is RunState.DRIFTED and 0 <= now - (each.since or 0) < _DRIFT_REPORT_SECONDS
    } | {
        each.assignment: AssignmentNote(each.assignment, RunState.DRIFTED, now, ", ".join(each.drifted))
        for each in summary.outcomes
        if each.drifted
    }
    yield from (drifted[id_] for id_ in sorted(drifted))
    for id_ in summary.held:
        spec = declaration.assignments[id_]
        if spec.awaits_lead or (rollout is not None and id_ not in summary.releases):
            yield AssignmentNote(id_, RunState.HELD, why=_describe_hold(spec))


def _describe_hold(spec: AssignmentSpec) -> str:
    if spec.awaits_lead:
        return "until the former lead confirms that it runs no jobs, or its node is revoked"
    if spec.lead:
        return f"until the change is healthy on its lead {spec.lead}"
    return "until the change is healthy in the earlier rollout stages"
