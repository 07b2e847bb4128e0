"""The plain HTTP routes of a replicated edge: its health URL, and the relay of ACME challenges. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec import convert

from gitmesh.core.model.edge_peers import EDGE_PEERS, HEALTH_PATH, EdgePeers
from gitmesh.core.model.mesh import Json
from gitmesh.host.adapters.base import Backend
from gitmesh.host.adapters.edge.balancing import error_matcher, on_error
from gitmesh.host.adapters.edge.routes import (
    PROXIED_SERVER,
    create_object,
    listens_everywhere,
    nested_object,
)

_SERVER = "gitmesh_http"
"""The server that is added unless the Caddyfile has one for plain HTTP."""
_GROUP = "gitmesh_peers"
_RELAYED = "Gitmesh-Relayed"
_CHALLENGES = "/.well-known/acme-challenge/*"
_MAX_WITNESSES = 3
_CONTINUE: Json = {"handle": [{"handler": "vars"}]}
_BEFORE_REDIRECTS: Json = {"match": [{"host": ["gitmesh.invalid"]}], **_CONTINUE}
"""Caddy inserts its redirects to HTTPS after the last route that matches a host, or else before all."""


def with_peer_routes(config: Any, backend: Backend) -> Any:
    """Return `config`, edited to have these routes only if the edge is replicated."""
    _remove_routes(config)
    if EDGE_PEERS not in backend.options:
        return config
    peers = convert(backend.options[EDGE_PEERS], EdgePeers)
    health = _health_route(_witnesses(peers, backend.upstreams))
    config = config or {}
    servers = create_object(config, "apps", "http", "servers")
    if PROXIED_SERVER in servers:
        # The first route rejects strangers. Later ones need a client's address, which a check lacks.
        servers[PROXIED_SERVER]["routes"].insert(1, health)
        return config
    port = int(config["apps"]["http"].get("http_port", 80))
    name = next((name for name, each in servers.items() if listens_everywhere(each, port)), _SERVER)
    server = servers.setdefault(name, {"listen": [f":{port}"]})
    added = [{**each, "group": _GROUP} for each in (health, *_challenge_routes(peers), _BEFORE_REDIRECTS)]
    server["routes"] = [*added, *(server.get("routes") or ())]
    return config


def _remove_routes(config: Any) -> None:
    servers = nested_object(config, "apps", "http", "servers")
    servers.pop(_SERVER, None)
    for server in servers.values():
        if server.get("routes"):
            server["routes"] = [each for each in server["routes"] if each.get("group") != _GROUP]


def _witnesses(peers: EdgePeers, upstreams: Mapping[str, int]) -> list[str]:
    """Return one port on each of a few other nodes, or none if their silence would prove nothing."""
    ports = {each.address: each.probe for each in peers.others}
    for address, port in sorted(upstreams.items()):
        if address != peers.own:
            ports.setdefault(address, port)
    # The only other node may be the one that failed, and this edge must then keep serving its local sites.
    if len(ports) == 1 and peers.own in upstreams:
        return []
    return [_dial(address, port) for address, port in ports.items()][:_MAX_WITNESSES]


def _health_route(witnesses: list[str]) -> Json:
    """Return the route that succeeds once a witness reacts in any way, even by refusing the connection."""
    succeed = {"handle": [_respond(200, "ok\n")]}
    has_reacted = [{"not": [error_matcher("^dial ")]}, error_matcher("connection refused$")]
    attempts = []
    for each in witnesses:
        probe = _request(each, "500ms", "/.gitmesh/probe")
        # Anyone can ask, and the port may be protected. A single `*` would crash Caddy 2.6.
        probe["headers"] = {"request": {"delete": ["**"]}}
        probe["handle_response"] = [{"routes": [succeed]}]
        attempts.append(on_error(probe, {"match": has_reacted, **succeed}))
    fail = _respond(503, "gitmesh: this edge reaches no other node\n")
    return {
        "match": [{"path": [HEALTH_PATH]}],
        "handle": [*attempts, fail] if attempts else succeed["handle"],
    }


def _challenge_routes(peers: EdgePeers) -> list[Json]:
    """Return the routes that ask each peer in turn. Caddy answers its own challenges before any route."""
    attempts = []
    for each in peers.others:
        relay = _request(_dial(each.address, each.http), "2s")
        relay["headers"] = {"request": {"set": {_RELAYED: ["1"]}}}
        relay["handle_response"] = [{"match": {"status_code": [3, 4, 5]}, "routes": [_CONTINUE]}]
        attempts.append(on_error(relay, _CONTINUE))
    is_challenge = {"path": [_CHALLENGES], "method": ["GET"]}
    return [
        {"match": [{**is_challenge, "header": {_RELAYED: ["1"]}}], "handle": [_respond(404, "")]},
        {"match": [is_challenge], "handle": attempts or _CONTINUE["handle"]},
    ]


def _request(address: str, timeout: str, path: str = "") -> dict[str, Json]:
    """Return a proxy without keep-alive, because an open connection to a lost node would hang."""
    limits = {"dial_timeout": timeout, "response_header_timeout": timeout}
    return {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": address}],
        "transport": {"protocol": "http", "keep_alive": {"enabled": False}, **limits},
        **({"rewrite": {"method": "GET", "uri": f"{path}?"}} if path else {}),
    }


def _dial(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _respond(status: int, body: str) -> Json:
    return {"handler": "static_response", "status_code": status, "body": body}
