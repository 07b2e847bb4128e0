"""Read a service's settings for Traefik, nginx-proxy and caddy-docker-proxy. Pure.

Only the settings listed here are equivalent to a route. Any other may have restricted access.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from msgspec import Struct

from gitmesh.composefile.common.quoting import redact_key
from gitmesh.composefile.common.value import UNSET, ComposeValue, blank_unset
from gitmesh.credentials.words import is_port

NON_HTTP_PREFIXES = ("traefik.tcp.", "traefik.udp.")
"""The prefixes of labels that are irrelevant to routes."""
_LABEL = re.compile(r"traefik\.|caddy(?:$|[._])|com\.github\.(?:nginx-proxy|jrcs)\.")
_VARIABLE = re.compile(
    r"VIRTUAL_(?!ENV)\w+|NETWORK_ACCESS|HTTPS_METHOD|HSTS|SSL_POLICY|CERT_NAME|EXTERNAL_HTTPS?_PORT"
)
_HOSTS = r"""Host\(([^()]*)\)"""
_WHOLE_HOST = rf"""{_HOSTS}(?:&&PathPrefix\([`"']/[`"']\))?"""
_ONLY_HOSTS = re.compile(rf"\(?{_WHOLE_HOST}\)?(?:\|\|\(?{_WHOLE_HOST}\)?)*")
_UPSTREAMS = r"\{\{\s*upstreams(?:\s+(https?|h2c))?(?:\s+([0-9]+))?\s*\}\}"
_SUPPORTED = re.compile(
    r"(?is)traefik\.(?:enable|docker\.[\w.]+)=.*"
    r"|traefik\.http\.routers\.[^.]+\.(?:entrypoints|service|priority|tls|tls\.(?:certresolver|domains\S*))=.*"
    r"|traefik\.http\.services\.[^.]+\.loadbalancer\."
    r"(?:server\.port=.*|server\.scheme=(?:https?|h2c)|passhostheader=true)"
    r"|traefik\.http\.middlewares\.[^.]+\.(?:redirectscheme|compress)\b.*"
    rf"|caddy=.*|caddy\.encode=.*|caddy\.reverse_proxy={_UPSTREAMS}"
    r"|VIRTUAL_(?:HOST=.*|PORT=.*|PROTO=https?|PATH=/|DEST=/?)|NETWORK_ACCESS=external|HTTPS_METHOD=redirect"
)
"""The `name=value` settings that a route reproduces."""
_UNRESTRICTIVE = re.compile(
    r"traefik\.(?:http\.(?:middlewares|services)|tcp|udp)\..*|HSTS|SSL_POLICY|CERT_NAME|HTTPS_METHOD"
)
"""Settings that do not restrict access by themselves. A middleware only does once a router uses it."""
_HARMLESS = re.compile(r"traefik\.http\.middlewares\.([^.]+)\.(?:redirectscheme|compress|headers|buffering)")
_ROUTER = re.compile(r"traefik\.http\.routers\.[^.]+\.(rule|middlewares)")


class UnsupportedProxySetting(Struct, frozen=True):
    """A proxy setting under a service's `key` that routes do not reproduce."""

    key: str
    value: ComposeValue
    description: str
    may_restrict: bool


def proxy_settings(service: ComposeValue) -> Iterator[tuple[str, str, ComposeValue]]:
    """Yield the section (`labels` or `environment`), name and value of each proxy setting."""
    for name, value in service.under("labels").items():
        if _LABEL.match(name.lower()):
            yield "labels", name.lower(), value
    variables = service.under("environment")
    hosts = (each for name, each in variables.items() if name.startswith("VIRTUAL_HOST"))
    # Compose omits a pass-through variable that has no value.
    if any(each.variables or UNSET not in each.text for each in hosts):
        yield from (
            ("environment", name, each) for name, each in variables.items() if _VARIABLE.fullmatch(name)
        )


def unsupported_settings(service: ComposeValue) -> Iterator[UnsupportedProxySetting]:
    """Yield the proxy settings that routes do not reproduce, except additional host names."""
    settings = list(proxy_settings(service))
    harmless = {found[1] for _, name, _ in settings if (found := _HARMLESS.match(name))}
    for key, name, value in settings:
        of_router = _ROUTER.fullmatch(name)
        if of_router is None:
            if blank_unset(value.text) and not _SUPPORTED.fullmatch(f"{name}={value.text}"):
                yield UnsupportedProxySetting(
                    key, value, f"`{redact_key(name)}`", not _UNRESTRICTIVE.fullmatch(name)
                )
        elif of_router[1] == "middlewares":
            # A middleware that is defined elsewhere could do anything.
            for each in re.findall(r"[\w@-]+", value.text):
                if each.lower().removesuffix("@docker") not in harmless:
                    yield UnsupportedProxySetting(
                        key, value, f"the middleware `{each.partition('@')[0]}`", may_restrict=True
                    )
        elif not _ONLY_HOSTS.fullmatch("".join(value.text.split())):
            yield UnsupportedProxySetting(
                key, value, "a rule on the path, a header or the client", may_restrict=True
            )
    ports = [value for _, name, value in settings if re.fullmatch(r"traefik\.http\..*\.server\.port", name)]
    if len({each.text for each in ports}) > 1:
        # One router's host name must not be routed to another router's port.
        yield UnsupportedProxySetting(
            "labels", ports[-1], "several ports, only one of which gets the route", may_restrict=True
        )


def proxied_hosts(service: ComposeValue) -> Iterator[tuple[str, str, ComposeValue]]:
    """Yield the section, host name and defining value for each host name that a proxy serves."""
    for key, name, value in proxy_settings(service):
        if name.startswith("traefik.http.routers."):
            lists = re.findall(_HOSTS, value.text)
        else:
            lists = [value.text] if name in ("caddy", "VIRTUAL_HOST") else []
        for each in re.findall(r"""[^\s,`"']+""", " ".join(lists)):
            yield key, each.rpartition("//")[2], value


def upstream(service: ComposeValue) -> tuple[str, str]:
    """Return the scheme and port that the proxy connects to. Each is empty if unspecified."""
    scheme = port = ""
    for _, name, value in proxy_settings(service):
        if name.startswith(NON_HTTP_PREFIXES):
            continue
        if name == "caddy.reverse_proxy" and (found := re.search(_UPSTREAMS, value.text)):
            scheme, port = scheme or found[1] or "", port or found[2] or ""
        elif name.endswith((".server.scheme", "VIRTUAL_PROTO")) and value.text in ("http", "https", "h2c"):
            scheme = scheme or value.text
        elif name.endswith(("loadbalancer.server.port", "VIRTUAL_PORT")) and is_port(value.text):
            port = port or value.text
    return scheme, port
