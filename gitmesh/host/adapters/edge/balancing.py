"""Spreads a route's requests over the copies of a replicated service. Pure.

Caddy serves nothing while every upstream fails its check, and a redirect or a slow answer already counts as a
failure. A request therefore falls back from the copies that pass their check to those without a recent
server error, and then to all copies.
"""

from __future__ import annotations

import hmac
from collections.abc import Sequence

from gitmesh.core.model.mesh import Json

_LEAST_BUSY = {"selection_policy": {"policy": "least_conn"}}
_COOKIE_PARTS = ("cookie name", "cookie key")
_NOT_SENT = "^(dial |no upstreams available)"
"""The errors of Go and Caddy after which no copy has received the request, unless it is safe to resend."""


def sticky_policy(mesh_id: str, route: str) -> Json:
    """Return the policy that keeps a visitor of `route` on one copy, with the same cookie on every edge.

    The cookie is an HMAC of the copy's address, which anyone with the key could find by guessing. The key
    comes from the mesh's random ID: all edges know it, and whoever can read it can also read the addresses.
    """
    name, key = (hmac.digest(mesh_id.encode(), f"{use} {route}".encode(), "sha256") for use in _COOKIE_PARTS)
    return {"policy": "cookie", "name": f"gitmesh-copy-{name.hex()[:8]}", "secret": key.hex()}


def balanced_proxy(
    copies: Sequence[dict[str, Json]], host: str, health_path: str | None, policy: Json = None
) -> Json:
    """Return one handler for the proxy handlers of all `copies`, which differ only in their upstream.

    The last fallback ignores `policy`: it has no checks, so a cookie would hold a request at a dead copy.
    """
    holding = copies[0]["load_balancing"]
    to_any = {
        **copies[0],
        "upstreams": [upstream for each in copies for upstream in each["upstreams"]],
        "load_balancing": {**holding, **_LEAST_BUSY},
    }
    # A reload resets Caddy's verdicts. The passive check then makes a retry avoid the copy that just failed.
    passive = {"fail_duration": "5s"}
    # These retries do not pause, because a reload would end a request during its pause.
    resends = holding["retry_match"]
    retrying = {"retries": len(copies) + len(resends), "retry_match": resends}
    retrying |= {"selection_policy": policy} if policy else _LEAST_BUSY

    def checked(**checks: Json) -> Json:
        return {**to_any, "load_balancing": retrying, "health_checks": checks}

    if not health_path:
        return _unless_sent(checked(passive=passive), to_any)
    to_healthy = checked(passive=passive, active=_active_check(host, health_path))
    to_working = checked(passive={**passive, "unhealthy_status": [5]})
    return _unless_sent(to_healthy, _unless_sent(to_working, to_any))


def _unless_sent(proxy: Json, fallback: Json) -> Json:
    """Return `proxy` with a `fallback` for the requests that it could not send."""
    fail = {"handler": "error", "status_code": "{http.error.status_code}", "error": "{http.error.message}"}
    return on_error(proxy, {"match": [error_matcher(_NOT_SENT)], "handle": [fallback]}, {"handle": [fail]})


def _active_check(host: str, path: str) -> Json:
    """Return a check with a visitor's headers. One failure is enough, so it also acts at once on a reload."""
    headers = {"Host": host, "X-Forwarded-Host": host, "X-Forwarded-Proto": "https", "User-Agent": "gitmesh"}
    return {
        "uri": path,
        "headers": {name: [value] for name, value in headers.items()},
        "interval": "2s",
        "timeout": "2s",
    }


def on_error(handler: Json, *routes: Json) -> Json:
    """Return `handler` with `routes` for its errors. Unless one of them responds, the next handler runs."""
    return {"handler": "subroute", "routes": [{"handle": [handler]}], "errors": {"routes": list(routes)}}


def error_matcher(pattern: str) -> Json:
    return {"vars_regexp": {"{http.error.message}": {"name": "gitmesh_error", "pattern": pattern}}}
