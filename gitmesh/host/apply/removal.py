"""Stop the assignments that are removed, declared as stopped, or waiting for a copy of their data."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from functools import cache, partial

from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.dependencies import sort_by_dependency
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.paths import contains_any_path
from gitmesh.fsops import RootDir
from gitmesh.host.apply.order import sort_for_stop
from gitmesh.host.apply.placement import Placement, prune
from gitmesh.host.apply.result import LEFT, ApplyResult, container_subject, try_step
from gitmesh.host.fill.result import FilledDeclaration
from gitmesh.host.node import clock
from gitmesh.host.node.accepted_declaration import load_specs_if_readable
from gitmesh.host.node.programs import remove_disposable_containers
from gitmesh.host.node.state import APPLIED, FAILED, AppliedAssignment, StateStore
from gitmesh.host.runtimes.base import Runtime
from gitmesh.host.runtimes.units import is_volume_unit


class RemovedAssignment:
    """An assignment that is no longer declared. Its containers and files are removed; its data is kept."""

    def __init__(
        self,
        root: RootDir,
        runtime: Runtime,
        id_: str,
        before: AppliedAssignment,
        spec: AssignmentSpec | None,
    ) -> None:
        self.id = id_
        self.needs = spec.needs if spec else ()
        self._spec = spec
        self._root = root
        self._runtime = runtime
        self._before = before
        self._placement = Placement()
        self._stopped: list[str] = []

    def stop(self) -> None:
        """Stop and remove the assignment's containers."""
        self._end_commands()
        observed: list[str] = []
        try_step(self._placement, "its containers", lambda: observed.extend(self._runtime.observe(self.id)))
        for name in sort_for_stop(sorted(observed), self._spec, self._before.slots):
            if try_step(self._placement, container_subject(name), partial(self._runtime.stop, self.id, name)):
                self._stopped.append(name)

    def _end_commands(self) -> None:
        remove = partial(remove_disposable_containers, self._root.path, self.id)
        try_step(self._placement, "its containers", remove)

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


class _StoppedAssignment(RemovedAssignment):
    """An assignment that is declared as stopped. Without its units, neither a boot nor a timer starts it."""

    def _end_commands(self) -> None:
        """Do nothing: an operator may be repairing the stopped service."""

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


class _AwaitingData(RemovedAssignment):
    """An assignment that keeps its directories but is stopped while an operator copies its data."""

    def __init__(
        self,
        root: RootDir,
        runtime: Runtime,
        id_: str,
        *,
        before: AppliedAssignment,
        spec: AssignmentSpec | None,
        why_: Mapping[str, str],
        now: int,
    ) -> None:
        super().__init__(root, runtime, id_, before, spec)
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


def leaving_assignments(
    root: RootDir,
    runtime: Runtime,
    filled: FilledDeclaration,
    applied: Mapping[str, AppliedAssignment],
    *,
    ready: Collection[str],
    now: int,
) -> list[RemovedAssignment]:
    """Return the assignments to stop, consumers first. Those in `ready` are about to be updated."""
    load_specs = cache(partial(load_specs_if_readable, StateStore(root)))
    left = []
    for id_ in _removed_ids(applied, filled, ready):
        spec = load_specs(applied[id_].bundle).get(id_)
        left.append(RemovedAssignment(root, runtime, id_, applied[id_], spec))

    for id_, why_ in sorted(filled.awaiting_data.items()):
        before = applied.get(id_, AppliedAssignment(FAILED))
        spec = load_specs(before.bundle).get(id_)
        left.append(_AwaitingData(root, runtime, id_, before=before, spec=spec, why_=why_, now=now))

    # Compare modules, because an applied assignment may have the node's previous name.
    stopped = {module_of(id_): spec for id_, spec in filled.stopped.items()}
    for id_, before in applied.items():
        if spec := stopped.get(module_of(id_)):
            left.append(_StoppedAssignment(root, runtime, id_, before, spec))
    return _sort_consumers_first(left)


def _sort_consumers_first(leaving: Sequence[RemovedAssignment]) -> list[RemovedAssignment]:
    consumers: dict[str, list[str]] = {module_of(each.id): [] for each in leaving}
    for each in leaving:
        for provider in consumers.keys() & map(module_of, each.needs):
            consumers[provider].append(module_of(each.id))
    positions = {module: position for position, module in enumerate(sort_by_dependency(consumers))}
    return sorted(leaving, key=lambda each: positions[module_of(each.id)])


def _removed_ids(before: Collection[str], filled: FilledDeclaration, runs: Collection[str]) -> list[str]:
    """Return the ids of applied assignments that are no longer declared.

    After a node rename, an old id is kept until its module is ready to run under the new name.
    """
    still_waits = filled.declared - filled.awaiting_data.keys() - set(runs)
    modules = {module_of(each) for each in still_waits}
    return [each for each in sorted(set(before) - filled.declared) if module_of(each) not in modules]
