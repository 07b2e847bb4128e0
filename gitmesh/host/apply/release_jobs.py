"""Keep a version from starting until its release jobs have succeeded.

`hold_back` replaces such a version with the one that is serving. Once the node has applied that choice and
the providers are up, `advance` runs the jobs. After the last one, the node chooses again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import partial

from msgspec.structs import replace

from gitmesh.core.model.condition import Condition, Reason, Severity, retry_advice
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.image_versions import version_tags
from gitmesh.core.model.schedule import RELEASE
from gitmesh.fsops import RootDir
from gitmesh.host.apply.assignment import directories_of
from gitmesh.host.apply.carried_volumes import has_job_on_uncopied_volume, replaced_volumes
from gitmesh.host.apply.due_jobs import (
    due_jobs,
    image_key,
    isolated,
    needed_containers,
    with_containers,
    without_outdated_jobs,
)
from gitmesh.host.apply.placement import Placement, error_reason, place_directories
from gitmesh.host.apply.release_point import missing_point
from gitmesh.host.apply.result import ApplyResult
from gitmesh.host.apply.started_upgrades import check_revert, record_upgrade, require_restore_point
from gitmesh.host.apply.summary import still_on_version
from gitmesh.host.apply.versions import ChosenVersions, EarlierLookup, can_roll_back
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration, follows_lead
from gitmesh.host.node.data_lock import is_being_dumped
from gitmesh.host.node.polling import BriefWait
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.release_ledger import (
    LEDGERS,
    JobAttempt,
    ReleaseLedger,
    load_ledger,
    recorded_modules,
    save_ledger,
)
from gitmesh.host.node.state import AppliedAssignment, StateStore
from gitmesh.host.runtimes.base import Runtime
from gitmesh.host.runtimes.podman.release_runner import JobState, ReleaseRunner
from gitmesh.host.runtimes.slots import in_slots

_WAIT_SECONDS = 3
"""A pull reports nothing while it waits, so a longer job is left to the follow-up pulls."""


class ReleaseJobs:
    """The release jobs of one pull. `provider_problem` returns why a version cannot sign in, or ""."""

    def __init__(
        self,
        root: RootDir,
        runtime: Runtime,
        runner: ReleaseRunner,
        provider_problem: Callable[[FilledAssignment], str],
        now: int,
    ) -> None:
        self._root = root
        self._state = StateStore(root)
        self._runtime = runtime
        self._runner = runner
        self._provider_problem = provider_problem
        self._now = now
        self._waiting: dict[str, FilledAssignment] = {}
        self._unchanged: set[str] = set()
        """The waiting versions that already serve, because their job failed on restored data."""
        self._serving: dict[str, FilledAssignment | None] = {}
        """The version that serves in place of each waiting one, if it is known."""
        self._mounted: set[str] = set()
        self._wait: BriefWait | None = None
        """The wait for the jobs that this pull started."""
        self.conditions: dict[str, Condition] = {}
        self.with_old_secrets: set[str] = set()
        """The assignments whose running job may still use a password that is being rotated."""

    # --- before the update ---

    def hold_back(self, chosen: ChosenVersions, earlier: EarlierLookup, bundle: str) -> None:
        """Replace each chosen version that has due jobs."""
        self._waiting, self.conditions, self._unchanged = {}, {}, set()
        self._collect_results(chosen.filled)
        applied = self._state.applied().assignments
        for id_, version in chosen.filled.assignments.items():
            if follows_lead(version.spec):
                continue  # without a ledger, a later lead treats the data as that of a moved service
            ledger = self._ledger_for(version)
            due = due_jobs(version, ledger)
            was_rejected = any(each.release == ledger.rejected for each in due)
            if was_rejected and _can_keep_serving(applied.get(id_), version):
                # A restore does not excuse a job that already failed before it.
                ledger.has_no_version = ledger.is_foreign = False
            if ledger.is_foreign and not ledger.has_no_version:
                # A new release whose job fails must not replace the serving one.
                ledger.is_foreign = not _is_new_release(version, applied.get(id_), earlier)
            # Restored data may be newer than the image. Its migration then fails, but the service works.
            if not due or (ledger.is_foreign and _has_failed(due[0], ledger)):
                self._admit(version, ledger, is_released=not due)
                _choose(chosen, id_, without_outdated_jobs(version, ledger))
                self._unchanged.add(id_)
            elif (
                ledger.has_no_version
                or not _can_keep_serving(applied.get(id_), version)
                or has_job_on_uncopied_volume(self._root, version, applied[id_])
            ):
                ledger.has_no_version = True
                only = _all_needed(version)
                _choose(chosen, id_, replace(version, only=only, digest=f"before-{version.digest}"))
                del chosen.runs[id_]  # a part of a version must not become a rollback target
            else:
                self._keep_previous(chosen, version, applied[id_], earlier, bundle)
            if due:
                self._waiting[id_] = version
                chosen.held.append(id_)
            save_ledger(self._root, id_, ledger)
        for version in (*chosen.runs.values(), *self._waiting.values()):
            for container in version.spec.containers.values():
                mounts = container.mounts.values()
                # A monitor that reads the whole disk does not count.
                self._mounted.update(e.location for e in mounts if e.kind != "access" or not e.read_only)

    def _collect_results(self, filled: FilledDeclaration) -> None:
        """Record the jobs that ended since the last pull, and end those of removed or stopped services."""
        declared = {module_of(id_): id_ for id_ in filled.declared}
        for module in recorded_modules(self._root):
            ledger, id_ = load_ledger(self._root, module), declared.get(module, "")
            version = filled.assignments.get(id_)
            must_end = not id_ or id_ in filled.stopped or id_ in filled.awaiting_data
            try:
                self._collect(ledger, version, must_end=must_end)
            except ContainerError:
                continue  # systemd is unresponsive, so the job still counts as running
            if not id_ or (version and version.spec.lead and not ledger.running):
                self._root.remove(f"{LEDGERS}/{module}")  # its data may change or be purged elsewhere
            elif ledger.running and (version is None or version.digest != ledger.running.version):
                self.with_old_secrets.add(id_)
                self._report_running(id_, ledger.running)

    def _ledger_for(self, version: FilledAssignment) -> ReleaseLedger:
        """Return the ledger, reset if the version uses other data."""
        ledger, spec = load_ledger(self._root, version.id), version.spec
        if not ledger.identity:
            # The service may have run on another node. If it was rolled back there, its data is newer.
            ledger.images = tuple(map(image_key, spec.release_images))
            ledger.is_foreign |= not _images_of(version).issuperset(ledger.images[-1:])
            ledger.is_foreign |= bool(spec.ran_as) or any(each.came for each in spec.directories.values())
            if not ledger.is_foreign:
                current = _images_of(version)  # these count only once they are admitted
                ledger.images = tuple(each for each in ledger.images if each not in current)
        elif ledger.identity != spec.as_:
            ledger.forget_data()
        ledger.identity = spec.as_
        for job in spec.jobs.values():
            if job.schedule == RELEASE:
                if ledger.generation is not None and job.generation > ledger.generation:
                    ledger.forget_data()
                ledger.generation = max(job.generation, ledger.generation or 0)
        return ledger

    def _admit(self, version: FilledAssignment, ledger: ReleaseLedger, *, is_released: bool) -> None:
        images = (image_key(each.image) for each in version.spec.runs)
        ledger.images = tuple(dict.fromkeys((*ledger.images, *images)))
        ledger.has_no_version = False
        if is_released:
            ledger.attempt, ledger.is_foreign, ledger.rejected = ledger.running, False, ""

    def _keep_previous(
        self,
        chosen: ChosenVersions,
        version: FilledAssignment,
        was: AppliedAssignment,
        earlier: EarlierLookup,
        bundle: str,
    ) -> None:
        """Choose the serving version, together with any new container that the jobs need."""
        id_, source = version.id, was.bundle
        previous, history = earlier(source, id_), self._state.run_histories().get(id_)
        if previous and history and (failure := history.bad.get(previous.digest)):
            if failure.rejected:
                previous = None
            elif can_roll_back(previous, history, earlier, bundle):
                source, previous = history.worked, earlier(history.worked, id_)
        is_prepared = self._try(id_, lambda: self._prepare(version, was))
        if previous is not None:
            added = {name: version.containers[name] for name in sorted(_all_needed(version)) if is_prepared}
            if added and history and previous.digest in history.bad:
                # The release may be the fix for a server that its job waits for.
                previous = with_containers(previous, {**previous.containers, **added})
            elif added.keys() - previous.containers.keys():
                previous = with_containers(previous, {**added, **previous.containers})
            previous = without_outdated_jobs(previous, load_ledger(self._root, id_))
            chosen.bundles[id_] = source
        self._serving[id_] = previous
        _choose(chosen, id_, previous)

    def _prepare(self, version: FilledAssignment, was: AppliedAssignment) -> None:
        """Provide the images, restore point and new directories, without touching the serving version."""
        check_revert(self._state, version)
        slotted = in_slots(version, was.slots)
        for name in slotted.containers:
            self._runtime.fetch(slotted, name)
        require_restore_point(self._root, version)
        filled = {*was.directories, *replaced_volumes(self._root, version, was)}
        added = {name: each for name, each in version.directories.items() if name not in filled}
        observer = directories_of(self._root, self._runtime, replace(version, directories=added), self._now)
        placement = Placement()
        place_directories(self._root, self._runtime, observer, was, placement)
        for path, why in placement.failed.items():
            raise ContainerError(f"{path}: {why}", placement.reasons.get(path, Reason.APPLY_FAILED))

    # --- after the update ---

    def advance(self, outcomes: Mapping[str, ApplyResult], down: Collection[str]) -> set[str]:
        """Run due jobs, wait briefly for those that this pull started, and return who may now update."""
        active = []
        for id_, version in self._waiting.items():
            # Without a serving version, the update has prepared this one and reports its own failures.
            is_unprepared = load_ledger(self._root, id_).has_no_version and outcomes[id_].failed
            if id_ not in self.conditions and not is_unprepared:
                active.append(version)
        unavailable = {*down, *(self._waiting.keys() - self._unchanged)}
        released: set[str] = set()
        while True:
            for version in active:
                self._try(version.id, partial(self._step, version, unavailable))
                if version.id not in self.conditions:
                    released.add(version.id)
            active = [each for each in active if load_ledger(self._root, each.id).running]
            if released or not active or not (self._wait and self._wait.pause()):
                return released

    def _step(self, version: FilledAssignment, unavailable: Collection[str]) -> None:
        """Start the version's next job if possible. It has a condition afterwards unless it may update."""
        id_, ledger = version.id, load_ledger(self._root, version.id)
        self.conditions.pop(id_, None)
        self._collect(ledger, version)
        due = due_jobs(version, ledger)
        if ledger.running:
            self._report_running(id_, ledger.running)
        elif not due:
            return
        elif ledger.attempt and _has_failed(due[0], ledger):
            if id_ in self._unchanged or not ledger.is_foreign:
                self._report_failure(id_, ledger.attempt, ledger)
        elif why := self._obstacle(version, due[0].job, unavailable):
            message = f"cannot run its release job {due[0].job} yet: {why}"
            self.conditions[id_] = Condition(id_, Reason.AWAITS_BACKEND, message)
        elif condition := missing_point(self._root, version, ledger, due[0].job):
            self.conditions[id_] = condition
        elif not ledger.has_no_version and is_being_dumped(self._root.path, id_):
            # A schema change would wait for the dump's locks, and every query would queue behind it.
            message = f"runs its release job {due[0].job} after the backup's database dump"
            self.conditions[id_] = Condition(id_, Reason.AWAITS_RELEASE, message)
        else:
            self._start(version, due[0], ledger)
            self._report_running(id_, due[0])

    def _obstacle(self, version: FilledAssignment, job: str, unavailable: Collection[str] = ()) -> str:
        for provider in version.spec.needs:
            if provider in unavailable:
                return f"{provider} is not ready"
        slots = self._state.slots(version.id)
        for name in sorted(needed_containers(version, job)):
            if not self._runtime.health(in_slots(version, slots), slots.get(name, name)).works:
                return f"container {name} is not healthy"
        return self._provider_problem(version)

    def _start(self, version: FilledAssignment, attempt: JobAttempt, ledger: ReleaseLedger) -> None:
        job = version.jobs[attempt.job].container
        image = image_key(job.spec.image)
        # Even a job that fails may migrate a part of the data.
        record_upgrade(self._state, version)
        ledger.outdated[attempt.job] = (*ledger.images, image).index(image)
        ledger.attempt = attempt
        self._runner.remove(attempt)  # a killed pull may have left an earlier result
        save_ledger(self._root, version.id, ledger)
        self._runner.start(version, attempt, isolated(job, self._mounted))
        self._wait = self._wait or BriefWait(_WAIT_SECONDS)

    def _collect(
        self, ledger: ReleaseLedger, version: FilledAssignment | None, *, must_end: bool = False
    ) -> None:
        """Record the running job's result, if it has one. An interrupted job stays due."""
        attempt = ledger.running
        if attempt is None:
            return
        state = self._runner.state(attempt)
        if state is JobState.RUNNING and not must_end:
            return
        ledger.attempt = None
        if state is JobState.SUCCEEDED:
            ledger.done |= {attempt.release}
        elif state in (JobState.FAILED, JobState.TIMED_OUT):
            is_excused = version and attempt.job in version.jobs and self._obstacle(version, attempt.job)
            ledger.attempt = None if is_excused else replace(attempt, error=state.value)
            if not (ledger.is_foreign or ledger.has_no_version):
                ledger.rejected = attempt.release
        elif state is JobState.RUNNING:
            self._runner.remove(attempt)  # first, so that no job runs unrecorded
        save_ledger(self._root, attempt.assignment, ledger)
        self._runner.remove(attempt)

    # --- conditions ---

    def _report_running(self, id_: str, attempt: JobAttempt) -> None:
        self.conditions[id_] = Condition(
            id_, Reason.AWAITS_RELEASE, f"is running its release job {attempt.job}"
        )

    def _report_failure(self, id_: str, attempt: JobAttempt, ledger: ReleaseLedger) -> None:
        if id_ in self._unchanged:
            reason, effect = Reason.JOB_FAILED, "was started on data that may not be migrated"
        elif ledger.has_no_version:
            reason, effect = Reason.START_FAILED, "cannot start"
        else:
            reason, effect = Reason.RELEASE_FAILED, "was not updated"
            if serving := self._serving.get(id_):
                effect += still_on_version(version_tags(serving.spec.containers.values()))
        message = f"{effect}: its release job {attempt.job} {attempt.error}{retry_advice(node_of(id_))}"
        output = self._runner.output(attempt)
        self.conditions[id_] = Condition(id_, reason, message, Severity.FAILED).quoting(output)

    def _try(self, id_: str, step: Callable[[], None]) -> bool:
        try:
            step()
        except (ContainerError, OSError) as error:
            reason = error.reason if isinstance(error, ContainerError) else Reason.APPLY_FAILED
            self.conditions[id_] = Condition(id_, reason, f"is not updated yet: {error_reason(error)}")
            return False
        return True


def _has_failed(due: JobAttempt, ledger: ReleaseLedger) -> bool:
    return bool(ledger.attempt and ledger.attempt.error and ledger.attempt.settings == due.settings)


def _images_of(version: FilledAssignment) -> set[str]:
    return {image_key(each.image) for each in version.spec.runs}


def _is_new_release(version: FilledAssignment, was: AppliedAssignment | None, earlier: EarlierLookup) -> bool:
    if was is None or not was.bundle:
        return False
    previous = earlier(was.bundle, version.id)
    return previous is None or _images_of(previous) != _images_of(version)


def _all_needed(version: FilledAssignment) -> frozenset[str]:
    jobs = (name for name, job in version.jobs.items() if job.spec.schedule == RELEASE)
    return frozenset(container for job in jobs for container in needed_containers(version, job))


def _can_keep_serving(was: AppliedAssignment | None, version: FilledAssignment) -> bool:
    """Return whether an applied version runs on the directories that `version` will use."""
    if was is None or was.stopped or not was.bundle:
        return False
    shared = was.directories.keys() & version.directories.keys()
    return all(was.directories[name].location == version.directories[name].location for name in shared)


def _choose(chosen: ChosenVersions, id_: str, version: FilledAssignment | None) -> None:
    """Make the assignment run `version`, or leave it unchanged if that is None."""
    assignments, untouched = dict(chosen.filled.assignments), chosen.filled.untouched
    if version is None:
        del assignments[id_], chosen.runs[id_]
        untouched |= {id_}
    else:
        assignments[id_] = chosen.runs[id_] = version
    chosen.filled = replace(chosen.filled, assignments=assignments, untouched=untouched)
