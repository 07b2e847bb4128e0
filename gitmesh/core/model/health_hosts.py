"""Finds the public name under which visitors reach the port of an HTTP health check."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from gitmesh.core.model.declaration import ContainerSpec, Declaration
from gitmesh.core.model.health import HttpCheck, health_check_of
from gitmesh.core.model.hostname import canonical_hostname
from gitmesh.core.model.mesh import Json


def routed_host(container: ContainerSpec, routes: Iterable[Mapping[str, Json]]) -> str:
    """Return the name of the first route, given by its asks, that leads to the checked port; otherwise ""."""
    check = health_check_of(container)
    if not isinstance(check, HttpCheck):
        return ""
    ports = tuple(f":{each.port}" for each in container.publish if each.listens == check.port)
    for asks in routes:
        # A mesh's own `route` contract may define these asks differently.
        name, paths = asks.get("name"), asks.get("paths")
        upstreams = [asks.get("upstream"), *(paths.values() if isinstance(paths, Mapping) else ())]
        if isinstance(name, str) and any(str(each).endswith(ports) for each in upstreams):
            return canonical_hostname(name)
    return ""


def host_at_local_edge(declaration: Declaration, container: ContainerSpec) -> str:
    """Return `routed_host` among the routes that this node serves to itself.

    Stored declarations from before format 0.4.0 give a route's name only to the edge.
    """
    edges = [each.provides["route"] for each in declaration.assignments.values() if "route" in each.provides]
    routes = (each.asks for edge in edges for each in edge.consumers if each.node == declaration.node)
    return routed_host(container, routes)
