"""Ensure that applications can reach and trust the providers that they call through a route.

The tokens of an OpenID Connect provider name its public URL as their issuer. A replicated service has no
other balancer.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import ip_network

from gitmesh.core.definition.checker import value_fix
from gitmesh.core.model.behind_proxy import proxy_ranges
from gitmesh.core.model.hostname import LOCAL_SUFFIXES, canonical_hostname
from gitmesh.core.model.http_service import is_service_contract, provision_of
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.isolation import Isolation
from gitmesh.core.model.mesh import PRODUCTION, Assignment, Mesh
from gitmesh.core.model.reference import references
from gitmesh.core.model.refusal import Code, Fix, Refusal, RelatedPlace
from gitmesh.core.model.route import PODMAN_POOL
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.checks.routes import ask_location, route_options
from gitmesh.core.resolve.choose import share_fix
from gitmesh.core.resolve.fields import FieldReader, UnreadableFieldError
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def issuer_hosts(reader: FieldReader, bindings: Iterable[Binding], node: str) -> dict[str, str]:
    """Return the edge's private address for the name of each issuer that `bindings` use on `node`.

    Public DNS is not enough: many routers do not forward their own public address back into the network.
    """
    routes = _direct_routes(reader, bindings)
    return {
        name: reader.mesh.nodes[_nearest_edge(reader.mesh, route, node)].address for _, route, name in routes
    }


def _nearest_edge(mesh: Mesh, route: Binding, node: str) -> str:
    return node if node in mesh.assignments[route.by].replicas else node_of(route.by)


def check_issuers(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse each client of an issuer whose certificate comes from Caddy's own authority."""
    for client, route, name in _issuer_routes(draft.reader, draft.bindings.values()):
        provider, web = route.consumer, route.requirement.name
        if not name.endswith(LOCAL_SUFFIXES) or provider.values.get(f"{web}.certificate"):
            continue
        signer = "no public authority" if draft.mesh.behind_proxy else "Caddy's own authority"
        consumer, sso = client.consumer, client.requirement
        schema = {"type": "string", "format": "hostname"}
        rename = value_fix(provider.id, f"{web}.name", schema, "give the provider a public name")
        opt_out = Fix(
            "use the application's own accounts; routes with `sign-in` still work"
            if client.contract.name == "oidc"
            else "or do without the provider",
            f"gitmesh assign {consumer.module} {consumer.node} --without {sso.name}",
        )
        yield Refusal(
            Code.ISSUER_UNTRUSTED,
            f"{consumer.id}.{sso.name}",
            f"the application would reject the certificate of {name}, which {signer} signs",
            consumer.at,
            related=(RelatedPlace(provider.at.child("values", f"{web}.name"), "a local name"),),
            answers=(rename, opt_out) if sso.optional else (rename,),
        )


def check_issuer_access(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse an issuer's allow-list if it excludes the applications that must call the issuer."""
    denied: dict[tuple[str, str], set[str]] = {}
    for client, route, _ in _direct_routes(draft.reader, draft.bindings.values()):
        for source in _sources(draft.mesh, route, client.consumer):
            with suppress(UnreadableFieldError, ValueError):  # a node's address may be a host name
                allowed = route_options(draft.reader, route).get("allow")
                if allowed and not any(_contains(each, source) for each in allowed):
                    denied.setdefault((route.consumer.id, route.requirement.name), set()).add(source)
    for (id_, web), sources in denied.items():
        route = draft.bindings[id_, web]
        extended = ",".join([*draft.reader.ask(route, "allow"), *sorted(sources)])
        fix = Fix("admit the applications too", f"gitmesh set {id_} {web}.allow={extended}")
        message = f"the route would refuse the applications that call it from {', '.join(sorted(sources))}"
        at = ask_location(route, "allow")
        yield Refusal(Code.ROUTE_BAD, f"{id_}.{web}.allow", message, at, answers=(fix,))


def check_admitted_environments(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse each service that the private route of another environment's called service would admit."""
    mesh = draft.mesh
    for call, route, _ in _issuer_routes(draft.reader, draft.bindings.values()):
        if mesh.isolation is not Isolation.ENFORCE or call.contract.name == "oidc":
            continue
        service, needed, allowed = route.consumer, _sources(mesh, route, call.consumer), list[str]()
        with suppress(UnreadableFieldError):
            allowed = route_options(draft.reader, route).get("allow", [])
        for each in draft.demand.assignments if allowed else ():
            sources = _sources(mesh, route, each) if _is_outsider(mesh, each, service) else set()
            if admitted := sorted(one for one in sources if one in needed or _admits(allowed, one)):
                yield Refusal(
                    Code.ENVIRONMENT_CROSSED,
                    each.id,
                    f"this service is in `{each.environment}`, but could reach the private route of "
                    f"{service.id} from {admitted[0]}",
                    each.at,
                    related=(RelatedPlace(ask_location(route, "allow"), "admits whole nodes"),),
                    answers=(
                        Fix("move it away from the callers' nodes; all nodes with an edge count as one"),
                        Fix("keep only the callers' own addresses in `allow`"),
                        Fix("stop it", f"gitmesh stop {each.id}"),
                        share_fix(service),
                        Fix(f"remove the replicas of {service.id}, and the callers' addresses from `allow`"),
                    ),
                )


def _is_outsider(mesh: Mesh, neighbour: Assignment, service: Assignment) -> bool:
    """Return whether `neighbour` is a running application that must not reach `service`.

    Production has services beside every edge. Servers with a built-in adapter run no application's code.
    """
    provisioners = (each.provisioner for each in mesh.modules[neighbour.module].provides.values())
    return not (
        neighbour.environment == PRODUCTION
        or service.serves(neighbour.environment)
        or neighbour.shared
        or neighbour.stopped
        or any(each and each.adapter != "exec" for each in provisioners)
    )


def _sources(mesh: Mesh, route: Binding, client: Assignment) -> set[str]:
    """Return the addresses from which the route's edge sees the copies of `client` connect."""
    return {
        PODMAN_POOL if node == _nearest_edge(mesh, route, node) else mesh.nodes[node].address
        for node in mesh.nodes.keys() & {client.node, *client.replicas}
    }


def _admits(allowed: Iterable[str], source: str) -> bool:
    with suppress(ValueError):  # a node's address may be a host name
        return any(_contains(each, source) for each in allowed)
    return False


def _contains(outer: str, inner: str) -> bool:
    return all(ip_network(inner)[end] in ip_network(outer) for end in (0, -1))


def _direct_routes(
    reader: FieldReader, bindings: Iterable[Binding]
) -> Iterator[tuple[Binding, Binding, str]]:
    """Yield the `_issuer_routes` whose edge serves HTTPS. Only DNS knows where a proxy or tunnel does."""
    for client, route, name in _issuer_routes(reader, bindings):
        if not proxy_ranges(reader.mesh, reader.mesh.assignments[route.by]):
            yield client, route, name


def _issuer_routes(
    reader: FieldReader, bindings: Iterable[Binding]
) -> Iterator[tuple[Binding, Binding, str]]:
    """Yield (client, route, host name) for each issuer, or URL of a service, that is a provider's route."""
    mesh = reader.mesh
    for client in bindings:
        contract = client.contract
        # A mesh from an earlier release may have its own `oidc` contract, which cannot be automatic.
        is_oidc = contract.automatic and contract.name == "oidc"
        if not (is_oidc or is_service_contract(mesh, contract.name)):
            continue
        provision = provision_of(mesh, mesh.assignments[client.by], contract.name)
        for each in references(provision.serves.get("issuer" if is_oidc else "url", ()) if provision else ()):
            route = reader.bindings.get((client.by, each.requirement))
            if route is not None and route.contract.name == "route":
                name = route.consumer.values.get(f"{each.requirement}.name")
                if isinstance(name, str):
                    yield client, route, canonical_hostname(name)
