"""Emit a service's ports and its route."""

from __future__ import annotations

from itertools import islice

from gitmesh.composefile.analyse import proxy
from gitmesh.composefile.analyse.public_services import (
    PublicService,
    bind_address,
    excess_ports,
    format_ports,
    is_local_name,
    is_port_guessed,
    may_be_http,
    scheme_of,
    was_public,
)
from gitmesh.composefile.common.ledger import DraftedAs, ImportAnswer, Topic
from gitmesh.composefile.common.quoting import redact_key
from gitmesh.composefile.common.services import is_store
from gitmesh.composefile.common.value import UNSET, ComposeValue
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.core.model.mesh import Json
from gitmesh.credentials.word_lists import NON_HTTP_PORTS

_MAX_LISTED = 20
_DNS = "53"
_NO_ROUTE = ("traefik.enable", "traefik.docker.")


def put_ports(
    builder: ModuleBuilder,
    service: str,
    value: ComposeValue,
    container: dict[str, Json],
    public: PublicService | None,
) -> None:
    """Require and publish a service's ports, and add a route if `public` is given."""
    ports: list[str] = container.setdefault("publish", [])
    if public is not None:
        ports.append(_put_route(builder, service, public, container))
    found: dict[tuple[int, str], tuple[ComposeValue, set[str]]] = {}
    for port in value.under("ports").values():
        listens, protocol = port.map["target"].text, port.text_at("protocol", default="tcp")
        if not listens.isdecimal():
            if listens.replace("-", "", 1).isdecimal():
                builder.ledger.left_out(
                    port.at,
                    f"{service}.ports",
                    f"{listens}: add this range manually, as a port's `listens`",
                )
            else:
                why = "the port number is unset or invalid"
                builder.ledger.left_out(port.at, f"{service}.ports", why, topic=Topic.INVALID_PORT)
            continue
        if protocol not in ("tcp", "udp"):
            why = f"{listens}/{redact_key(protocol)}: modules only support TCP and UDP ports"
            builder.ledger.left_out(port.at, f"{service}.ports", why)
            continue
        key = (int(listens), port.text_at("published"))
        found.setdefault(key, (port, set()))[1].add(protocol)
    if excess := excess_ports(value):
        at = next((port.at for (target, _), (port, _) in found.items() if target in excess), value.at)
        builder.ledger.left_out(
            at,
            f"{service}.ports",
            f"{len(excess)} ports are too many to publish ({format_ports(value, excess)}); use fewer ports, "
            "or host networking (`network: host`)",
        )
        found = {key: each for key, each in found.items() if key[0] not in excess}
    for (target, number), (port, protocols) in found.items():
        if public is not None and target == public.port and "tcp" in protocols:
            builder.ledger.imported(port.at, f"{service}.ports", "reachable through the route")
            if "udp" in protocols:
                ports.append(
                    _put_port(builder, service, port, target=target, number=number, protocols={"udp"})
                )
        elif public is not None and target in (443, 8443) and "tcp" in protocols:
            why = (
                f"the route terminates TLS and forwards to port {public.port}, which must respond without a "
                "redirect; serve plain HTTP there (in Caddy, use the site `:80`), or, if the service has "
                f"its own certificate, set `listens: {target}` on that port and `scheme: https` on the route"
            )
            if number in ("443", ""):
                why = f"{format_ports(value, {target})} is not published: {why}"
            else:
                ports.append(
                    _put_port(builder, service, port, target=target, number=number, protocols=protocols)
                )
            builder.ledger.ask(port.at, f"{service}.ports", why)
        else:
            ports.append(_put_port(builder, service, port, target=target, number=number, protocols=protocols))
    if not ports:
        del container["publish"]


def note_dropped_names(builder: ModuleBuilder, service: str, public: PublicService | None) -> None:
    """Record the proxy host names that the route lacks, or the proxy settings if there is no route."""
    value = builder.analysis.project.services[service]
    if public is None:
        settings = (each for each in proxy.proxy_settings(value) if not each[1].startswith(_NO_ROUTE))
        for key, _, setting in islice(settings, 1):
            builder.ledger.left_out(
                setting.at, f"{service}.{key}", "this setting is for a proxy, but the service has no route"
            )
        return
    for key, name, setting in proxy.proxied_hosts(value):
        # The route's own entry covers a first name that is unset or local.
        if name != public.name or not (_is_domain_name(name) or UNSET in name or name.isalnum()):
            shown = name if UNSET not in name else "an additional host name"
            why = "only one full host name is imported; add others to the route's `aliases` or `redirects`"
            builder.ledger.left_out(setting.at, f"{service}.{key}", f"{shown}: {why}")


def _put_route(
    builder: ModuleBuilder, service: str, public: PublicService, container: dict[str, Json]
) -> str:
    """Require the public port and its route, and return the port requirement's name."""
    analysis = builder.analysis
    port = builder.require("http", {"host": "port", "listens": public.port})
    asks: dict[str, Json] = {"module": "route", "upstream": f"${{{port}:address}}"}
    value = analysis.project.services[service]
    if (scheme := scheme_of(value, public.port)) != "http":
        asks["scheme"] = scheme
    if "web" in builder.requires:
        name = builder.require(f"web-{service}", asks)
        builder.requires[name]["as"] = "".join(filter(str.isalnum, name))[:18]
    else:
        name = "web"
        builder.requires[name] = asks
    for each in proxy.unsupported_settings(value):
        gate = f"not imported; reproduce it with `{name}.sign-in`, `.allow`, `.path` or `.redirects`"
        why = gate if each.may_restrict else "routes do not support this setting"
        builder.ledger.left_out(each.value.at, f"{service}.{each.key}", f"{each.description}: {why}")
    _put_public_address(builder, public, name, container)
    facts = analysis.facts(value)
    if not public.is_port_known:
        builder.ledger.ask(
            value.at,
            f"{service}.ports",
            f"the service's port is unknown, so `{port}` uses port 80; change `listens` if that is wrong",
        )
    elif is_port_guessed(value, public.port) and (facts is None or facts.port != public.port):
        why = (
            f"the import assumes that port {public.port} serves HTTP; if it does not, change `{port}` or "
            f"remove the route `{name}`"
        )
        builder.ledger.ask(value.at, f"{service}.ports", why)
    if public.rivals:
        others = " or ".join(f"`{each}`" for each in public.rivals[:_MAX_LISTED])
        how = (
            "add the label `caddy: NAME` with a host name to each public service, and import again with --yes"
        )
        builder.ledger.ask(
            value.at,
            service,
            f"this service gets the route, but {others} could be the intended target; if so, {how}",
        )
    host = public.name.lower() if public.name and not public.name_owner else None
    if public.name_owner:
        why = f"{public.name} is routed to `{public.name_owner}` only"
        builder.ledger.left_out(
            value.at, f"{service}.labels", f"{why}; `{name}` needs another name or a `path`"
        )
    if public.why_private:
        builder.requires[name]["optional"] = True
        why = (
            f"{public.why_private}, so the route is disabled and only the mesh's nodes can reach the "
            "service; enable the route if the service should be public"
        )
        answers = [ImportAnswer("use", name)]
        if host and _is_domain_name(host) and not is_local_name(host):
            answers.append(ImportAnswer("set", f"{name}.name", host))
        elif analysis.domain is None:
            answers.append(ImportAnswer("set", f"{name}.name"))
        builder.ledger.ask_for(value.at, service, why, *answers)
        return port
    if not was_public(value):
        why = f"the route makes this service public; to keep it private, remove `{name}` from the module"
        if f"${{{name}:" in str(container):
            why += " and put the service's address in the environment variables that refer to the route"
        builder.ledger.ask(value.at, service, why, topic=Topic.NEWLY_PUBLIC)
    if host is not None and _is_domain_name(host):
        builder.values[f"{name}.name"] = host
        builder.ledger.imported(value.at, service, f"publicly reachable at {host}", topic=Topic.ROUTE)
    elif analysis.domain is not None:
        builder.ledger.imported(
            value.at,
            service,
            f"publicly reachable; the assignment gets a host name under {analysis.domain}",
            topic=Topic.ROUTE,
        )
    else:
        builder.ledger.ask_for(
            value.at, service, "this public service needs a host name", ImportAnswer("set", f"{name}.name")
        )
    return port


def _put_public_address(
    builder: ModuleBuilder, public: PublicService, route: str, container: dict[str, Json]
) -> None:
    """Add the missing environment variables from which a known image reads its public address."""
    value = builder.analysis.project.services[public.service]
    facts = builder.analysis.facts(value)
    for name, template in (facts.wants.get("route", {}) if facts else {}).items():
        if name in value.under("environment"):
            continue
        settings = container.setdefault("when", {}).setdefault(route, {}) if public.why_private else container
        text = settings.setdefault("env", {})[name] = template.replace("{", f"${{{route}:")
        about = f"{public.service}.environment.{name}"
        builder.ledger.imported(value.at, about, f"added for the route: `{text}`", DraftedAs(reads=(route,)))


def _is_domain_name(text: str) -> bool:
    labels = text.split(".")
    return (
        len(labels) > 1
        and all(each.replace("-", "").isalnum() and each.isascii() for each in labels)
        and not labels[-1].isdecimal()
    )


def _put_port(
    builder: ModuleBuilder, service: str, port: ComposeValue, *, target: int, number: str, protocols: set[str]
) -> str:
    """Require container port `target`, choose who can reach it, and return the requirement's name.

    The old host port `number` is kept only for public ports and DNS.
    """
    analysis = builder.analysis
    entry: dict[str, Json] = {"host": "port", "listens": target}
    if protocols != {"tcp"}:
        entry["protocol"] = "tcp+udp" if len(protocols) > 1 else "udp"
    if "-" in number:
        why = "a module cannot choose a host port from a range; set `number` to one port"
        builder.ledger.left_out(port.at, f"{service}.ports", why)
    address = bind_address(port)
    value = analysis.project.services[service]
    seems_private = may_be_http(target) or is_store(value) or analysis.contract(value) is not None
    is_private = bool(address) or (seems_private and not analysis.project.is_running)
    if address.startswith("127.") or address in ("::1", "localhost"):
        entry["reach"] = "local"
        message = "only the node itself can reach this port, at an allocated port number"
    elif number == _DNS:
        entry["number"] = int(number)
        message = (
            "this port is only open on the node's mesh address; check that clients use that address "
            "(`reach: public` would fail, because Podman's DNS server uses port 53 on other addresses)"
        )
    elif is_private:
        keys = f"reach: public, number: {number}" if number.isdecimal() else "reach: public"
        message = (
            "only the mesh's nodes can reach this port, at an allocated port number; to make it public, "
            f"set `{keys}`"
        )
    else:
        entry["reach"] = "public"
        moved = "" if number.isdecimal() else ", at an allocated port number unless you set `number`"
        message = f"anyone who can reach the node can reach this port{moved}"
        message += "; to restrict it to the mesh, set `reach: mesh`"
    if number.isdecimal() and entry.get("reach") == "public":
        entry["number"] = int(number)
    name = builder.require(NON_HTTP_PORTS.get(target, f"port-{target}"), entry)
    # The original machine may have been behind a router, unlike the node.
    is_as_before = entry.get("reach") == "local" or (analysis.project.is_running and "reach" in entry)
    if is_as_before:
        builder.ledger.imported(port.at, f"{service}.ports", f"`{name}`: {message}", DraftedAs(reads=(name,)))
    else:
        builder.ledger.ask(port.at, f"{service}.ports", f"`{name}`: {message}")
    return name
