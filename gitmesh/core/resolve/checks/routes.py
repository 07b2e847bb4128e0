"""Read the options of routes, and refuse those that could not be enforced."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache, partial
from ipaddress import ip_network
from itertools import accumulate

from gitmesh.core.model.behind_proxy import BEHIND_PROXY, EDGE_SEAT, HTTP, HTTPS, proxy_ranges, supports_proxy
from gitmesh.core.model.format_versions import FORMAT, awaits_upgrade
from gitmesh.core.model.front_page import DEFAULT_FRONT_PAGE
from gitmesh.core.model.hostname import LOCAL_SUFFIXES, canonical_hostname, covers_hostname
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, drop_fix
from gitmesh.core.model.request_log import REQUEST_LOG, can_log_requests
from gitmesh.core.model.route import (
    FORWARD_AUTH,
    OPTIONS,
    PODMAN_POOL,
    has_options,
    implied_requirements,
    sign_in_requirement,
)
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.bundled_providers import add_provider_fixes
from gitmesh.core.resolve.fields import FieldReader, UnreadableFieldError
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

_PODMAN_DEFAULT_NETWORK = "10.88.0.0/16"


def route_options(reader: FieldReader, route: Binding) -> dict[str, Json]:
    """Return the options in use; none if the binding is not a route. Raises `UnreadableFieldError`."""
    if not has_options(route.contract):
        return {}
    written = {*route.requirement.asks, *(key.partition(".")[2] for key in route.consumer.values)}
    return {
        name: value
        for name, ask in route.contract.asks.items()
        if (name in written or ask.default) and name in OPTIONS and (value := reader.ask(route, name))
    }


def route_claims(reader: FieldReader, route: Binding) -> Iterator[tuple[str, str, str]]:
    """Yield (ask, host name, path) for each address that the route serves. Raises `UnreadableFieldError`."""
    options = route_options(reader, route)
    # Another route at a parent of one of `paths` would hide it.
    inner = (
        each for path in options.get("paths", ()) for each in accumulate(path.split("/"), "{}/{}".format)
    )
    paths = {f"{options.get('path', '')}{each}".rstrip("/").lower() for each in ("", *inner)}
    names = [("name", reader.ask(route, "name"))]
    names += [(ask, each) for ask in ("aliases", "redirects") for each in options.get(ask, ())]
    return ((ask, canonical_hostname(name), path) for ask, name in names for path in sorted(paths))


def ask_location(binding: Binding, ask: str) -> At:
    """Return where the assignment, or else its module, sets an ask."""
    key = f"{binding.requirement.name}.{ask}"
    if key in binding.consumer.values:
        return binding.consumer.at.child("values", key)
    return binding.requirement.at.child(ask) if ask in binding.requirement.asks else binding.requirement.at


def check_front_pages(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse a `front-page` that the nodes of the previous release could not read."""
    used = {each.module for each in draft.mesh.assignments.values() if awaits_upgrade(draft.mesh.gitmesh)}
    for module in filter(None, map(draft.mesh.modules.get, sorted(used))):
        if module.front_page != DEFAULT_FRONT_PAGE:
            yield Refusal(
                Code.RELEASE_NEEDED,
                f"module {module.name}",
                f"`front-page` needs gitmesh {FORMAT}, but the mesh uses {draft.mesh.gitmesh}",
                module.at.child("front-page"),
                answers=(Fix("remove the key, and add it again after the upgrade", "gitmesh upgrade"),),
            )


def check_routes(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse options that the provider would ignore, or that lack another setting."""
    for route in draft.bindings.values():
        try:
            options = route_options(draft.reader, route)
        except UnreadableFieldError:
            continue
        if not options:
            continue
        subject = f"{route.consumer.id}.{route.requirement.name}"
        for code, ask, message, fix in _option_problems(draft, route, options):
            yield Refusal(code, f"{subject}.{ask}", message, ask_location(route, ask), answers=(fix,))


def check_proxy(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse `behind-proxy` if the edge would ignore it."""
    mesh, at = draft.mesh, At("mesh.yaml", (BEHIND_PROXY,))
    if not mesh.behind_proxy:
        return
    for edge in draft.demand.assignments:
        module = mesh.modules[edge.module]
        if proxy_ranges(mesh, edge) and not supports_proxy(module):
            message = f"{edge.id} cannot run behind a proxy"
            fix = Fix("use the adapter `edge`, and publish a port named `http` outside the host network")
            yield Refusal(Code.ROUTE_BAD, edge.id, message, at, answers=(fix,))
        elif "route" in module.provides and EDGE_SEAT not in draft.holders:
            message = f"`{BEHIND_PROXY}` applies to the holder of `{EDGE_SEAT}`, but the seat has no holder"
            fix = Fix("hold the seat", f"gitmesh assign {edge.module} {edge.node} --hold {EDGE_SEAT}")
            yield Refusal(Code.ROUTE_BAD, edge.id, message, at, answers=(fix,))


def uncovered_name_warnings(reader: FieldReader) -> Iterator[Refusal]:
    """Warn about public names outside the certificate that their edge is given, as after a domain change."""
    # Imported late to keep startup fast.
    from gitmesh.core.resolve.edge_certificates import certificate_source

    source_on = cache(partial(certificate_source, reader))
    for route in reader.bindings.values():
        source = source_on(node_of(route.by)) if route.contract.name == "route" else None
        if source is None or "name" not in route.contract.asks:
            continue
        try:
            claims = () if "certificate" in route_options(reader, route) else route_claims(reader, route)
        except UnreadableFieldError:
            continue
        asks = {name: ask for ask, name, _ in claims}
        for name, ask in asks.items():
            if not name.endswith(LOCAL_SUFFIXES) and not covers_hostname(source.names, name):
                yield Refusal(
                    Code.ROUTE_BAD,
                    f"{route.consumer.id}.{route.requirement.name}.{ask}",
                    f"the certificate of {source.by} does not cover {name}, so that name needs open ports",
                    ask_location(route, ask),
                    answers=(Fix(f"add the name to `extra-names` of {source.by}"),),
                )


def _uncertified_wildcards(
    reader: FieldReader, route: Binding, options: Mapping[str, Json]
) -> Iterator[tuple[Code, str, str, Fix]]:
    # Imported late to keep startup fast.
    from gitmesh.core.resolve.edge_certificates import certificate_source

    supply = f"gitmesh set {route.consumer.id} {route.requirement.name}.certificate --secret < FILE"
    for ask in ("aliases", "redirects"):
        wildcards = [each for each in options.get(ask, ()) if each.startswith("*")]
        advice = "supply your own certificate and key"
        if wildcards and (source := certificate_source(reader, node_of(route.by))):
            wildcards = [each for each in wildcards if canonical_hostname(each) not in source.names]
            advice = f"add the name to `extra-names` of {source.by}, or {advice}"
        if wildcards:
            message = f"the wildcard `{wildcards[0]}` cannot get an automatic certificate"
            yield Code.ROUTE_BAD, ask, message, Fix(advice, supply)


def leftover_port_warnings(mesh: Mesh) -> Iterator[Refusal]:
    """Warn if only the edge's HTTP port is moved, as it still is after `behind-proxy` is removed."""
    for edge in mesh.assignments.values():
        is_direct = EDGE_SEAT in edge.holds and not mesh.behind_proxy
        if is_direct and edge.place.get(HTTP, 80) != 80 and HTTPS not in edge.place:
            message = "the edge does not listen on port 80, so visitors are not redirected to HTTPS"
            fix = drop_fix("remove this entry if it was meant for a proxy")
            at = edge.at.child("place", HTTP)
            yield Refusal(Code.PLACE_BAD, f"{edge.id}.{HTTP}", message, at, answers=(fix,))


def podman_proxy_warnings(mesh: Mesh) -> Iterator[Refusal]:
    """Warn about a proxy in podman's address ranges. This is no refusal, because a LAN may use them too."""
    for index, proxy in enumerate(map(ip_network, mesh.behind_proxy)):
        if any(proxy.network_address in ip_network(each) for each in (_PODMAN_DEFAULT_NETWORK, PODMAN_POOL)):
            message = f"{proxy} looks like a podman network, whose connections to Caddy the node rejects"
            fix = Fix("if the proxy runs in podman, give it the host network and list 127.0.0.1")
            at = At("mesh.yaml", (BEHIND_PROXY, index))
            yield Refusal(Code.ROUTE_BAD, at.file, message, at, answers=(fix,))


def request_log_warnings(mesh: Mesh) -> Iterator[Refusal]:
    """Warn about each provider of routes that ignores `request-log`."""
    for edge in mesh.assignments.values() if mesh.request_log else ():
        module = mesh.modules.get(edge.module)
        route = module.provides.get("route") if module else None
        if module and route and not can_log_requests(module, route.provisioner):
            message = f"{edge.id} logs no requests: that needs Caddy, with its admin API on a socket"
            fix = Fix(f"update the module, or remove `{REQUEST_LOG}`", "gitmesh catalogue update caddy")
            yield Refusal(Code.ROUTE_BAD, edge.id, message, At("mesh.yaml", (REQUEST_LOG,)), answers=(fix,))


def _option_problems(
    draft: ResolutionDraft, route: Binding, options: Mapping[str, Json]
) -> Iterator[tuple[Code, str, str, Fix]]:
    mesh, name = draft.mesh, route.requirement.name
    set_command = f"gitmesh set {route.consumer.id} {name}"
    edge = mesh.modules[mesh.assignments[route.by].module]
    provisioner = edge.provides["route"].provisioner
    if provisioner is None or provisioner.adapter != "edge":
        ask = next(iter(options))
        fix = Fix("use a provider with the adapter `edge`, such as caddy")
        yield Code.ROUTE_BAD, ask, f"{route.by} cannot apply `{ask}`", fix
    elif (api := edge.requires.get(provisioner.at or "")) and api.contract == "port":
        for ask in [each for each in ("sign-in", "allow", "certificate") if each in options][:1]:
            fix = Fix("move the admin API to a socket", f"gitmesh catalogue update {edge.source_name}")
            message = f"`{ask}` is unsafe, because containers can reconfigure {route.by} at its admin port"
            yield Code.ROUTE_BAD, ask, message, fix
    if "sign-in" in options and FORWARD_AUTH not in mesh.contracts and not mesh.broken:
        fix = add_provider_fixes(mesh, FORWARD_AUTH)[0]
        yield Code.NO_PROVIDER, "sign-in", f"no assignment provides `{FORWARD_AUTH}`", fix
    server = draft.bindings.get((route.consumer.id, sign_in_requirement(route.requirement).name))
    if server and server.by == route.consumer.id:
        fix = Fix("leave the sign-in page open, or restrict it with `allow`", f"{set_command}.sign-in=false")
        yield Code.ROUTE_BAD, "sign-in", "the sign-on provider cannot be behind its own sign-in", fix
    if "groups" in options and "sign-in" not in options:
        fix = Fix("require sign-in, or set `groups` to []", f"{set_command}.sign-in=true")
        if route.consumer.values.get(f"{name}.sign-in") is False:
            fix = Fix("to open the route to everyone, also clear its groups", f"{set_command}.groups='[]'")
        yield Code.ROUTE_BAD, "groups", "the route admits everyone, because `groups` needs `sign-in`", fix
    is_proxied = bool(proxy_ranges(mesh, mesh.assignments[route.by]))
    if is_proxied and "certificate" in options:
        fix = Fix("install the certificate in that proxy instead", f"{set_command}.certificate --unset")
        yield Code.ROUTE_BAD, "certificate", f"the proxy in front of {route.by} terminates TLS", fix
    if not is_proxied and "certificate" not in options:
        yield from _uncertified_wildcards(draft.reader, route, options)
    for each in implied_requirements(mesh, route.consumer):
        ask = each.name.removeprefix(f"{name}-")
        if ask in options and each.name in mesh.modules[route.consumer.module].requires:
            fix = Fix(f"rename the module's requirement `{each.name}`")
            yield Code.ROUTE_BAD, ask, f"`{ask}` needs the requirement name `{each.name}`", fix
