"""Replace an assignment's start-first containers while the old ones keep serving.

A *candidate* starts in the free slot. Once all candidates are healthy, and none breaks a front page that the
old container serves, traffic switches to them, and the old containers *drain* and stop. Each step is recorded
before it acts and waits only briefly. If that is not enough, the next pull continues.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress

from msgspec.structs import replace

from gitmesh.core.model.condition import SITE_GRACE_SECONDS, Reason
from gitmesh.core.model.declaration import SiteSpec
from gitmesh.core.model.failed_run import RunOutput
from gitmesh.core.model.frozen_text import SECRET_PART
from gitmesh.core.model.health import (
    AssignmentHealth,
    Health,
    HealthSample,
    HealthState,
    HealthWatch,
    assess_health,
    health_timeout,
)
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.plan.compare import ContainerAction, Decision
from gitmesh.fsops import RootDir
from gitmesh.host.apply.front_pages import request_slow_page
from gitmesh.host.apply.health import with_early_failure
from gitmesh.host.apply.overrides import has_moved_directory
from gitmesh.host.apply.placement import Placement, place_files, prune
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.accepted_declaration import load_specs_if_readable
from gitmesh.host.node.home import SWITCHED
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import APPLYING, AppliedAssignment, Candidate, Drain, StateStore
from gitmesh.host.runtimes.base import Runtime, RuntimeFile, container_files
from gitmesh.host.runtimes.slots import declared_name, files_of_slot, in_slots, other_slot
from gitmesh.host.runtimes.units import is_resource_unit, start_dependencies

_PASSED = Health(HealthState.HEALTHY)


class CandidateError(Exception):
    """A candidate did not become healthy."""

    def __init__(self, why: str, output: RunOutput) -> None:
        super().__init__(why)
        self.output = output


def replaceable_slots(
    filled: FilledAssignment, before: AppliedAssignment, decisions: Mapping[str, Decision]
) -> list[str]:
    """Return the serving slots to replace, or none if a candidate needs a change that stops something."""
    slots = [name for name, each in filled.containers.items() if each.spec.starts_first]
    changed = [each for each in slots if decisions[each].fate is ContainerAction.RECREATE]
    if toggles_start_first(filled, before) or has_moved_directory(filled, before):
        return []
    created = [each.location for name, each in filled.directories.items() if name not in before.directories]
    for slot in changed:
        container = filled.containers[slot]
        for mount in container.spec.mounts.values():
            if any(is_at_or_below(mount.location, each) for each in created):
                return []
        for name in set(start_dependencies(filled, container)).difference(changed):
            has_new_secret = any(part.startswith(SECRET_PART) for part in decisions[name].why)
            if decisions[name].fate is ContainerAction.START or has_new_secret:
                return []
    return changed


def toggles_start_first(filled: FilledAssignment, before: AppliedAssignment) -> bool:
    """Return whether a container moves into or out of a slot, which changes the address of its name."""
    added = {declared_name(each) for each in filled.containers.keys() - before.containers.keys()}
    return any(declared_name(each) in added for each in before.containers)


class Replacement:
    """The start-first steps of one assignment. They save `record`, and raise `ContainerError` or OSError."""

    def __init__(self, root: RootDir, runtime: Runtime, id_: str, record: AppliedAssignment) -> None:
        self.record = record
        self._root = root
        self._runtime = runtime
        self._id = id_

    def start(self, filled: FilledAssignment, outgoing: Collection[str], now: int) -> None:
        """Make the candidates for the `outgoing` slots run, and remove all other candidates."""
        wanted = {other_slot(each): filled.containers[declared_name(each)].identity for each in outgoing}
        if wanted.keys() & self.record.draining.keys():
            wanted = {}  # the previous update still occupies a slot
        for slot, candidate in self.record.candidates.items():
            # After a reboot or a killed pull, the candidate does not run and gets its full time again.
            if not wanted.get(slot) == candidate.identity == self._runtime.observe(self._id).get(slot):
                self.stop(slot)
        missing = sorted(wanted.keys() - self.record.candidates.keys())
        if not missing:
            return
        future = in_slots(filled, self._slots_with(wanted))
        items = {}
        for path, item in (container_files(future) | dict(self._runtime.items(future))).items():
            is_new_resource = not item.unit and path not in self.record.files
            if item.unit in missing or is_new_resource:
                items[path] = item
        added = {slot: Candidate(wanted[slot], now) for slot in missing}
        self.record = replace(self.record, candidates={**self.record.candidates, **added})
        self._write(items)
        self._runtime.reload_units()
        for slot in missing:
            self._runtime.start_candidate(future, slot)

    def check(self, filled: FilledAssignment, now: int, *, is_excused: bool) -> bool:
        """Return whether all candidates are healthy. Raises `CandidateError` unless `is_excused`."""
        future = in_slots(filled, self._slots_with(self.record.candidates))
        all_work = True
        for slot, candidate in self.record.candidates.items():
            health = self._runtime.candidate_health(future, slot)
            within = health_timeout(future.containers[slot].spec)
            if health.works:
                # A page may warm up for longer than the health check that `within` was chosen for.
                within = max(within, SITE_GRACE_SECONDS)
                health = self._page_health(filled, future, slot)
                if not health.works and now - candidate.since >= within:
                    health = self._page_health(filled, future, slot)  # that may have been its first request
            if health.works:
                continue
            all_work = False
            if is_excused or candidate.since > now:
                restarted = {**self.record.candidates, slot: replace(candidate, since=now)}
                self._save(replace(self.record, candidates=restarted))
                continue
            sample = HealthSample(slot, health, within)
            sample = replace(with_early_failure(self._runtime, future, sample), container=declared_name(slot))
            started = HealthWatch(filled.digest, AssignmentHealth.STARTING, candidate.since)
            watch = assess_health(started, filled.digest, [sample], now)
            if watch.state is AssignmentHealth.FAILED:
                raise CandidateError(watch.why, health.output)
        return all_work

    def _page_health(self, filled: FilledAssignment, future: FilledAssignment, slot: str) -> Health:
        """Return a failure if the front page fails in the candidate `slot`, and works in the old container.

        A page that fails in both blocks nothing, so that no fix or rollback waits behind a broken site.
        """
        pages = [each for each in future.spec.pages if each.container == slot]
        for page in () if self._awaits_sibling(future, slot) else pages:
            problem = request_slow_page(self._runtime, future, page).problem
            if problem and self._serves_page(filled, page):
                why = f"its front page fails, but works in the old container: {problem}"
                health = Health(HealthState.UNHEALTHY, why, Reason.SITE_FAILING)
                return health.quoting(self._runtime.running_output(future, slot))
        return _PASSED

    def _awaits_sibling(self, future: FilledAssignment, slot: str) -> bool:
        """Return whether the page may need a container that is added or updated only after the switch.

        One with the page's own image, such as a worker, changes with every release, so it counts only if new.
        """
        running = {declared_name(name): marks for name, marks in self.record.containers.items()}
        for name, each in future.containers.items():
            marks = running.get(declared_name(name))
            if marks is None or (
                marks != each.marks and each.spec.image != future.containers[slot].spec.image
            ):
                return True
        return False

    def _serves_page(self, filled: FilledAssignment, new: SiteSpec) -> bool:
        """Return whether the old version's front page works, under its own host name, path and port."""
        previous = load_specs_if_readable(StateStore(self._root), self.record.bundle).get(self._id)
        spec = previous if previous and previous.pages else filled.spec
        serving = in_slots(replace(filled, spec=spec), self.record.slots)
        pages = [each for each in serving.spec.pages if each.container in serving.containers]
        old = min(pages, key=lambda each: each.port != new.port, default=None)
        return old is not None and not request_slow_page(self._runtime, serving, old).problem

    def promote(self, filled: FilledAssignment, bundle: str) -> None:
        """Record the candidates as serving. From here on, pulls finish the update and never undo it."""
        containers, draining = dict(self.record.containers), dict(self.record.draining)
        for slot in self.record.candidates:
            container = filled.containers[declared_name(slot)]
            containers[slot] = container.marks
            containers.pop(other_slot(slot), None)
            draining[other_slot(slot)] = Drain(container.spec.drain_seconds, bundle=self.record.bundle)
        promoted = replace(
            self.record,
            digest=filled.digest,
            bundle=bundle,
            containers=containers,
            edited=tuple(each for each in self.record.edited if each not in draining),
            slots=self._slots_with(self.record.candidates),
            candidates={},
            draining=draining,
        )
        self._save(promoted)

    def switch(self, filled: FilledAssignment, now: int) -> None:
        """Send new connections to the promoted slots, and make those start at boot."""
        due = {slot: each for slot, each in self.record.draining.items() if each.since is None}
        if not due:
            return
        serving = in_slots(filled, self.record.slots)
        outgoing = in_slots(filled, self._slots_with(due))
        both = replace(serving, containers={**outgoing.containers, **serving.containers})
        # Both slots start at boot while the scripts change, so a power cut leaves the named one running.
        self._write(self._shared_files(both, scripts=False))
        self._write(self._shared_files(serving, scripts=True))
        self._write(self._shared_files(serving, scripts=False))
        for slot in due:
            if self._runtime.runs(self._id, other_slot(slot)):  # otherwise, its start switches
                self._runtime.switch(self._id, other_slot(slot))
                _announce_switch(self._root, self._id)
        begun = {slot: replace(each, since=now) for slot, each in due.items()}
        self._save(replace(self.record, draining={**self.record.draining, **begun}))

    def stop_drained(self, now: int) -> None:
        """Stop the replaced slots that have no connections left, or no time."""
        for slot, drain in self.record.draining.items():
            if drain.since is not None:
                has_time = 0 <= now - drain.since < drain.seconds
                if not has_time or not self._runtime.has_connections(self._id, slot):
                    self.stop(slot)

    def stop(self, slot: str) -> None:
        """Stop a slot that does not serve, and remove its unit, files and secrets."""
        self._runtime.stop(self._id, slot)
        record, placement = self.record, Placement()
        files = files_of_slot(record.files, self._id, slot)
        prune(self._root, files, placement)
        _raise_failure(placement)
        remaining = replace(
            record,
            files={path: mark for path, mark in record.files.items() if path not in files},
            candidates={name: each for name, each in record.candidates.items() if name != slot},
            draining={name: each for name, each in record.draining.items() if name != slot},
        )
        self._save(remaining)
        self._runtime.reload_units()

    def undo(self) -> None:
        """Remove the candidates, and forget any request to restart the containers that they would replace."""
        edited = tuple(each for each in self.record.edited if each not in self.record.slots.values())
        self.record = replace(self.record, edited=edited)
        for slot in self.record.candidates:
            self.stop(slot)

    def _slots_with(self, candidates: Collection[str]) -> dict[str, str]:
        return {**self.record.slots, **{declared_name(each): each for each in candidates}}

    def _shared_files(self, filled: FilledAssignment, *, scripts: bool) -> dict[str, RuntimeFile]:
        """Return either the switch scripts, or the other files that belong to no single container.

        The units of networks and volumes already exist, and writing them again would cost a reload.
        """
        shared = ((path, item) for path, item in self._runtime.items(filled).items() if not item.unit)
        return {path: item for path, item in shared if item.applied == scripts and not is_resource_unit(path)}

    def _write(self, items: Mapping[str, RuntimeFile]) -> None:
        marks = {path: item.mark for path, item in items.items()}
        self._save(replace(self.record, files={**self.record.files, **marks}))
        placement = Placement()
        place_files(self._root, items, AppliedAssignment(APPLYING), placement, booted=False)
        _raise_failure(placement)

    def _save(self, record: AppliedAssignment) -> None:
        StateStore(self._root).save_assignment(self._id, record)
        self.record = record


def _announce_switch(root: RootDir, id_: str) -> None:
    """Tell an operator who is waiting, because the report follows only at the end of the pull."""
    with suppress(OSError):
        lines = {*(root.read_if_there(SWITCHED) or b"").splitlines(keepends=True), f"{id_}\n".encode()}
        root.write(SWITCHED, b"".join(sorted(lines)))


def _raise_failure(placement: Placement) -> None:
    for path, why in placement.failed.items():
        raise ContainerError(f"{path} {why}")
