"""Edits routes in Caddy's JSON configuration. Pure.

A route's `@id` derives from its consumer's identity. A router or a custom `bind` can send clients to any
address, so each route is added to every non-loopback HTTPS server, and one server listens on all addresses.
"""

from __future__ import annotations

import copy
from collections.abc import Collection, Iterable, Iterator, Mapping
from ipaddress import ip_address
from typing import Any

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.relay import RELAY_LISTENS
from gitmesh.host.adapters.edge.proxy import FrontProxy, with_forwarded_client
from gitmesh.trust.secret import Secret
from gitmesh.trust.shortcuts import fingerprint

Routes = Mapping[str, Mapping[str, Json]]
"""Routes without IDs, by consumer identity."""

_ID_PREFIX = "gitmesh-"
NOT_FOUND_GROUP = "gitmesh_not_found"
PROXIED_SERVER = "gitmesh_proxied"
_RELAY_SERVER = "gitmesh_relayed"
_DELAY_SERVER = "gitmesh_reload"
OWN_SERVER = "gitmesh"
"""The server that is added if no server listens on all addresses. A module may define it instead."""
STREAM_CLOSE_DELAY = "stream_close_delay"
"""The setting for how long streams survive a reload, supported since Caddy 2.7."""
CERTIFICATE = "gitmesh_certificate"
"""The variable in a route's first handler that names its certificate file, and the tag of such files."""
FULL_DUPLEX = {"enable_full_duplex": True, "trusted_proxies_strict": 0}
"""Without the first setting, Caddy can truncate a response that starts as an HTTP/1 upload ends. The second
is a default that makes Caddy 2.7 reject both, because the first would break HTTP/2 there."""
_RELOAD_DELAY = "2s"
"""How long a reload waits for the requests of accepted connections. This covers one lost packet."""


def route_owners(config: Any) -> frozenset[str]:
    """Return the identities that have a managed route."""
    return frozenset(filter(None, map(_route_owner, _all_routes(config))))


def added_names(config: Any, routes: Routes) -> list[str]:
    """Return the host names of the `routes` whose identities have no route in `config` yet."""
    owners = route_owners(config)
    added = (route for owner, route in routes.items() if owner not in owners)
    return [host for each in added for host in each["match"][0]["host"]]


def route_fingerprints(config: Any) -> dict[str, str]:
    """Return, by identity, a fingerprint of its routes and of the listeners and TLS settings."""
    listeners = {name: {**each, "routes": None} for name, each in _servers(config).items()}
    shared = fingerprint(listeners, https_port(config), nested_object(config, "apps", "tls"))
    found: dict[str, str] = {}
    for name, server in _servers(config).items():
        for each in server.get("routes") or ():
            if owner := _route_owner(each):
                found[owner] = fingerprint(found.get(owner, shared), name, each)
    return found


def https_port(config: Any) -> int:
    """Return the port on which Caddy accepts HTTPS."""
    return int(nested_object(config, "apps", "http").get("https_port", 443))


def with_routes(
    config: Any,
    routes: Routes,
    removed: Collection[str] = (),
    *,
    rewrite: bool = False,
    proxy: FrontProxy | None = None,
    relays: Collection[str] = (),
) -> Any:
    """Return a copy of `config` with `routes` and without the routes of the `removed` identities.

    An existing route that differs only in `STREAM_CLOSE_DELAY` is kept unless `rewrite` is set. Behind a
    `proxy`, the routes move from the HTTPS servers to one HTTP server. `relays` are the networks that may
    state a client's address.
    """
    config = copy.deepcopy(config)
    proxied = _servers(config).pop(PROXIED_SERVER, {})
    _servers(config).pop(_RELAY_SERVER, None)
    if proxy is None:
        config = _set_https_routes(config, routes, removed, rewrite=rewrite)
        if relays:
            _add_relay_server(config, relays)
        return config
    proxy = FrontProxy((*proxy.ranges, *relays), proxy.port)
    config = _set_https_routes(config or {}, {}, {*routes, *removed}, rewrite=rewrite)
    before = [each for each in proxied.get("routes", ()) if _route_owner(each)]
    desired = with_forwarded_client(_by_id(routes, ""))
    after = _in_match_order(_merge_routes(before, desired, {*routes, *removed}, rewrite=rewrite))
    create_object(config, "apps", "http", "servers")[PROXIED_SERVER] = proxy.server(after)
    return config


def _add_relay_server(config: Any, relays: Collection[str]) -> None:
    """Copy the public HTTPS server to a port of its own, so that the public port believes no PROXY header."""
    read_client = {"wrapper": "proxy_protocol", "allow": list(relays), "fallback_policy": "REJECT"}
    for name, server in _servers(config).items():
        if name == OWN_SERVER or listens_everywhere(server, https_port(config)):
            _servers(config)[_RELAY_SERVER] = {
                "tls_connection_policies": [{}],
                **_without_ids(server),
                "listen": [f":{RELAY_LISTENS}"],
                "listener_wrappers": [read_client, {"wrapper": "tls"}],
                "automatic_https": {"disable": True},
                "protocols": ["h1", "h2"],
            }
            return


def _without_ids(value: Json) -> Json:
    if isinstance(value, dict):
        return {key: _without_ids(each) for key, each in value.items() if key != "@id"}
    return [*map(_without_ids, value)] if isinstance(value, list) else value


def _set_https_routes(config: Any, routes: Routes, removed: Collection[str], *, rewrite: bool) -> Any:
    port = https_port(config)
    hosts = {name: [*_listen_addresses(each, port)] for name, each in _servers(config).items()}
    main_server = next((name for name, at in hosts.items() if any(map(_is_wildcard_address, at))), None)
    if main_server is None and hosts.get(OWN_SERVER):
        main_server = OWN_SERVER
    if main_server is None and routes:
        server: dict[str, Json] = {"listen": [f":{port}"]}
        if any(hosts.values()):
            # Before 2.7, Caddy cannot serve HTTP/3 on both the wildcard and a specific address.
            server["protocols"] = ["h1", "h2"]
        main_server, hosts[OWN_SERVER] = OWN_SERVER, [""]
        config = config or {}
        create_object(config, "apps", "http", "servers")[OWN_SERVER] = server
    for name, found in _servers(config).items():
        suffix = "" if name == main_server else f".{name}"  # IDs must be unique
        reached = name == main_server or not all(map(_is_loopback, hosts[name]))
        before = found.get("routes") or []
        desired = _by_id(routes, suffix) if reached else {}
        after = _in_match_order(_merge_routes(before, desired, {*routes, *removed}, rewrite=rewrite))
        if after != before:
            found["routes"] = after
    _load_certificates(config)
    return config


def _by_id(routes: Routes, suffix: str) -> dict[str, dict[str, Json]]:
    ids = {owner: f"{_ID_PREFIX}{owner}{suffix}" for owner in routes}
    return {id_: {"@id": id_, **routes[owner]} for owner, id_ in ids.items()}


def _in_match_order(routes: Iterable[Any]) -> list[Any]:
    """Return the routes with the longest paths first, because Caddy uses the first match."""
    ordered = sorted(routes, key=_path_length, reverse=True)
    # Caddy's default for a path without a route is an empty response with status 200.
    if partial := {host for each in filter(_path_length, ordered) for host in each["match"][0]["host"]}:
        handle = [{"handler": "static_response", "status_code": 404}]
        ordered.append({"group": NOT_FOUND_GROUP, "match": [{"host": sorted(partial)}], "handle": handle})
    return ordered


def _path_length(route: Mapping[str, Any]) -> int:
    """Return the length of a managed route's path, or 0, which keeps other routes in their order."""
    match = route.get("match") if _route_owner(route) else None
    return len((match[0].get("path") or [""])[0]) if match else 0


def _certificate_file(route: Mapping[str, Any]) -> str:
    return str((route.get("handle") or [{}])[0].get(CERTIFICATE, ""))


def _load_certificates(config: Any) -> None:
    """Make `config` load exactly the certificate files that its routes name, besides unmanaged files."""
    files = set(filter(None, map(_certificate_file, _all_routes(config))))
    before = nested_object(config, "apps", "tls", "certificates").get("load_files") or []
    after = [each for each in before if each.get("tags") != [CERTIFICATE]]
    after += [{"certificate": each, "key": each, "tags": [CERTIFICATE]} for each in sorted(files)]
    if after != before:
        create_object(config, "apps", "tls", "certificates")["load_files"] = after


def inline_chain(config: Any) -> str:
    """Return the managed inline certificate without its key, or ""."""
    loaded = nested_object(config, "apps", "tls", "certificates").get("load_pem") or []
    return next((each["certificate"] for each in loaded if each.get("tags") == [CERTIFICATE]), "")


def with_inline_certificate(config: Any, pem: Secret | None) -> Any:
    """Return a copy of `config` in which the canonical `pem` is the only managed inline certificate.

    Unlike a mounted file, an inline certificate is replaced by a reload, which interrupts no site.
    """
    before = nested_object(config, "apps", "tls", "certificates").get("load_pem") or []
    after = [each for each in before if each.get("tags") != [CERTIFICATE]]
    if pem is not None:
        chain, marker, key = pem.text().partition("-----BEGIN PRIVATE KEY")
        after.append({"certificate": chain, "key": marker + key, "tags": [CERTIFICATE]})
    if after != before:
        config = copy.deepcopy(config or {})
        create_object(config, "apps", "tls", "certificates")["load_pem"] = after
    return config


def without_delay(route: Json) -> Json:
    """Return a copy of `route` without `STREAM_CLOSE_DELAY` at any depth, for Caddy before 2.7."""
    if isinstance(route, dict):
        return {key: without_delay(each) for key, each in route.items() if key != STREAM_CLOSE_DELAY}
    return [*map(without_delay, route)] if isinstance(route, list) else route


def with_full_duplex(config: Any) -> Any:
    """Return a copy of `config` with `FULL_DUPLEX` in the managed servers."""
    config = copy.deepcopy(config)
    for server in _managed_servers(config):
        server.update(FULL_DUPLEX | server)
    return config


def with_reload_delay(config: Any, token: str) -> Any:
    """Return a copy of `config` whose servers keep running for a moment after the next reload.

    Caddy applies `shutdown_delay` only if a listener disappears, so each configuration gets an empty server
    on an abstract socket with a unique `token`.
    """
    config = copy.deepcopy(config or {})
    create_object(config, "apps", "http").setdefault("shutdown_delay", _RELOAD_DELAY)
    server = {"listen": [f"unix/@gitmesh-{token}"], "protocols": ["h1"], "automatic_https": {"disable": True}}
    create_object(config, "apps", "http", "servers")[_DELAY_SERVER] = server
    return config


def discard_reload_settings(config: Any) -> None:
    """Remove the server settings that each reload adds from `config`, so that they never cause a reload."""
    _servers(config).pop(_DELAY_SERVER, None)
    for server in _managed_servers(config):
        for key, value in FULL_DUPLEX.items():
            if server.get(key) == value:
                del server[key]


def _merge_routes(
    before: list[Any], desired: Mapping[str, Mapping[str, Json]], ours: Collection[str], *, rewrite: bool
) -> Iterator[Any]:
    """Yield `before` with the routes of the identities `ours` replaced by `desired`, keyed by ID.

    New routes come first, so no catch-all site hides them. Without `rewrite`, a route that differs only in
    `STREAM_CLOSE_DELAY` is kept.
    """
    existing_ids = {each.get("@id") for each in before}
    yield from (route for id_, route in desired.items() if id_ not in existing_ids)
    for each in before:
        wanted = desired.get(each.get("@id"))
        if wanted is not None:
            yield (
                wanted if rewrite or each == wanted or without_delay(each) != without_delay(wanted) else each
            )
        elif _route_owner(each) not in ours and each.get("group") != NOT_FOUND_GROUP:
            yield each


def _route_owner(route: Mapping[str, Any]) -> str:
    """Return the identity that owns a route, or "" for an unmanaged route."""
    id_ = str(route.get("@id", ""))
    return id_.removeprefix(_ID_PREFIX).partition(".")[0] if id_.startswith(_ID_PREFIX) else ""


# --- servers -------------------------------------------------------------------------------------------


def _listen_addresses(server: Mapping[str, Any], port: int) -> Iterator[str]:
    """Yield the addresses at which a server listens on `port`."""
    for each in server.get("listen") or ():
        network, _, address = str(each).rpartition("/")
        host, _, at = address.rpartition(":")
        if at == str(port) and not network.startswith("unix"):
            yield host.strip("[]")


def listens_everywhere(server: Mapping[str, Any], port: int) -> bool:
    return any(map(_is_wildcard_address, _listen_addresses(server, port)))


def _is_wildcard_address(host: str) -> bool:
    return host in ("", "0.0.0.0", "::")  # noqa: S104 - compared, not bound


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _servers(config: Any) -> dict[str, Any]:
    return nested_object(config, "apps", "http", "servers")


def _managed_servers(config: Any) -> list[Any]:
    names = (OWN_SERVER, PROXIED_SERVER, _RELAY_SERVER)
    return [server for name, server in _servers(config).items() if name in names]


def routing_servers(config: Any) -> list[Any]:
    """Return the managed servers, and the others that have a managed route."""
    routed = (each for each in _servers(config).values() if any(map(_route_owner, each.get("routes") or ())))
    return [*_managed_servers(config), *routed]


def _all_routes(config: Any) -> Iterator[Any]:
    return (each for server in _servers(config).values() for each in server.get("routes") or ())


def nested_object(config: Any, *path: str) -> dict[str, Any]:
    for name in path:
        config = (config or {}).get(name)
    return config or {}


def create_object(config: Any, *path: str) -> Any:
    """Return the object at `path`, adding it and its parents to `config` if they are missing."""
    for name in path:
        config[name] = config = config.get(name) or {}
    return config
