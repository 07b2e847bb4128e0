"""Derive each node's status from its approved slice and its verified report."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec.structs import replace

from gitmesh.app.status.missed_deploys import unanswered_since
from gitmesh.app.status.missing_inputs import find_missing_inputs
from gitmesh.app.status.postdated_reports import was_postdated
from gitmesh.app.status.published import PublishedMesh
from gitmesh.assess.callers import with_caller_results
from gitmesh.assess.confirmations import only_declared_revisions, with_secret_conditions
from gitmesh.assess.from_format1 import describe_wait
from gitmesh.assess.hint import drop_replica_command, lost_node_command
from gitmesh.assess.report_summary import (
    active_pause,
    pause_condition,
    read_report,
    with_neighbour_reports,
    with_provider_reports,
)
from gitmesh.assess.status import FAILED, RETIRED, REVOKED, UNKNOWN, NodeStatus, format_age
from gitmesh.core.model.condition import Condition, Reason, Severity, escalate_overdue
from gitmesh.core.model.confirmation import Confirmations
from gitmesh.core.model.declaration_outline import DeclarationOutline
from gitmesh.core.model.heartbeat import CLOCK_SKEW_SECONDS, is_staggered
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Node
from gitmesh.core.model.replicas import all_copies
from gitmesh.repo.conversions.releases import is_old_format
from gitmesh.text.wording import join_with_and, short_time
from gitmesh.trust.applied import is_applied
from gitmesh.trust.documents import NodeState, Report, Slice
from gitmesh.trust.errors import RESTORE_GUIDE, VerificationError, VerificationReason
from gitmesh.trust.verify import Head, verify_report

if TYPE_CHECKING:
    pass


def node_statuses(
    published: PublishedMesh, declared: Mapping[str, DeclarationOutline]
) -> Sequence[NodeStatus]:
    names = sorted({*published.checkout.mesh.nodes, *published.nodes()})
    staggered = _reports_are_staggered(published, declared)
    nodes = [_node_status(name, declared.get(name), published, staggered) for name in names]
    specs = {id_: spec for each in declared.values() for id_, spec in each.assignments.items()}
    edges = {node_of(id_) for id_, spec in specs.items() if "route" in spec.provides}
    nodes = [each if each.node in edges else replace(each, uncertified={}) for each in nodes]
    approved = published.head.approval.issued
    judged = with_caller_results(with_provider_reports(nodes), specs, approved, published.now)
    return with_neighbour_reports(judged, published.now)


def _reports_are_staggered(published: PublishedMesh, nodes: Collection[str]) -> bool:
    """Return whether nodes stagger their reports. Any declaration has all hosts, so read a small one."""
    by_size = sorted(nodes, key=lambda node: len(published.branch[f"nodes/{node}/declaration.json"]))
    for slice_ in filter(None, map(published.slice, by_size)):
        with suppress(VerificationError):
            return is_staggered(published.declaration(slice_).hosts)
    return False


def _node_status(
    name: str, declaration: DeclarationOutline | None, published: PublishedMesh, staggered: bool
) -> NodeStatus:
    """Return a node's status from its slice and report."""
    slice_, known = published.slice(name), published.checkout.mesh.nodes.get(name)
    if slice_ is None:
        published.check_slice(name)  # otherwise, a failing node would pass as one that runs nothing
        enrolled = known is not None and known.keys is not None
        note = "not deployed yet" if enrolled else "has not enrolled"
        # The node may exist only in this clone, and it runs nothing that could fail.
        return NodeStatus(name, note=note, notes=[note], approved=False)
    assignments = sorted(declaration.assignments) if declaration else []
    if slice_.state is NodeState.REVOKED:
        if known is not None and known.retired and not assignments:
            return NodeStatus(name, note=RETIRED, notes=[RETIRED], approved=False)
        return _revoked_status(name, assignments, known, published)
    baseline = NodeStatus(name, assignments=dict.fromkeys(assignments, UNKNOWN))
    blob = published.mail.get(f"report/{name}", {}).get("report.json")
    silent, is_renamed = "has not reported yet", known is not None and known.was is not None
    if is_renamed:
        silent += f" under its new name; run on the node: sudo gitmesh enrol {name} --renamed"
    if not blob:
        return _unreported_status(baseline, silent, silent, slice_, published)
    try:
        report, _ = verify_report(blob, slice_, published.head.trusted.root.mesh)
    except VerificationError as refused:
        why = f"failed verification: {refused.message}"
        return _unreported_status(
            baseline, f"its report {why}", f"has sent a report that {why}", slice_, published
        )
    if is_renamed and report.is_stale_for(VerificationReason.NOT_IN_MESH):
        # This report dates from when the name was removed. The node has since been given that name again.
        return _unreported_status(baseline, silent, silent, slice_, published)
    # The report lists the node's waits, so its full declaration is needed only to describe invalid inputs.
    if declaration is None or name not in published.indexes or published.answers(slice_):
        baseline = _with_missing_inputs(baseline, slice_, published)
    return _reported_status(report, slice_, baseline, published, staggered)


def _unreported_status(
    node: NodeStatus, note: str, message: str, slice_: Slice, published: PublishedMesh
) -> NodeStatus:
    """Return the status of a node without a valid report: paused, or waiting with `message`."""
    pause = active_pause(None, slice_, published.now)
    waits = Condition(node.node, Reason.NODE_UNREPORTED, message, since=published.head.approval.issued)
    return replace(
        _with_missing_inputs(node, slice_, published),
        note=note,
        conditions=[pause_condition(node.node, pause) if pause else escalate_overdue(waits, published.now)],
    )


def _revoked_status(
    name: str, assignments: Sequence[str], known: Node | None, published: PublishedMesh
) -> NodeStatus:
    """Return a revoked node's status, ignoring its reports."""
    from gitmesh.assess.what_if import is_restorable  # most meshes have no revoked node

    record = published.record
    repair = published.repairs([name] if assignments else []).get(name, lost_node_command(name))
    removal = repair if known and known.successor and not known.enrol and is_restorable(name, record) else ""

    def describe_fix(id_: str) -> str:
        if known and known.enrol:
            return f"has no node until another machine enrols as {name}"
        if removal:
            return f"is down because the removal of {name} is not finished: {removal}"
        if is_restorable(name, record):
            return f"has no node: {repair}, or gitmesh node replace {name}"
        if (lead := all_copies(record).get(id_, id_)) != id_:
            drop = drop_replica_command(lead, record.of(lead).replicas, name)
            return f"has no node: {drop}, or gitmesh node replace {name}"
        return f"has no node: gitmesh move {id_} NODE, or gitmesh node replace {name}"

    conditions = []
    if assignments:
        first, *others = assignments
        more = f"; the same applies to {join_with_and(others)}" if others else ""
        runs_on = "the revoked machine may still be running its services outside the mesh"
        message = f"is revoked, and {first} {describe_fix(first)}{more}; {runs_on}"
        conditions.append(Condition(name, Reason.NODE_REVOKED, message, Severity.FAILED))
    return NodeStatus(
        name,
        note=REVOKED,
        assignments=dict.fromkeys(assignments, FAILED),
        why={id_: [describe_fix(id_)] for id_ in assignments},
        notes=[] if assignments else [REVOKED],
        conditions=conditions,
        approved=False,
        removal_command=removal,
    )


def _with_missing_inputs(node: NodeStatus, slice_: Slice, published: PublishedMesh) -> NodeStatus:
    """Add the secrets and answers that the node still needs, and notes on those that fail verification."""
    try:
        declaration = published.declaration(slice_)
    except VerificationError as refused:
        return replace(node, notes=(refused.message,))
    sealed = published.mail.get(f"sealed/{slice_.node}", {})
    waits, errors = find_missing_inputs(
        declaration, slice_, published.head, sealed, published.answers(slice_)
    )
    why: dict[str, list[str]] = {}
    waits_on = {}
    for wait in waits:
        text = f"would wait {describe_wait(wait.assignment, wait.on, wait.requirement)}"
        why.setdefault(wait.assignment, []).append(text)
        waits_on[text] = wait.on
    return replace(node, why=why, waits_on=waits_on, notes=errors)


def _reported_status(
    report: Report, slice_: Slice, baseline: NodeStatus, published: PublishedMesh, staggered: bool
) -> NodeStatus:
    """Return a node's status from its verified report, adding a condition if the node is behind.

    `baseline` is the status without a report. `staggered` is set for meshes large enough to stagger reports.
    """
    head, now = published.head, published.now
    same = report.applied is not None and is_applied(
        report.applied, slice_.declaration_sha256, published.branch
    )
    runs_another = not same
    is_recent_enough = report.node in published.recent_enough
    if is_recent_enough and report.applied:
        slice_, same = replace(slice_, declaration_sha256=report.applied.sha256), True
    alarm = _describe_deploy_conflict(report, head)
    node = replace(
        read_report(
            report,
            slice_,
            baseline.assignments,
            record=published.record,
            now=now,
            notes=baseline.notes,
            is_excused=is_recent_enough and runs_another,
            was_postdated=was_postdated(report, published),
        ),
        alarm=alarm and f"the node {alarm}",
        unchanged=(staggered or is_recent_enough) and same and report.deploy_seq < head.deploy.seq,
    )
    node = _with_clock_lag(node, report, head)
    if is_old_format(head.deploy.formats):  # the vault confirms no secrets, so no revision is confirmed
        node = replace(node, confirmed=None)
    if runs_another and node.confirmed:
        node = _with_current_revisions(node, published, may_count=is_recent_enough or bool(node.paused))
    if not (node.paused or node.silent):
        index = published.indexes.get(node.node)
        node = with_secret_conditions(node, slice_, index, since=head.approval.issued, now=now)
    if node.alarm:
        behind = Condition(node.node, Reason.DEPLOY_REFUSED, alarm, Severity.FAILED)
    elif node.paused or node.silent or (same and node.has_accepted(head.deploy.seq)):
        return node
    else:
        message = (
            f"has not accepted deploy {head.deploy.seq} (last report at {short_time(report.issued, now)})"
        )
        since = unanswered_since(head.deploy, report, published.history, staggered=staggered)
        behind = escalate_overdue(Condition(node.node, Reason.AWAITS_PULL, message, since=since), now)
    return replace(node, conditions=[*node.conditions, behind])


def _with_clock_lag(node: NodeStatus, report: Report, head: Head) -> NodeStatus:
    """Say so if the report is older than the deployment that it confirms, which can make it seem overdue."""
    lag = head.deploy.issued - report.issued
    if report.deploy_sha256 != head.deploy_sha256 or lag <= CLOCK_SKEW_SECONDS:
        return node
    why = f"its clock is at least {format_age(lag)} behind the controller's"
    conditions = [
        replace(each, message=f"{each.message}, but {why}") if each.reason is Reason.NODE_SILENT else each
        for each in node.conditions
    ]
    return replace(node, conditions=conditions, notes=[*node.notes, f"{why}; correct the one that is wrong"])


def _with_current_revisions(node: NodeStatus, published: PublishedMesh, *, may_count: bool) -> NodeStatus:
    """Drop the confirmations of replaced revisions. Comparing them is slow, and a wait may follow anyway."""
    if may_count and (approved := published.slice(node.node)):
        with suppress(VerificationError):
            return only_declared_revisions(node, published.declaration(approved))
    return replace(node, confirmed=Confirmations(routes={}))


def _describe_deploy_conflict(report: Report, head: Head) -> str:
    """Describe a deployment that the node refused, or accepted but origin lacks (S10). Empty if none."""
    seen, shown = report.deploy_seq, head.deploy.seq
    if seen == shown and report.deploy_sha256 != head.deploy_sha256:
        cause = "the git host is serving conflicting histories or was restored from a backup"
        return f"accepted a deploy {seen} that differs from the one on origin: {cause}; see {RESTORE_GUIDE}"
    if seen > shown:
        return f"accepted deploy {seen}, but origin only has deploy {shown}; see {RESTORE_GUIDE}"
    if not report.stale or report.has_left:
        return ""
    codes = (VerificationReason.ROLLBACK, VerificationReason.EQUIVOCATION)
    page = f"; see {RESTORE_GUIDE}" if report.is_stale_for(*codes) else ""
    return f"keeps running deploy {seen} and cannot accept new deploys: {report.stale}{page}"
