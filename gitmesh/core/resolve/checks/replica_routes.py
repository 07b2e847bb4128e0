"""Check the routes of replicated services, and the routes that a replicated edge serves (B26)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_network

from gitmesh.core.definition.unused import contract_fields_read
from gitmesh.core.model.behind_proxy import HTTP
from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.mesh import Assignment, Container, Json, Mesh, Node
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.model.replicas import replica_ids
from gitmesh.core.model.route import PROXIES
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.checks.replica_checks import ReplicaObstacle, is_edge, own_bindings, unsafe_refusal
from gitmesh.core.resolve.checks.routes import route_options
from gitmesh.core.resolve.edge_certificates import certificate_source
from gitmesh.core.resolve.fields import FieldReader, UnreadableFieldError
from gitmesh.core.resolve.grants import is_private_address
from gitmesh.core.resolve.replicas import view_of
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_replica_routes(draft: ResolutionDraft) -> Iterator[Refusal]:
    for lead in draft.demand.assignments:
        if lead.replicas and (obstacles := list(_obstacles(draft, lead))):
            yield unsafe_refusal(lead, obstacles)


def _obstacles(draft: ResolutionDraft, lead: Assignment) -> Iterator[ReplicaObstacle]:
    """Yield the routes with a fixed host, which Caddy would reject for every copy."""
    bindings = own_bindings(draft, lead)
    ports = {each.requirement.name for each in bindings if each.requirement.contract == "port"}
    # A replica that got no port has its own refusal, and its view would show the lead's.
    placed = [
        each for each in replica_ids(lead) if each in draft.replicas and ports <= draft.replicas[each].keys()
    ]
    views = [view_of(draft.reader, draft.replicas, each) for each in placed]
    for route in bindings:
        with suppress(UnreadableFieldError):  # the value has its own refusal
            hosts = _upstream_hosts(draft.reader, route)
            if any(hosts & _upstream_hosts(each, route) for each in views):
                cause = f"the route `{route.requirement.name}` names the same machine on every node"
                yield ReplicaObstacle(route.requirement.at, cause, "use a port's `address` as the upstream")


def _upstream_hosts(reader: FieldReader, route: Binding) -> set[str]:
    if not _has_upstream(route):
        return set()
    upstreams = (reader.ask(route, "upstream"), *route_options(reader, route).get("paths", {}).values())
    return {str(each).rpartition(":")[0] for each in upstreams}


def _has_upstream(binding: Binding) -> bool:
    return binding.contract.name == "route" and "upstream" in binding.contract.asks


def health_paths(reader: FieldReader, assignment: Assignment) -> dict[str, str]:
    """Return the path of each container's HTTP check, by the node's port that leads to the checked port."""
    found = {}
    for container in reader.mesh.modules[assignment.module].containers.values():
        check = http_check(container)
        for name in container.all_ports if "path" in check else ():
            port = reader.bindings.get((assignment.id, name))
            if port and check.get("port") in (name, port.fields["listens"]):
                found[str(port.fields["port"])] = check["path"]
    return found


def http_check(container: Container) -> Mapping[str, Json]:
    return container.health.get("http", {}) if isinstance(container.health, Mapping) else {}


def replica_route_warnings(reader: FieldReader) -> Iterator[Refusal]:
    """Warn about replicas that would serve visitors less well than their operator expects."""
    assignments = reader.mesh.assignments
    for each in assignments.values():
        module = reader.mesh.modules.get(each.module)
        if each.replicas and module and is_edge(module):
            yield from _certificate_warnings(reader, each)
            yield from _address_warnings(reader.mesh, each)
    for route in filter(_has_upstream, reader.bindings.values()):
        with suppress(UnreadableFieldError):
            if route.consumer.replicas:
                yield from _unchecked_warnings(reader, route)
            if assignments[route.by].replicas:
                yield from _untrusted_edge_warnings(reader, route)


def edges_without_public(edges: Sequence[Node]) -> list[Node]:
    """Return the edges' nodes that lack a public address. If all do, visitors use the private network."""
    private = [each for each in edges if not each.public and is_private_address(each.address)]
    is_public = any(each.public not in (None, each.address) for each in edges)
    return private if is_public else []


def _address_warnings(mesh: Mesh, edge: Assignment) -> Iterator[Refusal]:
    nodes = [mesh.nodes[each] for each in (edge.node, *edge.replicas) if each in mesh.nodes]
    for node in () if mesh.behind_proxy else edges_without_public(nodes):
        message = f"the public address of the edge on {node.name} is unknown"
        fix = Fix(f"set `public` in nodes/{node.name}.yaml")
        yield Refusal(Code.ROUTE_BAD, edge.id, message, edge.at.child("replicas"), answers=(fix,))


def _unchecked_warnings(reader: FieldReader, route: Binding) -> Iterator[Refusal]:
    port = str(reader.ask(route, "upstream")).rpartition(":")[2]
    if port not in health_paths(reader, route.consumer):
        yield Refusal(
            Code.ROUTE_BAD,
            f"{route.consumer.id}.{route.requirement.name}",
            "the routed port has no HTTP check, so a copy that returns errors keeps receiving requests",
            route.requirement.at,
            answers=(
                Fix(
                    "add a path to the container's `http`, as in `http: 8000/health`, or give it "
                    "`health: {http: {port: PORT, path: PATH}}`"
                ),
            ),
        )


def _certificate_warnings(reader: FieldReader, edge: Assignment) -> Iterator[Refusal]:
    """Warn instead of refusing, because a provider of certificates can be added only after its edge."""
    at = edge.at.child("replicas")
    if not (reader.mesh.behind_proxy or (edge.id, HTTP) in reader.bindings):
        message = f"the edges can neither relay challenges nor check each other without a port named `{HTTP}`"
        fix = Fix("update the module", f"gitmesh catalogue update {edge.source_module}")
        yield Refusal(Code.ROUTE_BAD, edge.id, message, at, answers=(fix,))
    sources = {node: certificate_source(reader, node) for node in (edge.node, *edge.replicas)}
    providers = {name: each.by for each in sources.values() if each for name in each.names}
    for node, source in sources.items():
        if missing := sorted(providers.keys() - set(source.names if source else ())):
            other = reader.mesh.assignments[providers[missing[0]]]
            message = f"the edge on {node} lacks the certificate for {missing[0]} that {other.id} provides"
            fix = Fix(f"add {other.module} to {node} (see `gitmesh help replicas`)")
            if source:
                fix = Fix(f"add the name to `extra-names` of {source.by}")
            yield Refusal(Code.ROUTE_BAD, edge.id, message, at, answers=(fix,))


def _untrusted_edge_warnings(reader: FieldReader, route: Binding) -> Iterator[Refusal]:
    """Warn if a service is told only the lead's address, and no environment variable lists the others."""
    mesh, service, name = reader.mesh, route.consumer, route.requirement.name
    read = contract_fields_read(mesh.modules[service.module], name, route.contract)
    if "proxy" not in read or PROXIES in read:
        return
    listed = list(_listed_networks(reader, service))
    addresses = (
        mesh.nodes[each].address for each in mesh.assignments[route.by].replicas if each in mesh.nodes
    )
    if others := [each for each in addresses if not any(_is_within(each, network) for network in listed)]:
        yield Refusal(
            Code.ROUTE_BAD,
            f"{service.id}.{name}",
            f"`${{{name}:proxy}}` is only {route.by}, so the service may take other edges for clients",
            route.requirement.at,
            answers=(
                Fix(f"add {', '.join(others)} to its trusted proxies"),
                Fix(f"make the module read `${{{name}:{PROXIES}}}`, which lists all edges with commas"),
            ),
        )


def _listed_networks(reader: FieldReader, service: Assignment) -> Iterator[str]:
    for container in configured_module(reader.mesh, service).containers.values():
        for text in container.env.values():
            value = reader.text(text, service.id) if isinstance(text, tuple) else None
            if isinstance(value, str):
                yield from value.replace(",", " ").split()


def _is_within(address: str, network: str) -> bool:
    try:
        return ip_network(address).overlaps(ip_network(network))
    except ValueError:
        return address == network
