"""The lists of format 1, `waiting`, `failed` and `stands`, made of what a pull found. Pure.

Release 0.1.0 reads nothing else, `gitmesh pull --format json` shows them, and the exit code and
`Report.works` go by them. `report.from_format1` reads them.
See docs/development/decisions/0030-status-by-cause.md.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from gitmesh.core.model.condition import UNDER_WAY, Condition, Reason, Severity
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.frozen_text import parse_pause
from gitmesh.core.model.ids import assignment_of
from gitmesh.host.apply.rollback import ApplySummary
from gitmesh.host.pull.conditions import PullFinding
from gitmesh.trust.documents import ApplyFailure, AssignmentNote, ReportedWait, Rollout, RunState

_UNREACHED = (Reason.NODE_UNREACHABLE, Reason.PORT_UNREACHABLE)
_UNDER_WAY = {Reason.AWAITS_IMAGE: ("its registry", "its image"), Reason.AWAITS_JOB: ("a job", "its start")}
"""On whom each waits, and for what."""
_NO_FAILURE = (*_UNREACHED, *UNDER_WAY, Reason.ASSIGNMENT_PAUSED, Reason.TUNNEL_SILENT)
_OF_ERRORS = (Reason.VAULT_FAILED, Reason.PULL_FAILED)
"""Their errors are listed under another subject than their own."""
_DRIFT_SHOWN = 86400
"""For so many seconds a drift is told: it is repaired at once, and people look later."""


def waiting(
    found: Sequence[PullFinding],
    conditions: Iterable[Condition],
    declaration: Declaration | None,
    before: Iterable[ReportedWait],
    now: int,
) -> Iterator[ReportedWait]:
    """`conditions` are those of `found` with their times, and `before` is what was reported last."""
    since = {(each.assignment, each.on, each.requirement): each.since for each in before}
    for key in ((wait.assignment, wait.on, wait.requirement) for each in found if (wait := each.wait)):
        yield ReportedWait(*key, since=min(since.get(key) or now, now))
    details = {each.condition.message: each.detail for each in found if each.detail}
    for each in conditions:
        if each.reason in _UNDER_WAY:
            yield ReportedWait(each.subject, *_UNDER_WAY[each.reason], each.since)
        elif each.reason is Reason.AWAITS_TAKE_OVER:
            # Of a wait in this list, status shows on whom it is, so that the command has to stand there.
            on = f"a person ({details.get(each.message) or each.message})"
            yield ReportedWait(each.subject, on, "its start", each.since)
        # An edge that can't reach one site works all the same.
        elif (
            each.reason in _UNREACHED
            and declaration
            and each.on in declaration.assignments[each.subject].needs
        ):
            yield ReportedWait(each.subject, each.on, "a connection", each.since)


def failed(found: Iterable[PullFinding], conditions: Iterable[Condition]) -> list[ApplyFailure]:
    """The errors of steps, and of whatever has none the `conditions` that have failed by lasting."""
    errors = [each.error for each in found if each.error]
    listed = {assignment_of(each.subject) for each in errors}
    return errors + [
        ApplyFailure(each.subject, each.message)
        for each in conditions
        if each.severity is Severity.FAILED
        and each.subject not in listed
        and each.reason not in (*_NO_FAILURE, *_OF_ERRORS)
    ]


def remarks(conditions: Iterable[Condition]) -> list[str]:
    """The pauses of assignments, for which format 1 has no list."""
    paused = (each for each in conditions if each.reason is Reason.ASSIGNMENT_PAUSED)
    return [f"{each.subject}: {parse_pause(each.message)}" for each in paused]


def stands(
    summary: ApplySummary, rollout: Rollout | None, before: Sequence[AssignmentNote], now: int
) -> Iterator[AssignmentNote]:
    """Every assignment that does not simply run as declared; `before` is what was reported last. No condition
    of a node tells of a drift or a rollout, so this goes by the `summary`."""
    for each in summary.failing:
        if each.put_back:
            yield AssignmentNote(each.assignment, RunState.ROLLED_BACK, each.since, each.why)
    yield from (AssignmentNote(id_, RunState.STARTING, since) for id_, since in summary.starting.items())
    drifted = {
        each.assignment: each
        for each in before
        if each.way is RunState.DRIFTED and 0 <= now - (each.since or 0) < _DRIFT_SHOWN
    } | {
        each.assignment: AssignmentNote(each.assignment, RunState.DRIFTED, now, ", ".join(each.drifted))
        for each in summary.outcomes
        if each.drifted
    }
    yield from (drifted[id_] for id_ in sorted(drifted))
    if rollout is not None:
        why = f"until it is healthy on {', '.join(rollout.first)}"
        yield from (AssignmentNote(id_, RunState.HELD, why=why) for id_ in summary.held)
