"""Determine which services users reach, on which port and under which host name."""

from __future__ import annotations

import re
from collections.abc import Collection, Container, Mapping
from itertools import pairwise

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.composefile.analyse import proxy
from gitmesh.composefile.analyse.addresses import Ingress, service_words
from gitmesh.composefile.common.quoting import redact_key
from gitmesh.composefile.common.value import ComposeValue
from gitmesh.credentials.word_lists import NON_HTTP_PORTS
from gitmesh.credentials.words import holds_public_name, is_port, is_worker, words

_STANDARD_ENTRY_POINT = re.compile(r"(?i)(?<![\w-])(?:web|web-?secure|https?)(?![\w-])")
_PRIVATE_DOMAIN = re.compile(
    r"(?i)\.(?:lan|local|localhost|localdomain|home|internal|fritz\.box|ts\.net)(?:\.|$)"
)
_LAN = re.compile(r"(?<![\w.])192\.168\.[0-9]+\.[0-9]+(?![\w/.])|//192\.168\.")
_FRONTS = frozenset(("FRONTEND", "UI", "NGINX", "PROXY", "GATEWAY", "CADDY", "TRAEFIK", "HAPROXY"))
"""Words for a front end, which may serve the address that another service declares."""
_SURELY_WEB = (80, 3000, 8080, 8000)
"""The ports preferred over a health check's port, which may be for management."""
_WEB = (*_SURELY_WEB, 5000, 8888, 9000, 3001, 4000, 5173, 8081, 8090, 1337, 9090, 443, 8443)
_MAX_PORTS = 20
_LISTEN_ADDRESS = re.compile(r"(?:http://)?(?:0\.0\.0\.0|\[::\]|[*+])?:([0-9]+)/?")
_OTHER_LISTENERS = frozenset(("METRICS", "DEBUG", "GRPC", "RPC", "HTTPS", "TLS", "CLUSTER", "DISPLAY"))


class PublicService(Struct, frozen=True):
    """A service that gets a route, with its port and its host name if the files specify one.

    If `why_private` is not empty, the route starts disabled for that reason.
    """

    service: str
    port: int
    is_port_known: bool
    name: str | None
    why_private: str = ""
    rivals: tuple[str, ...] = ()
    """The services that could be the public one as well."""
    name_owner: str = ""
    """Another service that had the same host name and keeps it."""


def find_public_services(
    services: Mapping[str, ComposeValue],
    stores: Collection[str],
    used: Collection[str],
    *,
    known: Mapping[str, int],
    project: str,
    ingress: Ingress,
) -> list[PublicService]:
    """Choose the public services: by proxy labels, else by the application's address, else an unused one.

    `stores` are never public, `used` are referred to by other services, and `known` has the images' ports.
    """
    ranks = {name: _rank(name, service, known.get(name), project) for name, service in services.items()}
    # An anchor or `env_file` can give several services the same proxy settings, meant for only one.
    labelled: dict[frozenset[tuple[str, str]], list[str]] = {}
    for name, service in services.items():
        if name not in stores and _has_proxy_host(service):
            settings = frozenset((key, each.text) for _, key, each in proxy.proxy_settings(service))
            labelled.setdefault(settings, []).append(name)
    if labelled:
        best = (max(alike, key=ranks.__getitem__) for alike in labelled.values())
        return [_to_public_service(name, services[name], known.get(name)) for name in best]
    free = [name for name in services if name not in stores]
    alone = [name for name in free if name not in used] or free
    if not any(_tcp_ports(services[name]) or name in known for name in alone):
        # A sidecar depends on the application but serves nothing. Many share its image or use Docker's
        # socket.
        images = {_image(services[name]) for name in alone}
        are_agents = all(_has_socket(services[name]) for name in alone)
        alone = (
            [name for name in free if services[name].under("ports") and _may_serve_http(services[name], None)]
            or [
                name
                for name in free
                if _health_check_port(services[name]) and images == {_image(services[name])}
            ]
            or [name for name in free if are_agents and name in known and may_be_http(known[name])]
            or alone
        )
    if not any(port in _WEB for name in alone for port in _tcp_ports(services[name])):
        # A sidecar may also serve another protocol, such as an SNMP trap receiver in the same image.
        images = {_image(services[name]) for name in alone}
        same_image = [
            name for name in http_entry_points(services, stores) if _image(services[name]) in images
        ]
        alone = [name for name in same_image if set(_tcp_ports(services[name])) & set(_SURELY_WEB)] or alone
    ranked = sorted(alone, key=ranks.__getitem__, reverse=True)
    if not ranked or not _may_serve_http(services[ranked[0]], known.get(ranked[0])):
        return []
    first, open_ = ranked[0], http_entry_points(services, stores)
    is_front = service_words(first, services[first]) & _FRONTS
    proxied = ingress.reached_by_port() | ingress.reached_by_name()
    reached = ingress.reached_by_port() if is_front else proxied
    meant = [name for name in open_ if name in reached]
    if meant and first not in proxied and (first in open_ or not is_front):
        first = max(meant, key=ranks.__getitem__)
    http_services = [
        name for name in ranked if not is_worker(name) and any(map(may_be_http, _tcp_ports(services[name])))
    ]
    candidates = {*open_, *http_services}
    rivals = tuple(name for name in services if name != first and name in candidates)
    return [replace(_to_public_service(first, services[first], known.get(first)), rivals=rivals)]


def _image(service: ComposeValue) -> str:
    return service.text_at("image")


def http_entry_points(services: Mapping[str, ComposeValue], stores: Collection[str]) -> list[str]:
    """Return the services that publish an HTTP port on a fixed host port."""
    return [
        name
        for name, service in services.items()
        if name not in stores and not is_worker(name)
        if any(
            "published" in each.map
            and each.map["target"].text in map(str, filter(may_be_http, _tcp_ports(service)))
            for each in service.under("ports").values()
        )
    ]


def _has_proxy_host(service: ComposeValue) -> bool:
    labels = {name: value.text for name, value in service.under("labels").items()}
    by_traefik = any(
        name.startswith("traefik.http.routers.") and "Host" in text for name, text in labels.items()
    )
    others = (name for _, name, _ in proxy.proxy_settings(service))
    return by_traefik or any(re.fullmatch(r"caddy(?:_[0-9]+)?|VIRTUAL_HOST\w*", each) for each in others)


def was_public(service: ComposeValue) -> bool:
    """Return whether a proxy served the service under a public host name on a standard entry point."""
    names = (name for _, name, _ in proxy.proxied_hosts(service))
    return not _is_hidden(service) and any("." in each and not is_local_name(each) for each in names)


def is_local_name(name: str) -> bool:
    """Return whether a host name belongs to a private network."""
    return _PRIVATE_DOMAIN.search(name) is not None


def _is_hidden(service: ComposeValue) -> bool:
    """Return whether Traefik is disabled for the service or uses a non-standard entry point."""
    return any(
        (name.lower().endswith(".entrypoints") and not _STANDARD_ENTRY_POINT.search(value.text))
        or (name == "traefik.enable" and value.text == "false")
        for name, value in service.under("labels").items()
        if not name.lower().startswith(proxy.NON_HTTP_PREFIXES)
    )


def why_private(service: ComposeValue, port: int, name: str | None) -> str:
    """Return the evidence that access to a service was restricted, or an empty string."""
    if any(each.may_restrict for each in proxy.unsupported_settings(service)) or (
        _has_proxy_host(service) and _is_hidden(service)
    ):
        return "the old proxy may have restricted access"
    if name is not None and not was_public(service) and is_local_name(name):
        return "the host name belongs to a private network"
    if name not in (None, "localhost"):
        return ""  # its variables need the route, or its host name was public
    bound = [
        bind_address(each) for each in service.under("ports").values() if each.map["target"].text == str(port)
    ]
    if bound and all(bound):
        return "the port was bound to one address"
    if any(_LAN.search(each.text) for each in service.under("environment").values()):
        return "the service refers to a private network address"
    return "the service controls the host or a device" if _controls_host(service) else ""


def _controls_host(service: ComposeValue) -> bool:
    """Return whether a service is privileged or mounts a device or socket."""
    return service.text_at("privileged") == "true" or bool(service.under("devices")) or _has_socket(service)


def _has_socket(service: ComposeValue) -> bool:
    return any(each.text_at("source").endswith(".sock") for each in service.under("volumes").values())


def bind_address(port: ComposeValue) -> str:
    """Return the host address of a published port, or an empty string for all addresses."""
    address = port.text_at("host_ip")
    return "" if re.fullmatch("[0.:]*", address) else address


def scheme_of(service: ComposeValue, port: int) -> str:
    """Return the scheme with which the proxy connects to `port`."""
    return proxy.upstream(service)[0] or ("https" if port in (443, 8443) else "http")


def _rank(name: str, service: ComposeValue, known: int | None, project: str) -> tuple[int, ...]:
    """Return a sort key that is greater for a likelier public service. `known` is its image's port."""
    ports = _tcp_ports(service)
    env = service.under("environment")
    terms = words(name)
    return (
        -int(is_worker(name)),
        int(any(map(may_be_http, ports))),
        -int(_has_socket(service)),
        int(
            name == project
            or bool(
                terms & {"WEB", "APP", "FRONTEND", "DASHBOARD", "GATEWAY", "NGINX", "PROXY", "SERVER", "UI"}
            )
        ),
        int(any(holds_public_name(each) for each in env)),
        int(known is not None),
        len(service.map),
    )


def _may_serve_http(service: ComposeValue, known: int | None) -> bool:
    """Return False if all the service's ports, or else its image's port `known`, use other protocols."""
    if ports := _tcp_ports(service) or ([] if known is None else [known]):
        return any(map(may_be_http, ports))
    published = service.under("ports")
    return (
        not published
        or not all(each.endswith("/udp") for each in published)
        or bool(_health_check_port(service))
    )


def may_be_http(port: int) -> bool:
    """Return whether `port` is not a well-known port of another protocol."""
    return port not in NON_HTTP_PORTS


def is_port_guessed(service: ComposeValue, port: int) -> bool:
    """Return whether no label, health check or convention identifies `port` as the HTTP port."""
    fetched = _health_check_port(service)
    if port == fetched or proxy.upstream(service)[1]:
        return False
    # Neither a label without a port nor convention decides between ports such as 8000 and 8080.
    ports = set(filter(may_be_http, _tcp_ports(service))) - {443, 8443}
    if len(ports.intersection(_SURELY_WEB) or ports) > 1:
        return True
    return not _has_proxy_host(service) and (fetched is not None or port not in _SURELY_WEB)


def port_ranges(numbers: Collection[int]) -> list[range]:
    """Group `numbers` into sorted ranges of consecutive ports."""
    starts = sorted(each for each in numbers if each - 1 not in numbers)
    lasts = sorted(each for each in numbers if each + 1 not in numbers)
    return [range(first, last + 1) for first, last in zip(starts, lasts, strict=True)]


def excess_ports(service: ComposeValue) -> set[int]:
    """Return the ports to omit so that at most `_MAX_PORTS` remain: the longest ranges, or else all."""
    targets = (each.map["target"].text for each in service.under("ports").values())
    numbers = {int(each) for each in targets if each.isdecimal()}
    excess: set[int] = set()
    for each in sorted(port_ranges(numbers), key=len, reverse=True):
        if len(numbers) - len(excess) > _MAX_PORTS:
            excess.update(each if len(each) > 1 else numbers)
    return excess


def _tcp_ports(service: ComposeValue) -> list[int]:
    """Return a service's published and then its exposed TCP container ports."""
    found = [
        int(port.map["target"].text)
        for port in service.under("ports").values()
        if port.map["target"].text.isdecimal() and port.text_at("protocol", default="tcp") == "tcp"
    ]
    return found + [
        int(each.split("/")[0]) for each in service.under("expose") if is_port(each.split("/")[0])
    ]


def _to_public_service(name: str, service: ComposeValue, known: int | None) -> PublicService:
    port, sure = _choose_http_port(service, known)
    return PublicService(name, port, sure, next((each for _, each, _ in proxy.proxied_hosts(service)), None))


def _choose_http_port(service: ComposeValue, known: int | None) -> tuple[int, bool]:
    """Return the service's HTTP port, and False if it is only the default. `known` is the image's port."""
    if upstream := proxy.upstream(service)[1]:
        return int(upstream), True
    ports = list(filter(may_be_http, _tcp_ports(service)))
    if known is not None and may_be_http(known) and (known in ports or not ports):
        return known, True
    fetched, excess = _health_check_port(service), excess_ports(service)
    ports = [each for each in ports if each not in excess or each == fetched] or ports
    if ports:
        return next(each for each in (*_SURELY_WEB, fetched, *_WEB, *ports) if each and each in ports), True
    if fetched is not None:
        return fetched, True
    setting = service.text_at("environment", "PORT")
    port = int(setting) if is_port(setting) else _listen_port(service)
    return port or 80, port is not None


def _listen_port(service: ComposeValue) -> int | None:
    """Return the HTTP port of a listen address in a service's environment or command, or None."""
    settings = [(name, each.text) for name, each in service.under("environment").items()]
    settings += pairwise(re.split(r"[\s=]+", " ".join(each.text for each in service.items_at("command"))))
    for name, text in sorted(settings, key=lambda each: not words(each[0]) & {"HTTP", "WEB"}):
        found = _LISTEN_ADDRESS.fullmatch(text)
        if found and is_port(found[1]) and may_be_http(int(found[1])) and not words(name) & _OTHER_LISTENERS:
            return int(found[1])
    return None


def _health_check_port(service: ComposeValue) -> int | None:
    """Return the local port that a service's health check fetches, or None."""
    for each in service.items_at("healthcheck", "test"):
        if found := re.search(r"https?://(?:localhost|127\.0\.0\.1|0\.0\.0\.0):([0-9]+)", each.text):
            return int(found[1])
    return None


def format_ports(value: ComposeValue, only: Container[int] | None = None) -> str:
    """Format a service's container ports, or `only` some, as `80/tcp, 5000-5010/udp`."""
    found = {
        (redact_key(each.text_at("protocol", default="tcp")), int(target))
        for each in value.under("ports").values()
        if (target := each.map["target"].text).isdecimal() and (only is None or int(target) in only)
    }
    return ", ".join(
        f"{each[0]}/{protocol}" if len(each) == 1 else f"{each[0]}-{each[-1]}/{protocol}"
        for protocol in sorted({protocol for protocol, _ in found})
        for each in port_ranges({number for kind, number in found if kind == protocol})
    )
