"""State what the nodes have confirmed about the services of a merged change, in Markdown."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.assess.confirmations import confirmed_copy, has_routes, lacks_certificate
from gitmesh.assess.merge_result import MergeScope
from gitmesh.assess.outcomes import node_running, version_state
from gitmesh.assess.serving import Serving, serving_version
from gitmesh.assess.status import MeshStatus, NodeStatus
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.confirmation import CopyState
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.report.refusals.markdown import code
from gitmesh.text.wording import join_with_and

LIVE, REMOVED, STOPPED = "live", "removed", "stopped"
_MAX_HEADLINES = 3


def label_service(status: MeshStatus, id_: str) -> str:
    """Return the state of a service whose change is done. It is live only if every party confirms that."""
    copies = [confirmed_copy(status, node, copy) for node, copy in _copies(status, id_)]
    if not copies:
        return REMOVED
    states = {each and each.state for each in copies}
    if CopyState.STOPPED in states:
        return STOPPED
    if error := next((each.site_status for each in copies if each and each.site_status), None):
        return f"running, but its front page answers HTTP {error}"
    if not status.services[id_].urls:
        return "running"
    providers = {use.provider for use in status.uses if use.route and use.consumer == id_}
    edges = [each for provider in providers for each in _copies(status, provider)]
    if any(lacks_certificate(node, id_) for node, _ in edges):
        return "running, but it lacks a certificate"
    is_routed = any(has_routes(status, node, edge, id_) for node, edge in edges)
    return LIVE if is_routed and states == {CopyState.ANSWERED} else "running, site unverified"


def describe_impact(status: MeshStatus, scope: MergeScope) -> str:
    """Return what visitors get after a failure: which services are down, and which still serve."""
    down, intact = [], []
    callers = _broken_callers(status, scope)
    for id_ in dict.fromkeys((*scope.services, *map(status.lead_of, callers))):
        name, versions = (
            code(module_of(id_)),
            {copy: _serving(status, node, copy) for node, copy in _copies(status, id_)},
        )
        broken = [
            code(node_of(copy)) for copy in versions if versions[copy] is Serving.NONE or copy in callers
        ]
        if broken:
            down.append(f"{name} is down" + f" on {join_with_and(broken)}" * (len(broken) < len(versions)))
        elif _lacks_main_certificate(status, id_):
            down.append(f"{name} is down without a certificate")
        elif Serving.PREVIOUS in versions.values():
            intact.append(f"the previous version of {name} still serves")
        elif Serving.CURRENT in versions.values():
            intact.append(f"{name} still runs")
    return "; ".join([*down, *intact][:_MAX_HEADLINES])


def serving_rows(status: MeshStatus, scope: MergeScope) -> Iterator[str]:
    """Yield which version each copy of the services serves."""
    for node, id_ in (each for lead in scope.services for each in _copies(status, lead)):
        serving, tags = _serving(status, node, id_), version_state(status, node, id_).serving
        version = f"version {code(', '.join(tags))}" if tags else "the previous version"
        if serving is Serving.NONE:
            yield f"{code(id_)} is **down**."
        elif _has_condition(node, id_, Reason.SECRET_REJECTED):
            yield f"{code(id_)} does not have the supplied secret."
        elif serving is Serving.PREVIOUS:
            yield f"{code(id_)} still serves {version}."
        elif serving is Serving.CURRENT:
            lack = ", but it lacks a certificate" * _lacks_main_certificate(status, status.lead_of(id_))
            yield f"{code(id_)} runs this change{lack}."
        elif serving is Serving.UNCHANGED:
            yield f"{code(id_)} has not started this change."
        elif serving is Serving.UNKNOWN:
            yield f"{code(id_)} has not confirmed which version it serves."


def updated_copies(status: MeshStatus, scope: MergeScope) -> list[str]:
    """Return the copies that are confirmed to serve the change."""
    copies = (each for lead in scope.services for each in _copies(status, lead))
    return [id_ for node, id_ in copies if not node.silent and _serving(status, node, id_) is Serving.CURRENT]


def _broken_callers(status: MeshStatus, scope: MergeScope) -> list[str]:
    """Return the copies whose front pages fail since a service of the change broke them."""
    copies = (each for lead in scope.services for each in _copies(status, lead))
    called = {id_ for node, id_ in copies if _has_condition(node, id_, Reason.BREAKS_CALLER)}
    return [
        caller
        for node in status.nodes
        for caller, calls in node.calls.items()
        if _has_condition(node, caller, Reason.SITE_FAILING)
        and any(calls[each].broken for each in called & calls.keys())
    ]


def _copies(status: MeshStatus, lead: str) -> list[tuple[NodeStatus, str]]:
    nodes = ((node_running(status, id_), id_) for id_ in status.copies_of(lead))
    return [(node, id_) for node, id_ in nodes if node and id_ in node.assignments]


def _serving(status: MeshStatus, node: NodeStatus, id_: str) -> Serving:
    """Return what the copy serves to visitors, for whom a failing front page is no version at all."""
    if not node.has_accepted(status.seq) or id_ in node.outdated:
        return Serving.UNKNOWN
    if _has_condition(node, id_, Reason.SITE_FAILING):
        return Serving.NONE
    serving = serving_version(node, id_)
    if serving is Serving.UNCHANGED and version_state(status, node, id_).serving:
        return Serving.PREVIOUS
    return serving


def _has_condition(node: NodeStatus, id_: str, reason: Reason) -> bool:
    return any((each.subject, each.reason) == (id_, reason) for each in node.conditions)


def _lacks_main_certificate(status: MeshStatus, id_: str) -> bool:
    """An alias without a certificate leaves the site working."""
    hosts = {url.split("/")[2] for url in status.services[id_].urls} if id_ in status.services else set()
    waits = (each for node in status.nodes for each in node.conditions if each.on == id_)
    return any(hosts & each.facts.hosts for each in waits)
