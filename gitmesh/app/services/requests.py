"""Find the edge that logs a service's requests, and select them on its node."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import closing
from itertools import islice, takewhile
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.names import select_id
from gitmesh.app.remote import access
from gitmesh.app.services.log_query import LogQuery
from gitmesh.core.model.declaration import Declaration, ProvisionSpec
from gitmesh.core.model.ids import assignment_of, module_of, node_of
from gitmesh.core.model.replicas import all_copies, copies
from gitmesh.core.model.request_log import REQUEST_LOG
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.edge.requests import VISITOR_LEFT, LoggedRequest, RequestLog
from gitmesh.text.safe import safe

_FROM_A_CLONE = "run this command in a clone of the mesh, or on Caddy's node"


class RequestFilter(Struct, frozen=True):
    """`statuses` are codes or classes such as `5xx`; none means all. `probes` includes answered probes."""

    statuses: Collection[str] = ()
    probes: bool = False

    def admits(self, request: LoggedRequest) -> bool:
        # A site that denies the probe, or has no page at its address, is still up.
        if request.is_probe and request.status < VISITOR_LEFT and not self.probes:
            return False
        code = str(request.status)
        return not self.statuses or code in self.statuses or f"{code[0]}xx" in self.statuses


class _LoggingEdge(Struct, frozen=True):
    """The `edge` that logs the requests of `service`, which may be the edge itself.

    `routes` maps the identities of the service's routes, or of all routes, to their requirement IDs.
    """

    edge: str
    service: str
    location: str
    routes: Mapping[str, str]


def locate_edges(
    name: str, on: str | None, root: Path, repo: Path | None, credentials: Path | None
) -> dict[str, access.Target]:
    """Return the service that `name` selects with the route to each copy of its edge, by node."""
    if on is not None or root != Path("/") or access.is_node_without_clone(root, repo):
        return {"": access.Target(name, access.Route(on or access.HERE))}
    from gitmesh.app.status.published import fetch_published

    published = fetch_published(repo, credentials)
    lead = all_copies(published.record).get(name, name)
    found = _find_edge(lead, published.declarations().values(), is_whole_mesh=True)
    edges, is_edge = copies(published.record, found.edge), found.service == found.edge
    return {
        node_of(id_): access.Target(id_ if is_edge else found.service, access.route_to(node_of(id_), repo))
        for id_ in ([name] if name in edges else edges)
    }


def select_requests(
    root: Path, name: str, query: LogQuery, wanted: RequestFilter
) -> Iterator[tuple[LoggedRequest, str | None]]:
    """Yield a service's requests, oldest first, each with its route's requirement ID if that still exists."""
    with access.node_errors("logs"):
        found = _find_edge(name, [access.local_declaration(root)], is_whole_mesh=False)
    start, end = query.unix_times()

    def is_selected(request: LoggedRequest) -> bool:
        return (
            (found.service == found.edge or request.identity in found.routes)
            and wanted.admits(request)
            and request.time <= end
            and query.matches(f"{request.status} {request.method} {request.host}{request.path}")
        )

    def has_started(request: LoggedRequest) -> bool:
        return request.time >= start

    try:
        with (
            access.node_errors("logs"),
            RootDir(root) as files,
            closing(RequestLog(files, found.location)) as log,
        ):
            recent = takewhile(has_started, log.newest_first())
            last = list(islice(filter(is_selected, recent), query.count))
            yield from ((each, found.routes.get(each.identity)) for each in reversed(last))
            for each in log.follow() if query.follow else ():
                if has_started(each) and is_selected(each):
                    yield each, found.routes.get(each.identity)
    except OSError as error:
        problem = safe(f"cannot read the request log: {error.filename}: {error.strerror}")
        raise CommandError(problem, f"gitmesh status {found.edge}") from None


def _find_edge(name: str, declarations: Collection[Declaration], *, is_whole_mesh: bool) -> _LoggingEdge:
    """Return the edge of the service `name`. Raises `CommandError` unless it logs requests."""
    specs = {id_: spec for each in declarations for id_, spec in each.assignments.items()}
    # Routes name a service's lead. On a node, a replica of the edge has its own log.
    leads = {id_: e.lead for id_, e in specs.items() if e.lead and (is_whole_mesh or not e.provides)}
    name, specs = leads.get(name, name), {id_: each for id_, each in specs.items() if id_ not in leads}
    edges = {
        id_: one for id_, spec in specs.items() for one in spec.provides.values() if one.adapter == "edge"
    }
    routed = {assignment_of(each.to) for edge in edges.values() for each in edge.consumers}
    fix = "gitmesh list" if is_whole_mesh else _FROM_A_CLONE
    service = select_id(name, {*specs, *routed}, "service", fix=fix)
    serving = [service] if service in edges else [id_ for id_ in edges if _routes(edges[id_], service)]
    if not serving and is_whole_mesh:
        raise UsageError(
            f"{service} has no route, so Caddy logs no requests for it", f"gitmesh logs {service}"
        )
    if not serving:
        raise UsageError(f"{service} has no route through a Caddy on this node", _FROM_A_CLONE)
    if len(serving) > 1:
        raise UsageError(
            f"{service} has routes through several edges: {', '.join(serving)}",
            f"gitmesh logs {serving[0]} --requests --grep HOST",
        )
    [edge] = serving
    provision = edges[edge]
    if provision.location is None:
        raise CommandError(
            f"{edge} cannot log requests, because its admin API is on a port",
            f"gitmesh catalogue update {module_of(edge)}",
        )
    if REQUEST_LOG not in provision.options:
        raise CommandError(
            f"the request log is off\nadd `{REQUEST_LOG}: true` to mesh.yaml, and deploy it",
            "gitmesh sync --commit",
        )
    routes = _routes(provision, None if service == edge else service)
    return _LoggingEdge(edge, service, provision.location, routes)


def _routes(edge: ProvisionSpec, service: str | None) -> dict[str, str]:
    return {each.as_: each.to for each in edge.consumers if service in (None, assignment_of(each.to))}
