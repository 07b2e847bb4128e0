"""Turns the results of the alerts job's probes, and the causes in the nodes' reports, into findings. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.assess.backups import backups_of
from gitmesh.assess.causes import Cause, subject_node
from gitmesh.assess.hint import outage_hints
from gitmesh.assess.incidents import DOWN, THREE_RUNS_SECONDS, UNWATCHED, AlertFinding
from gitmesh.assess.notices import is_expected
from gitmesh.assess.outcomes import node_running
from gitmesh.assess.overview import Overview, commands_without_history, describe_cause, without_commands
from gitmesh.assess.replicas import ReplicatedService
from gitmesh.assess.status import MeshStatus
from gitmesh.assess.watchlist import GIT, WatchedSite, Watchlist, sites_of
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.error_excerpt import error_line
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.service_outcomes import ConfigResult
from gitmesh.core.model.trait import Trait
from gitmesh.text.safe import safe
from gitmesh.text.wording import in_utc, join_with_and

_JOB_PATIENCE_SECONDS = 400
"""A job that failed during a reboot stays failed until its next run. Bundled jobs run every five minutes."""
_RESUME_SECONDS = 30
"""How long after a backup's pause a site may take to respond again."""
_FIRST_RESPONSE_SECONDS = 600
"""A new node or site takes several pulls to respond. Meanwhile, the reports may tell why it does not."""
_SILENT, _OUTAGE, _REFUSED = "silent", "outage", "refused"


class SiteFailure(Struct, frozen=True):
    """Why a site failed its probe. `has_response` is whether the edge sent an HTTP response."""

    why: str
    has_response: bool = False


def dead_node_findings(watched: Watchlist, dead: Collection[str], own_node: str) -> Iterator[AlertFinding]:
    """Yield a finding for each `dead` node, after one for all of them if `own_node` reaches no other."""
    if len(dead) > 1 and len(dead) == len(watched.nodes):
        everything = watched.failing_with([*dead, own_node, GIT]) | {*map(sites_of, _services(watched))}
        yield AlertFinding(
            subject=own_node,
            kind=DOWN,
            text=f"{own_node} cannot reach {join_with_and(dead)}, so its own network may be down",
            commands=(f"gitmesh doctor  # as root on {own_node}",),
            explains=everything - watched.failing_with([own_node]) | {own_node},
            may_explain=everything,
        )
    for node in dead:
        affected = watched.failing_with([node])
        without_git = f"; it hosts git, so nothing can be deployed{_last_deployment(watched)}"
        git = without_git if GIT in affected else ""
        copies = "".join(
            f"; {each}" for each in _replicated_without(watched, dead) if each.impaired & affected
        )
        yield AlertFinding(
            subject=node,
            kind=DOWN,
            text=f"{node} is down: it does not respond to {own_node} at {watched.nodes[node]}{git}{copies}",
            commands=_outage_commands(watched, node),
            explains=affected,
            may_explain=affected,
        )


def _last_deployment(watched: Watchlist) -> str:
    """Return a remark with a time instead of an age, because an alert may be read much later."""
    return f" (last seen: deploy {watched.seq} of {in_utc(watched.issued)})" if watched.issued else ""


def _outage_commands(watched: Watchlist, node: str) -> tuple[str, ...]:
    return tuple(map(str, outage_hints(node, watched.recover_commands.get(node))))


def _replicated_without(watched: Watchlist, dead: Collection[str]) -> Iterator[ReplicatedService]:
    """Yield the replicated services as the probes see them, which works without git."""
    failing = watched.failing_with(dead)
    for lead, copies in watched.copies.items():
        missing = tuple(each for each in copies if each in failing or sites_of(lead) in failing)
        serving = tuple(each for each in copies if each not in missing)
        yield ReplicatedService(
            copies=copies, serving=serving, missing=missing, is_lead_lost=node_of(lead) in dead
        )


def _services(watched: Watchlist) -> set[str]:
    return {each.service for each in watched.sites}


def git_finding(watched: Watchlist, why: str, own_node: str) -> AlertFinding:
    affected = watched.failing_with([GIT])
    text = f"{own_node} cannot read the mesh's status from git{_last_deployment(watched)}: {why}"
    commands = ["gitmesh status"]
    if watched.git_node and watched.git_node != own_node:
        commands += _outage_commands(watched, watched.git_node)
    return AlertFinding(subject=GIT, kind=_OUTAGE, text=text, commands=tuple(commands), explains=affected)


def disk_finding(watched: Watchlist, own_node: str, problem: str, folder: str) -> AlertFinding:
    """Return the job's own sighting of a disk that is `full` or `read-only`, under the key of a reported one.

    It is due at once, because the next run may find no record of this one.
    """
    return AlertFinding(
        subject=own_node,
        kind=str(Reason.DISK_FULL),
        text=f"{own_node} has a {problem} disk at {folder}",
        commands=(f"df -h {folder}  # on {own_node}",),
        patience=0,
        may_explain=watched.failing_with([own_node]) - {own_node},
    )


def site_findings(
    watched: Watchlist,
    failures: Mapping[WatchedSite, SiteFailure],
    busy: Collection[str],
    pausable: Collection[str],
) -> Iterator[AlertFinding]:
    """Yield a finding for each edge that serves none of its sites, then for each service with a failed site.

    The `busy` subjects are starting or being deployed, so their findings need no alert yet. A backup may
    be pausing the `pausable` ones.
    """
    patience: dict[str, int | None] = {
        **dict.fromkeys(pausable, max(THREE_RUNS_SECONDS, watched.max_pause + _RESUME_SECONDS)),
        **dict.fromkeys(busy),
    }
    for edge in sorted({each.edge for each in failures}):
        sites = [each for each in watched.sites if each.edge == edge]
        if len(sites) > 1 and all(each in failures and not failures[each].has_response for each in sites):
            affected = frozenset(sites_of(each.service) for each in sites)
            yield AlertFinding(
                subject=edge,
                kind="sites",
                text=f"no site of {edge} responds: {failures[sites[0]].why}",
                commands=(f"gitmesh logs {edge}", f"gitmesh doctor  # as root on {node_of(edge)}"),
                patience=patience.get(edge, THREE_RUNS_SECONDS),
                explains=affected,
                may_explain=affected,
            )
    for service in sorted({each.service for each in failures}):
        failed = {site: failure for site, failure in failures.items() if site.service == service}
        site, failure = next(iter(failed.items()))
        yield AlertFinding(
            subject=sites_of(service),
            kind=_OUTAGE,
            text="; ".join(f"{each.url} of {service} fails: {why.why}" for each, why in failed.items()),
            commands=_site_commands(site, failure),
            patience=patience.get(sites_of(service), THREE_RUNS_SECONDS),
            sites=tuple(each.url for each in failed),
        )


def _site_commands(site: WatchedSite, failure: SiteFailure) -> tuple[str, ...]:
    logs = f"gitmesh logs {site.service if failure.has_response else site.edge}"
    requests = f"gitmesh logs {site.service} --requests --errors"
    return (logs, requests) if site.has_request_log else (logs,)


def unwatched_node_finding(node: str, own_node: str, ports: Iterable[int]) -> AlertFinding:
    return AlertFinding(
        subject=node,
        kind=UNWATCHED,
        text=f"{node} has never responded to {own_node}; unless it is down, let {own_node} connect to one of "
        f"its TCP ports {', '.join(map(str, ports))}, or an outage may go unnoticed for 80 minutes",
        commands=(f"gitmesh status {node}",),
        patience=_FIRST_RESPONSE_SECONDS,
    )


def unwatched_site_findings(
    sites: Collection[WatchedSite], own_node: str, busy: Collection[str]
) -> Iterator[AlertFinding]:
    """Yield a finding for each service with `sites` that have never responded."""
    for service, edge in {each.service: each.edge for each in sites}.items():
        urls = join_with_and([each.url for each in sites if each.service == service])
        yield AlertFinding(
            subject=sites_of(service),
            kind=UNWATCHED,
            text=f"{own_node} has never had a response from {urls}, so it cannot watch {service}",
            commands=(f"gitmesh logs {edge}",),
            patience=None if sites_of(service) in busy else _FIRST_RESPONSE_SECONDS,
        )


def deploying(status: MeshStatus) -> set[str]:
    """Return the nodes and services that are in an ordinary step of a deployment or start."""
    waits = [each for node in status.nodes for each in node.conditions if _is_deploying(each)]
    # A transfer stops every copy, although only the lead may report it.
    moving = (each.subject for each in waits if each.reason is Reason.TRANSFERRING)
    return {each.subject for each in waits}.union(*map(status.copies_of, moving))


def backing_up(status: MeshStatus) -> set[str]:
    """Return the services whose backup is due or running. No report shows the pause, which blocks pulls."""
    sets = backups_of(status).sets
    return {name for name, each in sets.items() if each.progress or 0 < each.due <= status.now}


def _is_deploying(condition: Condition) -> bool:
    return condition.reason.has(Trait.DEPLOYING) and condition.severity is Severity.WAITING


def reported_findings(overview: Overview, watched: Watchlist, own_node: str) -> Iterator[AlertFinding]:
    """Yield a finding for each cause. Only `status` shows the alerts job's own failure to deliver."""
    status = overview.status
    own_jobs = {(id_, Reason.JOB_FAILED) for id_ in status.alerters if node_of(id_) == own_node}
    for cause in overview.causes:
        condition = cause.condition
        is_own = (condition.subject, condition.reason) in own_jobs
        is_planned = _is_deploying(condition) or condition.severity is Severity.PAUSED
        if not (is_own or is_planned or is_expected(cause, status)):
            yield _reported_finding(cause, overview, watched)


def unassessed(earlier: Iterable[AlertFinding], status: MeshStatus | None) -> Iterator[AlertFinding]:
    """Yield the `earlier` findings that no current report confirms or refutes, so that they stay open.

    That includes a rejected release while its service starts, because the node may be trying it again.
    """
    nodes = status.nodes if status else ()
    silent = {id_ for node in nodes if node.silent or node.is_incomplete for id_ in node.assignments}
    starting = deploying(status) if status else set()
    for each in earlier:
        may_be_retried = each.kind.startswith(Reason.ROLLED_BACK) and each.subject in starting
        if each.is_reported and (status is None or each.subject in silent or may_be_retried):
            yield replace(each, patience=None)


def _reported_finding(cause: Cause, overview: Overview, watched: Watchlist) -> AlertFinding:
    condition, status = cause.condition, overview.status
    subject = condition.on if condition.reason is Reason.TUNNEL_SILENT else condition.subject
    kind = _kind_of(condition, status)
    observed = cause.concerns - {condition.subject}
    explains = {*observed, *map(sites_of, overview.outages_among(observed))}
    if kind == _SILENT:
        explains.add(subject)
    # The status has already grouped a subject's own conditions, so those that remain are separate causes.
    may_explain = watched.failing_with([subject]) - {subject}
    if condition.reason is Reason.AWAITS_CERTIFICATE:
        may_explain = frozenset(sites_of(e.service) for e in watched.sites if _names(condition, e))
    elif kind not in (_OUTAGE, _REFUSED, _SILENT) and condition.reason is not Reason.DISK_FULL:
        may_explain = frozenset()
    # A wait has no commands, but it may lead the alert about a site that fails because of it.
    hints = commands_without_history(replace(condition, severity=Severity.FAILED), status)
    return AlertFinding(
        subject=subject,
        kind=kind,
        text=_describe_with_output(without_commands(cause)),
        commands=tuple(map(str, commands_without_history(condition, status) or hints)) or ("gitmesh status",),
        patience=_patience(condition),
        explains=frozenset(explains),
        may_explain=may_explain,
        is_reported=True,
        needs_git=kind == _SILENT or condition.severity is Severity.OVERDUE,
    )


def _describe_with_output(cause: Cause) -> str:
    """Describe a cause, and quote the program's error. Its node has masked the secrets."""
    text, line = describe_cause(cause), error_line(cause.condition.lines)
    return text if line in text else f"{text}\noutput: {safe(line)}"


def _names(condition: Condition, site: WatchedSite) -> bool:
    """Return whether the edge's condition about a certificate names the site's host."""
    return site.url.split("/")[2] in condition.facts.hosts


def _kind_of(condition: Condition, status: MeshStatus) -> str:
    """Return a word that stays the same while one problem passes through several reasons."""
    if condition.reason.has(Trait.NODE_ABSENT | Trait.DISCONNECTED):
        return _SILENT
    if condition.reason is Reason.ROLLED_BACK:  # each rejected release is a problem of its own
        return f"{condition.reason} {_rejected_release(condition, status)}"
    if condition.reason.has(Trait.UPDATE_FAILED):
        return str(condition.reason)
    if condition.reason is Reason.PROVIDER_REFUSED:
        return _REFUSED
    if condition.reason.has(Trait.BACKUP):
        return "backup"
    is_service = "@" in condition.subject and condition.reason is not Reason.ROTATING
    return _OUTAGE if is_service and not condition.reason.has(Trait.SPARES_SITES) else str(condition.reason)


def _rejected_release(rollback: Condition, status: MeshStatus) -> str:
    """Identify a release across its attempts. Formats without outcomes only tell the attempts apart."""
    node = node_running(status, rollback.subject)
    outcomes = node.outcomes.get(rollback.subject, ()) if node else ()
    failed = [each.first for each in outcomes if each.result is ConfigResult.FAILED]
    return f"in approval {failed[-1]}" if failed else f"at {rollback.since}"


def _patience(condition: Condition) -> int | None:
    """Return how long a condition must last. A reboot can cause those that a service does not own."""
    if not condition.severity.needs_attention:
        return None
    if condition.reason is Reason.JOB_FAILED:
        return _JOB_PATIENCE_SECONDS
    is_of_node = subject_node(condition.subject) == condition.subject
    return THREE_RUNS_SECONDS if is_of_node or condition.reason.has(Trait.SEEN_FROM_OUTSIDE) else 0
