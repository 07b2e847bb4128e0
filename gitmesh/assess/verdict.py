"""Judge a change by comparing its expectation with the evidence. Pure.

A change is done once every confirmation is present. Each missing one is a gap, and the problems that count
then decide whether waiting can help.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from enum import StrEnum

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.assess.causes import Cause, subject_node
from gitmesh.assess.expectation import Evidence, Expectation, SiteAnswer
from gitmesh.assess.gaps import Gap, GapKind, commit_gaps, held_lead_gaps, report_gaps, site_gaps
from gitmesh.assess.overview import Overview
from gitmesh.assess.relevance import Selection, essential_conditions, select
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.condition import MAIN, Condition, Reason, Severity
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.trait import Trait

FINAL_GAPS = (GapKind.RESTORE_ABORTED, GapKind.BACKUP_FAILED)
"""The failures that no later report withdraws."""
_SUPERSEDING_GAPS = (GapKind.REPLACED, GapKind.RESTORE_CANCELLED)
_CONCLUSIVE = (SiteAnswer.VERIFIED, SiteAnswer.ERROR)
"""After any other answer, only the node's own request shows whether the site works."""


class ChangeState(StrEnum):
    DONE = "done"
    WAITING = "waiting"
    FAILED = "failed"
    SUPERSEDED = "superseded"


class Outcome(StrEnum):
    """The `result` of a wait that ends with a verdict (schemas/synced.json)."""

    HEALTHY = "healthy"
    PAUSED = "paused"
    FAILED = "failed"
    REFUSED = "refused"
    AWAITS_APPROVAL = "awaits-approval"
    INCOMPLETE = "incomplete"
    TIMED_OUT = "timed-out"


class SharedFailure(Struct, frozen=True):
    """The other `changes` of a deployment that may have caused its failure, each described by its commit."""

    changes: Mapping[str, str]
    commands: Sequence[str]
    """The rollbacks to the previous deployment, for the services whose problems suggest none."""


class ChangeVerdict(Struct, frozen=True):
    """The `state` of a change, with its reasons: the `gaps`, and the problems in `selection`.

    `is_blocked` means that the rest needs a person, or a node that is paused, unreachable or too old.
    """

    state: ChangeState
    gaps: Sequence[Gap]
    selection: Selection
    expected: Expectation
    evidence: Evidence
    is_blocked: bool = False
    shared_failure: SharedFailure | None = None

    @property
    def status(self) -> MeshStatus:
        return self.evidence.status

    @property
    def is_done(self) -> bool:
        return self.state is ChangeState.DONE

    @property
    def is_deployed(self) -> bool:
        return all(each.subject != MAIN for each in self.status.conditions)

    @property
    def outcome(self) -> Outcome:
        if self.is_done:
            return Outcome.PAUSED if self.is_blocked else Outcome.HEALTHY
        if self.state is not ChangeState.WAITING:
            return Outcome.REFUSED if self.gaps_of(GapKind.REFUSED) else Outcome.FAILED
        if self.is_blocked:
            return Outcome.AWAITS_APPROVAL if self.gaps_of(GapKind.UNAPPROVED) else Outcome.INCOMPLETE
        return Outcome.TIMED_OUT

    @property
    def unverified(self) -> dict[str, str]:
        """Return why a site is known neither to work nor to fail, for each such site by assignment."""
        probes = self.evidence.probes.items()
        return {id_: each.detail for id_, each in probes if each.answer not in _CONCLUSIVE}

    @property
    def overview(self) -> Overview:
        """Return the status of the expected names, with their tolerated failures and the probes' results."""
        overview = Overview.of(self.status)
        causes = overview.causes
        if self.expected.names:
            overview = overview.about(self.expected.names)
            causes = [*self.selection.causes, *self.selection.earlier]
        return replace(overview, causes=[*self._site_failures(causes), *causes])

    def _site_failures(self, causes: Sequence[Cause]) -> list[Cause]:
        """Return a cause for each site with an error that no failure among `causes` explains."""
        failures = (each for each in causes if each.condition.severity.needs_attention)
        explained = {subject for each in failures for subject in each.concerns}
        broken = (each.subject for each in self.gaps_of(GapKind.SITE_ERROR))
        return [Cause(self._site_failure(each)) for each in broken if each not in explained]

    def _site_failure(self, id_: str) -> Condition:
        """Return the failure that the observer has seen, with the output that its node has reported."""
        failure = Condition(id_, Reason.SITE_FAILING, "is not serving its site", Severity.FAILED)
        reported = (each for node in self.status.nodes for each in node.conditions if each.key == failure.key)
        return failure.quoting(next(reported, failure))

    def gaps_of(self, *kinds: GapKind) -> list[Gap]:
        return [each for each in self.gaps if each.kind in kinds]


def judge(expected: Expectation, evidence: Evidence) -> ChangeVerdict:
    """Return whether the expected change is done, waiting, failed or superseded, and why."""
    evidence = _without_later_commits(expected, evidence)
    selection = select(expected, evidence.status, evidence.began)
    # Until a stage is complete, the evidence for the next one may describe the previous version.
    if not (gaps := commit_gaps(expected, evidence)):
        gaps = list(report_gaps(expected, evidence, selection))
        others = [each for each in selection.causes if not _is_doubted(each.condition, expected.sites)]
        if not (gaps and any(report_gaps(expected, evidence, replace(selection, causes=others)))):
            gaps += site_gaps(expected, evidence)
    if edges := [each.subject for each in gaps if each.kind is GapKind.EDGE_DOWN]:
        of_edges = select(Expectation(names=edges, concerning=edges), evidence.status).causes
        selection = replace(selection, causes=list(dict.fromkeys((*selection.causes, *of_edges))))
    gaps += held_lead_gaps(gaps, evidence)
    return _decide(ChangeVerdict(ChangeState.WAITING, gaps, selection, expected, evidence))


def _is_doubted(condition: Condition, sites: Collection[str]) -> bool:
    """Return whether an edge cannot reach one of `sites`. A request is minutes faster than a new report."""
    is_waiting = condition.severity is Severity.WAITING
    return is_waiting and condition.reason is Reason.PORT_UNREACHABLE and condition.subject in sites


def _without_later_commits(expected: Expectation, evidence: Evidence) -> Evidence:
    """Once the expected commit is deployed, drop main's conditions, which then concern other commits."""
    status = evidence.status
    if not (expected.commit and (expected.commit == status.commit or evidence.is_descendant)):
        return evidence
    conditions = [each for each in status.conditions if each.subject != MAIN]
    is_refused = evidence.is_main_refused or any(e.reason is Reason.MAIN_REFUSED for e in status.conditions)
    return replace(evidence, status=replace(status, conditions=conditions), is_main_refused=is_refused)


def _decide(waiting: ChangeVerdict) -> ChangeVerdict:
    """Return the verdict with the state that its reasons imply."""
    if not waiting.gaps:
        return replace(waiting, state=ChangeState.DONE)
    if waiting.gaps_of(*_SUPERSEDING_GAPS):
        return replace(waiting, state=ChangeState.SUPERSEDED)
    if waiting.gaps_of(GapKind.UNAPPROVED):
        return replace(waiting, is_blocked=True)
    if waiting.gaps_of(GapKind.REFUSED, *FINAL_GAPS) or _has_deploy_failed(waiting):
        return replace(waiting, state=ChangeState.FAILED)
    if _is_in_progress(waiting):
        return waiting
    problems = essential_conditions(waiting.selection, waiting.status)
    if waiting.gaps_of(GapKind.SITE_ERROR) or any(_is_failure(each, waiting) for each in problems):
        return replace(waiting, state=ChangeState.FAILED)
    if not (waiting.gaps_of(GapKind.UNCONFIRMED) or _is_blocked(waiting)):
        return waiting
    return replace(
        waiting, state=ChangeState.DONE if _has_paused(waiting) else waiting.state, is_blocked=True
    )


def _has_deploy_failed(verdict: ChangeVerdict) -> bool:
    """Return whether the controller's failed job has run again without deploying main."""
    if verdict.evidence.awaited or node_of(verdict.status.controller) in verdict.evidence.unreachable:
        return False
    causes = verdict.selection.causes
    return any(each.condition.reason is Reason.JOB_FAILED and MAIN in each.concerns for each in causes)


def _is_in_progress(verdict: ChangeVerdict) -> bool:
    """Return whether a node or a probe can still change the verdict."""
    broken = [each.subject for each in verdict.gaps_of(GapKind.SITE_ERROR)]
    conditions = [each for each in verdict.selection.conditions if not _is_doubted(each, broken)]
    # A revoked credential counts as failed from the start, but its rotation is about to end that.
    rotating = {each.subject for each in conditions if each.reason is Reason.ROTATING}
    exposed = [each for each in conditions if each.reason is Reason.CREDENTIAL_EXPOSED]
    conditions = [each for each in conditions if not (each in exposed and each.subject in rotating)]
    # A service's node goes on waiting while its database's node fails at the restore.
    failures = (each for each in conditions if each.severity is Severity.FAILED)
    stuck = {
        (each.subject, Reason.TRANSFERRING) for each in failures if each.reason is Reason.TRANSFER_FAILED
    }
    conditions = [each for each in conditions if (each.subject, each.reason) not in stuck]
    skipped = () if verdict.expected.awaits_timers else _given_up(verdict)
    waits = [
        each
        for each in conditions
        if each.severity is Severity.WAITING and each.reason is not Reason.AWAITS_TAKE_OVER
        if subject_node(each.subject) not in skipped
    ]
    if waits != conditions:
        # Held services and rotations may never get past a node that is failed, paused or unreachable.
        # A module's rollout is still awaited, because it reports when such a node stops it.
        held = {each.key for each in waits if each.reason is Reason.AWAITS_ROLLOUT and "@" in each.subject}
        waits = [each for each in waits if each.reason is not Reason.ROTATING and each.key not in held]
    return bool(waits or verdict.evidence.awaited or verdict.gaps_of(GapKind.SITE_UNPROBED))


def _given_up(verdict: ChangeVerdict) -> set[str]:
    """Return the unreachable nodes whose timers are not awaited."""
    nodes = verdict.status.nodes if verdict.expected.awaits_reporting_nodes else ()
    reporting = {each.node for each in nodes if each.age is not None and not (each.silent or each.paused)}
    return verdict.evidence.unreachable.keys() - reporting


def _is_failure(condition: Condition, verdict: ChangeVerdict) -> bool:
    if not verdict.expected.awaits_timers:
        return condition.severity.needs_attention
    if condition.severity is Severity.OVERDUE:
        return condition.reason.has(Trait.NOT_PULLED) and condition.subject in verdict.evidence.unreachable
    return condition.severity is not Severity.WAITING


def _is_blocked(verdict: ChangeVerdict) -> bool:
    """Return whether only pauses, takeovers and unreachable nodes are left, given that nothing else waits."""
    if verdict.expected.awaits_timers:
        return False
    nodes = {subject_node(each.subject) for each in verdict.gaps}
    return bool(verdict.selection.causes) or nodes.issubset(_given_up(verdict))


def _has_paused(verdict: ChangeVerdict) -> bool:
    """Return whether the expected node is paused. Status shows a pause before the node has received it."""
    name = verdict.expected.paused
    is_paused = any(each.node == name and each.paused for each in verdict.status.nodes)
    return is_paused and name not in verdict.evidence.unreachable
