"""Determine which service an address in an environment variable referred to. Pure.

A published port identifies the service. Otherwise it is the service that declares the address as its own.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from functools import cache
from typing import Final

from msgspec import Struct

from gitmesh.composefile.analyse import proxy
from gitmesh.composefile.common.grouping import group_by_key
from gitmesh.composefile.common.texts import replace_matches
from gitmesh.composefile.common.value import END, UNSET, ComposeValue
from gitmesh.core.model.reference import Ref, Text
from gitmesh.credentials.word_lists import NON_HTTP_PORTS, WORD_LISTS
from gitmesh.credentials.words import holds_public_name, holds_user, is_secret, last_word, names_server, words

_MARK = f"{UNSET}[^{END}]*{END}"
_HOST = rf"(?:[A-Za-z0-9_.<>-]|{_MARK})+"
_PORT = rf"(?::(?P<port>[0-9]+|{_MARK}))?"
_URL = re.compile(rf"(?P<scheme>https?|wss?)://(?P<host>{_HOST}){_PORT}(?=$|[/\s\"',;|)])")
_BARE = re.compile(_HOST)
_IP = re.compile(r"[0-9.]+|\[?[0-9a-fA-F]*:[0-9a-fA-F:.]*\]?")
_DOCKER_GATEWAYS = ("host.docker.internal", "gateway.docker.internal", "172.17.0.1")
"""Names by which a container reaches its host. They are never a public address."""
_ADDRESS_WORDS = frozenset(("URL", "URI", "HOST"))
_OTHER_SERVICE_WORDS = frozenset(
    ("FRONTEND", "BACKEND", "DASHBOARD", "ORIGIN", "ORIGINS", "TRUSTED", "ALLOWED", "CORS")
)
"""Words that suggest that a variable may hold another service's address."""
_SITE_WORDS = WORD_LISTS["outside"] | _OTHER_SERVICE_WORDS | {"DOMAINS"}


class Address(Struct, frozen=True):
    """A host with an optional scheme and port."""

    host: str
    scheme: str = ""
    port: str = ""

    @property
    def effective_port(self) -> str:
        """Return the explicit port or the scheme's default; empty for a bare host."""
        return self.port or {"http": "80", "ws": "80", "https": "443", "wss": "443"}.get(self.scheme, "")


def _address_from_match(found: re.Match[str]) -> Address:
    return Address(found["host"], found["scheme"], found["port"] or "")


class Ingress:
    """The ports and addresses through which users reached a project.

    `entry_points` are the services that publish an HTTP port. `internal_hosts` are the names that services
    use for each other.
    """

    def __init__(
        self,
        services: Mapping[str, ComposeValue],
        entry_points: Collection[str],
        internal_hosts: Collection[str],
    ) -> None:
        self.services: Final = services
        self.published: Final[Mapping[str, tuple[str, str]]] = {
            port.map["published"].text: (name, port.map["target"].text)
            for name, service in services.items()
            for port in service.under("ports").values()
            if "published" in port.map and port.text_at("protocol", default="tcp") == "tcp"
        }
        internal = {*internal_hosts, *_DOCKER_GATEWAYS}
        self.declared: Final = tuple(
            each for each in _declared_addresses(services) if each[0].host not in internal
        )
        self.proxied: Final = group_by_key(
            (host, name) for name, service in services.items() for _, host, _ in proxy.proxied_hosts(service)
        )
        self.strictly_declared: Final = frozenset(_declared_addresses(services, strict=True))
        # A service that publishes no port was reached through another service.
        self.owners: Final = group_by_key(
            (address, owner) for address, owner in self.declared if owner in entry_points
        )

    def reached_by_port(self) -> set[str]:
        """Return the services whose published port appears in an address of the application."""
        numbers = (address.effective_port for address, owner in self.declared if owner)
        return {self.published[each][0] for each in numbers if each in self.published}

    def reached_by_name(self) -> set[str]:
        """Return the services that declare an address that matches no published port."""
        return {
            each
            for at, owner in self.owners.items()
            if at.effective_port not in self.published
            for each in owner
        }

    def routes_to(self, address: Address, service: str, port: int) -> bool:
        """Return whether `address` may have led to this service and port. Unclaimed addresses do."""
        named = self.proxied.get(address.host)
        if named and address.port in ("", "80", "443"):
            return service in named
        if address.effective_port in self.published:
            owner, target = self.published[address.effective_port]
            return owner == service and (target == str(port) or address.effective_port in ("80", "443"))
        if address.port.isdecimal() and address.port not in ("80", "443", str(port)):
            # Only a proxy outside the project can have listened on that port.
            return (address, service) in self.strictly_declared
        same = (
            each for at, each in self.owners.items() if (at.host, at.port) == (address.host, address.port)
        )
        owners = set().union(*same)
        return not owners or service in owners

    def host_of(self, service: str, port: int) -> str | None:
        """Return the host name that variables most often give for this port; None if absent or tied."""
        counted: Counter[str] = Counter()
        for address, _ in self.declared:
            if not _IP.fullmatch(address.host) and self.routes_to(address, service, port):
                counted[address.host] += 1 + 2 * (address.host != "localhost")
        most = counted.most_common(2)
        return most[0][0] if most and (len(most) == 1 or most[0][1] > most[1][1]) else None


def service_words(service: str, value: ComposeValue) -> frozenset[str]:
    """Return the words in a service's name and in its image's name."""
    return words(service) | words(value.text_at("image").rpartition("/")[2])


def _is_url_variable(name: str) -> bool:
    return name.upper().endswith(("URL", "URI"))


def _declared_addresses(
    services: Mapping[str, ComposeValue], *, strict: bool = False
) -> Iterator[tuple[Address, str]]:
    """Yield each application address in the variables, with its service or "" if that is unclear.

    A variable holds an application address if its name indicates one or only names the application (`URL`,
    `PAPERLESS_URL`). URLs in other variables count if they were interpolated. `strict` skips variables that
    also name something else, such as `OLLAMA_BASE_URL`.
    """
    ours = frozenset().union(*(service_words(*each) for each in services.items()))

    @cache
    def service_in(named: frozenset[str]) -> str:
        # `APP_URL` can belong to any service, even if another service is named `app`.
        return next((each for each in services if words(each) <= named - {"APP", "SERVER", "WEB"}), "")

    for service, value in services.items():
        own = service_words(service, value)
        for variable, setting in value.under("environment").items():
            named = words(variable)
            sure = bool(named & WORD_LISTS["outside"]) or not named - own - _ADDRESS_WORDS
            if is_secret(variable, setting.text) or not holds_public_name(variable):  # ROOT_PASSWORD
                continue
            if variable == "VIRTUAL_HOST" and UNSET in setting.text and not setting.variables:
                continue  # only passed through, in case there is a proxy
            sure = sure and not names_server(variable, own)  # EMAIL_SERVER_HOST
            rest = named - _ADDRESS_WORDS - {"SERVER", "BASE"}
            sure = sure and (not rest or bool(rest & (ours | WORD_LISTS["outside"])))  # TILE_SERVER_URL
            if strict and named - own - _ADDRESS_WORDS - WORD_LISTS["outside"]:
                continue
            owner = (
                (service_in(named) or ("" if named & _OTHER_SERVICE_WORDS - own else service)) if sure else ""
            )
            if sure or setting.variables:
                yield from ((_address_from_match(each), owner) for each in _URL.finditer(setting.text))
            if sure and _BARE.fullmatch(setting.text) and ("." in setting.text or UNSET in setting.text):
                yield Address(setting.text), owner


class RouteTarget(Struct, frozen=True):
    """The service and port behind the route `web`, and their previous host name."""

    ingress: Ingress
    service: str
    port: int
    host: str

    def _is_own_address(self, variable: str, address: Address) -> bool:
        """Return whether `address`, found in `variable`, has this target's old public host."""
        if address.host != "localhost":
            return address.host == self.host
        if self.host != "localhost":
            # `localhost` is the container itself, unless this is the application's published address.
            is_own = any(address == each and owner for each, owner in self.ingress.declared)
            is_inner = words(variable) & {"INTERNAL", "LOCAL"}
            if is_inner or not is_own or address.effective_port not in self.ingress.published:
                return False
        return holds_public_name(variable)

    def _expects_own_host(self, variable: str) -> bool:
        """Return whether the variable's name implies that a bare host in it is the application's."""
        own = frozenset().union(*(service_words(*each) for each in self.ingress.services.items()))
        named = words(variable)
        if self._names_server_or_user(variable):
            return False
        return bool(named & _SITE_WORDS or not named - own - _ADDRESS_WORDS)

    def _names_server_or_user(self, variable: str) -> bool:
        own = service_words(self.service, self.ingress.services[self.service])
        return names_server(variable, own) or holds_user(variable)

    def rewrite_addresses(self, variable: str, text: Text) -> Text:
        """Replace this target's old addresses in a variable's `text` with references to the route."""

        def address(found: re.Match[str]) -> Text | None:
            parsed = _address_from_match(found)
            if not self._is_own_address(variable, parsed) or not self.ingress.routes_to(
                parsed, self.service, self.port
            ):
                return None
            return ("wss://", Ref("web", "name")) if parsed.scheme.startswith("ws") else (Ref("web", "url"),)

        def name(found: re.Match[str]) -> Text | None:
            owner, target = self.ingress.published.get(found["port"] or "", (self.service, ""))
            is_others = owner != self.service and target.isdecimal() and int(target) not in NON_HTTP_PORTS
            if is_others or (found["url"] and _URL.match(found.string, found.start())):
                return None
            if found["url"]:
                return (found["url"], Ref("web", "name"), found["rest"])
            key = re.search(r"([\w.-]+)\W*$", found.string[max(found.start() - 80, 0) : found.start()])
            is_ours = (
                self._expects_own_host(variable)
                if variable
                else not (key and self._names_server_or_user(key[1]))
            )
            if not is_ours and not self._is_unset_url(variable):
                return None
            is_url = self._is_unset_url(variable) or (
                UNSET in self.host and not found.start() and _is_url_variable(variable)
            )
            return (Ref("web", "url" if is_url else "name"), found["rest"])

        text = replace_matches(text, _URL, address)
        if self.host in ("localhost", ""):
            return text
        # Match the host, except in a mail address, a login, a longer name or another protocol's URL.
        before = r"(?:(?P<url>(?:https?|wss?)://)|(?<![\w.@-])(?<!://))"
        bare = re.compile(rf"{before}{re.escape(self.host)}(?![\w@-]|\.\w)(?P<rest>{_PORT})")
        return replace_matches(text, bare, name)

    def _is_unset_url(self, variable: str) -> bool:
        """Return whether the host is an unset variable that represents a whole URL, such as `${APP_URL}`."""
        is_url = self.host.startswith(UNSET) and _is_url_variable(self.host.removesuffix(END))
        return is_url and last_word(variable) not in ("HOST", "HOSTNAME", "DOMAIN", "FQDN")
