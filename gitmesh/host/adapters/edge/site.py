"""Translates a consumer's asks into one Caddy route. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from ipaddress import ip_network

from gitmesh.core.model.behind_proxy import PROBE_HEADER, PROBE_OK
from gitmesh.core.model.hostname import canonical_hostname
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.request_log import REQUEST_LOG
from gitmesh.core.model.route import (
    HEALTH_PATHS,
    LEAD_REVOKED,
    SERVICE_STOPPED,
    SIGN_IN_SERVER,
    START_FIRST_PORTS,
)
from gitmesh.host.adapters.base import Backend, Consumer, RejectedError
from gitmesh.host.adapters.edge import sign_in as edge_sign_in
from gitmesh.host.adapters.edge.balancing import balanced_proxy, sticky_policy
from gitmesh.host.adapters.edge.log import label_handler
from gitmesh.host.adapters.edge.routes import CERTIFICATE, STREAM_CLOSE_DELAY

HOLD_SECONDS = 60
"""How long a request waits for a service that is down before it fails, as with nginx's default timeouts."""

_MAX_RESENDS = 2
"""A restart can break a request twice: in the old container, and at the port that podman reserves. More
resends would let a request that crashes a worker crash all of its replacements."""
_SAFE_METHODS = ("GET", "HEAD", "OPTIONS")

_STREAM_GRACE_PERIOD = "24h"
_UPSTREAM = re.compile(r"([a-z0-9.-]+):([0-9]{1,5})", re.ASCII)
_NAME = re.compile(r"(\*\.)?[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?", re.ASCII)

_TRANSPORTS: dict[str, dict[str, Json]] = {
    "http": {},
    # A private address has no trusted certificate, so the connection is encrypted but not verified. Caddy
    # 2.11 and later would send that address as Host instead of the requested name.
    "https": {
        "transport": {"tls": {"insecure_skip_verify": True}},
        "headers": {"request": {"set": {"Host": ["{http.request.hostport}"]}}},
    },
    "h2c": {"transport": {"versions": ["h2c", "2"]}},
}

_BRIEF_KEEP_ALIVE: Json = {"idle_timeout": "1s", "max_idle_conns_per_host": 32, "probe_interval": "30s"}
"""Closes the connections of past pools. The other values are defaults that Caddy drops if any is set."""
_LOCAL_KEEP_ALIVE: Json = {**_BRIEF_KEEP_ALIVE, "idle_timeout": "30ms"}
"""A new connection within the node is cheap, so a site follows a switch at its first pause. With a shorter
timeout, bursts that each open 32 connections could use up Caddy's source ports."""

_KEEP_SMALL_BODY: Json = {
    "handler": "subroute",
    "routes": [
        {
            "match": [{"header_regexp": {"Content-Length": {"pattern": "^[0-9]{1,5}$"}}}],
            "handle": [{"handler": "vars", "gitmesh_body": "{http.request.body}"}],
        }
    ],
}
"""Older Caddy versions close a request's body after a failed connection attempt. Reading this placeholder
replaces the body with a copy in memory, which survives. Larger bodies and streams are not copied."""

_PROBE_MARKS = {PROBE_HEADER: [PROBE_OK], "Cache-Control": ["no-store"]}
_ANSWER_PROBE: Json = {
    "handler": "subroute",
    "routes": [
        {
            "match": [{"header": {PROBE_HEADER: [PROBE_OK]}}],
            "handle": [{"handler": "headers", "response": {"set": _PROBE_MARKS}}],
        }
    ],
}
"""Shows a command that the response, even an error or a denial, comes from this route. No cache may keep it,
because a later command would take the copy for the edge's answer."""


def served_names(consumer: Consumer, *asks: str) -> list[str]:
    """Return the host names under `asks`. Raises `RejectedError`."""
    lists = {**consumer.asks, "name": [consumer.asks.get("name", "")]}
    names = [canonical_hostname(str(each)) for ask in asks for each in lists.get(ask, ())]
    if not all(map(_NAME.fullmatch, names)):
        raise RejectedError(f"{consumer.to}: each name of a route must be a public host name")
    return names


def build_route(backend: Backend, consumer: Consumer) -> dict[str, Json]:
    """Return the consumer's route in Caddy's format, without an ID. Raises `RejectedError`."""
    asks = consumer.asks
    match: dict[str, Json] = {"host": served_names(consumer, "name", "aliases", "redirects")}
    if path := asks.get("path"):
        match["path"] = [*_at_or_below(path), *([edge_sign_in.PAGES] if asks.get("sign-in") else ())]
    inner = [
        {
            "match": [{"path": _at_or_below(f"{path or ''}{prefix}")}],
            "handle": _forward(backend, consumer, prefix),
        }
        for prefix in sorted(asks.get("paths", {}), reverse=True)
    ]
    steps = [*_access_steps(backend, consumer), *inner]
    handlers = [
        *([{"handler": "vars", CERTIFICATE: asks["certificate"]}] if asks.get("certificate") else ()),
        edge_sign_in.REMOVE_IDENTITY,  # Caddy's metrics name a route after its first handler
        *([label_handler(consumer.as_)] if REQUEST_LOG in backend.options else ()),
        _ANSWER_PROBE,
        _KEEP_SMALL_BODY,  # after the sign-in check, which copies the request, it would empty the body
        *([{"handler": "subroute", "routes": steps}] if steps else ()),
        *_forward(backend, consumer, None),
    ]
    return {"match": [match], "handle": handlers, "terminal": True}


def _access_steps(backend: Backend, consumer: Consumer) -> Iterator[Json]:
    """Yield the subroutes that may answer a request instead of the service, in order."""
    asks = consumer.asks
    if redirected := served_names(consumer, "redirects"):
        own = [each for each in served_names(consumer, "name", "aliases") if "*" not in each]
        yield {
            "match": [{"host": redirected, "not": [{"host": own}]}],
            "handle": [_redirect(308, f"https://{own[0]}")],
        }
    server = _sign_in_address(backend, consumer) if asks.get("sign-in") else None
    if server:
        # Routes that share a name also share these pages, so no single allow-list applies to them.
        yield edge_sign_in.pages_route(server)
    if allowed := asks.get("allow"):
        yield {
            "match": [{"not": [{"remote_ip": {"ranges": [str(ip_network(each)) for each in allowed]}}]}],
            "handle": [{"handler": "static_response", "status_code": 403}],
        }
    if asks.get(SERVICE_STOPPED):  # the proxy would hold each request for a minute
        yield {"handle": [{"handler": "static_response", "status_code": 503}]}
    if private := asks.get("private-paths"):
        paths = [each for path in private for each in _at_or_below(asks.get("path", "") + path)]
        yield {"match": [{"path": paths}], "handle": [{"handler": "static_response", "status_code": 404}]}
    if server:
        public = [asks.get("path", "") + each for each in asks.get("public-paths", ())]
        yield edge_sign_in.check_route(server, asks.get("groups", ()), public)
    if asks.get("strip-path") and (path := asks.get("path")):
        # Without the slash, relative links would leave the path. API clients may not follow redirects.
        yield {
            "match": [{"path": [path], "method": ["GET"], "header": {"Accept": ["text/html*"]}}],
            "handle": [{"handler": "rewrite", "uri": f"{path}/"}, _redirect(307)],
        }


def _redirect(status: int, origin: str = "") -> Json:
    location = {"Location": [f"{origin}{{http.request.uri}}"]}
    return {"handler": "static_response", "status_code": status, "headers": location}


def _sign_in_address(backend: Backend, consumer: Consumer) -> str:
    found = _UPSTREAM.fullmatch(consumer.asks.get(SIGN_IN_SERVER, {}).get("address", ""))
    if found is None:
        raise RejectedError(f"{consumer.to}: `sign-in` needs the address of a sign-in server")
    return _join_address(backend.hosts.get(found[1], found[1]), found[2])


def _forward(backend: Backend, consumer: Consumer, inner: str | None) -> list[Json]:
    """Return the handlers for the entry `inner` of `paths`, or else for the route's `upstream`."""
    prefix = consumer.asks.get("strip-path") and consumer.asks.get("path")
    strip = _strip_prefix(prefix) if prefix else []
    return [*strip, edge_sign_in.REMOVE_SESSION, _proxy_to_copies(backend, consumer, inner)]


def _proxy_to_copies(backend: Backend, consumer: Consumer, inner: str | None) -> Json:
    copies = (consumer, *consumer.replicas)
    if consumer.asks.get(SERVICE_STOPPED):
        copies = copies[:1]
    elif consumer.asks.get(LEAD_REVOKED):
        copies = copies[1:] or copies
    proxies = [_proxy(backend, each, _upstream(each, inner)) for each in copies]
    if len(proxies) == 1:
        return proxies[0]
    port = _upstream(consumer, inner).rpartition(":")[2]
    [name] = served_names(consumer, "name")
    policy = _sticky_policy(backend, consumer, port) if consumer.asks.get("sticky") is True else None
    return balanced_proxy(proxies, name, consumer.asks.get(HEALTH_PATHS, {}).get(port), policy)


def _sticky_policy(backend: Backend, consumer: Consumer, port: str) -> Json:
    """Return a policy with one cookie per upstream, named without the port, which changes with the lead."""
    if backend.deploy is None:
        raise RejectedError(f"{consumer.to}: `sticky` needs a deployment")
    upstreams = {"": consumer.asks.get("upstream"), **consumer.asks.get("paths", {})}
    first = min(path for path, each in upstreams.items() if str(each).endswith(f":{port}"))
    return sticky_policy(backend.deploy.mesh, f"{consumer.as_} {first}")


def _upstream(consumer: Consumer, inner: str | None) -> Json:
    return consumer.asks.get("upstream") if inner is None else consumer.asks.get("paths", {}).get(inner)


def _strip_prefix(prefix: str) -> list[Json]:
    """Return the handlers that move `prefix` from the request's path to `X-Forwarded-Prefix`.

    `strip_path_prefix` also merges slashes, which breaks a URL inside a path. It is used only for paths that
    Caddy's matchers and the service might read differently unless they are normalised.
    """
    literal = f"^{re.escape(prefix)}/"
    is_plain = {
        **edge_sign_in.uri_matcher(f"{literal}[^/]"),
        "not": [edge_sign_in.uri_matcher(edge_sign_in.AMBIGUOUS_PATH)],
    }
    cut = {"handler": "rewrite", "path_regexp": [{"find": literal, "replace": "/"}]}
    normalise = {"handler": "rewrite", "strip_path_prefix": prefix}
    # Caddy runs only the first matching route of a group.
    routes = [
        {"group": "gitmesh_strip", "match": [is_plain], "handle": [cut]},
        {"group": "gitmesh_strip", "handle": [normalise]},
    ]
    return [
        {"handler": "subroute", "routes": routes},
        {"handler": "headers", "request": {"set": {"X-Forwarded-Prefix": [prefix]}}},
    ]


def _proxy(backend: Backend, consumer: Consumer, upstream: Json) -> Json:
    """Return the handler that passes requests to `upstream`.

    It must be on the consumer's own node. Otherwise a module could expose any port that Caddy reaches,
    including the admin API.
    """
    found = _UPSTREAM.fullmatch(upstream) if isinstance(upstream, str) else None
    if found is None:
        raise RejectedError(f"{consumer.to}: a route needs `upstream` (an address and port)")
    host, port = found.groups()
    if backend.hosts.get(host, host) != consumer.address:
        raise RejectedError(
            f"{consumer.to}: `upstream` is {host}, but a route must point to the consumer's own machine"
        )
    scheme = consumer.asks.get("scheme", "http")
    if not isinstance(scheme, str) or scheme not in _TRANSPORTS:
        raise RejectedError(f"{consumer.to}: `scheme` must be one of {', '.join(_TRANSPORTS)}")
    proxy: dict[str, Json] = {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": _join_address(consumer.address, port)}],
        **_TRANSPORTS[scheme],
        # Packets to a container that was just removed are dropped, and only a new connection gets through.
        "transport": {"protocol": "http", "dial_timeout": "2s", **_TRANSPORTS[scheme].get("transport", {})},
        # Caddy retries any request that failed to connect. After connecting, it retries only `retry_match`.
        "load_balancing": {
            "try_duration": f"{HOLD_SECONDS}s",
            "try_interval": "250ms",
            "retry_match": [
                _match_safe_request_once(f"gitmesh_resend_{each}") for each in range(_MAX_RESENDS)
            ],
        },
        STREAM_CLOSE_DELAY: _STREAM_GRACE_PERIOD,
    }
    # Older Caddy versions never close idle h2c connections. HTTP/2 servers drain them with GOAWAY instead.
    if scheme != "h2c" and int(port) in consumer.asks.get(START_FIRST_PORTS, ()):
        proxy["upstreams"] = [{"dial": _join_address(_with_pool_per_second(consumer.address), port)}]
        is_local = scheme == "http" and consumer.address == backend.node_address
        proxy["transport"]["keep_alive"] = _LOCAL_KEEP_ALIVE if is_local else _BRIEF_KEEP_ALIVE
    return proxy


def _with_pool_per_second(address: str) -> str:
    """Return a spelling of the IP address for which Caddy uses a new connection pool every second.

    A node switches only new connections to a new container, and Caddy cannot limit a connection's age. It
    does pool connections by the text of their address, so the time goes into the IPv6 zone, which affects
    only link-local addresses. An IPv4-mapped address is dialled over IPv4.
    """
    ipv6 = address if ":" in address else f"::ffff:{address}"
    return f"{ipv6}%{{time.now.unix}}"


def _match_safe_request_once(name: str) -> Json:
    """Return a matcher that accepts a request with a safe method only the first time that it is evaluated.

    Caddy's own limit, `retries`, also counts refused connections and would end the hold. Instead, the capture
    that the regular expression leaves in the request's placeholder `name` marks this matcher as used.
    """
    is_used = {"vars": {f"{{http.regexp.{name}.0}}": list(_SAFE_METHODS)}}
    pattern = f"^({'|'.join(_SAFE_METHODS)})$"
    is_safe = {"vars_regexp": {"{http.request.method}": {"name": name, "pattern": pattern}}}
    # Unused and safe. The items of `not` are evaluated in order, unlike the keys of a matcher set.
    return {"not": [is_used, {"not": [is_safe]}]}


def _at_or_below(path: str) -> list[str]:
    return [path, f"{path}/*"]


def _join_address(host: str, port: str) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
