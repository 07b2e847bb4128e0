"""Converge the node from any state to its filled declaration (E2).

Images and directories are prepared for all assignments. Each group of related assignments then writes its
files, stops its changed containers (consumers first) and starts them (providers first). Unused files are
removed last. A failed item does not block other items (G9). An assignment that lacks an image or awaits a
manual data upgrade stays unchanged.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import assert_never

from msgspec import field
from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec
from gitmesh.core.model.dependencies import sort_by_dependency
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.core.model.paths import contains_any_path, is_at_or_below
from gitmesh.core.plan.compare import ContainerAction, ContainerFingerprint, Decision, decide_container_action
from gitmesh.fsops import RootDir
from gitmesh.host.apply.placement import (
    Placement,
    awaits_upgrade,
    check_placed_files,
    error_reason,
    place_directories,
    place_files,
    prune,
    remove_obstacles,
)
from gitmesh.host.apply.restart_groups import ContainerChanges, restart_groups
from gitmesh.host.apply.start_rounds import start_in_rounds
from gitmesh.host.apply.started_upgrades import check_revert, record_upgrade, require_restore_point
from gitmesh.host.data.observe import DirectoryObserver
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node import clock
from gitmesh.host.node.programs import ContainerError, remove_disposable_containers
from gitmesh.host.node.state import (
    APPLIED,
    APPLYING,
    FAILED,
    AppliedAssignment,
    AppliedState,
    ManagedDirectory,
    StateStore,
)
from gitmesh.host.runtimes.base import APPLIED_SINCE_BOOT, Runtime, RuntimeFile, container_files
from gitmesh.host.runtimes.units import is_volume_unit

LEFT = "left"


class ApplyResult(PartialStruct, frozen=True):
    """The result of applying one assignment. `failed` maps absolute paths and containers to errors."""

    NOT_COMPARED = ("reasons",)

    assignment: str
    result: str
    """`applied`, `failed` or `left`."""
    changed: tuple[str, ...] = ()
    drifted: tuple[str, ...] = ()
    """Paths and `container <name>` entries whose drift was repaired (E3)."""
    removed: tuple[str, ...] = ()
    stopped: tuple[str, ...] = ()
    started: tuple[str, ...] = ()
    unstarted: tuple[str, ...] = ()
    """Containers that failed to start; `failed` has the errors."""
    reloaded: tuple[str, ...] = ()
    why: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The changes that caused each container to be recreated or reloaded."""
    unset_owners: tuple[str, ...] = ()
    """Paths whose owner could not be set without root privileges."""
    not_run: tuple[str, ...] = ()
    """Jobs and adapters that the runtime does not support."""
    kept: tuple[str, ...] = ()
    """Data directories retained after the assignment was removed (E5)."""
    failed: Mapping[str, str] = field(default_factory=dict)
    reasons: Mapping[str, Reason] = field(default_factory=dict)
    """Status reasons for the entries of `failed` that have a specific cause."""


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
        _AssignmentRun(root, runtime, filled.assignments[each], before.assignments.get(each), now)
        for each in order
    ]
    resting = [
        _AwaitingData(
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
    gone = _removed_ids(before.assignments, filled, [each.id for each in runs])
    left = [_RemovedAssignment(root, runtime, each, before.assignments[each]) for each in gone] + resting
    left += _stopped_assignments(root, runtime, filled.stopped, before.assignments)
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


def _restart_in_groups(runtime: Runtime, runs: Sequence[_AssignmentRun], booted: bool) -> None:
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


def _stopped_assignments(
    root: RootDir,
    runtime: Runtime,
    specs: Mapping[str, AssignmentSpec],
    applied: Mapping[str, AppliedAssignment],
) -> Iterator[_StoppedAssignment]:
    """Yield the applied assignments to stop, consumers first. They may have the node's previous name."""
    needs = {id_: sorted(specs.keys() & spec.needs) for id_, spec in specs.items()}
    for declared in reversed(sort_by_dependency(needs)):
        for id_, before in applied.items():
            if module_of(id_) == module_of(declared):
                yield _StoppedAssignment(root, runtime, id_, before, specs[declared])


def _removed_ids(before: Collection[str], filled: FilledDeclaration, runs: Collection[str]) -> list[str]:
    """Return the ids of applied assignments that are no longer declared.

    After a node rename, an old id is kept until its module is ready to run under the new name.
    """
    still_waits = filled.declared - filled.awaiting_data.keys() - set(runs)
    modules = {module_of(each) for each in still_waits}
    return [each for each in sorted(set(before) - filled.declared) if module_of(each) not in modules]


def directories_of(root: RootDir, runtime: Runtime, filled: FilledAssignment, now: int) -> DirectoryObserver:
    """Return an observer for the assignment's directories. If the runtime fails, they count as unused."""

    def is_running(location: str) -> bool:
        with suppress(ContainerError, OSError):
            return runtime.runs_on(filled, location)
        return False

    return DirectoryObserver(root, filled, is_running, now, starts_containers=runtime.starts_containers)


def start_order(assignments: Mapping[str, FilledAssignment]) -> list[str]:
    """Return assignment ids with providers before their consumers, otherwise sorted by id."""
    needs = {
        each: sorted(set(filled.spec.needs) & assignments.keys())
        for each, filled in sorted(assignments.items())
    }
    return sort_by_dependency(needs)


def container_order(filled: FilledAssignment) -> list[str]:
    """Return the assignment's container names in start order, honouring `after`."""
    return _sort_containers(filled.spec)


def _sort_containers(spec: AssignmentSpec) -> list[str]:
    containers = spec.containers
    return sort_by_dependency(
        {
            name: [each for each in _start_dependencies(one) if each in containers]
            for name, one in containers.items()
        }
    )


def _for_current_user(applied: AppliedState) -> AppliedState:
    """Forget failures to set owners if the user has changed, because the new user may succeed."""
    if applied.user == os.geteuid():
        return applied
    return AppliedState({name: replace(each, unset=()) for name, each in applied.assignments.items()})


class _AssignmentRun:
    """The progress of one assignment through the apply phases."""

    def __init__(
        self,
        root: RootDir,
        runtime: Runtime,
        filled: FilledAssignment,
        before: AppliedAssignment | None,
        now: int,
    ) -> None:
        self.id = filled.id
        self.needs: Collection[str] = filled.spec.needs
        self.to_start = container_order(filled)
        self._root = root
        self._runtime = runtime
        self._filled = filled
        self._known = before is not None
        self._before = before or AppliedAssignment(APPLIED)
        self._placement = Placement()
        self._directories = directories_of(root, runtime, filled, now)
        self._items: dict[str, RuntimeFile] = container_files(filled) | dict(runtime.items(filled))
        self._observed: dict[str, str] = {}
        self._was_observed = self._try(
            "its containers", lambda: self._observed.update(runtime.observe(self.id))
        )
        self._edited = set(self._before.edited)
        self._decisions: dict[str, Decision] = {}
        self._running: dict[str, ContainerFingerprint] = {}
        self._stopped: list[str] = []
        self._started: list[str] = []
        self._unstarted: list[str] = []
        self._reloaded: list[str] = []
        self.held = False
        """Whether a missing image, pending upgrade or foreign container blocks all changes."""

    def fetch(self, has_containers: bool) -> None:
        """Fetch images before anything stops, and set `held` if images or data are not ready."""
        if not self._try("its data", partial(check_revert, StateStore(self._root), self._filled)):
            self.held = True
            return
        self._prepare(self._runtime.fetch)
        if not self._filled.containers:
            self.held = not self._try("jobs", partial(self._runtime.fetch_for_jobs, self._filled))
        was_applied = self._before.digest or self._before.bundle  # a held run clears the digest
        if was_applied and not self.held:
            self.held = not self._try("its data", partial(require_restore_point, self._root, self._filled))
        # Ask for the old version to be stopped only after the new image is available.
        self.held = self.held or awaits_upgrade(
            self._directories, self._before, self._placement, has_containers
        )

    def take_over(self) -> None:
        """Stop the foreign containers that an operator allowed this assignment to replace."""
        if not self.held:
            self._prepare(self._runtime.take_over)

    def _prepare(self, action: Callable[[FilledAssignment, str], None]) -> None:
        """Run `action` for each new or changed container, and set `held` if any call fails."""
        for name, container in self._filled.containers.items():
            if self._was_observed and self._observed.get(name) != container.identity:
                ready = self._try(_container_subject(name), partial(action, self._filled, name))
                self.held = self.held or not ready

    def detect_drift(self, booted: bool) -> None:
        """Record containers whose files drifted. If just `booted`, missing secrets are not drift."""
        self._edited |= check_placed_files(self._root, self._items, self._before, self._placement, booted)

    def has_changes(self) -> bool:
        """Return whether files must be written, or a container recreated because of drift."""
        return (
            not self._known
            or bool(self._edited)
            or self._before.result == APPLYING
            or self._before.digest != self._filled.digest
            or self._before.files != {path: item.mark for path, item in self._items.items()}
        )

    def write_ahead_record(self, now: int) -> AppliedAssignment:
        """Return the write-ahead record, which lists existing and planned files in case of a crash."""
        files = {path: item.mark for path, item in self._items.items()} | dict(self._before.files)
        edited = tuple(sorted(self._edited))
        return replace(self._before, result=APPLYING, since=now, files=files, edited=edited, stopped=False)

    def place_directories(self) -> None:
        place_directories(self._root, self._runtime, self._directories, self._before, self._placement)

    def place_files(self, booted: bool) -> None:
        """Write the files and units. If just `booted`, missing secrets are not drift."""
        remove_obstacles(self._root, self._items, self._before, self._placement)
        place_files(self._root, self._items, self._before, self._placement, booted)

    @property
    def paths(self) -> Collection[str]:
        """Return the paths of the assignment's generated files."""
        return self._items.keys()

    @property
    def blocked(self) -> Mapping[str, str]:
        """Return the reason why no container may start on a directory, by location."""
        return self._placement.blocked

    def fail_blocked_mounts(self, blocked: Mapping[str, str]) -> None:
        """Fail each mount that is inside another assignment's blocked directory."""
        for container in self._filled.containers.values():
            for mount in container.spec.mounts.values():
                for location, why_ in blocked.items() - self.blocked.items():
                    if is_at_or_below(mount.location, location):
                        shown = self._root.shown(mount.location)
                        self._placement.failed[shown] = f"is in {self._root.shown(location)}: {why_}"
                        self._placement.reasons[shown] = Reason.DATA_MISSING

    def plan(self) -> ContainerChanges:
        """Decide each container's action."""
        self._decisions = {name: self._decide(name) for name in self._container_order()}
        removes = bool(self._observed.keys() - self._filled.containers.keys()) or self._placement.outdated
        return ContainerChanges(self._filled, self._decisions, removes)

    def stop(self) -> None:
        """Stop removed and changed containers, last started first."""
        left = sorted(self._observed.keys() - self._filled.containers.keys())
        changed = [name for name in reversed(self._container_order()) if self._must_stop(name)]
        for name in (*left, *changed):
            if self._try(_container_subject(name), partial(self._runtime.stop, self.id, name)):
                self._stopped.append(name)

    def add_failures(self, failures: Mapping[str, str]) -> None:
        self._placement.failed |= failures

    def start(self, *, patient: bool) -> None:
        """Start or reload containers whose paths exist. If `patient`, return at one awaiting a job."""
        for name in tuple(self.to_start):
            starts = self._decisions[name].fate in (ContainerAction.START, ContainerAction.RECREATE)
            if (
                not self._was_observed
                or _container_subject(name) in self._placement.failed
                or self._lacks_paths(name)
            ):
                self._keep_previous_fingerprint(name)
            elif patient and starts and self._runtime.awaits_job(self._filled, name):
                return
            elif self._try(_container_subject(name), partial(self._run_container_action, name)):
                self._running[name] = self._filled.containers[name].marks
                self._edited.discard(name)
            self.to_start.remove(name)

    def _run_container_action(self, name: str) -> None:
        match self._decisions[name].fate:
            case ContainerAction.KEEP:
                self._runtime.refresh(self._filled, name)
                if lost := self._runtime.reconnect(self._filled, name):
                    self._placement.drifted.append(lost)
            case ContainerAction.RELOAD:
                how = self._filled.containers[name].spec.plain["reload"]
                self._runtime.reload(self._filled, name, how)
                self._reloaded.append(name)
            case ContainerAction.START | ContainerAction.RECREATE:
                resumed = self._runtime.is_resumed(self.id, name)
                self._unstarted.append(name)
                self._runtime.start(self._filled, name)
                self._unstarted.remove(name)
                self._started.append(name)
                if not resumed and self._before.containers.get(name) == self._filled.containers[name].marks:
                    self._placement.drifted.append(_container_subject(name))
            case other:
                assert_never(other)

    def prune(self) -> None:
        """Remove the assignment's files that are no longer declared."""
        kept = self._items.keys() | self._placement.files.keys() | self._placement.cleared
        gone = {path: mark for path, mark in self._before.files.items() if path not in kept}
        prune(self._root, gone, self._placement)

    def record(self, now: int, bundle: str) -> AppliedAssignment:
        """Return the assignment's state to store after this run."""
        placed, before = self._placement, self._before
        if self.held:
            # No write was attempted, so earlier write failures still apply.
            paths = {path: why_ for path, why_ in before.failed.items() if path.startswith("/")}
            failed = paths | placed.failed
            since = before.since if before.failed == failed else now
            result = APPLYING if before.result == APPLYING else FAILED
            return replace(before, result=result, digest="", since=since, failed=failed)
        result = FAILED if placed.failed else APPLIED
        same = self._known and before.digest == self._filled.digest and before.result == result
        return AppliedAssignment(
            result=result,
            digest=self._filled.digest,
            since=before.since if same else now,
            bundle=bundle,
            failed=placed.failed,
            containers=self._running,
            files=placed.files,
            directories={**self._kept_directories(), **placed.directories},
            unset=tuple(placed.unset),
            edited=tuple(sorted(self._edited & self._running.keys())),
        )

    def outcome(self) -> ApplyResult:
        placement = self._placement
        return ApplyResult(
            assignment=self.id,
            result=FAILED if placement.failed else APPLIED,
            changed=tuple(placement.changed),
            drifted=tuple(placement.drifted),
            removed=tuple(placement.removed),
            stopped=tuple(self._stopped),
            started=tuple(self._started),
            unstarted=tuple(self._unstarted),
            reloaded=tuple(self._reloaded),
            why={
                name: each.why
                for name, each in self._decisions.items()
                if self._was_started_or_reloaded(name) and each.why
            },
            unset_owners=tuple(placement.unset),
            not_run=self._runtime.not_run(self._filled),
            failed=dict(placement.failed),
            reasons=dict(placement.reasons),
        )

    def _was_started_or_reloaded(self, name: str) -> bool:
        return name in self._started or name in self._reloaded

    def _container_order(self) -> list[str]:
        return container_order(self._filled)

    def _decide(self, name: str) -> Decision:
        """Choose a container's action by comparing its running, declared and recorded identities."""
        container, previous = self._filled.containers[name], self._before.containers.get(name)
        identity = self._observed.get(name)
        if identity is None:
            observed, drifted = None, False
        elif identity == container.identity:
            observed, drifted = container.marks, name in self._edited and previous == container.marks
        elif previous is not None and identity == previous.identity:
            observed, drifted = previous, name in self._edited
        else:
            observed, drifted = container.marks, True
        reloads = "reload" in container.spec.plain
        return decide_container_action(observed, container.marks, reloads=reloads, drifted=drifted)

    def _must_stop(self, name: str) -> bool:
        """Return whether the container is ready to be recreated, or runs on an outdated data copy."""
        if self._placement.outdated and name in self._observed and self._lacks_paths(name):
            return True  # it starts again when the current data arrives
        return self._decisions[name].fate is ContainerAction.RECREATE and not self._lacks_paths(name)

    def _lacks_paths(self, name: str) -> bool:
        """Return whether any of the container's files or mounted directories could not be placed."""
        failed = self._placement.failed
        mounts = (each.location for each in self._filled.containers[name].spec.mounts.values())
        directories = [each.location for each in self._filled.directories.values()]
        needed = [self._root.shown(path) for path, item in self._items.items() if item.unit == name]
        for mount in mounts:
            needed += [self._root.shown(each) for each in directories if is_at_or_below(mount, each)]
            needed.append(self._root.shown(mount))
        return any(each in failed for each in needed)

    def _keep_previous_fingerprint(self, name: str) -> None:
        """Record a skipped container as still running its old configuration, unless it was stopped."""
        running = self._before.containers.get(name)
        if running is not None and name not in self._stopped:
            self._running[name] = running

    def _kept_directories(self) -> dict[str, ManagedDirectory]:
        """Return the previous records of declared directories, so missing data is detected again."""
        declared = self._filled.directories
        return {
            name: directory
            for name, directory in self._before.directories.items()
            if name.partition("/")[0] in declared
        }

    def _try(self, subject: str, step: Callable[[], None]) -> bool:
        """Run `step` and return whether it succeeded, recording any failure under `subject`."""
        return _try_step(self._placement, subject, step)


class _RemovedAssignment:
    """An assignment that is no longer declared. Its containers and files are removed; its data is kept."""

    def __init__(self, root: RootDir, runtime: Runtime, id_: str, before: AppliedAssignment) -> None:
        self.id = id_
        self._root = root
        self._runtime = runtime
        self._before = before
        self._placement = Placement()
        self._stopped: list[str] = []

    def stop(self) -> None:
        """Stop and remove the assignment's containers."""
        self._end_commands()
        observed: list[str] = []
        _try_step(self._placement, "its containers", lambda: observed.extend(self._runtime.observe(self.id)))
        for name in self._stop_order(observed):
            if _try_step(
                self._placement, _container_subject(name), partial(self._runtime.stop, self.id, name)
            ):
                self._stopped.append(name)

    def _end_commands(self) -> None:
        remove = partial(remove_disposable_containers, self._root.path, self.id)
        _try_step(self._placement, "its containers", remove)

    def _stop_order(self, containers: Collection[str]) -> list[str]:
        return sorted(containers)

    def prune(self, taken_over: Collection[str]) -> None:
        """Remove the assignment's files, unless a container could not be stopped.

        Paths in `taken_over` now belong to another assignment, because units keep their names when a node is
        renamed.
        """
        files = {path: mark for path, mark in self._before.files.items() if path not in taken_over}
        if self._placement.failed:
            self._placement.files |= files
        else:
            prune(self._root, files, self._placement)

    def record(self, now: int) -> dict[str, AppliedAssignment]:
        """Return the state that the next apply needs to retry a failed removal; empty on success."""
        if not self._placement.failed:
            return {}
        same = self._before.result == FAILED
        return {
            self.id: replace(
                self._before,
                result=FAILED,
                digest="",
                since=self._before.since if same else now,
                failed=self._placement.failed,
                files=self._placement.files,
            )
        }

    def outcome(self, in_use: Collection[str]) -> ApplyResult:
        """Return the result of the removal, listing retained directories.

        Directories with a path `in_use` are omitted: after a node rename, the service still uses them.
        """
        locations = (each.location for each in self._before.directories.values())
        paths = (self._root.shown(each) for each in locations if not contains_any_path(each, in_use))
        return ApplyResult(
            self.id,
            FAILED if self._placement.failed else LEFT,
            removed=tuple(self._placement.removed),
            stopped=tuple(self._stopped),
            kept=tuple(sorted(paths)),
            failed=dict(self._placement.failed),
        )


class _StoppedAssignment(_RemovedAssignment):
    """An assignment that is declared as stopped. Without its units, neither a boot nor a timer starts it."""

    def __init__(
        self, root: RootDir, runtime: Runtime, id_: str, before: AppliedAssignment, spec: AssignmentSpec
    ) -> None:
        super().__init__(root, runtime, id_, before)
        self._spec = spec

    def _end_commands(self) -> None:
        """Do nothing: an operator may be repairing the stopped service."""

    def _stop_order(self, containers: Collection[str]) -> list[str]:
        declared = [name for name in reversed(_sort_containers(self._spec)) if name in containers]
        return [*sorted(set(containers).difference(declared)), *declared]

    def prune(self, taken_over: Collection[str]) -> None:
        """Remove the assignment's files, except those that keep its volumes."""
        volumes = {path: mark for path, mark in self._before.files.items() if is_volume_unit(path)}
        super().prune({*taken_over, *volumes})
        self._placement.files |= volumes

    def record(self, now: int) -> dict[str, AppliedAssignment]:
        """Return a state that keeps the last version, which backups and rollouts refer to."""
        before, placed = self._before, self._placement
        stopped = AppliedAssignment(
            FAILED if placed.failed else APPLIED,
            digest=before.digest,
            since=before.since if before.stopped else now,
            bundle=before.bundle,
            failed=placed.failed,
            files=placed.files,
            directories=before.directories,
            stopped=True,
        )
        return {self.id: stopped}

    def outcome(self, in_use: Collection[str]) -> ApplyResult:
        done = super().outcome(in_use)
        return replace(done, result=FAILED if done.failed else APPLIED)


class _AwaitingData(_RemovedAssignment):
    """An assignment that keeps its directories but is stopped while an operator copies its data."""

    def __init__(
        self,
        root: RootDir,
        runtime: Runtime,
        id_: str,
        *,
        before: AppliedAssignment,
        why_: Mapping[str, str],
        now: int,
    ) -> None:
        super().__init__(root, runtime, id_, before)
        rested = before.failed.keys() == why_.keys()
        self._since = before.since if rested else now
        self._why = {name: f"since {clock.format_utc(self._since)} {each}" for name, each in why_.items()}

    def stop(self) -> None:
        """Stop the containers. On failure, drop the copy instructions, because writes may continue."""
        super().stop()
        self._why = {} if self._placement.failed else self._why

    def record(self, now: int) -> dict[str, AppliedAssignment]:
        """Return a failed state that keeps the directories but names no earlier version to run."""
        failed = self._why | self._placement.failed
        kept = AppliedAssignment(
            FAILED,
            since=self._since,
            failed=failed,
            files=self._placement.files,
            directories=self._before.directories,
        )
        return {self.id: kept}

    def outcome(self, in_use: Collection[str]) -> ApplyResult:
        """Return a failed result that includes the copy instructions."""
        done = super().outcome(in_use)
        reasons = dict.fromkeys(self._why, Reason.DATA_MISSING)
        return replace(done, result=FAILED, kept=(), failed=self._why | dict(done.failed), reasons=reasons)


def _reload_units(runtime: Runtime, runs: Collection[_AssignmentRun]) -> None:
    """Reload the runtime's units. If that fails, mark every assignment in `runs` as failed."""
    placement = Placement()
    _try_step(placement, "units", runtime.reload_units)
    for run in runs:
        run.add_failures(placement.failed)


def _try_step(placement: Placement, subject: str, step: Callable[[], None]) -> bool:
    """Run `step` and return whether it succeeded, recording any failure in `placement`."""
    try:
        step()
    except ContainerError as failed:
        placement.failed[subject], placement.reasons[subject] = str(failed), failed.reason
    except OSError as error:
        placement.failed[subject] = error_reason(error)
    else:
        return True
    return False


def _container_subject(container: str) -> str:
    return f"container {container}"


def _start_dependencies(container: ContainerSpec) -> list[str]:
    after = container.plain.get("after", [])
    return after if isinstance(after, list) else []
