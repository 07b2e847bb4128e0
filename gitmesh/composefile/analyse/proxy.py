"""What a service tells Traefik, nginx-proxy or caddy-docker-proxy. Pure.

Only what is listed here counts as done by a route. Anything else may be what kept people out.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from msgspec import Struct

from gitmesh.composefile.common.quoting import quotable
from gitmesh.composefile.common.value import UNSET, ComposeValue, blank_unset
from gitmesh.composefile.common.words import is_port

NO_HTTP = ("traefik.tcp.", "traefik.udp.")
"""How the labels begin that tell nothing of a route."""
_LABEL = re.compile(r"traefik\.|caddy(?:$|[._])|com\.github\.(?:nginx-proxy|jrcs)\.")
_VARIABLE = re.compile(
    r"VIRTUAL_(?!ENV)\w+|NETWORK_ACCESS|HTTPS_METHOD|HSTS|SSL_POLICY|CERT_NAME|EXTERNAL_HTTPS?_PORT"
)
_HOSTS = r"""Host\(([^()]*)\)"""
_WHOLE_HOST = rf"""{_HOSTS}(?:&&PathPrefix\([`"']/[`"']\))?"""
_ONLY_HOSTS = re.compile(rf"\(?{_WHOLE_HOST}\)?(?:\|\|\(?{_WHOLE_HOST}\)?)*")
_UPSTREAMS = r"\{\{\s*upstreams(?:\s+(https?|h2c))?(?:\s+([0-9]+))?\s*\}\}"
_SAME = re.compile(
    r"(?is)traefik\.(?:enable|docker\.[\w.]+)=.*"
    r"|traefik\.http\.routers\.[^.]+\.(?:entrypoints|service|priority|tls|tls\.(?:certresolver|domains\S*))=.*"
    r"|traefik\.http\.services\.[^.]+\.loadbalancer\."
    r"(?:server\.port=.*|server\.scheme=(?:https?|h2c)|passhostheader=true)"
    r"|traefik\.http\.middlewares\.[^.]+\.(?:redirectscheme|compress)\b.*"
    rf"|caddy=.*|caddy\.encode=.*|caddy\.reverse_proxy={_UPSTREAMS}"
    r"|VIRTUAL_(?:HOST=.*|PORT=.*|PROTO=https?|PATH=/|DEST=/?)|NETWORK_ACCESS=external|HTTPS_METHOD=redirect"
)
"""`name=value` of what a route does too."""
_NO_GATE = re.compile(
    r"traefik\.(?:http\.(?:middlewares|services)|tcp|udp)\..*|HSTS|SSL_POLICY|CERT_NAME|HTTPS_METHOD"
)
"""What by itself keeps nobody out. A middleware does so where a router uses it."""
_HARMLESS = re.compile(r"traefik\.http\.middlewares\.([^.]+)\.(?:redirectscheme|compress|headers|buffering)")
_ROUTER = re.compile(r"traefik\.http\.routers\.[^.]+\.(rule|middlewares)")


class UnsupportedProxySetting(Struct, frozen=True):
    """Something below a service's `key` that a route does not do. `is_gate`: it may have kept people out."""

    key: str
    value: ComposeValue
    what: str
    is_gate: bool


def proxy_settings(part: ComposeValue) -> Iterator[tuple[str, str, ComposeValue]]:
    """All that a service tells a proxy: the key that it stands below, its name and its value."""
    for name, value in part.under("labels").items():
        if _LABEL.match(name.lower()):
            yield "labels", name.lower(), value
    variables = part.under("environment")
    hosts = (each for name, each in variables.items() if name.startswith("VIRTUAL_HOST"))
    # One that is only passed on, and has no value, is not there under compose.
    if any(each.variables or UNSET not in each.text for each in hosts):
        yield from (
            ("environment", name, each) for name, each in variables.items() if _VARIABLE.fullmatch(name)
        )


def unsupported_settings(part: ComposeValue) -> Iterator[UnsupportedProxySetting]:
    """What of that a route does not do, but for further names."""
    settings = list(proxy_settings(part))
    harmless = {found[1] for _, name, _ in settings if (found := _HARMLESS.match(name))}
    for key, name, value in settings:
        of_router = _ROUTER.fullmatch(name)
        if of_router is None:
            if blank_unset(value.text) and not _SAME.fullmatch(f"{name}={value.text}"):
                yield UnsupportedProxySetting(key, value, f"`{quotable(name)}`", not _NO_GATE.fullmatch(name))
        elif of_router[1] == "middlewares":
            # One that is defined elsewhere could be anything.
            for each in re.findall(r"[\w@-]+", value.text):
                if each.lower().removesuffix("@docker") not in harmless:
                    yield UnsupportedProxySetting(
                        key, value, f"the middleware `{each.partition('@')[0]}`", is_gate=True
                    )
        elif not _ONLY_HOSTS.fullmatch("".join(value.text.split())):
            yield UnsupportedProxySetting(
                key, value, "a rule on the path, a header or the client", is_gate=True
            )
    ports = [value for _, name, value in settings if re.fullmatch(r"traefik\.http\..*\.server\.port", name)]
    if len({each.text for each in ports}) > 1:
        # The name of one router must not lead to the port of another.
        yield UnsupportedProxySetting(
            "labels", ports[-1], "several ports, only one of which gets the route", is_gate=True
        )


def names(part: ComposeValue) -> Iterator[tuple[str, str, ComposeValue]]:
    """The names under which a proxy has it, each between the key and the value that say so."""
    for key, name, value in proxy_settings(part):
        if name.startswith("traefik.http.routers."):
            lists = re.findall(_HOSTS, value.text)
        else:
            lists = [value.text] if name in ("caddy", "VIRTUAL_HOST") else []
        for each in re.findall(r"""[^\s,`"']+""", " ".join(lists)):
            yield key, each.rpartition("//")[2], value


def upstream(part: ComposeValue) -> tuple[str, str]:
    """The scheme and the port at which a proxy reaches it; each is empty where nothing says it."""
    scheme = port = ""
    for _, name, value in proxy_settings(part):
        if name.startswith(NO_HTTP):
            continue
        if name == "caddy.reverse_proxy" and (found := re.search(_UPSTREAMS, value.text)):
            scheme, port = scheme or found[1] or "", port or found[2] or ""
        elif name.endswith((".server.scheme", "VIRTUAL_PROTO")) and value.text in ("http", "https", "h2c"):
            scheme = scheme or value.text
        elif name.endswith(("loadbalancer.server.port", "VIRTUAL_PORT")) and is_port(value.text):
            port = port or value.text
    return scheme, port
