"""Declare the front pages of a service, and the calls after whose changes they are requested again."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from gitmesh.core.declare.route_spec import declared_asks
from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, SiteSpec
from gitmesh.core.model.format_versions import awaits_upgrade
from gitmesh.core.model.hostname import canonical_hostname
from gitmesh.core.model.http_service import http_port, is_service_contract
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.replicas import copy_ids
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.checks.routes import route_options
from gitmesh.core.resolve.fields import FieldReader


def with_pages(
    spec: AssignmentSpec,
    reader: FieldReader,
    assignment: Assignment,
    bindings: Iterable[Binding],
    callers: Iterable[Binding],
) -> AssignmentSpec:
    """Add the pages and calls of an assignment with these own `bindings`."""
    mesh, own = reader.mesh, list(bindings)
    routes = [each for each in own if each.contract.name == "route"]
    routes.sort(key=lambda each: each.requirement.name != "web")
    if awaits_upgrade(mesh.gitmesh):
        page = next(_route_pages(reader, routes[0], spec.containers), None) if routes else None
        return replace(spec, site=None if page is None or page.https else page)

    routed = (page for each in routes for page in _route_pages(reader, each, spec.containers))
    by_port: dict[tuple[str, int], SiteSpec] = {}
    for page in filter(None, (*routed, _private_page(reader, assignment, spec.containers))):
        by_port.setdefault((page.container, page.port), page)
    pages = list(by_port.values())
    calls = [each for each in own if pages and is_service_contract(mesh, each.contract.name)]
    called = {id_ for each in calls if _is_judged(each) for id_ in copy_ids(mesh.assignments[each.by])}
    caller_ids = (id_ for each in callers if _is_judged(each) for id_ in copy_ids(each.consumer))
    return replace(
        spec,
        site=pages[0] if pages else None,
        more_sites=tuple(pages[1:]),
        front_page=mesh.modules[assignment.module].front_page,
        called=tuple(sorted(called)),
        caller_nodes=tuple(sorted(set(map(node_of, caller_ids)))),
    )


def _is_judged(call: Binding) -> bool:
    """A preview runs unfinished code, so its page proves nothing about the services that it calls."""
    return call.consumer.disposable is None and call.consumer.id != call.by


def _route_pages(
    reader: FieldReader, route: Binding, containers: Mapping[str, ContainerSpec]
) -> Iterator[SiteSpec | None]:
    """Yield the page of the route's upstream, and then those of its `paths`. None is not a container's."""
    asks, options = declared_asks(reader, route), route_options(reader, route)
    scheme, name = asks.get("scheme", "http"), asks.get("name")
    # A mesh's own `route` contract may define these asks differently.
    if scheme not in ("http", "https") or not isinstance(name, str):
        return
    prefix = "" if options.get("strip-path") else options.get("path", "")
    for path, upstream in {"": asks.get("upstream"), **options.get("paths", {})}.items():
        page = _page_at(str(upstream).rpartition(":")[2], containers)
        yield page and replace(
            page, name=canonical_hostname(name), path=f"{prefix}{path}/", https=scheme == "https"
        )


def _private_page(
    reader: FieldReader, assignment: Assignment, containers: Mapping[str, ContainerSpec]
) -> SiteSpec | None:
    """Return the page that other services call without a route. An edge has no page of its own."""
    module = reader.mesh.modules[assignment.module]
    port, route = http_port(module)
    if (
        port is None
        or "route" in module.provides
        or (route and (assignment.id, route.name) in reader.bindings)
    ):
        return None
    return _page_at(str(reader.bindings[assignment.id, port.name].fields["port"]), containers)


def _page_at(node_port: str, containers: Mapping[str, ContainerSpec]) -> SiteSpec | None:
    for name, container in containers.items():
        for each in container.publish:
            if each.protocol == "tcp" and str(each.port) == node_port:
                return SiteSpec(name, each.listens, "")
    return None
