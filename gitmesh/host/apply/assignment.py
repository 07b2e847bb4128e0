"""The steps that update one assignment. `update.py` puts them in order."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import assert_never

from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.failed_run import NO_OUTPUT
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.plan.compare import ContainerAction, ContainerFingerprint, Decision, decide_container_action
from gitmesh.fsops import RootDir
from gitmesh.host.apply.carried_volumes import (
    Volume,
    abandon_copy,
    carry_over,
    remove_units_that_mount,
    replaced_volumes,
)
from gitmesh.host.apply.due_jobs import startable_part
from gitmesh.host.apply.order import container_order, sort_for_stop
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
from gitmesh.host.apply.restart_groups import ContainerChanges
from gitmesh.host.apply.result import ApplyResult, container_subject, try_step
from gitmesh.host.apply.start_first import CandidateError, Replacement, replaceable_slots, toggles_start_first
from gitmesh.host.apply.started_upgrades import check_revert, require_restore_point
from gitmesh.host.data.observe import DirectoryObserver
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.accepted_declaration import load_specs_if_readable
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import APPLIED, APPLYING, FAILED, AppliedAssignment, ManagedDirectory, StateStore
from gitmesh.host.runtimes.base import Runtime, RuntimeFile, container_files
from gitmesh.host.runtimes.slots import declared_name, files_of_slot, in_slots, other_slot, slots_of
from gitmesh.host.runtimes.units import is_resource_unit, is_volume_unit


class AssignmentUpdate:
    """The progress of one assignment through an update."""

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
        self._root = root
        self._runtime = runtime
        self.declared = filled
        self._now = now
        self._known = before is not None
        self._before = before or AppliedAssignment(APPLIED)
        self._previous_bundle = self._before.bundle  # a start-first switch advances `_before`
        self._stops_first = self._before.stop_first == filled.digest
        self._placement = Placement()
        self._replacement = Replacement(root, runtime, self.id, self._before)
        self._observe()
        self._edited = set(self._before.edited)
        self._decisions: dict[str, Decision] = {}
        self._running: dict[str, ContainerFingerprint] = {}
        self._stopped: list[str] = []
        self._started: list[str] = []
        self._unstarted: list[str] = []
        self._reloaded: list[str] = []
        self.held = False
        """Whether a missing image, pending upgrade, foreign container or candidate blocks all changes."""
        self._deferred = self._updating = False
        self._rejection: CandidateError | None = None

    def _observe(self) -> None:
        """Name each start-first container after its serving slot, and find the existing containers."""
        self._slots = {
            name: self._before.slots.get(name, slots_of(name)[0])
            for name, each in self.declared.containers.items()
            if each.spec.starts_first and self._runtime.starts_containers
        }
        self._whole = in_slots(self.declared, self._slots)
        """The version including the containers that wait for release jobs, which are only prepared."""
        filled = self._filled = in_slots(startable_part(self.declared), self._slots)
        self.to_start = container_order(filled)
        self._directories = directories_of(self._root, self._runtime, self._whole, self._now)
        self._items: dict[str, RuntimeFile] = container_files(filled) | dict(self._runtime.items(filled))
        if filled.only is not None:  # volumes and networks are deleted with their units, and only then
            whole = self._runtime.items(self._whole)
            self._items |= {path: item for path, item in whole.items() if is_resource_unit(path)}
        self._observed: dict[str, str] = {}
        self._was_observed = self._try(
            "its containers", lambda: self._observed.update(self._runtime.observe(self.id))
        )
        self._draining = {
            slot: each for slot, each in self._before.draining.items() if declared_name(slot) in self._slots
        }
        for slot in self._draining:
            self._observed.pop(slot, None)
            self._placement.files |= files_of_slot(self._before.files, self.id, slot)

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
            self.held = not self._try("its data", partial(require_restore_point, self._root, self._whole))
        # Ask for the old version to be stopped only after the new image is available.
        self.held = self.held or awaits_upgrade(
            self._directories, self._before, self._placement, has_containers
        )

    def take_over(self) -> None:
        """Stop the foreign containers that an operator allowed this assignment to replace."""
        if not self.held:
            self._prepare(self._runtime.take_over)

    def carry_volumes(self) -> None:
        """Fill the directories that replace volumes, and set `held` if one cannot be filled."""
        if not self.held:
            self.held = not self._try("its data", self._carry_volumes)

    def _carry_volumes(self) -> None:
        for path in filter(is_volume_unit, self._items):
            abandon_copy(self._root, Volume(path))  # the volume is in use again, and so newer
        for name, volume in replaced_volumes(self._root, self._whole, self._before).items():
            directory = self._whole.directories[name]
            carry_over(self._root, volume, directory.location, directory.subs, partial(self._release, volume))

    def _release(self, volume: Volume) -> None:
        self._stop_all()
        remove_units_that_mount(self._root, volume, self._before)

    def _stop_all(self) -> None:
        observed = self._runtime.observe(self.id)
        previous = load_specs_if_readable(StateStore(self._root), self._previous_bundle)
        self._stops_first = True
        for name in sort_for_stop(sorted(observed), previous.get(self.id), self._before.slots):
            self._runtime.stop(self.id, name)
            self._observed.pop(name, None)
            self._stopped.append(name)

    def _prepare(self, action: Callable[[FilledAssignment, str], None]) -> None:
        """Run `action` for each new or changed container, and set `held` if any call fails."""
        for name, container in self._whole.containers.items():
            if self._was_observed and self._observed.get(name) != container.identity:
                ready = self._try(container_subject(name), partial(action, self._whole, name))
                self.held = self.held or not ready

    def detect_drift(self, booted: bool) -> None:
        """Record containers whose files drifted. If just `booted`, missing secrets are not drift."""
        self._edited |= check_placed_files(self._root, self._items, self._before, self._placement, booted)
        if toggles_start_first(self._filled, self._before):
            self._edited |= self._observed.keys()  # they may have cached the container's old address

    def start_candidates(self, now: int, *, was_rejected: bool, has_failed: bool) -> None:
        """Start the new start-first containers beside the old ones, and hold all other changes."""
        if not self._before.slots or not self._was_observed:
            return
        with self._replacing() as replacement:
            outgoing = [] if self.held or self._stops_first else self._outgoing_slots(has_failed)
            if outgoing:
                self.held = self._deferred = True
                self._updating = not was_rejected
                self._reconnect_previous()
            replacement.start(self.declared, outgoing if self._updating else (), now)

    def check_candidates(
        self, now: int, bundle: str, has_providers: Callable[[AssignmentSpec], bool]
    ) -> None:
        """Release the held changes if all candidates are healthy, or remove them if one has failed."""
        candidates = self._before.candidates
        if not candidates or self._placement.failed:
            return
        with self._replacing() as replacement:
            try:
                if replacement.check(self.declared, now, is_excused=not has_providers(self.declared.spec)):
                    replacement.promote(self.declared, bundle)
                    self.held = self._deferred = self._updating = False
                    self._started += candidates
            except CandidateError as rejection:
                replacement.undo()
                self._updating = False
                if self._before.digest == self.declared.digest:  # a restart failed, not a version
                    raise ContainerError(str(rejection)) from None
                self._rejection = rejection

    def switch(self, now: int) -> None:
        """Send traffic to the containers that passed their check."""
        if self._before.draining:
            with self._replacing() as replacement:
                replacement.switch(self.declared, now)

    @contextmanager
    def _replacing(self) -> Iterator[Replacement]:
        """Run a start-first step and continue from the state that it saved. A failure holds all changes."""
        try:
            yield self._replacement
        except (ContainerError, OSError) as error:
            self._placement.failed["its update"] = error_reason(error)
            self.held = True
        if self._replacement.record != self._before:
            self._before = self._replacement.record
            self._placement.matching.clear()
            self._observe()

    def _outgoing_slots(self, has_failed: bool) -> list[str]:
        """Return the slots to replace start-first, or none if they serve nobody anyway."""
        slots = replaceable_slots(self._filled, self._before, self.plan().decisions)
        for slot in slots:
            if other_slot(slot) in self._before.candidates:
                return slots
            runs = self._observed[slot] and self._runtime.runs(self.id, slot)
            if runs and (not has_failed or self._runtime.health(self._filled, slot).works):
                return slots
        return []

    def _reconnect_previous(self) -> None:
        """Repair the serving version's network. Its ports are known only if they stay the same."""
        for name, decision in self._decisions.items():
            if "publish" not in decision.why and (lost := self._runtime.reconnect(self._filled, name)):
                self._placement.drifted.append(lost)

    def has_changes(self) -> bool:
        """Return whether files must be written, or a container recreated because of drift."""
        return (
            not self._known
            or bool(self._edited)
            or self._before.result == APPLYING
            or self._before.digest != self._filled.digest
            or self._before.files
            != self._placement.files | {path: item.mark for path, item in self._items.items()}
        )

    def write_ahead_record(self, now: int) -> AppliedAssignment:
        """Return the write-ahead record, which lists existing and planned files in case of a crash."""
        files = {path: item.mark for path, item in self._items.items()} | dict(self._before.files)
        edited = tuple(sorted(self._edited))
        return replace(
            self._before,
            result=APPLYING,
            since=now,
            files=files,
            edited=edited,
            stopped=False,
            slots=self._slots,
        )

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
        # Only the previous version knows what depends on a removed container.
        previous = load_specs_if_readable(StateStore(self._root), self._previous_bundle) if left else {}
        for name in sort_for_stop([*left, *changed], previous.get(self.id), self._before.slots):
            if self._try(container_subject(name), partial(self._runtime.stop, self.id, name)):
                self._stopped.append(name)

    def add_failures(self, failures: Mapping[str, str]) -> None:
        self._placement.failed |= failures

    def start(self, *, patient: bool) -> None:
        """Start or reload containers whose paths exist. If `patient`, return at one awaiting a job."""
        for name in tuple(self.to_start):
            starts = self._decisions[name].fate in (ContainerAction.START, ContainerAction.RECREATE)
            if (
                not self._was_observed
                or container_subject(name) in self._placement.failed
                or self._lacks_paths(name)
            ):
                self._keep_previous_fingerprint(name)
            elif patient and starts and self._runtime.awaits_job(self._filled, name):
                return
            elif self._try(container_subject(name), partial(self._run_container_action, name)):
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
                was_requested = resumed or self._stops_first
                if (
                    not was_requested
                    and self._before.containers.get(name) == self._filled.containers[name].marks
                ):
                    self._placement.drifted.append(container_subject(name))
            case other:
                assert_never(other)

    def prune(self, protected: Collection[str]) -> None:
        """Remove the assignment's files that are no longer declared, unless they are `protected`."""
        kept = {*self._items, *self._placement.files, *self._placement.cleared, *protected}
        gone = {path: mark for path, mark in self._before.files.items() if path not in kept}
        prune(self._root, gone, self._placement)

    def record(self, now: int, bundle: str) -> AppliedAssignment:
        """Return the assignment's state to store after this run."""
        placed, before = self._placement, self._before
        if self._deferred:
            return before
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
            slots=self._slots,
            draining=self._draining,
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
            kept=tuple(placement.kept),
            failed=dict(placement.failed),
            reasons=dict(placement.reasons),
            rejected=str(self._rejection or ""),
            output=self._rejection.output if self._rejection else NO_OUTPUT,
            deferred=self._deferred,
            updating=self._updating,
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
        return try_step(self._placement, subject, step)


def directories_of(root: RootDir, runtime: Runtime, filled: FilledAssignment, now: int) -> DirectoryObserver:
    """Return an observer for the assignment's directories. If the runtime fails, they count as unused."""

    def is_running(location: str) -> bool:
        with suppress(ContainerError, OSError):
            return runtime.runs_on(filled, location)
        return False

    return DirectoryObserver(root, filled, is_running, now, starts_containers=runtime.starts_containers)
