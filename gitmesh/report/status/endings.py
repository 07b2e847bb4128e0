"""Describe what a deployed change leaves to the operator: an edge that is out, or a revoked node."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.assess.expectation import SiteAnswer
from gitmesh.assess.hint import drop_replica_command
from gitmesh.assess.serving import Serving, serving_version
from gitmesh.assess.status import REVOKED, STOPPED, MeshStatus, NodeStatus
from gitmesh.assess.verdict import ChangeVerdict
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import node_of
from gitmesh.text.wording import join_with_and


def edge_lines(verdict: ChangeVerdict) -> list[str]:
    """Return the cause and the fix for each edge of the expected sites that has no serving copy."""
    status, lines = verdict.status, []
    nodes = {id_: node for node in status.nodes for id_ in node.assignments}
    for edge, urls in sorted(_unverified_urls(verdict).items()):
        outages = [_edge_outage(nodes[id_], id_, edge) for id_ in status.copies_of(edge) if id_ in nodes]
        if outages and all(outages) and (first := outages[0]):
            state, command = first
            lines += [f"the edge {edge} {state}, and {join_with_and(urls, 3)} cannot be served without it"]
            lines += [f"  try: {command}"]
    return lines


def _unverified_urls(verdict: ChangeVerdict) -> dict[str, list[str]]:
    """Return the sites of the services that should run, by edge, unless that edge has answered."""
    states = {id_: state for node in verdict.status.nodes for id_, state in node.assignments.items()}
    sites, urls = verdict.expected.sites, dict[str, list[str]]()
    for id_, site in sorted(sites.items()):
        if states.get(id_) != STOPPED:
            urls.setdefault(site.edge, []).append(site.url)
    for id_, probe in verdict.evidence.probes.items():
        if probe.answer is SiteAnswer.VERIFIED:
            urls.pop(sites[id_].edge, None)
    return urls


def _edge_outage(node: NodeStatus, id_: str, lead: str) -> tuple[str, str] | None:
    """Return the state of an edge's copy that does not serve, and the command for it."""
    if any((each.subject, each.reason) == (id_, Reason.ASSIGNMENT_PAUSED) for each in node.conditions):
        return "is stopped or paused on its node", f"gitmesh resume {id_}"
    version = serving_version(node, id_)
    if version is Serving.STOPPED:
        return "is stopped", f"gitmesh resume {lead} --sync"
    if version is Serving.NONE:
        return "is down", f"gitmesh logs {id_}"
    return ("is on a node that does not report", f"gitmesh status {id_}") if node.silent else None


def revocation_lines(verdict: ChangeVerdict) -> Iterator[str]:
    """Yield what each revoked node that matters to the change no longer runs, and the next command."""
    names = {*verdict.expected.revoked, *(each.subject for each in verdict.selection.conditions)}
    for node in verdict.status.nodes:
        if node.node in names and node.note == REVOKED and node.assignments:
            ids = join_with_and(node.assignments, 3)
            yield f"{node.node} is revoked, so the mesh no longer runs {ids}"
            yield f"  next: {_command_after_revocation(node, verdict.status)}"
            yield f"  or: gitmesh node replace {node.node}"


def _command_after_revocation(node: NodeStatus, status: MeshStatus) -> str:
    if any(status.lead_of(id_) == id_ for id_ in node.assignments):
        return node.removal_command or f"gitmesh what-if {node.node}"
    leads = map(status.lead_of, node.assignments)
    replicas = {lead: [node_of(each) for each in status.copies_of(lead)[1:]] for lead in leads}
    return " && ".join(drop_replica_command(lead, nodes, node.node) for lead, nodes in replicas.items())
