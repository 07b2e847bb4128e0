"""Emit a service's ports and its route."""

from __future__ import annotations

from itertools import islice

from gitmesh.composefile.analyse import proxy
from gitmesh.composefile.analyse.public_services import (
    PublicService,
    bound_to,
    excess_ports,
    is_guess,
    is_local_name,
    is_web,
    port_numbers,
    scheme_of,
    was_public,
)
from gitmesh.composefile.common.ledger import DraftedAs, ImportAnswer, Topic
from gitmesh.composefile.common.quoting import quotable
from gitmesh.composefile.common.services import is_store
from gitmesh.composefile.common.value import UNSET, ComposeValue
from gitmesh.composefile.common.words import PORTS
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.core.model.mesh import Json

_MOST = 20
_DNS = "53"
_NO_ROUTE = ("traefik.enable", "traefik.docker.")


def put_ports(
    builder: ModuleBuilder,
    part: str,
    value: ComposeValue,
    into: dict[str, Json],
    public: PublicService | None,
) -> None:
    """Require and publish a service's ports, with a route for the `public` one."""
    ports: list[str] = into.setdefault("publish", [])
    if public is not None:
        ports.append(_put_route(builder, part, public, into))
    found: dict[tuple[int, str], tuple[ComposeValue, set[str]]] = {}
    for port in value.under("ports").values():
        listens, protocol = port.map["target"].text, port.text_at("protocol", default="tcp")
        if not listens.isdecimal():
            if listens.replace("-", "", 1).isdecimal():
                builder.ledger.leave(
                    port.at, f"{part}.ports", f"{listens}: modules do not support this port range"
                )
            else:
                why = "the port number is unset or invalid"
                builder.ledger.leave(port.at, f"{part}.ports", why, topic=Topic.INVALID_PORT)
            continue
        if protocol not in ("tcp", "udp"):
            why = f"{listens}/{quotable(protocol)}: modules only support TCP and UDP ports"
            builder.ledger.leave(port.at, f"{part}.ports", why)
            continue
        key = (int(listens), port.text_at("published"))
        found.setdefault(key, (port, set()))[1].add(protocol)
    if excess := excess_ports(value):
        at = next((port.at for (target, _), (port, _) in found.items() if target in excess), value.at)
        builder.ledger.leave(
            at,
            f"{part}.ports",
            f"{len(excess)} ports are too many to publish ({port_numbers(value, excess)}); use fewer ports, "
            "or host networking (`network: host`)",
        )
        found = {key: each for key, each in found.items() if key[0] not in excess}
    for (target, number), (port, protocols) in found.items():
        if public is not None and target == public.port and "tcp" in protocols:
            builder.ledger.take(port.at, f"{part}.ports", "reachable through the route")
            if "udp" in protocols:
                ports.append(_put_port(builder, part, port, target, number, {"udp"}))
        elif public is not None and target in (443, 8443) and "tcp" in protocols:
            why = (
                f"the route terminates TLS and forwards to port {public.port}, which must respond without a "
                "redirect; serve plain HTTP there (in Caddy, use the site `:80`), or, if the service has "
                f"its own certificate, set `listens: {target}` on that port and `scheme: https` on the route"
            )
            if number in ("443", ""):
                why = f"{port_numbers(value, {target})} is not published: {why}"
            else:
                ports.append(_put_port(builder, part, port, target, number, protocols))
            builder.ledger.ask(port.at, f"{part}.ports", why)
        else:
            ports.append(_put_port(builder, part, port, target, number, protocols))
    if not ports:
        del into["publish"]


def note_dropped_names(builder: ModuleBuilder, part: str, public: PublicService | None) -> None:
    """Record the proxy host names that the route lacks, or the proxy settings if there is no route."""
    value = builder.analysis.project.parts[part]
    if public is None:
        settings = (each for each in proxy.proxy_settings(value) if not each[1].startswith(_NO_ROUTE))
        for key, _, setting in islice(settings, 1):
            builder.ledger.leave(
                setting.at, f"{part}.{key}", "this setting is for a proxy, but the service has no route"
            )
        return
    for key, name, setting in proxy.names(value):
        # The route's own entry covers a first name that is unset or local.
        if name != public.name or not (_is_name(name) or UNSET in name or name.isalnum()):
            shown = name if UNSET not in name else "an additional host name"
            why = "a route has exactly one full host name; require another route for this name"
            builder.ledger.leave(setting.at, f"{part}.{key}", f"{shown}: {why}")


def _put_route(builder: ModuleBuilder, part: str, public: PublicService, into: dict[str, Json]) -> str:
    """Require the public port and its route, and return the port requirement's name."""
    analysis = builder.analysis
    port = builder.require("http", {"host": "port", "listens": public.port})
    asks: dict[str, Json] = {"module": "route", "upstream": f"${{{port}:address}}"}
    value = analysis.project.parts[part]
    if (scheme := scheme_of(value, public.port)) != "http":
        asks["scheme"] = scheme
    if "web" in builder.requires:
        name = builder.require(f"web-{part}", asks)
        builder.requires[name]["as"] = "".join(filter(str.isalnum, name))[:18]
    else:
        name = "web"
        builder.requires[name] = asks
    for each in proxy.unsupported_settings(value):
        gate = f"routes do not restrict access; use `{name}` only if the application has its own login"
        why = gate if each.is_gate else "routes do not support this setting"
        builder.ledger.leave(each.value.at, f"{part}.{each.key}", f"{each.what}: {why}")
    facts = analysis.facts(value)
    if not public.sure:
        builder.ledger.ask(
            value.at,
            f"{part}.ports",
            f"the service's port is unknown, so `{port}` uses port 80; change `listens` if that is wrong",
        )
    elif is_guess(value, public.port) and (facts is None or facts.port != public.port):
        why = (
            f"the import assumes that port {public.port} serves HTTP; if it does not, change `{port}` or "
            f"remove the route `{name}`"
        )
        builder.ledger.ask(value.at, f"{part}.ports", why)
    if public.rivals:
        others = " or ".join(f"`{each}`" for each in public.rivals[:_MOST])
        how = (
            "add the label `caddy: NAME` with a host name to each public service, and import again with --yes"
        )
        builder.ledger.ask(
            value.at,
            part,
            f"this service gets the route, but {others} could be the intended target; if so, {how}",
        )
    host = public.name.lower() if public.name and not public.name_owner else None
    if public.name_owner:
        why = (
            f"{public.name} is routed to `{public.name_owner}` only, because routes cannot share a host name"
        )
        builder.ledger.leave(value.at, f"{part}.labels", f"{why}; `{name}` needs another name")
    if public.private:
        builder.requires[name]["optional"] = True
        why = (
            f"{public.private}, so the route is disabled and only the mesh's nodes can reach the service; "
            "enable the route if the service should be public"
        )
        answers = [ImportAnswer("use", name)]
        if host and _is_name(host) and not is_local_name(host):
            answers.append(ImportAnswer("set", f"{name}.name", host))
        elif analysis.domain is None:
            answers.append(ImportAnswer("set", f"{name}.name"))
        builder.ledger.ask_for(value.at, part, why, *answers)
        return port
    if not was_public(value):
        why = f"the route makes this service public; to keep it private, remove `{name}` from the module"
        if f"${{{name}:" in str(into):
            why += " and put the service's address in the environment variables that refer to the route"
        builder.ledger.ask(value.at, part, why)
    if host is not None and _is_name(host):
        builder.values[f"{name}.name"] = host
        builder.ledger.take(value.at, part, f"publicly reachable at {host}", topic=Topic.ROUTE)
    elif analysis.domain is not None:
        builder.ledger.take(
            value.at,
            part,
            f"publicly reachable; the assignment gets a host name under {analysis.domain}",
            topic=Topic.ROUTE,
        )
    else:
        builder.ledger.ask_for(
            value.at, part, "this public service needs a host name", ImportAnswer("set", f"{name}.name")
        )
    return port


def _is_name(text: str) -> bool:
    labels = text.split(".")
    return (
        len(labels) > 1
        and all(each.replace("-", "").isalnum() and each.isascii() for each in labels)
        and not labels[-1].isdecimal()
    )


def _put_port(
    builder: ModuleBuilder, part: str, port: ComposeValue, target: int, number: str, protocols: set[str]
) -> str:
    """Require the container port `target`, published as `number`, and return the requirement's name."""
    analysis = builder.analysis
    entry: dict[str, Json] = {"host": "port", "listens": target}
    if protocols != {"tcp"}:
        entry["protocol"] = "tcp+udp" if len(protocols) > 1 else "udp"
    if "-" in number:
        why = "a module cannot choose a host port from a range; set `number` to one port"
        builder.ledger.leave(port.at, f"{part}.ports", why)
    address = bound_to(port)
    value = analysis.project.parts[part]
    seems_private = is_web(target) or is_store(value) or analysis.contract(value) is not None
    is_private = bool(address) or (seems_private and not analysis.project.runs)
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
    name = builder.require(PORTS.get(target, f"port-{target}"), entry)
    # The original machine may have been behind a router, unlike the node.
    is_as_before = entry.get("reach") == "local" or (analysis.project.runs and "reach" in entry)
    if is_as_before:
        builder.ledger.take(port.at, f"{part}.ports", f"`{name}`: {message}", DraftedAs(reads=(name,)))
    else:
        builder.ledger.ask(port.at, f"{part}.ports", f"`{name}`: {message}")
    return name
