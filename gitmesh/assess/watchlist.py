"""What the alerts job probes, and what depends on what. The job keeps it for times without git. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from gitmesh.assess.hint import git_node, recover_commands
from gitmesh.assess.status import STOPPED, MeshStatus
from gitmesh.core.model.behind_proxy import proxy_ranges
from gitmesh.core.model.condition import MAIN
from gitmesh.core.model.front_page import DEFAULT_FRONT_PAGE, FrontPage
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.request_log import can_log_requests
from gitmesh.core.model.schedule import seconds

GIT = "git:"
"""The subject of a finding about the git host."""


class WatchedSite(Struct, frozen=True):
    """A URL of `service`. `address` is where its `edge` serves HTTPS, or empty if that is behind a proxy."""

    url: str
    service: str
    edge: str
    address: str
    has_request_log: bool = False
    replica_addresses: tuple[str, ...] = ()
    """Where the edge's replicas serve HTTPS."""
    page: FrontPage = DEFAULT_FRONT_PAGE


class Watchlist(Struct, frozen=True):
    """The addresses of the other `nodes`, the `sites`, and each subject's direct `dependents`.

    `max_pause` is the number of seconds for which a backup may pause a service. `copies` is as in the status.
    """

    nodes: Mapping[str, str] = field(default_factory=dict)
    sites: tuple[WatchedSite, ...] = ()
    dependents: Mapping[str, list[str]] = field(default_factory=dict)
    max_pause: int = 0
    copies: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    git_node: str | None = None
    recover_commands: Mapping[str, str] = field(default_factory=dict)
    """By node, the command that repairs its loss."""
    seq: int = 0
    issued: int = 0
    """The Unix time of the deployment `seq`, which this list describes."""

    def failing_with(self, subjects: Iterable[str]) -> frozenset[str]:
        """Return the subjects and everything that cannot work without them."""
        found, pending = set[str](), list(subjects)
        while pending:
            if (subject := pending.pop()) not in found:
                found.add(subject)
                pending += self.dependents.get(subject, ())
            if not pending:
                whole = (_all_of(lead) for lead, ids in self.copies.items() if found.issuperset(ids))
                pending += (each for each in whole if each not in found)
        return frozenset(found)


def sites_of(service: str) -> str:
    """Return the subject for a service's sites, which can fail while the service runs."""
    return f"sites:{service}"


def _all_of(lead: str) -> str:
    """Return the subject for a replicated service, which fails only with its last copy."""
    return f"copies:{lead}"


def build_watchlist(status: MeshStatus, mesh: Mesh, own_node: str) -> Watchlist:
    """Return what should respond. That excludes previews, stopped services and paused nodes."""
    graph = Watchlist(dependents=_dependents(status, mesh), copies=status.copies)
    active = [each for each in status.nodes if each.approved and not (each.paused or each.has_left)]
    running = {id_ for node in active for id_, state in node.assignments.items() if state != STOPPED}
    idle = graph.failing_with({*(status.services.keys() - running), *status.previews})
    edges = {use.consumer: use.provider for use in status.uses if use.route}
    sites = [
        _watched_site(url, service, edge, mesh)
        for service, edge in edges.items()
        if sites_of(service) not in idle
        for url in status.services[service].urls
    ]
    others = [each.node for each in active if each.node != own_node and each.node in mesh.nodes]
    addresses = {name: mesh.nodes[name].address for name in others}
    max_pause = seconds(mesh.backup.max_pause) if mesh.backup else 0
    serving = status.copies.keys() - {*status.alerters}  # a watcher is no spare copy
    copies = {
        lead: ids for lead, ids in status.copies.items() if lead in serving and _all_of(lead) not in idle
    }
    return Watchlist(
        addresses,
        tuple(sites),
        graph.dependents,
        max_pause,
        copies,
        git_node=git_node(mesh),
        recover_commands={**recover_commands(mesh), **status.repairs},
        seq=status.seq,
        issued=status.issued,
    )


def _dependents(status: MeshStatus, mesh: Mesh) -> dict[str, list[str]]:
    def whole(id_: str) -> str:
        return _all_of(id_) if id_ in status.copies else id_

    pairs = [(node.node, id_) for node in status.nodes for id_ in node.assignments]
    pairs += [(whole(id_), sites_of(id_)) for id_, facts in status.services.items() if facts.urls]
    pairs += [(whole(use.provider), use.consumer) for use in status.uses if use.needed and not use.hosted]
    pairs += [(whole(e.provider), sites_of(e.consumer)) for e in status.uses if e.route or e.sign_in]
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


def _watched_site(url: str, service: str, edge: str, mesh: Mesh) -> WatchedSite:
    assignment, addresses = mesh.assignments.get(edge), [""]
    if assignment is not None and not proxy_ranges(mesh, assignment):
        replicas = (each for each in assignment.replicas if each in mesh.nodes)
        addresses = [mesh.nodes[each].address for each in (node_of(edge), *replicas)]
    lead, *others = addresses
    module = mesh.modules.get(module_of(service))
    page = module.front_page if module else DEFAULT_FRONT_PAGE
    return WatchedSite(
        url, service, edge, lead, _logs_requests(mesh, edge), replica_addresses=tuple(others), page=page
    )
