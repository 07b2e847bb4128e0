"""Update the node from any state to the chosen versions (E2).

An update is one sequence: prepare, start, check, switch, drain, stop. A start-first container goes through
it in that order, over several pulls if it is slow. Any other container is stopped just before its successor
starts, once its assignment has switched, and `converge` checks it afterwards.

A failed item does not block other items (G9). An assignment that is not ready stays unchanged.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.ids import module_of
from gitmesh.fsops import RootDir
from gitmesh.host.apply.assignment import AssignmentUpdate
from gitmesh.host.apply.history import has_failed
from gitmesh.host.apply.order import start_order
from gitmesh.host.apply.placement import Placement
from gitmesh.host.apply.removal import leaving_assignments
from gitmesh.host.apply.restart_groups import restart_groups
from gitmesh.host.apply.result import ApplyResult, try_step
from gitmesh.host.apply.start_first import Replacement
from gitmesh.host.apply.start_rounds import start_in_rounds
from gitmesh.host.apply.started_upgrades import record_upgrade
from gitmesh.host.apply.versions import was_rejected
from gitmesh.host.fill.result import FilledDeclaration
from gitmesh.host.node.state import FAILED, AppliedState, StateStore
from gitmesh.host.runtimes.base import APPLIED_SINCE_BOOT, Runtime


def apply(
    root: RootDir,
    filled: FilledDeclaration,
    runtime: Runtime,
    *,
    now: int,
    bundle: str = "",
    earlier: Mapping[str, str] | None = None,
    clock: Callable[[], int] | None = None,
    has_providers: Callable[[AssignmentSpec], bool] = lambda _: True,
) -> tuple[ApplyResult, ...]:
    """Apply the declaration and record the new state, writing nothing if nothing changed (E1).

    `now` is in seconds. `bundle` names the accepted bundle that `filled` comes from, and `earlier` overrides
    that name per assignment. Waiting assignments keep running unchanged. Removed assignments lose their
    containers and files, but never their data (E5, G12). Their results come first, then the others in start
    order. `clock` gives the time after slow steps. A candidate cannot fail unless it `has_providers`.

    Raises `DamagedStateError`, and OSError before any change if the state cannot be written.
    """
    state = StateStore(root)
    before = _for_current_user(state.applied())
    order = [each for each in start_order(filled.assignments) if each not in filled.stopped]
    runs = [
        AssignmentUpdate(root, runtime, filled.assignments[each], before.assignments.get(each), now)
        for each in order
    ]
    made_from = dict.fromkeys(order, bundle) | dict(earlier or {})
    booted, histories = not root.exists(APPLIED_SINCE_BOOT), state.run_histories()
    clock = clock or (lambda: now)

    _prepare(state, runs, before, booted)
    for run in runs:
        history = histories.get(run.id)
        run.start_candidates(
            clock(), was_rejected=was_rejected(history, run.declared), has_failed=has_failed(history)
        )
    for run in runs:  # all candidates start before the first is waited for
        run.check_candidates(clock(), made_from[run.id], has_providers)
        run.switch(clock())
    results = _replace_in_place(root, runtime, filled, runs, now=now, made_from=made_from, booted=booted)
    results = _stop_drained(root, runtime, results, clock())

    if booted:
        root.write(APPLIED_SINCE_BOOT, b"")
    return tuple(results)


def _prepare(state: StateStore, runs: Sequence[AssignmentUpdate], before: AppliedState, booted: bool) -> None:
    """Fetch images and check data, which holds the assignments that are not ready."""
    # Compare modules, because containers may still run under the node's previous name.
    started = {module_of(id_) for id_, each in before.assignments.items() if each.containers}
    for run in runs:
        run.fetch(module_of(run.id) in started)
    for run in reversed(runs):
        run.take_over()
    for run in runs:
        run.carry_volumes()
        if not run.held:
            run.detect_drift(booted)
            record_upgrade(state, run.declared)


def _replace_in_place(
    root: RootDir,
    runtime: Runtime,
    filled: FilledDeclaration,
    updates: Sequence[AssignmentUpdate],
    *,
    now: int,
    made_from: Mapping[str, str],
    booted: bool,
) -> list[ApplyResult]:
    """Update directories, files, jobs and stop-first containers, and remove what is no longer declared."""
    state = StateStore(root)
    before = dict(_for_current_user(state.applied()).assignments)
    runs, on_hold = [each for each in updates if not each.held], [each for each in updates if each.held]
    left = leaving_assignments(root, runtime, filled, before, ready=[each.id for each in runs], now=now)
    # Record planned files first, so that a killed run leaves no untracked file.
    ahead = before | {run.id: run.write_ahead_record(now) for run in runs if run.has_changes()}
    state.save_applied(AppliedState(ahead, os.geteuid()))
    for run in runs:
        run.place_directories()
    missing = {location: why_ for run in runs + on_hold for location, why_ in run.blocked.items()}
    for run in runs:
        run.fail_blocked_mounts(missing)

    for leaving in left:
        leaving.stop()
    _restart_in_groups(runtime, runs, booted)

    for run in runs:
        run.prune(filled.protected)
    taken_over = {path for run in runs for path in run.paths}
    for leaving in left:
        leaving.prune(taken_over | filled.protected)
    _reload_units(runtime, runs)

    after = before | {run.id: run.record(now, made_from[run.id]) for run in runs + on_hold}
    for leaving in left:
        after.pop(leaving.id, None)
        after |= leaving.record(now)
    state.save_applied(AppliedState(after, os.geteuid()))
    in_use = {directory.location for each in after.values() for directory in each.directories.values()}
    return [*(each.outcome(in_use) for each in left), *(each.outcome() for each in runs + on_hold)]


def _stop_drained(
    root: RootDir, runtime: Runtime, results: Sequence[ApplyResult], now: int
) -> list[ApplyResult]:
    """Stop the replaced containers that have finished their requests, and add that to `results`."""
    applied, updated = StateStore(root).applied().assignments, {each.assignment: each for each in results}
    for id_, result in updated.items():
        if id_ in applied and applied[id_].draining:
            replacement, placement = Replacement(root, runtime, id_, applied[id_]), Placement()
            try_step(placement, "its update", partial(replacement.stop_drained, now))
            draining = replacement.record.draining
            updated[id_] = replace(
                result,
                result=FAILED if placement.failed else result.result,
                failed={**result.failed, **placement.failed},
                stopped=(*result.stopped, *sorted(applied[id_].draining.keys() - draining.keys())),
                updating=result.updating or bool(draining),
            )
    return list(updated.values())


def _restart_in_groups(runtime: Runtime, runs: Sequence[AssignmentUpdate], booted: bool) -> None:
    by_id = {run.id: run for run in runs}
    for ids in restart_groups([run.plan() for run in runs]):
        group = [by_id[each] for each in ids]
        # With its new unit any earlier, a crashing container would restart before its migration.
        for run in group:
            run.place_files(booted)
        for run in reversed(group):
            run.stop()
        _reload_units(runtime, group)
        start_in_rounds(group)


def _for_current_user(applied: AppliedState) -> AppliedState:
    """Forget failures to set owners if the user has changed, because the new user may succeed."""
    if applied.user == os.geteuid():
        return applied
    return AppliedState({name: replace(each, unset=()) for name, each in applied.assignments.items()})


def _reload_units(runtime: Runtime, runs: Collection[AssignmentUpdate]) -> None:
    """Reload the runtime's units. If that fails, mark every assignment in `runs` as failed."""
    placement = Placement()
    try_step(placement, "units", runtime.reload_units)
    for run in runs:
        run.add_failures(placement.failed)
