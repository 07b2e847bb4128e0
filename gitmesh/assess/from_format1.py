"""Translates the format 1 report lists `waiting`, `failed`, `stands` and `drift` for status. Pure.

An assignment's state is always read from the lists, which `host.pull.reporting.to_format1` derives. Earlier
releases sent no conditions if the mesh named no release, or if a pull applied nothing.

See docs/development/decisions/0030-report-and-alert-by-cause.md.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from msgspec.structs import replace

from gitmesh.assess.reported_facts import with_certificate_owners, with_facts
from gitmesh.assess.status import FAILED, HELD, PAUSED, ROLLED_BACK, STARTING, STOPPED, WAITING, NodeFailure
from gitmesh.core.model.condition import Condition, Reason, pull_failure, waiting_condition
from gitmesh.core.model.ids import assignment_of
from gitmesh.text.wording import in_utc
from gitmesh.trust.documents import ApplyFailure, AssignmentNote, Report, ReportedWait, RunState

_STATE_NAMES = {RunState.STARTING: STARTING, RunState.HELD: HELD, RunState.STOPPED: STOPPED}


def conditions_of(report: Report, vault: str) -> Iterator[Condition]:
    """Yield the conditions in a report of any release. `vault` is the vault's assignment."""
    for one in _conditions_from_lists(report, vault) if report.conditions is None else report.conditions:
        yield from with_certificate_owners(with_facts(one), report)
    for each in _notes_in_state(report, RunState.HELD):
        yield Condition(each.assignment, Reason.AWAITS_ROLLOUT, f"is held {each.why}")


def _conditions_from_lists(report: Report, vault: str) -> Iterator[Condition]:
    """Yield conditions derived from format 1 lists, which carry no specific failure reasons."""
    rolled_back = {each.assignment for each in _notes_in_state(report, RunState.ROLLED_BACK)}
    for failed in report.failed:
        subject, _, requirement = failed.subject.partition(".")
        if subject == "vault" and vault.endswith(f"@{report.node}"):
            yield Condition(vault, Reason.VAULT_FAILED, f"cannot generate or seal secrets: {failed.message}")
        elif "@" not in subject:
            yield pull_failure(report.node, subject, detail=failed.message)
        elif requirement:
            yield Condition(
                subject, Reason.PROVIDER_REFUSED, f"has a problem with {requirement}: {failed.message}"
            )
        else:
            reason = Reason.ROLLED_BACK if subject in rolled_back else Reason.APPLY_FAILED
            yield Condition(subject, reason, f"has failed: {failed.message}")
    for wait in report.waiting:
        one = waiting_condition(wait.assignment, wait.on, wait.requirement)
        if "@" not in wait.on and one.reason is Reason.AWAITS_PROVIDER:
            one = Condition(wait.assignment, Reason.AWAITS_BACKEND, f"is waiting on {wait.on}")
        yield replace(one, since=wait.since or 0)
    for each in _notes_in_state(report, RunState.STARTING):
        yield Condition(each.assignment, Reason.STARTING, "is starting", since=each.since or 0)


def states_of(
    report: Report, assignments: Collection[str], vault: str, *, is_current: bool
) -> Iterator[tuple[str, str, str]]:
    """Yield (assignment, state, explanation), most significant state first.

    `is_current` is whether the node runs the approved declaration.
    """
    yield from ((id_, PAUSED, why) for id_, why in _paused_assignments(report))
    rolled_back = {each.assignment for each in _notes_in_state(report, RunState.ROLLED_BACK)}
    for failed in report.failed:
        id_ = _failed_assignment(failed, assignments, vault)
        yield id_, ROLLED_BACK if id_ in rolled_back else FAILED, failed.message
    for wait in report.waiting:
        yield wait.assignment, WAITING, describe_reported_wait(wait)
    for each in _notes_in_state(report, *_STATE_NAMES) if is_current else ():
        since = "" if each.since is None else f"since {in_utc(each.since)}"
        yield each.assignment, _STATE_NAMES[each.way], each.why or since


def describe_reported_wait(wait: ReportedWait) -> str:
    """Describe a wait, including its start time if the node reported one."""
    since = "" if wait.since is None else f" since {in_utc(wait.since)}"
    return describe_wait(wait.assignment, wait.on, wait.requirement) + since


def describe_wait(assignment: str, on: str, requirement: str) -> str:
    """Return a phrase such as `on postgres@sparta for database`."""
    return f"on {on} for {requirement.removeprefix(f'{assignment}.')}"


def failures_of(report: Report, assignments: Collection[str], vault: str) -> list[NodeFailure]:
    """Return the failures outside the node's `assignments`, flagging those that its providers raised."""
    return [
        NodeFailure(each.subject, each.message, each.provider in assignments)
        for each in dict.fromkeys(report.failed)
        if _failed_assignment(each, assignments, vault) not in assignments
    ]


def remarks_of(report: Report) -> Iterator[str]:
    """Yield the node's remarks, except those that repeat a pause, and then its repaired drift."""
    pauses = {f"{id_}: {why}" for id_, why in _paused_assignments(report)}
    yield from (each for each in report.remarks or () if each not in pauses)
    drifted = _notes_in_state(report, RunState.DRIFTED)
    for each in drifted:
        when = "" if each.since is None else f" at {in_utc(each.since)}"
        yield f"{each.assignment}: drift repaired{when}: {each.why}"
    reasons = " ".join(each.why or "" for each in drifted)
    yield from (f"drift repaired: {each}" for each in report.drift if each not in reasons)


def _failed_assignment(failed: ApplyFailure, assignments: Collection[str], vault: str) -> str:
    """Return the assignment that a failure belongs to, mapping the subject "vault" to `vault`."""
    return vault if failed.subject == "vault" and vault in assignments else assignment_of(failed.subject)


def _paused_assignments(report: Report) -> Iterator[tuple[str, str]]:
    """Return (assignment, explanation) for each paused assignment."""
    paused = (each for each in report.conditions or () if each.reason is Reason.ASSIGNMENT_PAUSED)
    return ((each.subject, with_facts(each).facts.detail) for each in paused)


def _notes_in_state(report: Report, *states: RunState) -> Sequence[AssignmentNote]:
    return [each for each in report.stands or () if each.way in states]
