"""Choose a version for each assignment, update to it, and judge its health (E4, G6).

A version that fails is recorded, and the choice is made again. That second choice is the rollback.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.health import (
    AssignmentHealth,
    awaits_sibling,
)
from gitmesh.fsops import RootDir
from gitmesh.host.apply.assignment import directories_of
from gitmesh.host.apply.health import sample_health, with_early_failure
from gitmesh.host.apply.history import (
    clamp_to_now,
    forget_versions_before_upgrades,
    has_failed,
    is_start_blocked,
    promote_outgoing_versions,
    record_rejections,
    restart_health_watch,
    suspend_health_watch,
    update_histories,
)
from gitmesh.host.apply.overrides import exclude_paused, manual_overrides, with_due_stops
from gitmesh.host.apply.release_jobs import ReleaseJobs
from gitmesh.host.apply.result import ApplyResult
from gitmesh.host.apply.summary import (
    ApplySummary,
    build_summary,
    manual_rollback_remarks,
    with_runtime_reports,
)
from gitmesh.host.apply.update import apply
from gitmesh.host.apply.versions import EarlierLookup, can_roll_back, choose_versions
from gitmesh.host.data.store import allow_commands, apply_updates
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import (
    RunHistory,
    StateStore,
)
from gitmesh.host.runtimes.base import APPLIED_SINCE_BOOT, Runtime
from gitmesh.host.runtimes.slots import in_slots


def converge(
    root: RootDir,
    runtime: Runtime,
    newest: FilledDeclaration,
    earlier: EarlierLookup,
    *,
    now: int,
    bundle: str,
    on_hold: Collection[str] = (),
    paused: Mapping[str, str] | None = None,
    clock: Callable[[], int] | None = None,
    reaches_providers: Callable[[AssignmentSpec], bool] = lambda _: True,
    releases: ReleaseJobs | None = None,
) -> ApplySummary:
    """Apply `newest` from the named `bundle`, check health, and immediately roll back failures.

    Assignments `on_hold` keep their previous version, and `paused` ones (id to reason) are left unchanged.
    `now` is the start of the pull; health checks use `clock`, because fetching images can take an hour.
    A change is not judged while a provider is unhealthy here, or `reaches_providers` returns False.
    Without `releases`, no version waits for its release jobs. Raises the same errors as `apply`.
    """
    state = StateStore(root)
    histories = {id_: clamp_to_now(now, each) for id_, each in state.run_histories().items()}
    if not root.exists(APPLIED_SINCE_BOOT):
        histories = {id_: restart_health_watch(each, now) for id_, each in histories.items()}
    newest = with_due_stops(newest, state.applied().assignments)
    for id_ in newest.stopped.keys() & histories.keys():
        if histories[id_].stands.digest:  # only once, so that later pulls write nothing
            histories[id_] = restart_health_watch(histories[id_], now)
    paused = manual_overrides(runtime, newest, state.applied().assignments) | dict(paused or {})
    paused = {id_: why_ for id_, why_ in paused.items() if id_ in newest.declared - newest.stopped.keys()}
    histories |= {id_: restart_health_watch(histories[id_], now) for id_ in paused.keys() & histories.keys()}
    halted = [in_slots(each, state.slots(id_)) for id_, each in newest.assignments.items() if id_ in paused]
    newest = exclude_paused(newest, paused)
    histories |= promote_outgoing_versions(newest, state.applied().assignments, histories, bundle)
    histories |= forget_versions_before_upgrades(newest, state.applied().assignments, histories, earlier)
    outcomes: dict[str, ApplyResult] = {}
    rejected_lines: dict[str, tuple[str, ...]] = {}
    undecided: set[str] | None = None
    while undecided is None or undecided:
        chosen = choose_versions(
            newest, earlier, state.applied().assignments, histories=histories, on_hold=on_hold, bundle=bundle
        )
        if releases:
            releases.hold_back(chosen, earlier, bundle)
        results = apply(
            root,
            chosen.filled,
            runtime,
            now=now,
            bundle=bundle,
            earlier=chosen.bundles,
            clock=clock,
            has_providers=partial(_has_providers, histories, reaches_providers),
        )
        rejected_lines |= {each.assignment: each.lines for each in results if each.rejected}
        applied = state.applied().assignments
        for done in results:
            earlier_pass = outcomes.get(done.assignment)
            if undecided is None or done.assignment in undecided or (earlier_pass and earlier_pass.updating):
                outcomes[done.assignment] = done
        serving = {id_: in_slots(each, applied[id_].slots) for id_, each in chosen.runs.items()}
        samples = sample_health(runtime, serving, outcomes)
        seen = now if clock is None else clock()
        down = {id_ for id_, some in samples.items() if not all(each.health.works for each in some)}
        excused, revertible = {}, set()
        for id_ in down & histories.keys():
            running = chosen.runs[id_]
            if can_roll_back(running, histories[id_], earlier, bundle):
                samples[id_] = [with_early_failure(runtime, serving[id_], each) for each in samples[id_]]
                if (
                    down.intersection(running.spec.needs) - {id_}
                    or awaits_sibling(samples[id_], seen)
                    or not reaches_providers(running.spec)
                ):
                    excused[id_] = suspend_health_watch(histories[id_], seen)
                else:
                    revertible.add(id_)
        before, histories = histories, update_histories(chosen, samples, histories, seen, bundle) | excused
        rejected = record_rejections(chosen, results, histories, seen, bundle)
        histories |= rejected
        state.save_run_histories(histories)
        for id_ in samples.keys() & chosen.filled.assignments.keys() & histories.keys():
            if histories[id_].stands.state is AssignmentHealth.WORKS and not is_start_blocked(samples[id_]):
                _follow_up(root, runtime, serving[id_], now)
        undecided = rejected.keys() | {
            id_ for id_, each in histories.items() if has_failed(each) and not has_failed(before.get(id_))
        }
        if releases and not undecided:
            undecided = releases.advance(outcomes, down)
    with suppress(OSError):  # the next pull detects a full or broken disk again
        allow_commands(root, (why_ for each in outcomes.values() for why_ in each.failed.values()))
    for id_ in chosen.runs.keys() & chosen.filled.untouched & chosen.no_rollback_reasons.keys():
        with suppress(ContainerError):
            runtime.keep_trying(serving[id_])
    unhealthy = {id_: tuple(each for each in seen if not each.health.works) for id_, seen in samples.items()}
    watched = {id_: histories[id_] for id_ in histories.keys() - paused - newest.stopped.keys()}
    summary = replace(
        build_summary(newest, chosen, outcomes, watched),
        stopped=frozenset(newest.stopped),
        unhealthy=unhealthy,
        paused=paused,
        rejected_lines=rejected_lines,
        releases=releases.conditions if releases else {},
        with_old_secrets=frozenset(releases.with_old_secrets if releases else ()),
        replaced=frozenset(
            id_
            for id_, each in histories.items()
            if unhealthy.get(id_) and each.worked not in ("", chosen.bundles.get(id_, bundle))
            if id_ not in revertible
        ),
        revertible=frozenset(revertible),
        remarks=tuple(manual_rollback_remarks(chosen, earlier, histories, unhealthy, bundle)),
    )
    return with_runtime_reports(summary, runtime, serving, halted)


def _has_providers(
    histories: Mapping[str, RunHistory], reaches: Callable[[AssignmentSpec], bool], spec: AssignmentSpec
) -> bool:
    local = (histories[each].stands.state for each in spec.needs if each in histories)
    return AssignmentHealth.STARTING not in local and reaches(spec)


def _follow_up(root: RootDir, runtime: Runtime, healthy: FilledAssignment, now: int) -> None:
    """Mark a healthy assignment's directories as initialised, and start the jobs that it missed."""
    with suppress(OSError):  # the next pull detects a full or broken disk again
        apply_updates(root, directories_of(root, runtime, healthy, now).initialised_folders())
    with suppress(OSError, ContainerError):
        runtime.catch_up(healthy)
