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

from gitmesh.core.model.condition import UNDER_WAY, Condition, Reason
from gitmesh.core.model.health import (
    AssignmentHealth,
    Health,
    HealthSample,
    HealthState,
    HealthWatch,
    assess_health,
    health_timeout,
    rollback_obstacle,
)
from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.fsops import RootDir
from gitmesh.host.apply.phases import LEFT, ApplyResult, apply, directories_of
from gitmesh.host.apply.placement import error_reason
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node.expectations import allow_commands
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import FAILED, AppliedAssignment, FailedDeclaration, RunHistory, StateStore
from gitmesh.host.runtimes.base import APPLIED_SINCE_BOOT, Runtime
from gitmesh.host.runtimes.podman_state import AT_ONCE

EarlierLookup = Callable[[str, str], FilledAssignment | None]
"""A lookup from (bundle name, assignment id) to the assignment, or None if unavailable. It fills in current
values, so no old secret returns (G6)."""

REMEMBERED = 8
"""The number of failed declarations remembered per assignment."""


class FailingAssignment(Struct, frozen=True):
    """An assignment whose declaration from `deploy` failed. `no_rollback_reason` is set if it could not be
    rolled back."""

    assignment: str
    deploy: int
    why: str
    since: int
    put_back: bool
    stays: str = ""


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
    unwell: Mapping[str, tuple[HealthSample, ...]] = field(default_factory=dict)
    """The containers that were not healthy during this pull, by assignment."""
    paused: Mapping[str, str] = field(default_factory=dict)
    """The reason for each assignment that an operator paused or stopped on this node."""
    replaced: frozenset[str] = frozenset()
    """Assignments whose working version was replaced by a version that is not healthy yet."""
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
) -> ApplySummary:
    """Apply `newest` from the named `bundle`, check health, and immediately roll back failures.

    Assignments `on_hold` keep their previous version, and `paused` ones (id to reason) are left unchanged.
    `now` is the start of the pull; health checks use `clock`, because fetching images can take an hour.
    Raises the same errors as `apply`.
    """
    state = StateStore(root)
    tried = {id_: _until(now, each) for id_, each in state.tried().items()}
    if not root.exists(APPLIED_SINCE_BOOT):
        tried = {id_: _after_boot(each, now) for id_, each in tried.items()}
    paused = _overruled(runtime, newest, state.applied().assignments) | dict(paused or {})
    paused = {id_: why_ for id_, why_ in paused.items() if id_ in newest.declared}
    tried |= {id_: _after_boot(tried[id_], now) for id_ in paused.keys() & tried.keys()}
    halted = [each for id_, each in newest.assignments.items() if id_ in paused]
    newest = _without(newest, paused)
    outcomes: dict[str, ApplyResult] = {}
    failed: set[str] | None = None
    while failed is None or failed:
        chosen = _choose(newest, earlier, state.applied().assignments, tried, on_hold, bundle)
        for done in apply(root, chosen.filled, runtime, now=now, bundle=bundle, earlier=chosen.bundles):
            if failed is None or done.assignment in failed:
                outcomes[done.assignment] = done
        looks = _look(runtime, chosen.runs, outcomes)
        seen = now if clock is None else clock()
        before, tried = tried, _looked(chosen, looks, tried, seen, bundle)
        state.save_tried(tried)
        for id_ in looks.keys() & chosen.filled.assignments.keys() & tried.keys():
            if tried[id_].stands.state is AssignmentHealth.WORKS and not _is_hindered(looks[id_]):
                with suppress(OSError):  # the next pull detects a full or broken disk again
                    directories_of(root, runtime, chosen.runs[id_], now).mark_working()
                with suppress(OSError, ContainerError):
                    runtime.catch_up(chosen.runs[id_])
        failed = {
            id_ for id_, each in tried.items() if _has_failed(each) and not _has_failed(before.get(id_))
        }
    with suppress(OSError):  # the next pull detects a full or broken disk again
        allow_commands(root, (why_ for each in outcomes.values() for why_ in each.failed.values()))
    for id_ in chosen.runs.keys() & chosen.filled.alone & chosen.stays.keys():
        with suppress(ContainerError):
            runtime.keep_trying(chosen.runs[id_])
    jobs = {id_: found for id_, each in chosen.runs.items() if (found := _failed_jobs(runtime, each))}
    lines, remarks, obstacles = {}, [], []
    with suppress(ContainerError):
        lines = {(id_, job): runtime.last_lines(chosen.runs[id_], job) for id_ in jobs for job in jobs[id_]}
        remarks = [f"{id_}: {one}" for id_, each in chosen.runs.items() for one in runtime.remarks(each)]
        obstacles = list(runtime.obstacles([*chosen.runs.values(), *halted]))
    unwell = {id_: tuple(each for each in seen if not each.health.works) for id_, seen in looks.items()}
    return replace(
        _summary(newest, chosen, outcomes, {id_: tried[id_] for id_ in tried.keys() - paused}),
        failed_jobs=jobs,
        job_lines=lines,
        unwell=unwell,
        paused=paused,
        replaced=frozenset(
            id_
            for id_, each in tried.items()
            if unwell.get(id_) and each.worked not in ("", chosen.bundles.get(id_, bundle))
        ),
        remarks=(*_manual_rollbacks(chosen, earlier, tried, unwell, bundle), *remarks),
        obstacles=tuple(obstacles),
    )


def _overruled(
    runtime: Runtime, newest: FilledDeclaration, applied: Mapping[str, AppliedAssignment]
) -> dict[str, str]:
    """Return a reason for each assignment that an operator stopped outside gitmesh.

    An assignment that was stopped for a data move is resumed instead, and starts when its data arrives.
    """
    found = {}
    for id_ in sorted(applied.keys() & newest.declared - newest.resting.keys()):
        with suppress(ContainerError, OSError):  # applying the assignment reports this error
            if _moves(newest.assignments.get(id_), applied[id_]):
                runtime.resume(id_)
            elif why_ := runtime.overruled(id_):
                found[id_] = f"left unchanged: {why_}"
    return found


def _moves(new: FilledAssignment | None, was: AppliedAssignment) -> bool:
    places = {} if new is None else new.directories
    return any(
        name in was.directories and was.directories[name].location != each.location
        for name, each in places.items()
    )


def _without(newest: FilledDeclaration, paused: Collection[str]) -> FilledDeclaration:
    return replace(
        newest,
        assignments={id_: each for id_, each in newest.assignments.items() if id_ not in paused},
        resting={id_: each for id_, each in newest.resting.items() if id_ not in paused},
        alone=newest.alone.union(paused),
    )


def _has_failed(history: RunHistory | None) -> bool:
    return history is not None and history.stands.state is AssignmentHealth.FAILED


def _until(now: int, history: RunHistory) -> RunHistory:
    """Return the history with a future start time reset to `now`, after a clock correction."""
    watch = history.stands
    return history if watch.since <= now else replace(history, stands=replace(watch, since=now))


def _after_boot(history: RunHistory, now: int) -> RunHistory:
    """Return the history with a new health timeout for a failed or starting version, as after a boot."""
    if history.stands.state is AssignmentHealth.WORKS:
        return history
    bad = {each: why_ for each, why_ in history.bad.items() if each != history.stands.digest}
    return replace(history, stands=HealthWatch("", AssignmentHealth.STARTING, now), bad=bad)


def forget_failures(state: StateStore, now: int) -> None:
    """Clear recorded failures, so that failed declarations are tried again."""
    tried = {id_: replace(_after_boot(each, now), bad={}) for id_, each in state.tried().items()}
    state.save_tried(tried)


# --- Choosing versions ---


class _Candidate(Struct):
    """The version chosen for each assignment.

    `filled` is the declaration to apply, and `bundles` names the source of each earlier version. `runs` holds
    the versions to check for health, and `held` the ids held by a rollout.
    """

    filled: FilledDeclaration
    held: list[str] = field(default_factory=list)
    bundles: dict[str, str] = field(default_factory=dict)
    runs: dict[str, FilledAssignment] = field(default_factory=dict)
    stays: dict[str, str] = field(default_factory=dict)


def _choose(
    newest: FilledDeclaration,
    earlier: EarlierLookup,
    applied: Mapping[str, AppliedAssignment],
    tried: Mapping[str, RunHistory],
    on_hold: Collection[str],
    bundle: str,
) -> _Candidate:
    """Choose whether each assignment runs its newest version, runs an earlier one or is left unchanged."""
    chosen = _Candidate(newest)
    assignments, alone = dict(newest.assignments), set(newest.alone)
    resting = {id_: why_ for id_, why_ in newest.resting.items() if id_ not in on_hold}
    for id_ in sorted((newest.declared & applied.keys()) - resting.keys() - newest.alone):
        new, was, known = newest.assignments.get(id_), applied[id_], tried.get(id_)
        name = _instead(new, was, known, id_ in on_hold)
        if name is None:
            continue
        back = None if name in ("", bundle) else earlier(name, id_)
        if new is not None and known is not None and new.digest in known.bad:
            chosen.stays[id_] = _why_it_stays(back, new, known, bundle)
        elif new is not None and (back is None or back.digest != new.digest):
            chosen.held.append(id_)
        if back is None or chosen.stays.get(id_):
            assignments.pop(id_, None)
            alone.add(id_)
            for each in (new, back, None if was.bundle in ("", bundle) else earlier(was.bundle, id_)):
                if each is not None and each.digest == was.digest:
                    chosen.runs[id_] = each
        elif new is None or back.digest != new.digest:
            assignments[id_] = back
            chosen.bundles[id_] = name
    chosen.runs |= assignments
    chosen.filled = replace(newest, assignments=assignments, alone=frozenset(alone), resting=resting)
    return chosen


def _instead(
    new: FilledAssignment | None, was: AppliedAssignment, known: RunHistory | None, on_hold: bool
) -> str | None:
    """Return the name of the bundle to run instead of the newest, or None to run the newest."""
    if new is None:
        return was.bundle
    if known is not None and new.digest in known.bad:
        return known.worked
    return was.bundle if on_hold and was.bundle and new.digest != was.digest else None


def _why_it_stays(
    back: FilledAssignment | None, new: FilledAssignment, known: RunHistory, bundle: str
) -> str:
    """Return why `new` cannot be rolled back to `previous`, or an empty string if it can."""
    if known.worked in ("", bundle) or (back is not None and back.digest == new.digest):
        return "there is no earlier working version"
    if back is None:
        return "the last working version is no longer available"
    if back.digest in known.bad:
        return "the last working version also fails"
    return rollback_obstacle(back.spec, new.spec) or ""


# --- Checking health ---


def _looked(
    chosen: _Candidate,
    looks: Mapping[str, Collection[HealthSample]],
    tried: Mapping[str, RunHistory],
    now: int,
    bundle: str,
) -> dict[str, RunHistory]:
    """Return the run histories updated with new health samples, dropping removed assignments."""
    found = {id_: each for id_, each in tried.items() if id_ in chosen.filled.declared}
    for id_, seen in looks.items():
        if _is_hindered(seen):
            continue
        digest, known = chosen.runs[id_].digest, tried.get(id_)
        watch = assess_health(None if known is None else known.stands, digest, seen, now)
        worked, bad = ("", {}) if known is None else (known.worked, dict(known.bad))
        name = chosen.bundles.get(id_, bundle)
        if watch.state is AssignmentHealth.WORKS:
            if id_ not in chosen.filled.alone and (not worked or _lasts(watch, seen, now)):
                worked = name
            bad.pop(digest, None)
        elif watch.state is AssignmentHealth.FAILED and digest not in bad:
            bad[digest] = FailedDeclaration(int(name.partition("-")[0] or 0), watch.why, now)
        lately = sorted(bad.items(), key=lambda item: item[1].since)[-REMEMBERED:]
        found[id_] = RunHistory(watch, worked, dict(lately))
    return found


def _is_hindered(looks: Collection[HealthSample]) -> bool:
    """Return whether a container awaits a job or address, which suspends its timeout and rollback."""
    return any(each.health.reason in (Reason.AWAITS_JOB, Reason.ADDRESS_MISSING) for each in looks)


def _lasts(watch: HealthWatch, looks: Collection[HealthSample], now: int) -> bool:
    """Return whether the version stayed healthy long enough to be a rollback target; some crash late."""
    return all(each.health.state is HealthState.NONE or now - watch.since >= each.within for each in looks)


def _look(
    runtime: Runtime, runs: Mapping[str, FilledAssignment], outcomes: Mapping[str, ApplyResult]
) -> dict[str, list[HealthSample]]:
    """Return health samples by assignment, taken in parallel so that a hung container blocks no other.

    An assignment that lacks a file or image is skipped: it never started and will be retried.
    """
    asked = []
    looks: dict[str, list[HealthSample]] = {}
    for id_, filled in runs.items():
        done = outcomes.get(id_)
        unstarted = {} if done is None else {name: _unstarted(done, name) for name in done.unstarted}
        if done is None or len(done.failed) == len(unstarted):
            looks[id_] = []
            asked += [(filled, name, unstarted.get(name)) for name in filled.containers]
    with ThreadPoolExecutor(AT_ONCE) as several:
        # The first check runs alone, so that the others can reuse its container listing.
        first = [_health(runtime, *each) for each in asked[:1]]
        seen = [*first, *several.map(lambda each: _health(runtime, *each), asked[1:])]
        for (filled, name, _), health in zip(asked, seen, strict=True):
            looks[filled.id].append(HealthSample(name, health, health_timeout(filled.containers[name].spec)))
    return looks


def _unstarted(done: ApplyResult, container: str) -> Health:
    what = f"container {container}"
    return Health(HealthState.UNHEALTHY, done.failed[what], done.reasons.get(what, Reason.START_FAILED))


def _health(runtime: Runtime, filled: FilledAssignment, container: str, unstarted: Health | None) -> Health:
    if unstarted is not None:
        return unstarted
    try:
        return runtime.health(filled, container)
    except (ContainerError, OSError) as error:
        return Health(HealthState.UNHEALTHY, error_reason(error), Reason.UNHEALTHY)


def _failed_jobs(runtime: Runtime, filled: FilledAssignment) -> Mapping[str, str]:
    try:
        return runtime.failed_jobs(filled)
    except ContainerError as failed:
        return dict.fromkeys(filled.jobs, str(failed))


# --- Summarising ---


def _manual_rollbacks(
    chosen: _Candidate,
    earlier: EarlierLookup,
    tried: Mapping[str, RunHistory],
    unwell: Mapping[str, Collection[HealthSample]],
    bundle: str,
) -> Iterator[str]:
    """Yield a remark for each failing change that will not be rolled back automatically.

    It appears with the first failure, so that nobody waits out the health timeout for a rollback.
    """
    for id_ in sorted(unwell.keys() & tried.keys()):
        history, running = tried[id_], chosen.runs[id_]
        fails = any(each.health.reason not in (Reason.STARTING, *UNDER_WAY) for each in unwell[id_])
        if history.worked in ("", bundle) or not (fails or _has_failed(history)):
            continue
        last = earlier(history.worked, id_)
        if last and last.digest != running.digest and (why := rollback_obstacle(last.spec, running.spec)):
            yield (
                f"{id_}: no automatic rollback, because {why}. To roll back, restore a backup if the data "
                "has changed, then run `git revert COMMIT` and `gitmesh check`, and push"
            )


def _summary(
    newest: FilledDeclaration,
    chosen: _Candidate,
    outcomes: Mapping[str, ApplyResult],
    tried: Mapping[str, RunHistory],
) -> ApplySummary:
    failing, starting, works = [], {}, {}
    for id_, known in sorted(tried.items()):
        new, watch = newest.assignments.get(id_), known.stands
        bad = known.bad.get(watch.digest if new is None else new.digest)
        if bad is not None:
            failing.append(
                FailingAssignment(
                    assignment=id_,
                    deploy=bad.deploy,
                    why=bad.why,
                    since=bad.since,
                    put_back=id_ in chosen.bundles,
                    stays=chosen.stays.get(id_, ""),
                )
            )
        if watch.state is AssignmentHealth.STARTING:
            starting[id_] = watch.since
        elif watch.state is AssignmentHealth.WORKS and new is not None and new.digest == watch.digest:
            done = outcomes.get(id_)
            if done is None or done.result != FAILED:  # after a failed apply, the health is outdated
                works[id_] = watch.since
    there = {id_ for id_, each in outcomes.items() if each.result != LEFT} | chosen.filled.alone
    there -= chosen.filled.resting.keys()
    return ApplySummary(
        outcomes=tuple(outcomes.values()),
        failing=tuple(failing),
        starting=starting,
        held=tuple(chosen.held),
        running=frozenset(there),
        works=works,
    )
