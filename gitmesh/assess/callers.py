"""Judge each version of a service by the front pages of the services that call it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from gitmesh.assess.confirmations import UNREPORTED_STATES
from gitmesh.assess.status import STOPPED, NodeStatus
from gitmesh.core.model.condition import Condition, Reason, Severity, escalate_overdue
from gitmesh.core.model.declaration_outline import AssignmentOutline
from gitmesh.core.model.front_page import CallResult
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult


def with_caller_results(
    nodes: Sequence[NodeStatus], specs: Mapping[str, AssignmentOutline], approved: int, now: int
) -> Sequence[NodeStatus]:
    """Return the nodes with what the callers have reported in the called copies' outcomes and conditions.

    Only the callers in the deployed `specs` count. Past results outlast a stop or a move of either side.
    """
    declared = {(module_of(id_), module_of(called)) for id_, spec in specs.items() for called in spec.called}
    broken: dict[str, set[int]] = {}
    results: dict[str, dict[str, CallResult]] = {}
    for caller, calls in (each for node in nodes for each in node.calls.items()):
        spec = specs.get(caller, AssignmentOutline())
        for called, result in calls.items():
            if (module_of(caller), module_of(called)) in declared:
                broken.setdefault(called, set()).update(result.broken)
            has_moved = called not in specs and module_of(called) in map(module_of, spec.called)
            if (called in spec.called or has_moved) and not spec.stopped:
                results.setdefault(called, {})[caller] = result
    pages = {e.subject: e for node in nodes for e in node.conditions if e.reason is Reason.SITE_FAILING}
    return [_with_results(each, broken, results, pages, approved=approved, now=now) for each in nodes]


def _with_results(
    node: NodeStatus,
    broken: Mapping[str, Collection[int]],
    results: Mapping[str, Mapping[str, CallResult]],
    pages: Mapping[str, Condition],
    *,
    approved: int,
    now: int,
) -> NodeStatus:
    outcomes, conditions = dict(node.outcomes), list(node.conditions)
    for id_ in sorted(outcomes.keys() & broken.keys()):
        callers = results.get(id_, {})
        judged = [_judge(each, broken[id_], callers.values()) for each in outcomes[id_]]
        is_running = node.assignments.get(id_, STOPPED) not in (STOPPED, *UNREPORTED_STATES)
        if is_running and judged and (newest := outcomes[id_][-1]).result is ConfigResult.HEALTHY:
            own = list(_conditions(id_, newest.first, callers, pages, max(newest.since, approved)))
            if own and newest.first not in broken[id_]:
                judged[-1] = replace(newest, result=ConfigResult.UNKNOWN)
            conditions += (escalate_overdue(each, now) for each in own)
        outcomes[id_] = judged
    calls = {
        caller: {called: each for called, each in calls.items() if caller in results.get(called, ())}
        for caller, calls in node.calls.items()
    }
    return replace(node, outcomes=outcomes, conditions=conditions, calls=calls)


def _judge(outcome: ConfigOutcome, broken: Collection[int], callers: Collection[CallResult]) -> ConfigOutcome:
    """A version is unknown if it was replaced before one of its callers had tried it."""
    version = outcome.first
    if outcome.result is ConfigResult.FAILED:
        return outcome
    if version in broken:
        return replace(outcome, result=ConfigResult.FAILED, reason=Reason.BREAKS_CALLER)
    is_missed = any(
        each.passed and each.passed[0] < version and version not in each.passed for each in callers
    )
    return replace(outcome, result=ConfigResult.UNKNOWN) if is_missed else outcome


def _conditions(
    id_: str, version: int, results: Mapping[str, CallResult], pages: Mapping[str, Condition], since: int
) -> Iterator[Condition]:
    """Yield one failure for all the callers that the `version` breaks, or else a wait for each.

    The failure quotes one of their failing `pages`, because the called service shows no error itself.
    """
    broken = {caller: each for caller, each in sorted(results.items()) if version in each.broken}
    if broken:
        message = f"has broken {', '.join(broken)}"
        if not any(each.is_sole_cause for each in broken.values()):
            message = f"may have broken {', '.join(broken)}, which changed at the same time"
        since = min(each.since for each in broken.values())
        failure = Condition(id_, Reason.BREAKS_CALLER, message, Severity.FAILED, since, on=min(broken))
        if page := pages.get(failure.on):
            failure = replace(failure, message=f"{message}; {page.subject} {page.message}").quoting(page)
        yield failure
        return
    for caller, each in sorted(results.items()):
        if version not in each.passed:
            message = f"is waiting for the front page of {caller}, which calls it"
            yield Condition(id_, Reason.AWAITS_CALLER, message, since=since, on=caller)
