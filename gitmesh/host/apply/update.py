"""Update the node from any state to the chosen versions (E2).

Images and directories are prepared for all assignments. Each group of related assignments then writes its
files, stops its changed containers (consumers first) and starts them (providers first). Unused files are
removed last. A failed item does not block other items (G9). An assignment that lacks an image or awaits a
manual data upgrade stays unchanged.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from gitmesh.core.model.ids import module_of
from gitmesh.fsops import RootDir
from gitmesh.host.apply.assignment import AssignmentUpdate
from gitmesh.host.apply.order import start_order
from gitmesh.host.apply.placement import (
    Placement,
)
from gitmesh.host.apply.removal import AwaitingData, RemovedAssignment, removed_ids, stopped_assignments
from gitmesh.host.apply.restart_groups import restart_groups
from gitmesh.host.apply.result import ApplyResult, try_step
from gitmesh.host.apply.start_rounds import start_in_rounds
from gitmesh.host.apply.started_upgrades import record_upgrade
from gitmesh.host.fill.result import FilledDeclaration
from gitmesh.host.node.state import (
    FAILED,
    AppliedAssignment,
    AppliedState,
    StateStore,
)
from gitmesh.host.runtimes.base import APPLIED_SINCE_BOOT, Runtime


def apply(
    root: RootDir,
    filled: FilledDeclaration,
    runtime: Runtime,
    *,
    now: int,
    bundle: str = "",
    earlier: Mapping[str, str] | None = None,
) -> tuple[ApplyResult, ...]:
    """Apply the declaration and record the new state, writing nothing if nothing changed (E1).

    `now` is in seconds. `bundle` names the accepted bundle that `filled` comes from, and `earlier` overrides
    that name per assignment. Waiting assignments keep running unchanged. Removed assignments lose their
    containers and files, but never their data (E5, G12). Their results come first, then the others in start
    order.

    Raises `DamagedStateError`, and OSError before any change if the state cannot be written.
    """
    state = StateStore(root)
    before = _for_current_user(state.applied())
    order = [each for each in start_order(filled.assignments) if each not in filled.stopped]
    runs = [
        AssignmentUpdate(root, runtime, filled.assignments[each], before.assignments.get(each), now)
        for each in order
    ]
    resting = [
        AwaitingData(
            root=root,
            runtime=runtime,
            id_=each,
            before=before.assignments.get(each, AppliedAssignment(FAILED)),
            why_=why_,
            now=now,
        )
        for each, why_ in sorted(filled.awaiting_data.items())
    ]
    # Compare modules, because containers may still run under the node's previous name.
    started = {module_of(id_) for id_, each in before.assignments.items() if each.containers}
    for run in runs:
        run.fetch(module_of(run.id) in started)
    for run in reversed(runs):
        run.take_over()
    runs, on_hold = [each for each in runs if not each.held], [each for each in runs if each.held]
    gone = removed_ids(before.assignments, filled, [each.id for each in runs])
    left = [RemovedAssignment(root, runtime, each, before.assignments[each]) for each in gone] + resting
    left += stopped_assignments(root, runtime, filled.stopped, before.assignments)
    booted = not root.exists(APPLIED_SINCE_BOOT)
    for run in runs:
        run.detect_drift(booted)
        record_upgrade(state, filled.assignments[run.id])
    # Record planned files first, so that a killed run leaves no untracked file.
    ahead = dict(before.assignments) | {
        run.id: run.write_ahead_record(now) for run in runs if run.has_changes()
    }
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
        run.prune()
    taken_over = {path for run in runs for path in run.paths}
    for leaving in left:
        leaving.prune(taken_over)
    _reload_units(runtime, runs)
    made_from = dict.fromkeys(order, bundle) | dict(earlier or {})
    after = dict(before.assignments) | {run.id: run.record(now, made_from[run.id]) for run in runs + on_hold}
    for leaving in left:
        after.pop(leaving.id, None)
        after |= leaving.record(now)
    state.save_applied(AppliedState(after, os.geteuid()))
    if booted:
        root.write(APPLIED_SINCE_BOOT, b"")
    in_use = {directory.location for each in after.values() for directory in each.directories.values()}
    return (*(each.outcome(in_use) for each in left), *(each.outcome() for each in runs + on_hold))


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
