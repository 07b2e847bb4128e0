"""Caddy handlers for forward authentication, in the protocol of oauth2-proxy. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from itertools import product
from urllib.parse import urlencode

from gitmesh.core.model.mesh import Json

_PREFIX = "/.gitmesh/sign-in"
PAGES = f"{_PREFIX}/*"
_URI = "{http.request.uri}"
_NOT_A_MEMBER = "You are signed in, but none of your groups may open this site. Ask its administrator.\n"
_IDENTITY = {"Remote-User": "Preferred-Username", "Remote-Email": "Email", "Remote-Groups": "Groups"}
"""The headers that a service receives, each with its source among the server's `X-Auth-Request-` headers."""
_TRUSTED_BY_SERVICES = (
    *(*_IDENTITY, "Remote-Name", "X-Remote-User", "X-Auth-Request*", "X-Webauth*"),
    *(f"X-Forwarded-{each}" for each in ("User", "Email", "Groups", "Preferred*")),
)
AMBIGUOUS_PATH = r"(?i)^[^?]*((/|%2f)(\.|%2e){2}|\\|%5c|%25(2e|2f|5c|25))"
"""A parent segment, backslash or double encoding, with which a service might leave a public path."""

REMOVE_IDENTITY: Json = {
    "handler": "headers",
    "request": {
        # CGI, PHP and WSGI do not distinguish `_` from `-`.
        "delete": [
            name.replace("-", "{}").format(*separators)
            for name in _TRUSTED_BY_SERVICES
            for separators in product("-_", repeat=name.count("-"))
        ]
    },
}
REMOVE_SESSION: Json = {
    "handler": "headers",
    "request": {"replace": {"Cookie": [{"search_regexp": "__Host-gitmesh[^;]*(; *)?"}]}},
}
"""With a visitor's session cookie, one service could sign in to another."""


def pages_route(server: str) -> Json:
    """Return the subroute for the server's own pages, such as its callback."""
    return {"match": [{"path": [PAGES]}], "handle": [_call(server)]}


def check_route(server: str, groups: Sequence[str], public: Sequence[str]) -> Json:
    """Return the subroute that lets a request continue only if it is `public` or the server accepts it."""
    identity = {
        "set": {
            name: [f"{{http.reverse_proxy.header.X-Auth-Request-{each}}}"] for name, each in _IDENTITY.items()
        },
        # For a missing header, Caddy leaves the placeholder itself.
        "replace": {name: [{"search_regexp": r"^\x7bhttp\.reverse_proxy\..*"}] for name in _IDENTITY},
    }
    keep_session = {"handler": "copy_response_headers", "include": ["Set-Cookie"]}
    admit = [keep_session, {"handler": "headers", "request": identity}]
    deny = [keep_session, {"handler": "static_response", "status_code": 403, "body": _NOT_A_MEMBER}]
    query = urlencode({"allowed_groups": ",".join(groups)}) if groups else ""
    check = _call(server, f"auth?{query}")
    check["handle_response"] = [
        {"match": {"status_code": [2]}, "routes": [{"handle": admit}]},
        {"match": {"status_code": [401]}, "routes": [{"handle": [_call(server, "start?")]}]},
        {"match": {"status_code": [403]}, "routes": [{"handle": deny}]},
    ]
    if not public:
        return {"handle": [check]}
    # Caddy's path matcher decodes, cleans and ignores case, but the service receives the original.
    is_public = uri_matcher(f"^({'|'.join(map(re.escape, public))})([/?]|$)")
    return {"match": [{"not": [is_public]}, uri_matcher(AMBIGUOUS_PATH)], "handle": [check]}


def uri_matcher(pattern: str) -> Json:
    # In Caddy 2.10, `vars_regexp` would expand the placeholders in a visitor's query.
    return {"expression": f"{_URI}.matches({json.dumps(pattern)})"}


def _call(server: str, page: str = "") -> dict[str, Json]:
    """Return a handler that passes the request to the server, or only its headers to the server's `page`."""
    headers = ("X-Forwarded-Uri", "X-Auth-Request-Redirect") if page else ("X-Forwarded-Uri",)
    return {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": server}],
        "transport": {"protocol": "http", "dial_timeout": "2s", "response_header_timeout": "30s"},
        "headers": {"request": {"set": {name: [_URI] for name in headers}}},
        **({"rewrite": {"method": "GET", "uri": f"{_PREFIX}/{page}"}} if page else {}),
    }
