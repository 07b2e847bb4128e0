"""Facts from signed node reports that a deploy publishes, so the next depends only on published state."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec.structs import replace

from gitmesh.core.data.confirmations import (
    former_lead_facts,
    not_started_fact,
    removed_replica_facts,
    unconfirmed_moves,
)
from gitmesh.core.data.old_copies import replacement_facts
from gitmesh.core.data.receipts import receipt_of, receipts_among
from gitmesh.core.data.removed_backups import backup_purges
from gitmesh.core.model import size_limits
from gitmesh.core.model.backup import RemovedState, saved_fact
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import assignment_of, module_of, node_of
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.upgrade_attempts import upgrade_images
from gitmesh.deploy.remote_state import Origin, RemoteState
from gitmesh.deploy.reports import REPORT_TIMEOUT, active_nodes, fetch_verified_reports
from gitmesh.repo.git.transport import DamagedRepoError, RepoError
from gitmesh.trust.documents import Report
from gitmesh.trust.moved_away import may_run
from gitmesh.trust.verify import Head


def with_reports(origin: Origin, remote_state: RemoteState) -> RemoteState:
    """Return `remote_state` with the node reports, confirmed facts and issue time for the next deploy.

    Reports show the progress of rollouts, moves and purges. If they cannot be fetched, `unheard` is set and
    the deployed facts are kept. Raises `DamagedRepoError`.
    """
    head, last_issued = remote_state.head, max(remote_state.last.newest, remote_state.trusted.root.issued)
    if head is None:
        return replace(remote_state, time=max(origin.now, last_issued))
    record = remote_state.record
    known, moving, purging = head.deploy.confirmed or (), unconfirmed_moves(record), _pending_purges(record)
    first = () if head.deploy.rollout is None else head.deploy.rollout.first
    left = {old: id_ for id_, entry in record.assignments.items() for old in entry.ran_as}
    upgrades = revertible_upgrades(record)
    asked = {*first, *map(node_of, (*moving, *left, *left.values(), *upgrades.values())), *purging.values()}
    asked |= {node for each in record.transfers.values() for node in each.spec.data_nodes}
    finals = {ids[0]: node_of(record.orphans[ids[0]].assignment) for ids in record.final_points.values()}
    replacing = {id_: entry for id_, entry in record.assignments.items() if entry.replacing}
    asked.update(finals.values(), map(node_of, replacing))
    former_leads, removed = former_lead_facts(record), removed_replica_facts(record)
    asked.update(map(node_of, (*former_leads.values(), *removed.values())))
    try:
        found = (
            {each.node: each for each in fetch_verified_reports(origin, remote_state, head, asked)}
            if asked
            else {}
        )
        time = _next_issue_time(origin, remote_state, head, last_issued)
    except DamagedRepoError:
        raise
    except RepoError as error:
        return replace(remote_state, unheard=error, confirmed=known, time=max(origin.now, last_issued))
    works = [each for each in moving if _is_reported_healthy(found, head, each)]
    gone = [id_ for id_, node in purging.items() if node in found and found[node].purged(id_)]
    stopped = [
        old
        for old, id_ in left.items()
        if _has_stopped(found.get(node_of(old)), head, old)
        # The new node checks for keys only on the machines listed in the record (S49).
        and (
            _is_reported_healthy(found, head, id_)
            or not _reports_key_of(found[node_of(old)], record.assignments[id_].as_)
        )
    ]
    # Unlike the other facts, this one is withdrawn as soon as the node stops reporting it.
    not_started = [
        fact for fact, id_ in upgrades.items() if _has_not_started(found.get(node_of(id_)), head, id_)
    ]
    confirmed = {*(set(known) - upgrades.keys()), *works, *gone, *stopped, *not_started}
    confirmed.update(
        fact for fact, id_ in removed.items() if _has_stopped(found.get(node_of(id_)), head, id_)
    )
    confirmed.update(
        fact for fact, id_ in former_leads.items() if _has_no_jobs(found.get(node_of(id_)), head, id_)
    )
    confirmed.update(new_receipts(record, found, known))
    for id_, entry in replacing.items():
        if _is_reported_healthy(found, head, f"{id_}.{min(entry.replacing)}"):
            confirmed.update(replacement_facts(id_, entry, found[node_of(id_)].orphans))
    confirmed.update(saved_fact(id_) for id_, node in finals.items() if _has_saved(found.get(node), id_))
    return replace(remote_state, reports=found, confirmed=_fit_size_limit(confirmed), time=time)


def new_receipts(record: Record, reports: Mapping[str, Report], known: Collection[str]) -> Iterator[str]:
    """Yield the receipts of transfers that have ended since the `known` facts were published."""
    for id_ in record.transfers.keys() - receipts_among(record, known).keys():
        progress = {
            node: each.transfers[id_]
            for node, each in reports.items()
            if each.transfers and id_ in each.transfers
        }
        if receipt := receipt_of(record.transfers[id_].spec, progress, record):
            yield receipt


def _has_saved(report: Report | None, request: str) -> bool:
    answers = report.backups.final if report and report.backups else None
    return any(each.request == request and not each.pending for each in (answers or {}).values())


def revertible_upgrades(record: Record) -> dict[str, str]:
    """Return the assignments with an automatic upgrade, keyed by the fact that would allow its revert."""
    entries = record.assignments.items()
    return {not_started_fact(id_): id_ for id_, entry in entries if upgrade_images(entry, abandoned=False)}


def _has_not_started(report: Report | None, head: Head, assignment: str) -> bool:
    """Return whether the node reports that a missing image or backup keeps it from upgrading."""
    # Publishing the fact is itself a deploy, which must not invalidate the report that it came from.
    published = not_started_fact(assignment) in (head.deploy.confirmed or ())
    if report is None or not (published or report.deploy_seq == head.deploy.seq):
        return False
    reasons = {each.reason for each in report.conditions or () if each.subject == assignment}
    return bool(reasons & {Reason.IMAGE_UNAVAILABLE, Reason.AWAITS_IMAGE, Reason.AWAITS_BACKUP})


def _pending_purges(record: Record) -> dict[str, str]:
    """Map the id of each pending purge to the node that must confirm the deletion."""
    vault = node_of(record.holders.get("mesh-vault", ""))
    backups = dict.fromkeys(backup_purges(record, RemovedState.PURGING), vault)
    return backups | {id_: each.node for id_, each in record.purging.items() if not each.gone}


def _is_reported_healthy(node_reports: Mapping[str, Report], head: Head, requirement: str) -> bool:
    """Return whether the requirement's assignment is reported healthy under the current deploy."""
    report = node_reports.get(node_of(requirement))
    assignment = assignment_of(requirement)
    return report is not None and report.deploy_seq == head.deploy.seq and report.works(assignment)


def _has_stopped(report: Report | None, head: Head, assignment: str) -> bool:
    """Return whether the node has seen the current deploy and no longer runs `assignment`."""
    return (
        report is not None and report.deploy_seq == head.deploy.seq and may_run(report, assignment) is False
    )


def _has_no_jobs(report: Report | None, head: Head, former_lead: str) -> bool:
    """Return whether the node has seen the current deploy, and runs at most a replica without jobs."""
    if report is None or report.deploy_seq != head.deploy.seq:
        return False
    is_replica = any(module_of(each) == module_of(former_lead) for each in report.replicas or ())
    return is_replica or may_run(report, former_lead) is False


def _reports_key_of(report: Report, identity: str) -> bool:
    """Return whether the report lists a data-bound secret of the assignment with this `identity`."""
    return any(each.startswith(f"{identity}.") for each in report.keys or ())


def _fit_size_limit(confirmed: Iterable[str]) -> tuple[str, ...]:
    """Return the sorted facts that fit in a deploy document. A later deploy publishes the rest."""
    found, room = [], size_limits.HEAD // 2
    for each in sorted(confirmed):
        room -= len(each) + 3
        if room >= 0:
            found.append(each)
    return tuple(found)


def _next_issue_time(origin: Origin, remote_state: RemoteState, head: Head, last_issued: int) -> int:
    """Return the next deploy's issue time in seconds, normally no earlier than `last_issued`.

    Readers that adopted `last_issued` would treat a correctly dated deploy as expired (S6). The time moves
    back only if `last_issued` is ahead by more than a deploy's lifetime and the nodes' clocks agree with this
    machine's. Raises `RepoError`.
    """
    root = remote_state.trusted.root
    others = max(root.issued, 0 if root.roles.merges else head.approval.issued)
    if last_issued <= origin.now + root.limits.deploy_max_age or others > origin.now + REPORT_TIMEOUT:
        return max(origin.now, last_issued)
    node_reports = fetch_verified_reports(origin, remote_state, head, active_nodes(remote_state))
    agreed = any(abs(origin.now - each.issued) < REPORT_TIMEOUT for each in node_reports)
    return origin.now if agreed else last_issued
