"""What the alerts job probes, and what depends on what. The job keeps it for times without git. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from gitmesh.core.model.behind_proxy import proxy_ranges
from gitmesh.core.model.condition import MAIN, Severity
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.request_log import can_log_requests
from gitmesh.core.model.schedule import seconds
from gitmesh.report.status import STOPPED, MeshStatus

GIT = "git:"
"""The subject of a finding about the git host."""


class WatchedSite(Struct, frozen=True):
    """A URL of `service`. `address` is where its `edge` serves HTTPS, or empty if that is behind a proxy."""

    url: str
    service: str
    edge: str
    address: str
    has_request_log: bool = False


class Watchlist(Struct, frozen=True):
    """The addresses of the other `nodes`, the `sites`, and each subject's direct `dependents`.

    `max_pause` is the number of seconds for which a backup may pause a service.
    """

    nodes: Mapping[str, str] = field(default_factory=dict)
    sites: tuple[WatchedSite, ...] = ()
    dependents: Mapping[str, list[str]] = field(default_factory=dict)
    max_pause: int = 0

    def failing_with(self, subjects: Iterable[str]) -> frozenset[str]:
        """Return the subjects and everything that cannot work without them."""
        found, pending = set[str](), list(subjects)
        while pending:
            if (subject := pending.pop()) not in found:
                found.add(subject)
                pending += self.dependents.get(subject, ())
        return frozenset(found)


def sites_of(service: str) -> str:
    """Return the subject for a service's sites, which can fail while the service runs."""
    return f"sites:{service}"


def build_watchlist(status: MeshStatus, mesh: Mesh, own_node: str) -> Watchlist:
    """Return what should respond. That excludes previews, and what an operator has stopped or paused."""
    graph = Watchlist(dependents=_dependents(status, mesh))
    active = [each for each in status.nodes if each.approved and not (each.paused or each.has_left)]
    running = {id_ for node in active for id_, state in node.assignments.items() if state != STOPPED}
    paused = {e.subject for node in status.nodes for e in node.conditions if e.severity is Severity.PAUSED}
    idle = graph.failing_with({*(status.services.keys() - running), *paused, *status.previews})
    edges = {use.consumer: use.provider for use in status.uses if use.route}
    sites = [
        WatchedSite(url, service, edge, _https_address(mesh, edge), _logs_requests(mesh, edge))
        for service, edge in edges.items()
        if sites_of(service) not in idle
        for url in status.services[service].urls
    ]
    others = [each.node for each in active if each.node != own_node and each.node in mesh.nodes]
    addresses = {name: mesh.nodes[name].address for name in others}
    max_pause = seconds(mesh.backup.max_pause) if mesh.backup else 0
    return Watchlist(addresses, tuple(sites), graph.dependents, max_pause)


def _dependents(status: MeshStatus, mesh: Mesh) -> dict[str, list[str]]:
    pairs = [(node.node, id_) for node in status.nodes for id_ in node.assignments]
    pairs += [(id_, sites_of(id_)) for id_, facts in status.services.items() if facts.urls]
    pairs += [(use.provider, use.consumer) for use in status.uses if use.needed]
    pairs += [(use.provider, sites_of(use.consumer)) for use in status.uses if use.route or use.sign_in]
    pairs += [
        (each.id, GIT) for each in mesh.assignments.values() if "mesh-git" in each.holds and not mesh.forge
    ]
    pairs += [(GIT, each) for each in (MAIN, status.controller) if each]
    dependents: dict[str, list[str]] = {}
    for subject, dependent in pairs:
        dependents.setdefault(subject, []).append(dependent)
    return dependents


def _logs_requests(mesh: Mesh, edge: str) -> bool:
    module = mesh.modules.get(mesh.assignments[edge].module) if edge in mesh.assignments else None
    route = module.provides.get("route") if module else None
    return bool(mesh.request_log and module and route and can_log_requests(module, route.provisioner))


def _https_address(mesh: Mesh, edge: str) -> str:
    assignment = mesh.assignments.get(edge)
    return "" if assignment is None or proxy_ranges(mesh, assignment) else mesh.nodes[node_of(edge)].address
