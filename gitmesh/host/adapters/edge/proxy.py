"""Caddy's configuration behind another reverse proxy, which terminates TLS. Pure.

Caddy's `trusted_proxies` is not used. It would believe the entries that a client adds to `X-Forwarded-For` if
the client is in a trusted range too, as every local container is. It would also pass on a client's
`X-Forwarded-Host`, and add a hop that services do not expect.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct, convert

from gitmesh.core.model.behind_proxy import BEHIND_PROXY, PROBE_HEADER, PROBE_OK
from gitmesh.core.model.mesh import Json
from gitmesh.host.adapters.base import Backend

_GATEWAYS = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")
"""A proxy on this node appears as podman's gateway, which can have any private address. The port guard
rejects containers and unlisted machines."""
_IPV4 = r"\[?(?:::(?i:ffff):)?([0-9]+(?:\.[0-9]+){3})\]?(?::[0-9]+)?"
_IPV6 = r"\[([0-9A-Fa-f:.]+)\](?::[0-9]+)?|([0-9A-Fa-f:.]+)"
_LAST_ADDRESS = rf"(?:^|,) *(?:{_IPV4}|{_IPV6})$"
"""One of its three groups is the address, without the brackets and port that some proxies add."""
_UNKNOWN = "unknown"
_FORWARDED = {"X-Forwarded-For": ["{http.vars.client_ip}"], "X-Forwarded-Proto": ["https"]}


class FrontProxy(Struct, frozen=True):
    """The address `ranges` of the proxy, and the `port` on which Caddy listens for it."""

    ranges: tuple[str, ...]
    port: int

    @classmethod
    def of(cls, backend: Backend) -> FrontProxy | None:
        option = backend.options.get(BEHIND_PROXY)
        return None if option is None else convert(option, cls)

    def server(self, routes: Sequence[Json]) -> dict[str, Json]:
        """Return the HTTP server that offers `routes` to the proxy."""
        no_route = {"handle": [_respond(503, "no route has this name; the proxy must keep the Host header")]}
        return {
            "listen": [f":{self.port}"],
            "automatic_https": {"disable": True},
            "routes": [*self._entry_routes(), *routes, no_route],
        }

    def _entry_routes(self) -> list[Json]:
        """Return the routes that check the proxy's request and take the client's address from it."""
        is_proxy = {"remote_ip": {"ranges": [*self.ranges, *_GATEWAYS]}}
        reject = _respond(403, f"{{http.request.remote.host}} is not listed in `{BEHIND_PROXY}`")
        answer_probe = {"handler": "headers", "response": {"set": {PROBE_HEADER: [PROBE_OK]}}}
        read_client = {
            "handler": "map",
            "source": "{http.request.header.X-Forwarded-For}",
            "destinations": ["{gitmesh_client}"],
            "mappings": [{"input_regexp": _LAST_ADDRESS, "outputs": ["${1}${2}${3}"]}],
            "defaults": [_UNKNOWN],
        }
        lacks_client = _respond(502, "the proxy must send the client's address in X-Forwarded-For")
        to_https = _respond(308, "the proxy sent X-Forwarded-Proto: http")
        to_https["headers"]["Location"] = ["https://{http.request.host}{http.request.uri}"]
        return [
            {"match": [{"not": [is_proxy]}], "handle": [reject]},
            {"handle": [read_client, {"handler": "vars", "client_ip": "{gitmesh_client}"}]},
            {"match": [{"vars": {"client_ip": [_UNKNOWN]}}], "handle": [lacks_client]},
            {"match": [{"header": {"X-Forwarded-Proto": ["http"]}}], "handle": [to_https]},
            {"match": [{"header": {PROBE_HEADER: [PROBE_OK]}}], "handle": [answer_probe]},
        ]


def with_forwarded_client(route: Json) -> Json:
    """Return a copy of `route` whose allow-lists and upstreams see the client instead of the proxy."""
    if isinstance(route, list):
        return [with_forwarded_client(each) for each in route]
    if not isinstance(route, dict):
        return route
    copied = {key: with_forwarded_client(each) for key, each in route.items()}
    if "remote_ip" in copied:
        copied["client_ip"] = copied.pop("remote_ip")
    if copied.get("handler") == "reverse_proxy":
        request = copied.setdefault("headers", {}).setdefault("request", {})
        request["set"] = request.get("set", {}) | _FORWARDED
    return copied


def _respond(status: int, reason: str) -> Json:
    headers = {PROBE_HEADER: [reason]}
    return {
        "handler": "static_response",
        "status_code": status,
        "headers": headers,
        "body": f"gitmesh: {reason}\n",
    }
