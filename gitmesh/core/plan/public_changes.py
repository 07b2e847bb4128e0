"""Find the effects of a commit that need action outside the mesh: in DNS, at a proxy or by clients."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from itertools import zip_longest

from msgspec import Struct

from gitmesh.core.model.behind_proxy import EDGE_SEAT, is_on_loopback, proxy_ranges
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Node
from gitmesh.core.model.replicas import assignment_nodes
from gitmesh.core.resolve.bindings import Binding, format_bound_ports
from gitmesh.core.resolve.checks.replica_routes import edges_without_public
from gitmesh.core.resolve.checks.routes import route_options
from gitmesh.core.resolve.resolver import Resolution


class PublicKind(StrEnum):
    DNS = "dns"
    PORT = "port"
    PROXY = "proxy"
    LOCAL_PROXY = "local-proxy"


class PublicChange(Struct, frozen=True, order=True):
    """The `old` and `new` address of a host name, of a port requirement, or of an edge behind a proxy.

    One of them is empty if an edge gains or loses a copy.
    """

    kind: PublicKind
    subject: str
    old: str
    new: str
    needs_public: tuple[tuple[str, str], ...] = ()
    """Those of `old` and `new` that are private addresses and do not belong in DNS, each with its node."""


def public_changes(old: Resolution, new: Resolution) -> tuple[PublicChange, ...]:
    """Return the existing sites and public ports whose address changes."""
    current_ids = {entry.as_: id_ for id_, entry in new.record.assignments.items()}
    found: set[PublicChange] = set()
    for (id_, name), before in old.bindings.items():
        after = new.bindings.get((current_ids.get(old.record.of(id_).as_, id_), name))
        if after is None:
            continue
        if before.contract.name == after.contract.name == "route":
            edges = [*_edge_nodes(old, before.by), *_edge_nodes(new, after.by)]
            private = {each.address: each.name for each in edges_without_public(edges)}
            for addresses in _edge_moves(_hosts(old, before.by), _hosts(new, after.by)):
                found.update(_route_changes(new, after, *addresses, private))
            has_stayed = node_of(id_) == after.consumer.node
            if has_stayed and _runs_on_every_edge(old, before) and not _runs_on_every_edge(new, after):
                found.update(_ports_left_behind(new, after))
        elif before.rule == after.rule == "public":
            old_port, new_port = format_bound_ports(before), format_bound_ports(after)
            if old_port == new_port and EDGE_SEAT in after.consumer.holds:
                continue  # visitors follow DNS
            if node_of(id_) in after.consumer.replicas:
                continue  # the former lead keeps its port
            addresses = _join(_host(old, id_), old_port), _join(_host(new, after.consumer.id), new_port)
            found.add(PublicChange(PublicKind.PORT, f"{after.consumer.id}.{name}", *addresses))
    return tuple(sorted(each for each in found if each.old != each.new))


def _edge_moves(old: set[str], new: set[str]) -> list[tuple[str, str]]:
    """Pair the addresses that the edge leaves with those that it gains, and the rest with ""."""
    return list(zip_longest(sorted(old - new), sorted(new - old), fillvalue=""))


def _runs_on_every_edge(resolution: Resolution, route: Binding) -> bool:
    edge, service = resolution.mesh.assignments[route.by], route.consumer
    return {edge.node, *edge.replicas} <= {service.node, *service.replicas}


def _route_changes(
    resolution: Resolution, route: Binding, old: str, new: str, private: Mapping[str, str]
) -> list[PublicChange]:
    if "name" not in route.contract.asks:
        return []
    if ranges := proxy_ranges(resolution.mesh, resolution.mesh.assignments[route.by]):
        kind = PublicKind.LOCAL_PROXY if is_on_loopback(ranges) else PublicKind.PROXY
        return [PublicChange(kind, route.by, old, new)]
    options = route_options(resolution.reader, route)
    names = (resolution.reader.ask(route, "name"), *options.get("aliases", ()), *options.get("redirects", ()))
    needs_public = tuple((each, private[each]) for each in (old, new) if each in private)
    return [PublicChange(PublicKind.DNS, str(name), old, new, needs_public) for name in names]


def _ports_left_behind(resolution: Resolution, route: Binding) -> list[PublicChange]:
    """Return a service's public ports, such as SSH, to which its site's name stops leading."""
    if "name" not in route.contract.asks:
        return []
    site, changes = str(resolution.reader.ask(route, "name")), []
    for (id_, name), binding in resolution.bindings.items():
        if id_ == route.consumer.id and binding.rule == "public":
            port = format_bound_ports(binding)
            addresses = _join(site, port), _join(_host(resolution, id_), port)
            changes.append(PublicChange(PublicKind.PORT, f"{id_}.{name}", *addresses))
    return changes


def _edge_nodes(resolution: Resolution, id_: str) -> list[Node]:
    mesh = resolution.mesh
    return [mesh.nodes[each] for each in assignment_nodes(mesh, id_) if each in mesh.nodes]


def _hosts(resolution: Resolution, id_: str) -> set[str]:
    return {each.public or each.address for each in _edge_nodes(resolution, id_)}


def _host(resolution: Resolution, id_: str) -> str:
    node = resolution.mesh.nodes[node_of(id_)]
    return node.public or node.address


def _join(host: str, port: str) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
