"""What a deploy learns from nodes' signed reports and says, so that the next one is made from what stands."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from gitmesh.core.model import size_limits
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.confirmations import local_moves, not_started_fact
from gitmesh.core.model.format_versions import FIRST, V0_2, can_read
from gitmesh.core.model.ids import assignment_of, node_of
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.upgrade_attempts import upgrade_images
from gitmesh.deploy.remote_state import Origin, RemoteState
from gitmesh.deploy.reports import SILENT, active_nodes, reports
from gitmesh.repo.git.transport import DamagedRepoError, RepoError
from gitmesh.trust.documents import Report
from gitmesh.trust.moved_away import may_run
from gitmesh.trust.verify import Head


def with_reports(origin: Origin, remote_state: RemoteState) -> RemoteState:
    """`remote_state` with all that the next deploy learns: how the first nodes of a rollout do, which
    consumers work with the provider that they moved to, which data is purged, and what time it is. Raises
    DamagedRepoError."""
    head, least = remote_state.head, max(remote_state.last.newest, remote_state.trusted.root.issued)
    if head is None:
        return replace(remote_state, time=max(origin.now, least))
    record = remote_state.record
    known, moving, purging = head.deploy.confirmed or (), unconfirmed_moves(record), _purging(record)
    first = () if head.deploy.rollout is None else head.deploy.rollout.first
    left = {old: id_ for id_, entry in record.assignments.items() for old in entry.ran_as}
    upgrades = revertible_upgrades(record)
    asked = {*first, *map(node_of, (*moving, *left, *left.values(), *upgrades.values())), *purging.values()}
    try:
        found = {each.node: each for each in reports(origin, remote_state, head, asked)} if asked else {}
        time = _time(origin, remote_state, head, least)
    except DamagedRepoError:
        raise
    except RepoError as wrong:
        return replace(remote_state, unheard=wrong, confirmed=known, time=max(origin.now, least))
    works = [each for each in moving if _works(found, head, each)]
    gone = [id_ for id_, node in purging.items() if node in found and found[node].purged(id_)]
    stopped = [
        old
        for old, id_ in left.items()
        if _has_stopped(found.get(node_of(old)), head, old)
        # Its new node asks about keys only the machines that the record names (S49).
        and (_works(found, head, id_) or not _had_key(found[node_of(old)], record.assignments[id_].as_))
    ]
    # Unlike the other facts, this one is withdrawn as soon as the node stops reporting it.
    not_started = [fact for fact, id_ in upgrades.items() if _lacks_image(found.get(node_of(id_)), head, id_)]
    confirmed = {*(set(known) - upgrades.keys()), *works, *gone, *stopped, *not_started}
    return replace(remote_state, reports=found, confirmed=_few(confirmed), time=time)


def revertible_upgrades(record: Record) -> dict[str, str]:
    """Return the assignments with an automatic upgrade, keyed by the fact that would allow its revert."""
    entries = record.assignments.items()
    return {not_started_fact(id_): id_ for id_, entry in entries if upgrade_images(entry, abandoned=False)}


def _lacks_image(report: Report | None, head: Head, assignment: str) -> bool:
    """Whether the node reports that it has not applied the deployed assignment for lack of an image."""
    # Publishing the fact is itself a deploy, which must not invalidate the report that it came from.
    published = not_started_fact(assignment) in (head.deploy.confirmed or ())
    if report is None or not (published or report.deploy_seq == head.deploy.seq):
        return False
    reasons = {each.reason for each in report.conditions or () if each.subject == assignment}
    return bool(reasons & {Reason.IMAGE_UNAVAILABLE, Reason.AWAITS_IMAGE})


def unconfirmed_moves(record: Record) -> list[str]:
    """The requirements that still leave a provider or a place, where a deploy may say that they have left."""
    if not can_read(record.formats or FIRST, V0_2):
        return []
    return [
        f"{id_}.{name}"
        for id_, entry in record.assignments.items()
        for name in (*entry.leaving, *local_moves(id_, entry), *entry.unconfirmed)
    ]


def _purging(record: Record) -> dict[str, str]:
    """The orphans that are being purged, by id the node that says when they are gone."""
    if not can_read(record.formats or FIRST, V0_2):
        return {}
    return {id_: each.node for id_, each in record.purging.items() if not each.gone}


def _works(found: Mapping[str, Report], head: Head, requirement: str) -> bool:
    """Whether its assignment works as the deploy that stands declares it, by its node's report."""
    report = found.get(node_of(requirement))
    assignment = assignment_of(requirement)
    return report is not None and report.deploy_seq == head.deploy.seq and report.works(assignment)


def _has_stopped(report: Report | None, head: Head, assignment: str) -> bool:
    """Whether its node has seen the deploy that stands, and has nothing of it any more."""
    return (
        report is not None and report.deploy_seq == head.deploy.seq and may_run(report, assignment) is False
    )


def _had_key(report: Report, identity: str) -> bool:
    return any(each.startswith(f"{identity}.") for each in report.keys or ())


def _few(confirmed: Iterable[str]) -> tuple[str, ...]:
    """As many as a deploy has room for; the others come with a later one."""
    found, room = [], size_limits.HEAD // 2
    for each in sorted(confirmed):
        room -= len(each) + 3
        if room >= 0:
            found.append(each)
    return tuple(found)


def _time(origin: Origin, remote_state: RemoteState, head: Head, least: int) -> int:
    """What the next deploy says that it is, in seconds: never less than `least`, what was signed last. To who
    went by that, whatever a right clock says then has expired (S6).

    A deploy that is ahead by more than it lives is taken back where the nodes' clocks agree with this one.
    Raises RepoError.
    """
    root = remote_state.trusted.root
    others = max(root.issued, 0 if root.roles.merges else head.approval.issued)
    if least <= origin.now + root.limits.deploy_max_age or others > origin.now + SILENT:
        return max(origin.now, least)
    node_reports = reports(origin, remote_state, head, active_nodes(remote_state))
    lately = [each for each in node_reports if abs(origin.now - each.issued) < SILENT]
    # Older ones take no deploy that says an earlier time than the last.
    agreed = lately and all(can_read(each.client, V0_2) for each in lately)
    return origin.now if agreed else least
