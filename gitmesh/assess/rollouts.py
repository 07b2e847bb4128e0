"""Derive from node reports what a rollout awaits, why it stopped, and the fix. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct

from gitmesh.assess.hint import Hint
from gitmesh.assess.stages import stages_json
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.rollout import ModuleRollout
from gitmesh.core.model.service_outcomes import ConfigResult
from gitmesh.core.model.trait import Trait
from gitmesh.text.wording import join_with_and
from gitmesh.trust.documents import Deploy, Report, RunState
from gitmesh.trust.rollout_state import decode_rollouts

_PULL_SECONDS = 240
"""The time within which a working node accepts a deployment and reports it."""


class RolloutProgress(Struct, frozen=True):
    """A module's rollout. `blockers` are the `awaited` nodes that are failing, paused or not reporting."""

    module: str
    rollout: ModuleRollout
    healthy: int
    awaited: tuple[str, ...]
    blockers: Mapping[str, Condition]
    is_first_version: bool = False
    """Whether the blocked lead has had no other configuration, so that there is none to return to."""

    @property
    def condition(self) -> Condition:
        stage = f"stage {self.rollout.current + 1} of {len(self.rollout.stages)}"
        if self.blockers:
            first, *more = self.blockers.values()
            others = f" (also blocked by {join_with_and(list(self.blockers)[1:])})" if more else ""
            message = f"has stopped rolling out at {stage}, because {first.subject} {first.message}{others}"
            return Condition(self.module, Reason.ROLLOUT_STOPPED, message, Severity.FAILED)
        period = f"{self.healthy} s" if self.healthy % 60 else f"{self.healthy // 60} min"
        where = "on its lead" if self.rollout.is_replicated else f"for {period} on"
        message = f"is rolling out at {stage}, and must be healthy {where} {join_with_and(self.awaited)}"
        if not self.awaited:
            message = f"has passed rollout {stage}; the controller's next deploy releases the next stage"
        return Condition(self.module, Reason.AWAITS_ROLLOUT, message)

    @property
    def hints(self) -> list[Hint]:
        """Return the fixes for the first blocker."""
        if not self.blockers:
            return []
        node, blocker = next(iter(self.blockers.items()))
        stage = next(each for each in self.rollout.stages if node in each.nodes)
        bypass = "pause it to choose another sample" if stage.is_sample else "remove its rollout label"
        # An absent node hides whether the change failed there, and the bypass passes the change on.
        remark = f"or, only if the change is good, {bypass}"
        undo = "a rollback applies at once; a fix restarts at stage 1"
        if self.rollout.is_replicated:
            remark = "or move the lead to another node"
            undo = "or push a fix; until then, the replicas keep their version"
        repairs = {
            Reason.NODE_PAUSED: Hint(f"gitmesh node resume {node}", remark=remark),
            Reason.ASSIGNMENT_PAUSED: Hint(f"gitmesh resume {blocker.subject}"),
            Reason.NODE_SILENT: Hint("gitmesh doctor", node, remark=remark),
            Reason.AWAITS_ROLLOUT: Hint("gitmesh status", remark="shows the state of the former lead's node"),
        }
        repair = repairs.get(blocker.reason, Hint(f"gitmesh logs {blocker.subject}"))
        if blocker.reason is Reason.VALUE_WITHHELD and blocker.on:
            return [
                Hint(f"gitmesh explain {blocker.on}", remark="to check its settings"),
                Hint(f"gitmesh rollback {blocker.on} --sync", remark="if a change to them is at fault"),
            ]
        if self.is_first_version:
            return [repair]
        return [repair, Hint(f"gitmesh rollback {self.module}@{node} --sync", remark=undo)]

    def as_json(self) -> Json:
        return stages_json(self.module, self.rollout) | {
            "waits-on": list(self.awaited),
            "stopped-by": {node: each.reason.value for node, each in self.blockers.items()},
        }


def rollout_progress(
    deploy: Deploy, assignments: Iterable[str], reports: Mapping[str, Report], now: int
) -> Iterator[RolloutProgress]:
    """Yield the progress of each of the deploy's rollouts, from the verified `reports` by node."""
    if deploy.rollout is None:
        return
    for module, each in decode_rollouts(deploy.rollout, assignments).items():
        awaited = tuple(n for n in each.reached if n not in reports or not reports[n].proves(module, each))
        found = {n: _find_blocker(f"{module}@{n}", reports.get(n), each, deploy, now) for n in awaited}
        blockers = {node: blocker for node, blocker in found.items() if blocker}
        is_first = each.is_replicated and any(_has_one_version(module, reports.get(n)) for n in blockers)
        yield RolloutProgress(
            module, each, deploy.rollout.healthy, awaited, blockers, is_first_version=is_first
        )


def _has_one_version(module: str, report: Report | None) -> bool:
    outcomes = (report.outcomes or {}).get(f"{module}@{report.node}", ()) if report else ()
    return [each.result for each in outcomes] == [ConfigResult.FAILED]


def _find_blocker(
    id_: str, report: Report | None, rollout: ModuleRollout, deploy: Deploy, now: int
) -> Condition | None:
    node = id_.partition("@")[2]
    silent = Condition(node, Reason.NODE_SILENT, "is not reporting")
    if report and now - report.issued > SILENT_AFTER_SECONDS:
        return silent
    if report and report.paused and report.deploy_seq == deploy.seq:
        return Condition(node, Reason.NODE_PAUSED, "is paused")
    is_late = now - deploy.issued > _PULL_SECONDS
    if report is None or report.deploy_seq < rollout.since:
        return silent if is_late else None
    if held := next((e for e in report.stands or () if (e.assignment, e.way) == (id_, RunState.HELD)), None):
        # Only a former lead holds a lead. Any other node has missed the release of its stage.
        awaits_former_lead = Condition(id_, Reason.AWAITS_ROLLOUT, f"is held {held.why}")
        return (awaits_former_lead if rollout.is_replicated else silent) if is_late else None
    if any((each.assignment, each.way) == (id_, RunState.STOPPED) for each in report.stands or ()):
        return Condition(id_, Reason.ASSIGNMENT_PAUSED, "is stopped")
    problems = [each for each in report.conditions or () if each.severity is not Severity.WAITING]
    if rollout.is_replicated:
        problems = [each for each in problems if each.reason is not Reason.JOB_FAILED]
    else:
        problems += [
            Condition(each.subject, Reason.APPLY_FAILED, f"has failed: {each.message}")
            for each in report.failed
        ]
    return next((e for e in problems if e.subject == id_ and not e.reason.has(Trait.BACKUP)), None)
