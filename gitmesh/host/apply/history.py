"""Remember which versions of an assignment worked and which failed (G6)."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.health import (
    AssignmentHealth,
    HealthSample,
    HealthState,
    HealthWatch,
    assess_health,
    rollback_obstacle,
    upgrading_containers,
)
from gitmesh.host.apply.result import ApplyResult
from gitmesh.host.apply.versions import ChosenVersions, EarlierLookup, deploy_number
from gitmesh.host.fill.result import FilledDeclaration
from gitmesh.host.node.state import AppliedAssignment, FailedDeclaration, RunHistory, StateStore
from gitmesh.host.runtimes.slots import declared_name

MAX_REMEMBERED_FAILURES = 8
"""The number of failed declarations remembered per assignment."""


def has_failed(history: RunHistory | None) -> bool:
    return history is not None and history.stands.state is AssignmentHealth.FAILED


def clamp_to_now(now: int, history: RunHistory) -> RunHistory:
    """Return the history with a future start time reset to `now`, after a clock correction."""
    watch = history.stands
    return history if watch.since <= now else replace(history, stands=replace(watch, since=now))


def restart_health_watch(history: RunHistory, now: int) -> RunHistory:
    """Return the history with the running version's failure and timeout reset, unless it is healthy."""
    if history.stands.state is AssignmentHealth.WORKS:
        return history
    bad = {each: why_ for each, why_ in history.bad.items() if each != history.stands.digest}
    return replace(history, stands=HealthWatch("", AssignmentHealth.STARTING, now), bad=bad)


def suspend_health_watch(history: RunHistory, now: int) -> RunHistory:
    """Return the history with a watch whose timeout and restart count begin only at the next sample."""
    since = history.stands.since if history.stands.state is AssignmentHealth.STARTING else now
    return replace(history, stands=HealthWatch("", AssignmentHealth.STARTING, since))


def promote_outgoing_versions(
    newest: FilledDeclaration,
    applied: Mapping[str, AppliedAssignment],
    histories: Mapping[str, RunHistory],
    bundle: str,
) -> dict[str, RunHistory]:
    """Return updated histories in which each healthy version that `newest` replaces is the rollback target.

    The version need not be stable yet: an older target would also undo a change that was reported healthy.
    """
    found = {}
    for id_ in newest.assignments.keys() & applied.keys() & histories.keys():
        was, watch = applied[id_], histories[id_].stands
        is_replaced = was.bundle not in ("", bundle) and was.digest != newest.assignments[id_].digest
        if is_replaced and watch.state is AssignmentHealth.WORKS and watch.digest == was.digest:
            found[id_] = replace(histories[id_], worked=was.bundle)
    return found


def forget_versions_before_upgrades(
    newest: FilledDeclaration,
    applied: Mapping[str, AppliedAssignment],
    histories: Mapping[str, RunHistory],
    earlier: EarlierLookup,
) -> dict[str, RunHistory]:
    """Return histories without their rollback target, if the outgoing version may have migrated its data.

    A patch release that follows a failed upgrade is not an upgrade itself, so its spec does not show this.
    """
    found = {}
    for id_ in newest.assignments.keys() & applied.keys() & histories.keys():
        new, was, history = newest.assignments[id_], applied[id_], histories[id_]
        if new.digest == was.digest or not was.bundle or history.worked in ("", was.bundle):
            continue
        target, outgoing = earlier(history.worked, id_), earlier(was.bundle, id_)
        if target is None or outgoing is None or rollback_obstacle(target.spec, new.spec):
            continue
        if upgrading_containers(target.spec, outgoing.spec):
            found[id_] = replace(history, worked="")
    return found


def forget_superseded_failures(
    newest: FilledDeclaration, histories: Mapping[str, RunHistory]
) -> dict[str, RunHistory]:
    """Return histories without their failures, if the declared version is running and healthy.

    Whoever declares a failed version again after that asks for another attempt.
    """
    found = {}
    for id_ in newest.assignments.keys() & histories.keys():
        watch = histories[id_].stands
        if watch.state is AssignmentHealth.WORKS and watch.digest == newest.assignments[id_].digest:
            found[id_] = replace(histories[id_], bad={})
    return found


def forget_failures(state: StateStore, now: int) -> None:
    """Clear recorded failures, so that failed declarations are tried again."""
    histories = {
        id_: replace(restart_health_watch(each, now), bad={}) for id_, each in state.run_histories().items()
    }
    state.save_run_histories(histories)


def update_histories(
    chosen: ChosenVersions,
    samples: Mapping[str, Collection[HealthSample]],
    histories: Mapping[str, RunHistory],
    now: int,
    bundle: str,
) -> dict[str, RunHistory]:
    """Return the run histories updated with new health samples, dropping removed assignments."""
    found = {id_: each for id_, each in histories.items() if id_ in chosen.filled.declared}
    for id_, seen in samples.items():
        if is_start_blocked(seen):
            continue
        digest, history = chosen.runs[id_].digest, histories.get(id_)
        named = [replace(each, container=declared_name(each.container)) for each in seen]
        watch = assess_health(None if history is None else history.stands, digest, named, now)
        worked, bad = ("", {}) if history is None else (history.worked, dict(history.bad))
        name = chosen.bundles.get(id_, bundle)
        if watch.state is AssignmentHealth.WORKS:
            if id_ not in chosen.filled.untouched and (not worked or _is_stable(watch, seen, now)):
                worked = name
            bad.pop(digest, None)
        elif watch.state is AssignmentHealth.FAILED and digest not in bad:
            bad[digest] = FailedDeclaration(deploy_number(name), watch.why, now)
        recent = sorted(bad.items(), key=lambda item: item[1].since)[-MAX_REMEMBERED_FAILURES:]
        found[id_] = RunHistory(watch, worked, dict(recent))
    return found


def is_start_blocked(samples: Collection[HealthSample]) -> bool:
    """Return whether a container awaits a job or address, which suspends its timeout and rollback."""
    return any(each.health.reason in (Reason.AWAITS_JOB, Reason.ADDRESS_MISSING) for each in samples)


def _is_stable(watch: HealthWatch, samples: Collection[HealthSample], now: int) -> bool:
    """Return whether the version stayed healthy long enough to be a rollback target; some crash late."""
    return all(each.health.state is HealthState.NONE or now - watch.since >= each.within for each in samples)


def record_rejections(
    chosen: ChosenVersions,
    results: Collection[ApplyResult],
    histories: Mapping[str, RunHistory],
    now: int,
    bundle: str,
) -> dict[str, RunHistory]:
    """Return updated histories for the assignments whose update failed before it replaced anything."""
    found = {}
    for result in results:
        if result.rejected and result.assignment in chosen.runs:
            id_ = result.assignment
            history = histories.get(id_, RunHistory(HealthWatch("", AssignmentHealth.STARTING, now)))
            deploy = deploy_number(chosen.bundles.get(id_, bundle))
            failure = FailedDeclaration(deploy, result.rejected, now, rejected=True)
            found[id_] = replace(history, bad={**history.bad, chosen.runs[id_].digest: failure})
    return found
