"""Choose a version for each assignment, update to it, and judge its health (E4, G6).

A version that fails is recorded, and the choice is made again. That second choice is the rollback.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.failed_run import NO_OUTPUT, RunOutput
from gitmesh.core.model.health import AssignmentHealth, HealthSample, awaits_sibling
from gitmesh.core.model.restarts import ContainerRestarts
from gitmesh.fsops import RootDir
from gitmesh.host.apply.assignment import directories_of
from gitmesh.host.apply.health import sample_health, sample_restarts, with_early_failure
from gitmesh.host.apply.history import (
    clamp_to_now,
    forget_superseded_failures,
    forget_versions_before_upgrades,
    has_failed,
    is_start_blocked,
    promote_outgoing_versions,
    record_rejections,
    restart_health_watch,
    suspend_health_watch,
    update_histories,
)
from gitmesh.host.apply.outcome_log import may_apply_stop_first
from gitmesh.host.apply.overrides import exclude_paused, manual_overrides, with_due_stops
from gitmesh.host.apply.release_jobs import ReleaseJobs
from gitmesh.host.apply.result import ApplyResult
from gitmesh.host.apply.summary import (
    ApplySummary,
    build_summary,
    manual_rollback_remarks,
    outdated_tags,
    with_runtime_reports,
)
from gitmesh.host.apply.update import apply
from gitmesh.host.apply.versions import (
    ChosenVersions,
    EarlierLookup,
    can_roll_back,
    choose_versions,
    was_rejected,
)
from gitmesh.host.data.store import allow_commands, apply_updates
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import AppliedAssignment, StateStore
from gitmesh.host.runtimes.base import APPLIED_SINCE_BOOT, Runtime
from gitmesh.host.runtimes.slots import declared_name, in_slots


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
    provider_problem: Callable[[FilledAssignment], str] = lambda _: "",
    releases: ReleaseJobs | None = None,
) -> ApplySummary:
    """Apply `newest` from the named `bundle`, check health, and immediately roll back failures.

    Assignments `on_hold` keep their previous version, and `paused` ones (id to reason) are left unchanged.
    `now` is the start of the pull; health checks use `clock`, because fetching images can take an hour.
    A change is not judged while a provider is unhealthy here, or `reaches_providers` returns False.
    `provider_problem` returns why a provider refuses a version that has failed, or "".
    Without `releases`, no version waits for its release jobs. Raises the same errors as `apply`.
    """
    run = _Convergence(
        root,
        runtime,
        newest,
        earlier,
        now=now,
        bundle=bundle,
        clock=clock or (lambda: now),
        reaches_providers=reaches_providers,
    )
    run.restart_interrupted_watches()
    run.set_aside_paused(paused or {})
    run.update_rollback_targets()

    undecided: set[str] = set()
    while True:
        chosen = run.choose(on_hold)
        if releases:
            releases.hold_back(chosen, earlier, bundle)
        results = run.update(chosen, undecided)
        checkup = run.check(chosen)
        undecided = run.record(chosen, results, checkup)
        run.explain_rollbacks(checkup, undecided & checkup.revertible, provider_problem)
        run.follow_up_healthy(chosen, checkup)
        if releases and not undecided:
            undecided = releases.advance(run.outcomes, checkup.down)
        if not undecided:
            break

    run.follow_up_failed(chosen, checkup)
    return run.summarise(chosen, checkup, releases)


class _Checkup(Struct):
    """The health of the `serving` versions at the time `at`, by assignment."""

    serving: dict[str, FilledAssignment]
    samples: dict[str, list[HealthSample]]
    at: int
    excused: set[str] = field(default_factory=set)
    """Unhealthy changes that are not judged, because something that they need is down."""
    revertible: set[str] = field(default_factory=set)
    """Unhealthy changes that will be rolled back unless they recover."""

    @property
    def down(self) -> set[str]:
        return {id_ for id_ in self.samples if self.unhealthy(id_)}

    def unhealthy(self, id_: str) -> tuple[HealthSample, ...]:
        return tuple(each for each in self.samples[id_] if not each.health.works)

    def able_to_serve(self, restarts: Collection[ContainerRestarts]) -> set[str]:
        """Return the assignments whose containers with ports are healthy. Without ports, all must be."""
        looping = {(each.assignment, each.container) for each in restarts if each.is_loop}
        found = set()
        for id_, samples in self.samples.items():
            containers = self.serving[id_].spec.containers
            needed = {name for name, each in containers.items() if each.publish} or set(containers)
            healthy = {each.container for each in samples if each.health.works}
            if all(name in healthy and (id_, declared_name(name)) not in looping for name in needed):
                found.add(id_)
        return found


class _Convergence:
    """The steps of `converge` in order, and the histories and outcomes that they accumulate."""

    def __init__(
        self,
        root: RootDir,
        runtime: Runtime,
        newest: FilledDeclaration,
        earlier: EarlierLookup,
        *,
        now: int,
        bundle: str,
        clock: Callable[[], int],
        reaches_providers: Callable[[AssignmentSpec], bool],
    ) -> None:
        self._root = root
        self._runtime = runtime
        self._earlier = earlier
        self._now = now
        self._bundle = bundle
        self._clock = clock
        self._reaches_providers = reaches_providers
        self._state = StateStore(root)
        self._histories = {id_: clamp_to_now(now, each) for id_, each in self._state.run_histories().items()}
        self._newest = with_due_stops(newest, self._applied())
        self._paused: dict[str, str] = {}
        self._paused_versions: list[FilledAssignment] = []
        self._rejected_output: dict[str, RunOutput] = {}
        self.outcomes: dict[str, ApplyResult] = {}

    def restart_interrupted_watches(self) -> None:
        """Give versions their full health timeout again after a boot or a declared stop."""
        has_booted = not self._root.exists(APPLIED_SINCE_BOOT)
        for id_, history in self._histories.items():
            # Only once per stop, so that later pulls write nothing.
            has_just_stopped = id_ in self._newest.stopped and history.stands.digest
            if has_booted or has_just_stopped:
                self._histories[id_] = restart_health_watch(history, self._now)

    def set_aside_paused(self, requested: Mapping[str, str]) -> None:
        """Exclude the assignments that an operator has paused or overridden on this node."""
        newest = self._newest
        reasons = manual_overrides(self._runtime, newest, self._applied()) | dict(requested)
        pausable = newest.declared - newest.stopped.keys()
        self._paused = {id_: why for id_, why in reasons.items() if id_ in pausable}
        for id_ in self._paused.keys() & self._histories.keys():
            self._histories[id_] = restart_health_watch(self._histories[id_], self._now)
        for id_, version in newest.assignments.items():
            if id_ in self._paused:
                self._paused_versions.append(in_slots(version, self._state.slots(id_)))
        self._newest = exclude_paused(newest, self._paused)

    def update_rollback_targets(self) -> None:
        newest, applied = self._newest, self._applied()
        self._histories |= promote_outgoing_versions(newest, applied, self._histories, self._bundle)
        self._histories |= forget_versions_before_upgrades(newest, applied, self._histories, self._earlier)

    def choose(self, on_hold: Collection[str]) -> ChosenVersions:
        return choose_versions(
            self._newest,
            self._earlier,
            self._applied(),
            histories=self._histories,
            on_hold=on_hold,
            bundle=self._bundle,
        )

    def update(self, chosen: ChosenVersions, undecided: Collection[str]) -> tuple[ApplyResult, ...]:
        """Apply the chosen versions. Only the first pass has no `undecided` assignments."""
        results = apply(
            self._root,
            chosen.filled,
            self._runtime,
            now=self._now,
            bundle=self._bundle,
            earlier=chosen.bundles,
            clock=self._clock,
            has_providers=self._has_providers,
        )
        for result in results:
            id_ = result.assignment
            if result.rejected:
                self._rejected_output[id_] = result.output
            # A later pass finds nothing to do for the others, and would hide what the first one changed.
            was_updating = id_ in self.outcomes and self.outcomes[id_].updating
            if not undecided or id_ in undecided or was_updating:
                self.outcomes[id_] = replace(result, updating=result.updating or id_ in chosen.postponed)
        return results

    def check(self, chosen: ChosenVersions) -> _Checkup:
        """Sample every version's health, and decide which unhealthy changes are at fault themselves."""
        applied = self._applied()
        serving = {id_: in_slots(each, applied[id_].slots) for id_, each in chosen.runs.items()}
        samples = sample_health(self._runtime, serving, self.outcomes)
        checkup = _Checkup(serving, samples, self._clock())
        for id_ in checkup.down & self._histories.keys():
            version = chosen.runs[id_]
            if not can_roll_back(version, self._histories[id_], self._earlier, self._bundle):
                continue
            samples[id_] = [with_early_failure(self._runtime, serving[id_], each) for each in samples[id_]]
            down_providers = checkup.down.intersection(version.spec.needs) - {id_}
            waits_here = down_providers or awaits_sibling(samples[id_], checkup.at)
            if waits_here or not self._reaches_providers(version.spec):
                checkup.excused.add(id_)
            else:
                checkup.revertible.add(id_)
        return checkup

    def record(self, chosen: ChosenVersions, results: Collection[ApplyResult], checkup: _Checkup) -> set[str]:
        """Save the histories, and return the assignments whose version has just failed."""
        before = self._histories
        after = update_histories(chosen, checkup.samples, before, checkup.at, self._bundle)
        for id_ in checkup.excused:
            after[id_] = suspend_health_watch(before[id_], checkup.at)
        after |= forget_superseded_failures(self._newest, after)
        rejected = record_rejections(chosen, results, after, checkup.at, self._bundle)
        self._histories = after | rejected
        self._state.save_run_histories(self._histories)
        failed = {id_ for id_ in after if has_failed(after[id_]) and not has_failed(before.get(id_))}
        # A rollback is about to remove these containers. A version that it restored explains no rollback.
        for id_ in (failed & checkup.samples.keys()) - chosen.bundles.keys() - rejected.keys():
            samples = sorted(checkup.unhealthy(id_), key=lambda each: not each.health.is_down)
            outputs = (each.health.output for each in samples if each.health.lines)
            self._rejected_output[id_] = next(outputs, NO_OUTPUT)
        return failed.union(rejected)

    def explain_rollbacks(
        self, checkup: _Checkup, failed: Collection[str], provider_problem: Callable[[FilledAssignment], str]
    ) -> None:
        """Keep the evidence that a rollback destroys: running containers' output, and providers' refusals."""
        for id_ in failed:
            version, history = checkup.serving[id_], self._histories[id_]
            if self._rejected_output.get(id_) == NO_OUTPUT:
                with suppress(ContainerError):
                    container = checkup.unhealthy(id_)[0].container
                    self._rejected_output[id_] = self._runtime.running_output(version, container)
            digest = history.stands.digest
            if (failure := history.bad.get(digest)) and (problem := provider_problem(version)):
                explained = replace(failure, why=f"{failure.why}, and {problem}")
                self._histories[id_] = replace(history, bad={**history.bad, digest: explained})
                self._state.save_run_histories(self._histories)

    def follow_up_healthy(self, chosen: ChosenVersions, checkup: _Checkup) -> None:
        """Mark the directories of healthy assignments as initialised, and start the jobs that they missed."""
        for id_ in checkup.samples.keys() & chosen.filled.assignments.keys() & self._histories.keys():
            works = self._histories[id_].stands.state is AssignmentHealth.WORKS
            if not works or is_start_blocked(checkup.samples[id_]):
                continue
            with suppress(OSError):  # the next pull detects a full or broken disk again
                directories = directories_of(self._root, self._runtime, checkup.serving[id_], self._now)
                apply_updates(self._root, directories.initialised_folders())
            with suppress(OSError, ContainerError):
                self._runtime.catch_up(checkup.serving[id_])

    def follow_up_failed(self, chosen: ChosenVersions, checkup: _Checkup) -> None:
        """Allow the commands that errors suggest, and keep starting what cannot be rolled back."""
        errors = (why for each in self.outcomes.values() for why in each.failed.values())
        with suppress(OSError):  # the next pull detects a full or broken disk again
            allow_commands(self._root, errors)
        for id_ in chosen.runs.keys() & chosen.filled.untouched & chosen.no_rollback_reasons.keys():
            with suppress(ContainerError):
                self._runtime.keep_trying(checkup.serving[id_])

    def summarise(
        self, chosen: ChosenVersions, checkup: _Checkup, releases: ReleaseJobs | None
    ) -> ApplySummary:
        histories, stopped = self._histories, frozenset(self._newest.stopped)
        watched = {id_: histories[id_] for id_ in histories.keys() - self._paused - stopped}
        unhealthy = {id_: checkup.unhealthy(id_) for id_ in checkup.samples}
        unjudged = self._check_unjudged(chosen, checkup)
        deferred = {id_ for id_ in chosen.runs.keys() & self.outcomes.keys() if self.outcomes[id_].deferred}
        restarts = tuple(sample_restarts(self._runtime, checkup.serving, checkup.revertible, checkup.at))
        replaced = set()
        for id_ in (checkup.down - checkup.revertible) & histories.keys():
            running_bundle = chosen.bundles.get(id_, self._bundle)
            if histories[id_].worked not in ("", running_bundle):
                replaced.add(id_)
        summary = replace(
            build_summary(self._newest, chosen, self.outcomes, watched),
            stopped=stopped,
            unhealthy=unhealthy | {id_: unjudged.unhealthy(id_) for id_ in sorted(unjudged.down & deferred)},
            serving=frozenset(checkup.able_to_serve(restarts) | unjudged.able_to_serve(restarts)) - stopped,
            versions={id_: each.serving[id_] for each in (checkup, unjudged) for id_ in each.samples},
            paused=self._paused,
            rejected_output=self._rejected_output,
            may_start_alone=frozenset(filter(self._may_start_alone, self._newest.assignments)),
            releases=releases.conditions if releases else {},
            outdated_tags=outdated_tags(self._newest, self._applied(), self._earlier, self._bundle),
            with_old_secrets=frozenset(releases.with_old_secrets if releases else ()),
            replaced=frozenset(replaced),
            revertible=frozenset(checkup.revertible),
            restarts=restarts,
            remarks=tuple(manual_rollback_remarks(chosen, self._earlier, histories, unhealthy, self._bundle)),
        )
        return with_runtime_reports(summary, self._runtime, checkup.serving, self._paused_versions)

    def _may_start_alone(self, id_: str) -> bool:
        """Return whether the newest version was rejected, and `restart --stop-first` would apply it."""
        new = self._newest.assignments[id_]
        if not was_rejected(self._histories.get(id_), new):
            return False
        return may_apply_stop_first(self._root, new, self._applied()[id_])

    def _check_unjudged(self, chosen: ChosenVersions, checkup: _Checkup) -> _Checkup:
        """Sample the containers that `checkup` skipped, such as those in place of a deferred version."""
        serving, newest = {}, self._newest
        for id_, was in self._applied().items():
            if id_ in checkup.samples or id_ in newest.stopped or id_ not in newest.declared:
                continue
            applied = self._earlier(was.bundle, id_) if was.bundle else None
            if found := applied or chosen.runs.get(id_) or newest.assignments.get(id_):
                version = in_slots(found, was.slots)
                started = {name: each for name, each in version.containers.items() if name in was.containers}
                serving[id_] = replace(version, containers=started)
        return _Checkup(serving, sample_health(self._runtime, serving, {}), self._now)

    def _applied(self) -> Mapping[str, AppliedAssignment]:
        return self._state.applied().assignments

    def _has_providers(self, spec: AssignmentSpec) -> bool:
        local = (self._histories[each].stands.state for each in spec.needs if each in self._histories)
        return AssignmentHealth.STARTING not in local and self._reaches_providers(spec)
