"""Wait for the outcome of a deployment. Commands differ only in their `Goal`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from enum import StrEnum
from functools import cache
from pathlib import Path
from time import monotonic

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.remote.access import ssh_prefix_lookup
from gitmesh.app.waiting.sync_rounds import Goal, Round, is_deployed, sync_rounds
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.assess.causes import fold_causes, subject_node
from gitmesh.assess.overview import Overview, describe_cause
from gitmesh.assess.serving import serving_lines
from gitmesh.core.model.condition import MAIN, Condition, Reason, Severity
from gitmesh.core.model.ids import node_of
from gitmesh.report.screen import PIPE, Screen
from gitmesh.report.status.mesh import render
from gitmesh.text.safe import safe

_NOT_PULLED = (Reason.AWAITS_PULL, Reason.NODE_UNREPORTED)


class Outcome(StrEnum):
    """How a wait ended (schemas/synced.json)."""

    HEALTHY = "healthy"
    PAUSED = "paused"
    FAILED = "failed"
    REFUSED = "refused"
    AWAITS_APPROVAL = "awaits-approval"
    INCOMPLETE = "incomplete"
    TIMED_OUT = "timed-out"


class WaitResult(Struct, frozen=True):
    """The outcome of waiting for `names`, with the `last` round and what the goal still lacked."""

    outcome: Outcome
    last: Round
    names: Sequence[str] = ()
    remaining: Sequence[str] = ()

    @property
    def overview(self) -> Overview:
        whole = Overview.of(self.last.status)
        if not self.names:
            return whole
        return replace(whole.about(self.names), causes=[*self.last.causes, *self.last.earlier])

    @property
    def caveats(self) -> list[str]:
        """Return lines for the unreachable nodes, and the services that run another version."""
        return [
            *(f"unreachable: {node}: {error}" for node, error in sorted(self.last.unreachable.items())),
            *serving_lines(self.overview.status),
        ]

    def describe(self, repo: Path | None, screen: Screen = PIPE) -> str:
        """Return the final status, what remains, and the caveats."""
        status = render(self.overview, ssh_prefix_lookup(repo), screen=screen)
        return "\n".join([status, *map(safe, (*self.remaining, *self.caveats))])


def await_deployment(
    checkout: Checkout, goal: Goal, minutes: int, on_waiting: Callable[[str], None]
) -> WaitResult:
    """Drive main's deployment until `goal` is met, waiting cannot help, or `minutes` have passed.

    `on_waiting` receives each reason for waiting once. Raises the errors of `collect_status` and the goal.
    """
    report = cache(on_waiting)
    failing_since: float | None = None
    with closing(sync_rounds(checkout, goal, minutes, report)) as rounds:
        for round_ in rounds:
            remaining = goal.remaining(round_) if goal.remaining and is_deployed(round_.status) else []
            outcome = outcome_of(round_, remaining if goal.remaining else None)
            if goal.judges_change and not (minutes or goal.remaining or round_.causes or round_.leaving):
                outcome = Outcome.HEALTHY  # there is no time for the pulls that would confirm it
            if outcome is Outcome.AWAITS_APPROVAL and goal.outlasts_approval:
                outcome = None
            if outcome in (Outcome.FAILED, Outcome.REFUSED):
                failing_since = failing_since or monotonic()
                if monotonic() - failing_since < goal.patience:
                    outcome = None
            else:
                failing_since = None
            if outcome:
                break
            for line in (*_progress(round_), *remaining):
                report(line)
    return WaitResult(outcome or Outcome.TIMED_OUT, round_, list(goal.names), remaining)


def outcome_of(round_: Round, remaining: Sequence[str] | None = None) -> Outcome | None:
    """Return the outcome, or None while a node can still make progress.

    `remaining` is the result of the command's own condition, if it has one. Such a command must also work
    without SSH, so it waits for an unreachable node's timer until that pull is overdue.
    """
    if round_.main_is(Reason.MAIN_REFUSED):
        return Outcome.REFUSED
    if round_.main_is(Reason.AWAITS_APPROVAL):
        return Outcome.AWAITS_APPROVAL
    if remaining == [] and is_deployed(round_.status):
        return Outcome.HEALTHY
    if _has_deploy_failed(round_):
        return Outcome.FAILED

    conditions = round_.conditions
    skipped = round_.unreachable if remaining is None else {}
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
    if waits or round_.awaited:
        return None

    problems = [each for each in conditions if not round_.only_lacks_replica(each)]
    if remaining is not None:
        return Outcome.FAILED if any(_needs_operator(each, round_) for each in problems) else None
    if any(each.severity.needs_attention for each in problems):
        return Outcome.FAILED
    if not conditions and any(node_of(each) not in skipped for each in round_.leaving):
        return None
    return Outcome.INCOMPLETE if conditions or round_.leaving else Outcome.HEALTHY


def _has_deploy_failed(round_: Round) -> bool:
    """Return whether the controller's failed job has run again without deploying main."""
    if round_.awaited or node_of(round_.status.controller) in round_.unreachable:
        return False
    return any(each.condition.reason is Reason.JOB_FAILED and MAIN in each.concerns for each in round_.causes)


def _needs_operator(condition: Condition, round_: Round) -> bool:
    if condition.severity is Severity.OVERDUE:
        return condition.reason in _NOT_PULLED and condition.subject in round_.unreachable
    return condition.severity is not Severity.WAITING


def _progress(round_: Round) -> Iterator[str]:
    if round_.main_is(Reason.AWAITS_DEPLOY) and not round_.status.controller:
        yield "no node runs the controller, so CI or a git hook must deploy main"
    for cause in fold_causes(round_.causes):
        condition = cause.condition
        if condition.severity in (Severity.WAITING, Severity.OVERDUE):
            yield describe_cause(cause) + f" (and {len(cause.alike)} more)" * bool(cause.alike)
        elif condition.reason is Reason.ROLLED_BACK and cause.follow:
            yield f"{condition.subject} failed, and its previous version is starting"
        elif is_deployed(round_.status) and not round_.awaited:
            yield describe_cause(cause)  # other work, such as a transfer, may delay the outcome for hours
    for id_ in round_.leaving:
        yield f"{id_} is not removed yet"
