"""The edge's ports when another reverse proxy terminates TLS in front of it."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_network

from msgspec.structs import replace

from gitmesh.core.model.address_range import address_range_problem
from gitmesh.core.model.mesh import Assignment, Mesh, Module

BEHIND_PROXY = "behind-proxy"
"""The key in mesh.yaml, and the adapter option that the controller derives from it."""
EDGE_SEAT = "mesh-edge"
HTTP, HTTPS = "http", "https"
"""The names of the edge's port requirements."""
DEFAULT_PORT = 8080
CONTAINER_PORT = 2080
"""Caddy restarts with its saved configuration, so the listener that trusts headers must never be on a port
that is public once the proxy is removed."""
PROBE_HEADER, PROBE_OK = "Gitmesh-Probe", "ok"
"""Caddy echoes this request header, or sets it to the reason why it did not route the request. A response
without it may come from any other server, such as the proxy itself."""


def range_problem(text: str) -> str | None:
    """Return why `text` cannot be the address range of a proxy, or None."""
    if problem := address_range_problem(text):
        return problem
    if not ip_network(text).prefixlen:
        return "this range would let every client forge its address"
    return None


def proxy_ranges(mesh: Mesh, assignment: Assignment) -> tuple[str, ...]:
    """Return the addresses of the proxy in front of the assignment. Only the mesh's edge can have one."""
    return mesh.behind_proxy if EDGE_SEAT in assignment.holds else ()


def is_on_loopback(ranges: Iterable[str]) -> bool:
    return all(ip_network(each).is_loopback for each in ranges)


def proxy_port(mesh: Mesh) -> int | None:
    """Return the port to which the proxy connects, or None if the mesh has no edge behind a proxy."""
    for assignment in mesh.assignments.values():
        if proxy_ranges(mesh, assignment):
            return int(assignment.place.get(HTTP, DEFAULT_PORT))
    return None


def supports_proxy(module: Module) -> bool:
    """Return whether the module is a Caddy whose `http` port podman forwards."""
    route = module.provides.get("route")
    if route is None or route.provisioner is None or route.provisioner.adapter != "edge":
        return False
    containers = module.containers.values()
    return any(HTTP in each.publish and each.plain.get("network") != "host" for each in containers)


def with_proxy_port(module: Module, ranges: Iterable[str]) -> Module:
    """Return the edge's module, publishing one HTTP port for the proxy instead of ports 80 and 443."""
    reach = "local" if is_on_loopback(ranges) else "public"
    asks = {"number": DEFAULT_PORT, "listens": CONTAINER_PORT, "reach": reach}
    containers = {
        name: replace(container, publish=tuple(port for port in container.publish if port != HTTPS))
        for name, container in module.containers.items()
    }
    requires = {**module.requires, HTTP: replace(module.requires[HTTP], asks=asks)}
    return replace(module, requires=requires, containers=containers)
