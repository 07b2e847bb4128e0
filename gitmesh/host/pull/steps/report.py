"""Step 7: build the pull's result, and publish the node's signed documents."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from functools import cache

from msgspec import Struct
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.core.model.condition import Condition, Reason, with_start_times
from gitmesh.core.model.confirmation import CopyState
from gitmesh.core.model.declaration import stopped_assignments
from gitmesh.core.model.failed_run import NO_OUTPUT
from gitmesh.core.model.format_versions import awaits_upgrade
from gitmesh.core.model.front_page import PageWatch
from gitmesh.core.model.frozen_text import purged_message
from gitmesh.core.model.mesh import Json
from gitmesh.host.apply.front_pages import call_results, page_conditions, watch_pages
from gitmesh.host.apply.outcome_log import record_outcomes
from gitmesh.host.apply.result import ApplyResult
from gitmesh.host.data.provider_moves import without_stopped_replicas
from gitmesh.host.data.remarks import current_remarks
from gitmesh.host.fill.holes import VAULT
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.redact import may_quote_output, redact_condition, secret_masker
from gitmesh.host.node.data_lock import is_fenced
from gitmesh.host.node.disks import DISK_FULL_ERRNOS
from gitmesh.host.node.home import DamagedStateError
from gitmesh.host.node.outbox import load_outbox
from gitmesh.host.node.pause import active_pause
from gitmesh.host.providers.provision import ProvisionResult
from gitmesh.host.pull.first_logins import untested_waits
from gitmesh.host.pull.image_check import follow_image_check
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.node_rollout import proven_here
from gitmesh.host.pull.pull_result import BackupFindings, Notes, PullResult
from gitmesh.host.pull.reporting import conditions, to_format1
from gitmesh.host.pull.reporting.certificates import record_certificates, uncertified_periods
from gitmesh.host.pull.reporting.conditions import PullFinding
from gitmesh.host.pull.reporting.confirmations import confirm_revisions
from gitmesh.host.pull.reporting.excerpts import with_bounded_excerpts, with_permitted_run, with_reported_run
from gitmesh.host.pull.reporting.git_disk import maintain_git_reserve
from gitmesh.host.pull.reporting.node_documents import last_reported, outgoing_documents
from gitmesh.host.pull.reporting.node_warnings import add_warnings
from gitmesh.host.pull.reporting.restarts import (
    loop_conditions,
    restart_remarks,
    restart_tallies,
    with_reported_lines,
)
from gitmesh.host.pull.reporting.send import Sender
from gitmesh.host.pull.reporting.summaries import change_counts
from gitmesh.host.pull.reporting.surroundings import Surroundings, check_surroundings, disk_full
from gitmesh.host.pull.reporting.transfer_reports import reported_progress, transfer_findings
from gitmesh.host.pull.steps.admit import AdmitResult
from gitmesh.host.pull.steps.apply import ApplyStepResult
from gitmesh.host.pull.steps.fetch import last_accepted
from gitmesh.host.pull.steps.fill import FillResult
from gitmesh.host.pull.steps.provide import ProvideResult
from gitmesh.host.pull.steps.verify import VerifyResult, reopen
from gitmesh.repo.conversions.deployments import declares_sites
from gitmesh.repo.git.transport import DiskFullError, RepoError
from gitmesh.trust.documents import ApplyFailure, AssignmentNote, ReportedRemotes, ReportedWait
from gitmesh.trust.errors import VerificationError, VerificationReason


class StepResults(Struct, frozen=True):
    """The results of steps 3 to 6, which run only if there is a bundle to apply."""

    filled: FillResult
    admitted: AdmitResult
    applied: ApplyStepResult
    provided: ProvideResult


def report(
    node: LocalNode,
    verified: VerifyResult,
    work: StepResults | None,
    backups: BackupFindings,
    remotes: ReportedRemotes | None,
) -> tuple[PullResult, Surroundings]:
    """Publish the node's documents, and return the pull's result and its network and disk checks."""
    result = PullResult(
        node.name, seq=verified.seq, stale=verified.stale, paused=verified.paused, remotes=remotes
    )
    result.add(verified.notes)
    found, surroundings = conditions.node_findings(node.name, verified.notes.failed), Surroundings()
    if work is not None:
        surroundings = _probe_network_and_disks(node, work)
        found += _add_work(node, result, work, surroundings)
    provision = ProvisionResult() if work is None else work.provided.provision
    _add_deployment(node, result, verified, provision)
    found += _add_backups(result, backups)
    # This masks the secrets in the findings, so it follows every stage that returns some.
    _add_findings(
        node, result, found, verified.current, is_disk_full=isinstance(verified.error, DiskFullError)
    )
    if work is not None:
        _record_outcomes(node, work, result)  # after the conditions, which decide each outcome
        declaration = work.admitted.bundle.declaration
        result.runs = without_stopped_replicas(work.applied.runs, declaration, result.conditions)
    _publish(node, verified, result, provision, surroundings)
    return result, surroundings


def report_full_disk(node: LocalNode) -> None:
    """Report that a full disk aborted the pull, using the last accepted deploy."""
    bundle = reopen(node, last_accepted(node).accepted, Notes())
    if bundle is not None:
        maintain_git_reserve(node.root, bundle.declaration)
        result = PullResult(node.name, paused=active_pause(node.root, None, node.now))
        _add_findings(node, result, [], bundle, is_disk_full=True)
        _add_stored_evidence(node, result, bundle)
        contents = outgoing_documents(
            bundle.verified, None, result, ProvisionResult(), load_outbox(node.root)
        )
        Sender(node, bundle).report_from_memory(contents)


def _add_work(
    node: LocalNode, result: PullResult, work: StepResults, surroundings: Surroundings
) -> list[PullFinding]:
    """Add the results of steps 3 to 6 to `result`, and return their waits and failures."""
    declaration = work.admitted.bundle.declaration
    _add_step_results(node, result, work)
    found = list(_collect_findings(node, work, surroundings))
    if declaration.gitmesh not in (None, __version__):
        result.remarks.append(f"gitmesh {declaration.gitmesh} is declared, but {__version__} is running")
    follow_image_check(node, result, is_enabled=declaration.check_images)
    return found


def _add_deployment(
    node: LocalNode, result: PullResult, verified: VerifyResult, provision: ProvisionResult
) -> None:
    """Add what the node knows about its deployment, even if it could not apply it."""
    if current := verified.current:
        assignments = current.declaration.assignments
        result.previews = tuple(id_ for id_, each in assignments.items() if each.disposable)
    elif verified.paused is not None:
        result.runs = node.applied_ids()  # a move to another node may be waiting for this list
    if bundle := verified.newest or current:
        add_warnings(node, result, bundle, provision)


def _add_backups(result: PullResult, backups: BackupFindings) -> Iterable[PullFinding]:
    """Add the state of the backups to `result`, and return their failures."""
    result.backups = backups
    result.remarks += backups.remarks
    result.remarks += map(purged_message, backups.purged)
    return map(PullFinding, backups.conditions)


def _publish(
    node: LocalNode,
    verified: VerifyResult,
    result: PullResult,
    provision: ProvisionResult,
    surroundings: Surroundings,
) -> None:
    """Sign the node's report, answers and confirmations, and push them to the mailbox."""
    current, error = verified.current, verified.error
    is_disk_full = isinstance(error, DiskFullError)
    # Forged documents must not silence this node. A replaced node's refs now belong to its successor.
    misled = isinstance(error, VerificationError) and error.why is not VerificationReason.NOT_MY_KEY
    if seen := verified.newest or (current if misled or is_disk_full else None):
        _add_stored_evidence(node, result, seen)
        contents = outgoing_documents(seen.verified, current, result, provision, load_outbox(node.root))
        sender = Sender(node, seen, restart_tallies(result.restarts or ()))
        if is_disk_full or not _push(sender, contents, result, surroundings):
            sender.report_from_memory(contents)


def _add_stored_evidence(node: LocalNode, result: PullResult, seen: OpenedBundle) -> None:
    """Add the broken calls and missing certificates, without which the outcomes would look healthy."""
    if not awaits_upgrade(seen.verified.deploy.formats):  # the previous release rejects these keys
        result.calls, result.uncertified = call_results(node.root), uncertified_periods(node.root)


def _record_outcomes(node: LocalNode, work: StepResults, result: PullResult) -> None:
    """Request the front pages, and add what the node can now confirm to `result`."""
    bundle, filled = work.admitted.bundle, work.admitted.declaration
    deploy, approval = bundle.verified.deploy, bundle.verified.approval.seq
    summary, runtime, provided = work.applied.summary, work.applied.runtime, work.provided.provision
    watches: dict[str, PageWatch] = {}

    def watch(exempt: Collection[str]) -> dict[str, PageWatch]:
        watches.update(watch_pages(node.root, bundle, summary, runtime, exempt=exempt, now=node.now))
        return watches

    try:
        # First, so that no success is stored or confirmed if the record against it cannot be written.
        record_certificates(node.root, bundle.declaration, result.conditions, provided.passed, approval)
        working = record_outcomes(
            node.root,
            filled,
            summary,
            result.conditions,
            watch,
            approval=approval,
            now=node.now,
            knows_sites=declares_sites(deploy.formats),
            judges_only_changes=awaits_upgrade(deploy.formats),  # it cannot declare an intended error yet
            outdated_secrets=[id_ for id_, each in bundle.values.secrets.items() if each.is_outdated],
        )
        result.confirmed = confirm_revisions(bundle, filled, summary, provided, working)
        unanswered = {id_ for id_, each in working.items() if each.state is CopyState.UNANSWERED}
        result.proven = proven_here(deploy.rollout, summary, node.name, node.now, unanswered=unanswered)
        # A caller's open connection may still lead to a container that drains.
        draining = {id_ for id_, each in node.state.applied().assignments.items() if each.draining}
        result.running_versions = {id_: working[id_].version for id_ in working.keys() - draining}
    except OSError as error:  # it must not prevent the report, and a full disk has its own condition
        if error.errno not in DISK_FULL_ERRNOS:
            result.failed.append(ApplyFailure(node.name, f"cannot record its services' outcomes: {error}"))
    # These stay out of `result.failed`, which decides the pull's exit code.
    if sites := list(page_conditions(watches, summary, runtime)):
        before, redact = _reported_conditions(node, bundle), _redactor(node, bundle, secret_masker(bundle))
        sites = [with_reported_run(redact(with_permitted_run(each, bundle)), before) for each in sites]
        result.conditions = with_bounded_excerpts([*result.conditions, *sites])


def _probe_network_and_disks(node: LocalNode, work: StepResults) -> Surroundings:
    # A runtime without containers, as with `--root`, makes no connections and fills no disk.
    if not work.applied.runtime.starts_containers:
        return Surroundings()
    running = work.applied.summary.running.intersection(work.applied.runs)
    running -= work.applied.summary.stopped
    running -= work.admitted.declaration.untouched  # these still use the addresses from before a transfer
    return check_surroundings(node.root, work.admitted.bundle.declaration, running, node.now)


def _add_step_results(node: LocalNode, result: PullResult, work: StepResults) -> None:
    """Add the steps' changes, remarks and assignment states to `result`."""
    summary, rollout = work.applied.summary, work.admitted.bundle.verified.deploy.rollout
    result.outcomes, result.runs = summary.outcomes, work.applied.runs
    result.add(
        work.filled.notes, work.applied.notes, work.provided.notes, *map(_outcome_notes, summary.outcomes)
    )
    result.remarks += [each for each in work.provided.provision.not_run if each not in result.remarks]
    result.restarts = summary.restarts
    result.remarks += restart_remarks(summary.restarts)
    declared_stops = stopped_assignments(work.admitted.bundle.declaration).keys()
    for id_ in sorted(declared_stops - work.admitted.declaration.stopped.keys()):
        remark = "is stopped, and runs only for a backup, move or restore, closed to its consumers"
        result.remarks.append(f"{id_}: {remark}")
    waits = [each for each in work.provided.provision.waiting if each.assignment not in summary.stopped]
    result.unanswered = tuple(each for each in waits if "@" in each.on or each.on == VAULT)
    result.untested = untested_waits(work.admitted.bundle)
    before = last_reported(load_outbox(node.root), node.name, "stands", AssignmentNote)
    declaration = work.admitted.bundle.declaration
    result.stands = tuple(to_format1.assignment_notes(summary, declaration, rollout, before, node.now))
    result.replicas = work.applied.replicas
    result.serving = tuple(sorted(summary.serving))


def _outcome_notes(outcome: ApplyResult) -> Notes:
    skipped = {
        "skipped because this node cannot run it": outcome.not_run,
        "owner not set": outcome.unset_owners,
    }
    return Notes(
        new=change_counts(outcome),
        remarks=[f"{outcome.assignment}: {what}: {one}" for what, each in skipped.items() for one in each],
    )


def _collect_findings(
    node: LocalNode, work: StepResults, surroundings: Surroundings
) -> Iterable[PullFinding]:
    """Return the waits and failures of steps 3 to 6."""
    declaration, summary = work.admitted.bundle.declaration, work.applied.summary
    found = [
        *conditions.fill_conditions(work.admitted.declaration),
        *conditions.provision_conditions(declaration, work.provided.provision, node.state.served().consumers),
        *conditions.apply_conditions(declaration, summary),
        *map(PullFinding, surroundings.conditions),
    ]
    found = [each for each in found if each.wait is None or each.wait.assignment not in summary.stopped]
    errors = [error for step in (work.filled, work.applied, work.provided) for error in step.notes.failed]
    errors += conditions.container_errors(summary)
    return conditions.merge_errors(declaration, found, errors, summary.paused)


def _add_findings(
    node: LocalNode,
    result: PullResult,
    found: list[PullFinding],
    bundle: OpenedBundle | None,
    *,
    is_disk_full: bool,
) -> None:
    """Store the findings in `result` as redacted conditions and as format 1 lists.

    Each condition keeps its start time from the last report, which determines whether a wait has become a
    failure.
    """
    if is_disk_full and not any(each.condition.reason is Reason.DISK_FULL for each in found):
        found = [*found, PullFinding(disk_full(node.name))]
    result.transfers = reported_progress(node, is_paused=result.paused is not None)
    result.remarks += current_remarks(node.root, node.now)
    planned = {each for each in {one.condition for one in found} if _is_planned_outage(node, bundle, each)}
    found, mask = [each for each in found if each.condition not in planned], secret_masker(bundle)
    outbox, declaration = load_outbox(node.root), None if bundle is None else bundle.declaration
    before, redact = _reported_conditions(node, bundle), _redactor(node, bundle, mask)
    found = [replace(each, condition=with_permitted_run(each.condition, bundle)) for each in found]
    loops = {with_permitted_run(each, bundle) for each in loop_conditions(result.restarts or ())}
    found = [replace(each, condition=with_reported_lines(each.condition, loops, before)) for each in found]
    found = [_redact_finding(each, redact, mask) for each in (*found, *transfer_findings(node))]
    bounded = with_bounded_excerpts([each.condition for each in found])
    # A rollback may take over an earlier excerpt, which must fit its present share too.
    result.conditions = with_bounded_excerpts(with_start_times(bounded, before, node.now))
    waited = last_reported(outbox, node.name, "waiting", ReportedWait)
    result.waiting = list(to_format1.waiting_entries(found, result.conditions, declaration, waited, node.now))
    result.failed = to_format1.failed_entries(found, result.conditions)
    result.remarks += to_format1.remarks(result.conditions)
    result.keys = {identity: each.made for identity, each in node.state.keys().items()}


def _is_planned_outage(node: LocalNode, bundle: OpenedBundle | None, condition: Condition) -> bool:
    """Return whether a provider does not respond because a transfer has stopped it."""
    spec = bundle.declaration.assignments.get(condition.subject) if bundle else None
    return (
        condition.reason is Reason.BACKEND_DOWN and spec is not None and is_fenced(node.root.path, spec.as_)
    )


def _reported_conditions(node: LocalNode, bundle: OpenedBundle | None) -> list[Condition]:
    """Return the conditions of the last report, with only the output that may still be reported."""
    before = last_reported(load_outbox(node.root), node.name, "conditions", Condition)
    if not may_quote_output(node.installed.root):
        return [each.quoting(NO_OUTPUT) for each in before]
    return [with_permitted_run(each, bundle) for each in before]


def _redactor(
    node: LocalNode, bundle: OpenedBundle | None, mask: Callable[[str], str]
) -> Callable[[Condition], Condition]:
    """Return a function that redacts conditions, and opens the earlier bundles only if one has output."""

    @cache
    def earlier() -> list[OpenedBundle]:
        opened = []
        for name in node.state.earlier_names():
            with suppress(DamagedStateError, OSError):
                opened.append(reopen(node, node.state.accepted(name) or {}, Notes(), older_root=True))
        return [each for each in opened if each]

    return lambda condition: redact_condition(node.installed.root, condition, bundle, mask, earlier)


def _redact_finding(
    found: PullFinding, redact: Callable[[Condition], Condition], mask: Callable[[str], str]
) -> PullFinding:
    error = found.error and replace(found.error, message=mask(found.error.message))
    return PullFinding(redact(found.condition), error, found.wait, mask(found.detail))


def _push(
    sender: Sender, contents: Mapping[str, Json], result: PullResult, surroundings: Surroundings
) -> bool:
    """Push due documents (F7), adding git errors to `result`. Return False only for a full disk."""
    try:
        sender.push(contents)
    except RepoError as error:
        result.failed.append(ApplyFailure("mailbox", f"the push failed: {error.message}"))
        return not any(each.reason is Reason.DISK_FULL for each in result.conditions)
    except OSError as error:
        if error.errno not in DISK_FULL_ERRNOS or not surroundings.disks:
            raise
        return False
    return True
