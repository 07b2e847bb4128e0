"""Convert the results of the pull steps to conditions (`core.model.condition`). This module is pure.

Every wait and failure becomes a `PullFinding` here, and later code reads only those findings.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec import Struct

from gitmesh.core.model.condition import (
    Condition,
    Reason,
    Severity,
    pull_failure,
    reasons_with,
    waiting_condition,
)
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.failed_run import NO_OUTPUT
from gitmesh.core.model.frozen_text import PAUSE_PREFIX, format_failed_job
from gitmesh.core.model.health import HealthSample
from gitmesh.core.model.ids import assignment_of, module_of
from gitmesh.core.model.trait import Trait
from gitmesh.host.apply.summary import ApplySummary, FailingAssignment, still_on_version
from gitmesh.host.fill.holes import VAULT
from gitmesh.host.fill.result import FilledDeclaration
from gitmesh.host.node.consumers import ServedRequirement
from gitmesh.host.providers.backends import describe_backend
from gitmesh.host.providers.provision import ProvisionResult
from gitmesh.host.pull.reporting.restarts import loop_conditions
from gitmesh.host.runtimes.slots import declared_name
from gitmesh.host.runtimes.units import INIT
from gitmesh.trust.documents import ApplyFailure


class PullFinding(Struct, frozen=True):
    """A condition with details that a report's conditions cannot hold.

    `error` fails the pull even if the condition is only a wait. `wait` is the awaited requirement.
    """

    condition: Condition
    error: ApplyFailure | None = None
    wait: Dependency | None = None
    detail: str = ""
    """The step's explanation, without the prefix that the condition adds."""


def fill_conditions(filled: FilledDeclaration) -> Iterator[PullFinding]:
    """Yield a finding for each value that is withheld or has not arrived."""
    for each in filled.withheld:
        id_ = each.assignment
        why = each.why if each.requirement == id_ else f"{each.requirement}: {each.why}"
        provider = each.on if "@" in each.on and each.requirement != id_ else ""
        held = Condition(id_, Reason.VALUE_WITHHELD, f"is held back: {why}", on=provider)
        yield PullFinding(held, ApplyFailure(id_, why))
    yield from (
        PullFinding(waiting_condition(one.assignment, one.on, one.requirement), wait=one)
        for one in filled.waiting
    )


def apply_conditions(declaration: Declaration, summary: ApplySummary) -> Iterator[PullFinding]:
    """Yield findings for apply failures, rollbacks, failed jobs, unhealthy containers and pauses."""
    for outcome in summary.outcomes:
        if len(outcome.failed) == len(outcome.unstarted):
            continue  # at most start failures, which the health samples cover
        awaited = set()
        for what, why in outcome.failed.items():
            id_, reason = outcome.assignment, outcome.reasons.get(what, Reason.APPLY_FAILED)
            if reason is Reason.AWAITS_TAKE_OVER and why in awaited:
                continue  # all containers wait for the same user of a directory
            awaited.add(why)
            error = None if reason.has(Trait.BACKGROUND) else ApplyFailure(id_, f"{what}: {why}")
            phrase = _phrase_for_reason(reason)
            if reason is Reason.IMAGE_UNAVAILABLE:
                phrase += still_on_version(summary.outdated_tags.get(id_, ()))
            yield PullFinding(Condition(id_, reason, f"{phrase}: {what}: {why}"), error, detail=why)
    for outcome in summary.outcomes:
        if outcome.updating:
            # Each message must stay true until the next pull has ended, which includes any slow stops.
            step = (
                "traffic switches once the new container works, and then the old containers stop"
                if outcome.deferred
                else "the old container finishes its requests and stops"
            )
            yield PullFinding(Condition(outcome.assignment, Reason.UPDATING, f"is updating: {step}"))
    for id_ in sorted(summary.settling - {each.assignment for each in summary.outcomes if each.updating}):
        step = "its replicas follow once the containers without a health check have kept running"
        yield PullFinding(Condition(id_, Reason.UPDATING, f"is updating: {step}"))
    for each in summary.failing:
        if each.rolled_back and each.rejected:
            yield _rejection_finding(each, summary)
        elif each.rolled_back:
            version = f" (now on version {', '.join(each.running_tags)})" if each.running_tags else ""
            message = f"failed in deploy {each.deploy} and was rolled back{version}: {each.why}"
            error = ApplyFailure(
                each.assignment,
                f"failed in deploy {each.deploy} and was rolled back to the last working version: "
                f"{each.why}; to retry: gitmesh pull --retry",
            )
            rollback = Condition(each.assignment, Reason.ROLLED_BACK, message, since=each.since)
            output = summary.rejected_output.get(each.assignment, NO_OUTPUT)
            yield PullFinding(rollback.quoting(output), error)
    timed_out = {each.assignment for each in summary.failing if not each.rolled_back}
    jobs = [
        each
        for id_ in summary.failed_jobs
        for each in _failed_job_findings(id_, declaration, summary, timed_out=id_ in timed_out)
    ]
    # A failed init job is a better explanation for containers that do not start.
    covered = {(each.condition.subject, each.condition.reason) for each in jobs}
    for id_, samples in summary.unhealthy.items():
        unexplained = (each for each in samples if not _is_phase_of_loop(id_, each, summary))
        found = (_health_condition(id_, each, summary, timed_out=id_ in timed_out) for each in unexplained)
        yield from (PullFinding(each) for each in found if (id_, each.reason) not in covered)
    # Until a loop is certain, the condition of an unhealthy container stands for it.
    restarts = (
        each for each in summary.restarts if each.is_loop or not summary.unhealthy.get(each.assignment)
    )
    yield from map(PullFinding, loop_conditions(restarts))
    yield from jobs
    for id_, condition in summary.releases.items():
        is_wait = condition.reason in (Reason.AWAITS_RELEASE, Reason.AWAITS_BACKEND)
        yield PullFinding(condition, wait=Dependency(id_, "a release job", "its update") if is_wait else None)
    for id_, why in summary.paused.items():
        yield PullFinding(Condition(id_, Reason.ASSIGNMENT_PAUSED, PAUSE_PREFIX + why))
    yield from map(PullFinding, summary.obstacles)


def _is_phase_of_loop(id_: str, sample: HealthSample, summary: ApplySummary) -> bool:
    """Return whether a container that keeps restarting happens to be down or starting."""
    loops = {(each.assignment, each.container) for each in summary.restarts if each.is_loop}
    is_passing = sample.health.reason in (Reason.CONTAINER_ENDED, Reason.STARTING)
    return is_passing and (id_, declared_name(sample.container)) in loops


def _rejection_finding(failed: FailingAssignment, summary: ApplySummary) -> PullFinding:
    id_, output = failed.assignment, summary.rejected_output.get(failed.assignment, NO_OUTPUT)
    version = still_on_version(failed.running_tags)
    message = f"failed in deploy {failed.deploy} before it received traffic{version}: {failed.why}"
    advised = message
    if id_ in summary.may_start_alone:
        advised += (
            "; if it only fails beside the old container, interrupt the service to apply it: "
            f"gitmesh restart {id_} --stop-first"
        )
    return PullFinding(
        Condition(id_, Reason.ROLLED_BACK, advised, since=failed.since).quoting(output),
        ApplyFailure(id_, f"{message}; to retry: gitmesh pull --retry"),
    )


def container_errors(summary: ApplySummary) -> Iterator[ApplyFailure]:
    """Yield errors for failed starts and failures without rollback; health samples give the conditions."""
    for outcome in summary.outcomes:
        if len(outcome.failed) == len(outcome.unstarted):
            yield from (
                ApplyFailure(outcome.assignment, f"{what}: {why}")
                for what, why in outcome.failed.items()
                if outcome.reasons.get(what) not in reasons_with(Trait.BACKGROUND)
            )
    for each in summary.failing:
        if not each.rolled_back:
            obstacle = "" if each.is_outage else f"; not rolled back: {each.no_rollback_reason}"
            yield ApplyFailure(each.assignment, each.why + obstacle)


def _failed_job_findings(
    id_: str, declaration: Declaration, summary: ApplySummary, *, timed_out: bool
) -> Iterator[PullFinding]:
    specs = declaration.assignments[id_].jobs
    for name, why in summary.failed_jobs[id_].items():
        output = summary.job_output.get((id_, name), NO_OUTPUT)
        error = ApplyFailure(id_, f"job {name}: {why}")
        if name in specs and specs[name].schedule == INIT and summary.unhealthy.get(id_):
            message = f"cannot start until its init job {name} succeeds: {why}"
            # On a first start or boot the job may just be early, and a pending rollback needs no operator.
            severity = Severity.FAILED if timed_out or id_ in summary.replaced else Severity.WAITING
            yield PullFinding(Condition(id_, Reason.START_FAILED, message, severity).quoting(output), error)
        else:
            message, since = format_failed_job(name, why), summary.job_times.get((id_, name), 0)
            yield PullFinding(Condition(id_, Reason.JOB_FAILED, message, since=since).quoting(output), error)


def _health_condition(id_: str, sample: HealthSample, summary: ApplySummary, *, timed_out: bool) -> Condition:
    """Return an unhealthy container's condition: a wait, or a failure if `timed_out`."""
    health, since = sample.health, summary.starting.get(id_, 0)
    reason = Reason.UNHEALTHY if timed_out and health.reason is Reason.STARTING else health.reason
    container = declared_name(sample.container)
    prefix = "" if container == module_of(id_) else f"({container}) "
    why = health.why or "its health check has not passed"
    message = {Reason.STARTING: "is starting", Reason.CONTAINER_ENDED: why}.get(
        reason, f"{_phrase_for_reason(reason)}: {why}"
    )
    if reason in (Reason.CONTAINER_ENDED, Reason.PORT_TAKEN, Reason.UNHEALTHY) and id_ in summary.revertible:
        reason = Reason.STARTING  # the rollback ends this wait, which can outlast the reason's grace period
    severity = Severity.FAILED if timed_out and not reason.has(Trait.BACKGROUND) else Severity.WAITING
    return Condition(id_, reason, f"{prefix}{message}", severity, since).quoting(health.output)


def _phrase_for_reason(reason: Reason) -> str:
    return {
        Reason.DATA_MISSING: "is missing its data",
        Reason.IMAGE_UNAVAILABLE: "cannot pull its image",
        Reason.AWAITS_TAKE_OVER: "is waiting for the takeover",
        Reason.AWAITS_IMAGE: "is waiting for its image",
        Reason.AWAITS_BACKUP: "is waiting for a backup",
        Reason.AWAITS_JOB: "is waiting for a job",
        Reason.ADDRESS_MISSING: "cannot start",
        Reason.PORT_TAKEN: "cannot bind its port",
        Reason.START_FAILED: "cannot start",
        Reason.UNHEALTHY: "is running but unhealthy",
        Reason.PORT_BLOCKED: "is running but unreachable",
    }.get(reason, "could not be applied")


def provision_conditions(
    declaration: Declaration, provision_result: ProvisionResult, served: Mapping[str, ServedRequirement]
) -> Iterator[PullFinding]:
    """Yield findings for provisioning and sign-in problems.

    An unresponsive backend has failed if `served` shows that it responded before; otherwise it is still
    starting.
    """
    for subject, why in provision_result.failed:
        assignment, _, requirement = subject.partition(".")
        message = f"has a problem with its {requirement}: {why}" if requirement else f"has a problem: {why}"
        error = ApplyFailure(subject, why)
        if (subject, why) in provision_result.timed_out:
            yield PullFinding(Condition(subject, Reason.BACKEND_DOWN, f"is unresponsive: {why}"), error)
        else:
            yield PullFinding(Condition(assignment, Reason.PROVIDER_REFUSED, message), error)
    answered = {key.partition("/")[0] for key, each in served.items() if each.mark}
    for each in provision_result.waiting:
        yield PullFinding(_wait_condition(each, declaration, answered, provision_result), wait=each)


def _wait_condition(
    wait: Dependency, declaration: Declaration, answered: Collection[str], provided: ProvisionResult
) -> Condition:
    """Return the condition for a wait on a backend, a sign-in or an edge certificate."""
    id_, busy = wait.assignment, provided.busy
    if wait.on in map(describe_backend, declaration.assignments[id_].provides.values()):
        if id_ in provided.unfinished:
            return Condition(id_, Reason.AWAITS_BACKEND, "has more consumers to provision in the next pull")
        if id_ in busy:  # the backend responds, and a restart would lose its progress
            return Condition(
                id_,
                Reason.AWAITS_BACKEND,
                f"is not accepting requests at the moment ({wait.on}: {busy[id_]})",
            )
        if cause := provided.unreached.get(id_):
            reason = Reason.BACKEND_DOWN if id_ in answered else Reason.AWAITS_BACKEND
            fix = "check `host`, `port` and that the provider's firewall admits this node"
            return Condition(id_, reason, f"cannot reach {wait.on} ({cause}; {fix})")
        if id_ in answered:
            return Condition(id_, Reason.BACKEND_DOWN, f"has stopped responding ({wait.on})")
        return Condition(id_, Reason.AWAITS_BACKEND, f"is not responding yet ({wait.on})")
    if "@" in wait.on or wait.on == VAULT:
        return waiting_condition(id_, wait.on, wait.requirement)
    return Condition(
        id_, Reason.AWAITS_CERTIFICATE, f"is waiting for {wait.on}", on=assignment_of(wait.requirement)
    )


def node_findings(node: str, errors: Iterable[ApplyFailure]) -> list[PullFinding]:
    """Return each error as a finding about the node, so that every error is reported."""
    return [PullFinding(pull_failure(node, each.subject, each.message), each) for each in errors]


def merge_errors(
    declaration: Declaration,
    found: Sequence[PullFinding],
    errors: Sequence[ApplyFailure],
    paused: Collection[str],
) -> Iterator[PullFinding]:
    """Yield a finding for each of `errors`, followed by the findings in `found`.

    An error is attached to the vault's assignment, to its assignment's existing condition, or to the node.
    Problems of `paused` assignments are omitted because their servers may be down on purpose. A second writer
    to their data is still reported, so the operator knows before resuming, and so is a late backup.
    """
    kept = [
        each
        for each in found
        if each.condition.subject not in paused
        or each.condition.reason in (Reason.ASSIGNMENT_PAUSED, Reason.APPLY_FAILED, Reason.BACKUP_OVERDUE)
    ]
    # A failure to serve a paused consumer is still the provider's error.
    errors = [*errors, *(each.error for each in found if each.error and each.condition.subject in paused)]
    conditions = {
        each.condition.subject: each.condition for each in reversed(kept) if "@" in each.condition.subject
    }
    vaults = [
        id_
        for id_, spec in declaration.assignments.items()
        if any(each.adapter == "vault" for each in spec.provides.values())
    ]
    for error in (each for each in errors if each.subject not in paused):
        if error.subject == "vault" and vaults and vaults[0] not in paused:
            message = f"cannot generate or seal secrets: {error.message}"
            conditions[vaults[0]] = Condition(vaults[0], Reason.VAULT_FAILED, message)
            yield PullFinding(conditions[vaults[0]], error)
        elif error.subject in conditions:
            yield PullFinding(conditions[error.subject], error)
        else:
            yield from node_findings(declaration.node, [error])
    yield from kept
