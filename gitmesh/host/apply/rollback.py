"""Apply the declaration, check health, and roll back assignments that fail (E4, G6).

An assignment normally runs its newest declaration. If that is known to fail, awaits a value or is held by a
rollout, the assignment runs an earlier declaration or is left unchanged.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.condition import IN_PROGRESS_REASONS, Condition, Reason
from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.frozen_text import SECRET_PART
from gitmesh.core.model.health import (
    START_RETRY_SECONDS,
    AssignmentHealth,
    Health,
    HealthSample,
    HealthState,
    HealthWatch,
    assess_health,
    awaits_sibling,
    health_timeout,
    rollback_obstacle,
    upgrading_containers,
)
from gitmesh.core.model.image_versions import tag_of
from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.fsops import RootDir
from gitmesh.host.apply.phases import LEFT, ApplyResult, apply, directories_of
from gitmesh.host.apply.placement import error_reason
from gitmesh.host.data.store import allow_commands, apply_updates
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import FAILED, AppliedAssignment, FailedDeclaration, RunHistory, StateStore
from gitmesh.host.runtimes.base import APPLIED_SINCE_BOOT, Runtime
from gitmesh.host.runtimes.podman_state import MAX_PARALLEL_PROBES

EarlierLookup = Callable[[str, str], FilledAssignment | None]
"""A lookup from (bundle name, assignment id) to the assignment, or None if unavailable. It fills in current
values, so no old secret returns (G6)."""

MAX_REMEMBERED_FAILURES = 8
"""The number of failed declarations remembered per assignment."""


class FailingAssignment(Struct, frozen=True):
    """An assignment whose declaration from `deploy` failed. `no_rollback_reason` is set if it could not be
    rolled back."""

    assignment: str
    deploy: int
    why: str
    since: int
    rolled_back: bool
    no_rollback_reason: str = ""
    running_tags: tuple[str, ...] = ()
    """The image tags of the version that runs now."""


class ApplySummary(PartialStruct, frozen=True):
    """The apply results and the health of the node's assignments.

    `starting` and `works` map ids to the time when that state began. `held` lists assignments held by a
    rollout, and `running` lists those present on the node.
    """

    NOT_SHOWN = ("job_lines",)

    outcomes: tuple[ApplyResult, ...]
    failing: tuple[FailingAssignment, ...] = ()
    starting: Mapping[str, int] = field(default_factory=dict)
    held: tuple[str, ...] = ()
    running: frozenset[str] = frozenset()
    works: Mapping[str, int] = field(default_factory=dict)
    failed_jobs: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The error of each job whose last run failed, by assignment and job."""
    job_lines: Mapping[tuple[str, str], tuple[str, ...]] = field(default_factory=dict)
    """The last output lines of each failed job, by (assignment, job)."""
    unhealthy: Mapping[str, tuple[HealthSample, ...]] = field(default_factory=dict)
    """The containers that were not healthy during this pull, by assignment."""
    paused: Mapping[str, str] = field(default_factory=dict)
    """The reason for each assignment that an operator paused or stopped on this node."""
    stopped: frozenset[str] = frozenset()
    """The assignments that are stopped as declared."""
    replaced: frozenset[str] = frozenset()
    """Assignments whose working version was replaced by an unhealthy one, with no rollback pending."""
    revertible: frozenset[str] = frozenset()
    """Unhealthy assignments that will be rolled back unless they recover."""
    remarks: tuple[str, ...] = ()
    obstacles: tuple[Condition, ...] = ()


def apply_or_roll_back(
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
) -> ApplySummary:
    """Apply `newest` from the named `bundle`, check health, and immediately roll back failures.

    Assignments `on_hold` keep their previous version, and `paused` ones (id to reason) are left unchanged.
    `now` is the start of the pull; health checks use `clock`, because fetching images can take an hour.
    A change is not judged while a provider is unhealthy here, or `reaches_providers` returns False.
    Raises the same errors as `apply`.
    """
    state = StateStore(root)
    histories = {id_: _clamp_to_now(now, each) for id_, each in state.run_histories().items()}
    if not root.exists(APPLIED_SINCE_BOOT):
        histories = {id_: _restart_health_watch(each, now) for id_, each in histories.items()}
    newest = _with_due_stops(newest, state.applied().assignments)
    for id_ in newest.stopped.keys() & histories.keys():
        if histories[id_].stands.digest:  # only once, so that later pulls write nothing
            histories[id_] = _restart_health_watch(histories[id_], now)
    paused = _manual_overrides(runtime, newest, state.applied().assignments) | dict(paused or {})
    paused = {id_: why_ for id_, why_ in paused.items() if id_ in newest.declared - newest.stopped.keys()}
    histories |= {id_: _restart_health_watch(histories[id_], now) for id_ in paused.keys() & histories.keys()}
    halted = [each for id_, each in newest.assignments.items() if id_ in paused]
    newest = _exclude_paused(newest, paused)
    histories |= _promote_outgoing_versions(newest, state.applied().assignments, histories, bundle)
    histories |= _forget_versions_before_upgrades(newest, state.applied().assignments, histories, earlier)
    outcomes: dict[str, ApplyResult] = {}
    failed: set[str] | None = None
    while failed is None or failed:
        chosen = _choose_versions(
            newest, earlier, state.applied().assignments, histories=histories, on_hold=on_hold, bundle=bundle
        )
        for done in apply(root, chosen.filled, runtime, now=now, bundle=bundle, earlier=chosen.bundles):
            if failed is None or done.assignment in failed:
                outcomes[done.assignment] = done
        samples = _sample_health(runtime, chosen.runs, outcomes)
        seen = now if clock is None else clock()
        down = {id_ for id_, some in samples.items() if not all(each.health.works for each in some)}
        excused, revertible = {}, set()
        for id_ in down & histories.keys():
            running = chosen.runs[id_]
            if _can_roll_back(running, histories[id_], earlier, bundle):
                samples[id_] = [_with_early_failure(runtime, running, each) for each in samples[id_]]
                if (
                    down.intersection(running.spec.needs) - {id_}
                    or awaits_sibling(samples[id_], seen)
                    or not reaches_providers(running.spec)
                ):
                    excused[id_] = _suspend_health_watch(histories[id_], seen)
                else:
                    revertible.add(id_)
        before, histories = histories, _update_histories(chosen, samples, histories, seen, bundle) | excused
        state.save_run_histories(histories)
        for id_ in samples.keys() & chosen.filled.assignments.keys() & histories.keys():
            if histories[id_].stands.state is AssignmentHealth.WORKS and not _is_start_blocked(samples[id_]):
                with suppress(OSError):  # the next pull detects a full or broken disk again
                    observer = directories_of(root, runtime, chosen.runs[id_], now)
                    apply_updates(root, observer.initialised_folders())
                with suppress(OSError, ContainerError):
                    runtime.catch_up(chosen.runs[id_])
        failed = {
            id_ for id_, each in histories.items() if _has_failed(each) and not _has_failed(before.get(id_))
        }
    with suppress(OSError):  # the next pull detects a full or broken disk again
        allow_commands(root, (why_ for each in outcomes.values() for why_ in each.failed.values()))
    for id_ in chosen.runs.keys() & chosen.filled.untouched & chosen.no_rollback_reasons.keys():
        with suppress(ContainerError):
            runtime.keep_trying(chosen.runs[id_])
    jobs = {id_: found for id_, each in chosen.runs.items() if (found := _failed_jobs(runtime, each))}
    lines, remarks, obstacles = {}, [], []
    with suppress(ContainerError):
        lines = {(id_, job): runtime.last_lines(chosen.runs[id_], job) for id_ in jobs for job in jobs[id_]}
        remarks = [f"{id_}: {one}" for id_, each in chosen.runs.items() for one in runtime.remarks(each)]
        obstacles = list(runtime.obstacles([*chosen.runs.values(), *halted]))
    unhealthy = {id_: tuple(each for each in seen if not each.health.works) for id_, seen in samples.items()}
    watched = {id_: histories[id_] for id_ in histories.keys() - paused - newest.stopped.keys()}
    return replace(
        _build_summary(newest, chosen, outcomes, watched),
        stopped=frozenset(newest.stopped),
        failed_jobs=jobs,
        job_lines=lines,
        unhealthy=unhealthy,
        paused=paused,
        replaced=frozenset(
            id_
            for id_, each in histories.items()
            if unhealthy.get(id_) and each.worked not in ("", chosen.bundles.get(id_, bundle))
            if id_ not in revertible
        ),
        revertible=frozenset(revertible),
        remarks=(*_manual_rollback_remarks(chosen, earlier, histories, unhealthy, bundle), *remarks),
        obstacles=tuple(obstacles),
    )


def _with_due_stops(newest: FilledDeclaration, applied: Mapping[str, AppliedAssignment]) -> FilledDeclaration:
    """Return `newest` with no version to run for stopped assignments. Only a transfer delays a stop."""
    due = newest.declared - newest.untouched
    due |= {id_ for id_, each in applied.items() if each.stopped}
    stopped = {id_: spec for id_, spec in newest.stopped.items() if id_ in due}
    return replace(_exclude_paused(newest, stopped), stopped=stopped)


def _manual_overrides(
    runtime: Runtime, newest: FilledDeclaration, applied: Mapping[str, AppliedAssignment]
) -> dict[str, str]:
    """Return a reason for each assignment that an operator stopped outside gitmesh.

    An assignment that was stopped for a data move is resumed instead, and starts when its data arrives.
    """
    found = {}
    for id_ in sorted(applied.keys() & newest.declared - newest.awaiting_data.keys()):
        with suppress(ContainerError, OSError):  # applying the assignment reports this error
            if _has_moved_directory(newest.assignments.get(id_), applied[id_]):
                runtime.resume(id_)
            elif why_ := runtime.overruled(id_):
                found[id_] = f"left unchanged: {why_}"
    return found


def _has_moved_directory(new: FilledAssignment | None, was: AppliedAssignment) -> bool:
    places = {} if new is None else new.directories
    return any(
        name in was.directories and was.directories[name].location != each.location
        for name, each in places.items()
    )


def _exclude_paused(newest: FilledDeclaration, paused: Collection[str]) -> FilledDeclaration:
    return replace(
        newest,
        assignments={id_: each for id_, each in newest.assignments.items() if id_ not in paused},
        awaiting_data={id_: each for id_, each in newest.awaiting_data.items() if id_ not in paused},
        untouched=newest.untouched.union(paused),
    )


def _has_failed(history: RunHistory | None) -> bool:
    return history is not None and history.stands.state is AssignmentHealth.FAILED


def _clamp_to_now(now: int, history: RunHistory) -> RunHistory:
    """Return the history with a future start time reset to `now`, after a clock correction."""
    watch = history.stands
    return history if watch.since <= now else replace(history, stands=replace(watch, since=now))


def _restart_health_watch(history: RunHistory, now: int) -> RunHistory:
    """Return the history with the running version's failure and timeout reset, unless it is healthy."""
    if history.stands.state is AssignmentHealth.WORKS:
        return history
    bad = {each: why_ for each, why_ in history.bad.items() if each != history.stands.digest}
    return replace(history, stands=HealthWatch("", AssignmentHealth.STARTING, now), bad=bad)


def _suspend_health_watch(history: RunHistory, now: int) -> RunHistory:
    """Return the history with a watch whose timeout and restart count begin only at the next sample."""
    since = history.stands.since if history.stands.state is AssignmentHealth.STARTING else now
    return replace(history, stands=HealthWatch("", AssignmentHealth.STARTING, since))


def _promote_outgoing_versions(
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


def _forget_versions_before_upgrades(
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


def forget_failures(state: StateStore, now: int) -> None:
    """Clear recorded failures, so that failed declarations are tried again."""
    histories = {
        id_: replace(_restart_health_watch(each, now), bad={}) for id_, each in state.run_histories().items()
    }
    state.save_run_histories(histories)


# --- Choosing versions ---


class _ChosenVersions(Struct):
    """The version chosen for each assignment.

    `filled` is the declaration to apply, and `bundles` names the source of each earlier version. `runs` holds
    the versions to check for health, and `held` the ids held by a rollout.
    """

    filled: FilledDeclaration
    held: list[str] = field(default_factory=list)
    bundles: dict[str, str] = field(default_factory=dict)
    runs: dict[str, FilledAssignment] = field(default_factory=dict)
    no_rollback_reasons: dict[str, str] = field(default_factory=dict)


def _choose_versions(
    newest: FilledDeclaration,
    earlier: EarlierLookup,
    applied: Mapping[str, AppliedAssignment],
    *,
    histories: Mapping[str, RunHistory],
    on_hold: Collection[str],
    bundle: str,
) -> _ChosenVersions:
    """Choose whether each assignment runs its newest version, runs an earlier one or is left unchanged."""
    chosen = _ChosenVersions(newest)
    assignments, alone = dict(newest.assignments), set(newest.untouched)
    resting = {id_: why_ for id_, why_ in newest.awaiting_data.items() if id_ not in on_hold}
    for id_ in sorted((newest.declared & applied.keys()) - resting.keys() - newest.untouched):
        new, was, history = newest.assignments.get(id_), applied[id_], histories.get(id_)
        name = _fallback_bundle(new, was, history, id_ in on_hold)
        if name is None:
            continue
        previous = None if name in ("", bundle) else earlier(name, id_)
        if new is not None and history is not None and new.digest in history.bad:
            chosen.no_rollback_reasons[id_] = _no_rollback_reason(previous, new, history, bundle)
        elif new is not None and (previous is None or previous.digest != new.digest):
            if previous is None and _has_rotated_secret(new, was):
                continue  # only the new version can receive the secret, and a rotation never waits
            chosen.held.append(id_)
        if previous is None or chosen.no_rollback_reasons.get(id_):
            assignments.pop(id_, None)
            alone.add(id_)
            for each in (new, previous, None if was.bundle in ("", bundle) else earlier(was.bundle, id_)):
                if each is not None and each.digest == was.digest:
                    chosen.runs[id_] = each
        elif new is None or previous.digest != new.digest:
            assignments[id_] = previous
            chosen.bundles[id_] = name
    chosen.runs |= assignments
    chosen.filled = replace(
        newest, assignments=assignments, untouched=frozenset(alone), awaiting_data=resting
    )
    return chosen


def _has_rotated_secret(new: FilledAssignment, was: AppliedAssignment) -> bool:
    running = {part: mark for e in was.containers.values() for part, mark in {**e.frame, **e.content}.items()}
    wanted = (item for e in new.containers.values() for item in {**e.marks.frame, **e.marks.content}.items())
    return any(part.startswith(SECRET_PART) and running.get(part, mark) != mark for part, mark in wanted)


def _fallback_bundle(
    new: FilledAssignment | None, was: AppliedAssignment, history: RunHistory | None, on_hold: bool
) -> str | None:
    """Return the name of the bundle to run instead of the newest, or None to run the newest."""
    if new is None:
        return was.bundle
    if history is not None and new.digest in history.bad:
        return history.worked
    return was.bundle if on_hold and was.bundle and new.digest != was.digest else None


def _no_rollback_reason(
    previous: FilledAssignment | None, new: FilledAssignment, history: RunHistory, bundle: str
) -> str:
    """Return why `new` cannot be rolled back to `previous`, or an empty string if it can."""
    if history.worked in ("", bundle) or (previous is not None and previous.digest == new.digest):
        return "there is no earlier working version"
    if previous is None:
        return "the last working version is no longer available"
    if previous.digest in history.bad:
        return "the last working version also fails"
    return rollback_obstacle(previous.spec, new.spec) or ""


def _can_roll_back(
    running: FilledAssignment, history: RunHistory, earlier: EarlierLookup, bundle: str
) -> bool:
    previous = None if history.worked in ("", bundle) else earlier(history.worked, running.id)
    return not _no_rollback_reason(previous, running, history, bundle)


# --- Checking health ---


def _with_early_failure(runtime: Runtime, filled: FilledAssignment, sample: HealthSample) -> HealthSample:
    """Return a sample that fails before its health timeout if the container cannot start or keeps exiting."""
    if sample.health.reason in (Reason.START_FAILED, Reason.PORT_TAKEN):
        sample = replace(sample, within=min(sample.within, START_RETRY_SECONDS))
    with suppress(ContainerError):  # the timeout still applies
        return replace(sample, restarts=runtime.restart_times(filled, sample.container))
    return sample


def _update_histories(
    chosen: _ChosenVersions,
    samples: Mapping[str, Collection[HealthSample]],
    histories: Mapping[str, RunHistory],
    now: int,
    bundle: str,
) -> dict[str, RunHistory]:
    """Return the run histories updated with new health samples, dropping removed assignments."""
    found = {id_: each for id_, each in histories.items() if id_ in chosen.filled.declared}
    for id_, seen in samples.items():
        if _is_start_blocked(seen):
            continue
        digest, history = chosen.runs[id_].digest, histories.get(id_)
        watch = assess_health(None if history is None else history.stands, digest, seen, now)
        worked, bad = ("", {}) if history is None else (history.worked, dict(history.bad))
        name = chosen.bundles.get(id_, bundle)
        if watch.state is AssignmentHealth.WORKS:
            if id_ not in chosen.filled.untouched and (not worked or _is_stable(watch, seen, now)):
                worked = name
            bad.pop(digest, None)
        elif watch.state is AssignmentHealth.FAILED and digest not in bad:
            bad[digest] = FailedDeclaration(int(name.partition("-")[0] or 0), watch.why, now)
        recent = sorted(bad.items(), key=lambda item: item[1].since)[-MAX_REMEMBERED_FAILURES:]
        found[id_] = RunHistory(watch, worked, dict(recent))
    return found


def _is_start_blocked(samples: Collection[HealthSample]) -> bool:
    """Return whether a container awaits a job or address, which suspends its timeout and rollback."""
    return any(each.health.reason in (Reason.AWAITS_JOB, Reason.ADDRESS_MISSING) for each in samples)


def _is_stable(watch: HealthWatch, samples: Collection[HealthSample], now: int) -> bool:
    """Return whether the version stayed healthy long enough to be a rollback target; some crash late."""
    return all(each.health.state is HealthState.NONE or now - watch.since >= each.within for each in samples)


def _sample_health(
    runtime: Runtime, runs: Mapping[str, FilledAssignment], outcomes: Mapping[str, ApplyResult]
) -> dict[str, list[HealthSample]]:
    """Return health samples by assignment, taken in parallel so that a hung container blocks no other.

    An assignment that lacks a file or image is skipped: it never started and will be retried.
    """
    checks = []
    samples: dict[str, list[HealthSample]] = {}
    for id_, filled in runs.items():
        done = outcomes.get(id_)
        unstarted = (
            {} if done is None else {name: _start_failure_health(done, name) for name in done.unstarted}
        )
        if done is None or len(done.failed) == len(unstarted):
            samples[id_] = []
            checks += [(filled, name, unstarted.get(name)) for name in filled.containers]
    with ThreadPoolExecutor(MAX_PARALLEL_PROBES) as pool:
        # The first check runs alone, so that the others can reuse its container listing.
        first = [_container_health(runtime, *each) for each in checks[:1]]
        seen = [*first, *pool.map(lambda each: _container_health(runtime, *each), checks[1:])]
        for (filled, name, _), health in zip(checks, seen, strict=True):
            samples[filled.id].append(
                HealthSample(name, health, health_timeout(filled.containers[name].spec))
            )
    return samples


def _start_failure_health(done: ApplyResult, container: str) -> Health:
    what = f"container {container}"
    return Health(HealthState.UNHEALTHY, done.failed[what], done.reasons.get(what, Reason.START_FAILED))


def _container_health(
    runtime: Runtime, filled: FilledAssignment, container: str, unstarted: Health | None
) -> Health:
    """Return the start failure `unstarted` if set, or else probe. Errors count as unhealthy."""
    if unstarted is not None:
        return unstarted
    try:
        return runtime.health(filled, container)
    except (ContainerError, OSError) as error:
        return Health(HealthState.UNHEALTHY, error_reason(error), Reason.UNHEALTHY)


def _failed_jobs(runtime: Runtime, filled: FilledAssignment) -> Mapping[str, str]:
    """Return the error of each failed job by name. If the runtime fails, all jobs count as failed."""
    try:
        return runtime.failed_jobs(filled)
    except ContainerError as failed:
        return dict.fromkeys(filled.jobs, str(failed))


# --- Summarising ---


def _manual_rollback_remarks(
    chosen: _ChosenVersions,
    earlier: EarlierLookup,
    histories: Mapping[str, RunHistory],
    unhealthy: Mapping[str, Collection[HealthSample]],
    bundle: str,
) -> Iterator[str]:
    """Yield a remark for each failing change that will not be rolled back automatically.

    It appears with the first failure, so that nobody waits out the health timeout for a rollback.
    """
    for id_ in sorted(unhealthy.keys() & histories.keys()):
        history, running = histories[id_], chosen.runs[id_]
        fails = any(
            each.health.reason not in (Reason.STARTING, *IN_PROGRESS_REASONS) for each in unhealthy[id_]
        )
        if history.worked in ("", bundle) or not (fails or _has_failed(history)):
            continue
        last = earlier(history.worked, id_)
        if last and last.digest != running.digest and (why := rollback_obstacle(last.spec, running.spec)):
            yield (
                f"{id_}: no automatic rollback, because {why}. To roll back, restore a backup if the data "
                f"has changed; otherwise run `gitmesh rollback {id_} --sync` in your clone"
            )


def _build_summary(
    newest: FilledDeclaration,
    chosen: _ChosenVersions,
    outcomes: Mapping[str, ApplyResult],
    histories: Mapping[str, RunHistory],
) -> ApplySummary:
    failing, starting, works = [], {}, {}
    for id_, history in sorted(histories.items()):
        new, watch = newest.assignments.get(id_), history.stands
        bad = history.bad.get(watch.digest if new is None else new.digest)
        if bad is not None:
            containers = chosen.runs[id_].spec.containers if id_ in chosen.runs else {}
            failing.append(
                FailingAssignment(
                    assignment=id_,
                    deploy=bad.deploy,
                    why=bad.why,
                    since=bad.since,
                    rolled_back=id_ in chosen.bundles,
                    no_rollback_reason=chosen.no_rollback_reasons.get(id_, ""),
                    running_tags=tuple(dict.fromkeys(tag_of(each.image) for each in containers.values())),
                )
            )
        if id_ in chosen.held:  # a held version must still confirm rotated secrets
            new = chosen.filled.assignments.get(id_)
        if watch.state is AssignmentHealth.STARTING:
            starting[id_] = watch.since
        elif watch.state is AssignmentHealth.WORKS and new is not None and new.digest == watch.digest:
            done = outcomes.get(id_)
            if done is None or done.result != FAILED:  # after a failed apply, the health is outdated
                works[id_] = watch.since
    present = {id_ for id_, each in outcomes.items() if each.result != LEFT} | chosen.filled.untouched
    present -= chosen.filled.awaiting_data.keys()
    return ApplySummary(
        outcomes=tuple(outcomes.values()),
        failing=tuple(failing),
        starting=starting,
        held=tuple(chosen.held),
        running=frozenset(present),
        works=works,
    )
