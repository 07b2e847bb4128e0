"""What a pull reports about the versions, health and jobs of its assignments."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.condition import Condition, Reason, reasons_with
from gitmesh.core.model.failed_run import RunOutput
from gitmesh.core.model.health import AssignmentHealth, HealthSample, rollback_obstacle
from gitmesh.core.model.image_versions import version_tags
from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.core.model.restarts import ContainerRestarts
from gitmesh.core.model.trait import Trait
from gitmesh.host.apply.history import has_failed
from gitmesh.host.apply.result import LEFT, ApplyResult, with_declared_names
from gitmesh.host.apply.versions import ChosenVersions, EarlierLookup
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import FAILED, AppliedAssignment, RunHistory
from gitmesh.host.runtimes.base import Runtime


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
    rejected: bool = False
    """Whether the failed version never received traffic."""
    is_outage: bool = False
    """Whether it failed without a change."""


class ApplySummary(PartialStruct, frozen=True):
    """The apply results and the health of the node's assignments.

    `starting` and `works` map ids to the time when that state began. `held` lists assignments held by a
    rollout, and `running` lists those present on the node.
    """

    NOT_SHOWN = ("job_output", "job_times", "rejected_output", "releases", "restarts", "serving", "versions")

    outcomes: tuple[ApplyResult, ...]
    failing: tuple[FailingAssignment, ...] = ()
    starting: Mapping[str, int] = field(default_factory=dict)
    held: tuple[str, ...] = ()
    running: frozenset[str] = frozenset()
    works: Mapping[str, int] = field(default_factory=dict)
    failed_jobs: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The error of each job whose last run failed, by assignment and job."""
    job_output: Mapping[tuple[str, str], RunOutput] = field(default_factory=dict)
    """The output of each failed job, by (assignment, job)."""
    job_times: Mapping[tuple[str, str], int] = field(default_factory=dict)
    """When each of those jobs began to fail, or 0 if that is unknown."""
    rejected_output: Mapping[str, RunOutput] = field(default_factory=dict)
    """The output of each version that this pull rejected or rolled back, by assignment."""
    may_start_alone: frozenset[str] = frozenset()
    """Assignments whose rejected version may only have failed because the old container was running."""
    unhealthy: Mapping[str, tuple[HealthSample, ...]] = field(default_factory=dict)
    """The containers that were not healthy during this pull, by assignment."""
    serving: frozenset[str] = frozenset()
    """The assignments of which some version runs with healthy containers behind its ports."""
    versions: Mapping[str, FilledAssignment] = field(default_factory=dict)
    """The version of each assignment that is installed, whether or not it is healthy."""
    paused: Mapping[str, str] = field(default_factory=dict)
    """The reason for each assignment that an operator paused or stopped on this node."""
    stopped: frozenset[str] = frozenset()
    """The assignments that are stopped as declared."""
    replaced: frozenset[str] = frozenset()
    """Assignments whose working version was replaced by an unhealthy one, with no rollback pending."""
    revertible: frozenset[str] = frozenset()
    """Unhealthy assignments that will be rolled back unless they recover."""
    releases: Mapping[str, Condition] = field(default_factory=dict)
    """The state of each assignment whose release jobs have not succeeded yet."""
    outdated_tags: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The image tags of each earlier version that runs in place of the declared one."""
    with_old_secrets: frozenset[str] = frozenset()
    """Assignments whose release job still runs with earlier secrets."""
    settling: frozenset[str] = frozenset()
    """Leads that are healthy, but must run a little longer before their replicas follow."""
    restarts: tuple[ContainerRestarts, ...] = ()
    """The containers that were recently restarted without a request."""
    remarks: tuple[str, ...] = ()
    obstacles: tuple[Condition, ...] = ()

    @property
    def looping(self) -> set[str]:
        """Return the assignments with a container that keeps restarting."""
        return {each.assignment for each in self.restarts if each.is_loop}


def build_summary(
    newest: FilledDeclaration,
    chosen: ChosenVersions,
    outcomes: Mapping[str, ApplyResult],
    histories: Mapping[str, RunHistory],
) -> ApplySummary:
    failing, starting, works = [], {}, {}
    for id_, history in sorted(histories.items()):
        new, watch = newest.assignments.get(id_), history.stands
        bad = history.bad.get(watch.digest if new is None else new.digest)
        done = outcomes.get(id_)
        deferred = done is not None and done.deferred
        if bad is None and deferred and id_ in chosen.runs:  # a held version may have been rejected
            bad = history.bad.get(chosen.runs[id_].digest)
        if bad is not None:
            containers = chosen.runs[id_].spec.containers if id_ in chosen.runs and not deferred else {}
            failing.append(
                FailingAssignment(
                    assignment=id_,
                    deploy=bad.deploy,
                    why=bad.why,
                    since=bad.since,
                    rolled_back=id_ in chosen.bundles or deferred,
                    rejected=bad.rejected,
                    is_outage=id_ in chosen.outages,
                    no_rollback_reason=chosen.no_rollback_reasons.get(id_, ""),
                    running_tags=version_tags(containers.values()),
                )
            )
        if id_ in chosen.held:  # a held version must still confirm rotated secrets
            new = chosen.filled.assignments.get(id_)
        if watch.state is AssignmentHealth.STARTING:
            starting[id_] = watch.since
        elif watch.state is AssignmentHealth.WORKS and new is not None and new.digest == watch.digest:
            is_outdated = done is not None and done.result == FAILED
            if not is_outdated:
                works[id_] = watch.since
    present = {id_ for id_, each in outcomes.items() if each.result != LEFT} | chosen.filled.untouched
    present -= chosen.filled.awaiting_data.keys()
    return ApplySummary(
        outcomes=tuple(map(with_declared_names, outcomes.values())),
        failing=tuple(failing),
        starting=starting,
        held=tuple(chosen.held),
        running=frozenset(present),
        works=works,
    )


def outdated_tags(
    newest: FilledDeclaration, applied: Mapping[str, AppliedAssignment], earlier: EarlierLookup, bundle: str
) -> dict[str, tuple[str, ...]]:
    """Return the image tags of each earlier version that still runs, or that a rollback restored."""
    found = {}
    for id_ in newest.assignments.keys() & applied.keys():
        was = applied[id_]
        is_outdated = was.bundle not in ("", bundle) and was.digest != newest.assignments[id_].digest
        if is_outdated and was.containers and not was.stopped and (running := earlier(was.bundle, id_)):
            found[id_] = version_tags(running.spec.containers.values())
    return found


def still_on_version(tags: Collection[str]) -> str:
    """Return the part of a failure's message that names the serving version, or "" without `tags`."""
    return f" (still on version {', '.join(tags)})" if tags else ""


def manual_rollback_remarks(
    chosen: ChosenVersions,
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
            each.health.reason not in (Reason.STARTING, *reasons_with(Trait.BACKGROUND))
            for each in unhealthy[id_]
        )
        if history.worked in ("", bundle) or not (fails or has_failed(history)):
            continue
        last = earlier(history.worked, id_)
        if last and last.digest != running.digest and (why := rollback_obstacle(last.spec, running.spec)):
            yield (
                f"{id_}: no automatic rollback, because {why}. To roll back, restore a backup if the data "
                f"has changed; otherwise run `gitmesh rollback {id_} --sync` in your clone"
            )


def _failed_jobs(runtime: Runtime, filled: FilledAssignment) -> Mapping[str, str]:
    """Return the error of each failed job by name. If the runtime fails, all jobs count as failed."""
    try:
        return runtime.failed_jobs(filled)
    except ContainerError as failed:
        return dict.fromkeys(filled.jobs, str(failed))


def with_runtime_reports(
    summary: ApplySummary,
    runtime: Runtime,
    runs: Mapping[str, FilledAssignment],
    halted: Collection[FilledAssignment],
) -> ApplySummary:
    """Return `summary` with the failed jobs, remarks and obstacles that the runtime reports."""
    jobs = {id_: found for id_, each in runs.items() if (found := _failed_jobs(runtime, each))}
    outputs, remarks, obstacles = {}, [], []
    with suppress(ContainerError):
        outputs = {(id_, job): runtime.job_output(runs[id_], job) for id_ in jobs for job in jobs[id_]}
        remarks = [f"{id_}: {one}" for id_, each in runs.items() for one in runtime.remarks(each)]
        obstacles = list(runtime.obstacles([*runs.values(), *halted]))
    return replace(
        summary,
        failed_jobs=jobs,
        job_output=outputs,
        job_times={(id_, job): runtime.failed_since(runs[id_], job) for id_ in jobs for job in jobs[id_]},
        remarks=(*summary.remarks, *remarks),
        obstacles=tuple(obstacles),
    )
