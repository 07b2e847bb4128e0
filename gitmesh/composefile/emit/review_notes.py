"""Ask the user to review unchanged settings that the import's other changes may affect.

Each change has one question that lists the settings. Matching is deliberately broad, because an extra name
costs a glance and a missing one can break the service. Questions never quote values, which may be secret.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from msgspec import Struct

from gitmesh.composefile.analyse.addresses import service_words
from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.analyse.redis import RedisServer
from gitmesh.composefile.analyse.servers import MYSQL, Server
from gitmesh.composefile.common.grouping import group_by_key
from gitmesh.composefile.common.ledger import Topic
from gitmesh.composefile.common.previous_import import EXTENSION_KEY
from gitmesh.composefile.common.services import is_store
from gitmesh.composefile.common.texts import requirements_read
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.emit.rewrite import rename_hosts
from gitmesh.composefile.emit.variables import image_variables
from gitmesh.composefile.read.host_names import HostKind
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.credentials.word_lists import WORD_LISTS
from gitmesh.credentials.words import (
    SecretOrigin,
    any_of,
    holds_public_name,
    last_word,
    may_hold_host,
    names_server,
    words,
)

_MAX_LISTED = 6
"""The limit on listed files and on lines per file. A mounted folder may hold a whole program."""
_PAIR = re.compile(
    r"""(?:^[\s$<-]*+|(?<![\w.-])(?=--|[\w.-]++["']?\s*(?:=|:(?![\w:]{0,20}//))))"""
    r"""([\w.-]++)[\s"':=>]++(?=(\S{1,200}))"""
)
"""A key and the following word, in any syntax."""
_COMMENT = re.compile(r"\s*(?:#|;|//)")
_HOST = re.compile(
    r"(?<![\w.@/-])(?:\w+://[\w-]+\.|(?:\w+://)?localhost\b|(?!0\.)[0-9]+(?:\.[0-9]+){3}"
    r"|(?P<bare>[\w.-]+\.[a-z]{2,}(?![\w@.-])))"
)
"""A host that is not a container. A `bare` name could also be a file name."""
_HARMLESS_SUFFIXES = ("PASSWORD", "TZ", "PGDATA", "UID", "GID", "HOST", "URL")
"""The endings of server variables that do not affect clients."""
_PINGS = re.compile(r"\b(?:ping[', ]+-\w*c|fping|arping|traceroute|nmap|tcpdump)")
_GATEWAY_FIX = "add a requirement for the service on the host, or use the host's address"
_DOCKER_FEATURES = {
    r"127\.0\.0\.11": (
        "nodes do not have Docker's DNS server, so use the `nameserver` in the container's "
        "/etc/resolv.conf or remove the setting (nginx needs no `resolver` if `proxy_pass` has no variable)"
    ),
    r"(?:host|gateway)\.docker\.internal|172\.17\.0\.1": (
        f"nodes do not have Docker's gateway, so {_GATEWAY_FIX}"
    ),
    r"docker\.sock": (
        "Docker's socket does not show the containers that gitmesh runs, so avoid depending on it"
    ),
    r"/etc/hosts": (
        "unlike in Docker, /etc/hosts is read-only and lacks the container's own name, and mounting over "
        "it hides the mesh's nodes and providers (see `gitmesh help runtimes`)"
    ),
    r"/\.dockerenv": "containers on a node do not have Docker's /.dockerenv, so add that file under `files`",
}


class _Setting(Struct, frozen=True):
    """An emitted variable or command of a service, or one line of a mounted file."""

    service: str
    place: str
    text: str
    variable: str = ""
    line: int = 0

    @property
    def pairs(self) -> list[tuple[str, str]]:
        """Return the names and values in the setting's text."""
        lines = re.sub(r"\$\{[^}]*\}", "${}", self.text).split("\n")
        inner = [each for line in lines if not _COMMENT.match(line) for each in _PAIR.findall(line)]
        return [(self.variable, self.text), *inner] if self.variable else inner


def add_review_notes(builder: ModuleBuilder) -> None:
    """Ask the user to review settings that rely on Docker, old addresses or replaced servers."""
    analysis = builder.analysis
    services = analysis.project.services
    settings = [
        each
        for service in filter(builder.container_of, services)
        for each in _service_settings(builder, service)
    ]
    mounts = [
        _Setting(each.service, f"the mount {each.target} of `{each.service}`", each.spelling)
        for each in analysis.mounts
        if builder.container_of(each.service)
    ]
    built_in = [
        _Setting(service, f"`{name}` in the image of `{service}`", text, name)
        for service in filter(builder.container_of, services)
        for name, text in image_variables(analysis, service).items()
    ]

    for pattern, change in _DOCKER_FEATURES.items():
        named = re.compile(rf"(?i)(?<![0-9.])(?:{pattern})(?!\w)")
        found = [each for each in (*settings, *mounts, *built_in) if named.search(each.text)]
        if found := [each for each in found if not _is_set_at_start(builder, each)]:
            builder.ledger.ask(
                services[found[0].service].at,
                "Docker",
                change + _review_suffix(found),
                topic=Topic.DOCKER_ONLY,
            )
    _note_lost_hostnames(builder, [*settings, *built_in])
    _note_shared_hostnames(builder)
    _note_raw_sockets(builder)
    if analysis.project.is_running:
        return
    _note_open_stores(builder)
    for service in [*analysis.public, *(each for each in services if services[each].under("ports"))][:1]:
        change = "the service's port numbers change"
        if analysis.public:
            change += ", and its route uses HTTPS on port 443 behind a proxy"
            change += " (`${web:url}`, `${web:name}`)" if analysis.main_route else " once enabled"
        if suffix := _review_suffix(filter(_address_filter(analysis), settings)):
            builder.ledger.ask(services[service].at, f"{service}'s address", change + suffix)
    for server in analysis.servers.values():
        _note_replaced_server(builder, server, _review_suffix(filter(_server_filter(server), settings)))


def _note_raw_sockets(builder: ModuleBuilder) -> None:
    """Warn if a service may need NET_RAW. Docker adds it by default, but it allows forging packets."""
    analysis = builder.analysis
    for service_name, value in analysis.project.services.items():
        service, facts = builder.containers.get(analysis.names[service_name], {}), analysis.facts(value)
        has = service.get("capabilities", ())
        pings = _PINGS.search(str([service.get(key) for key in ("entrypoint", "command", "health")]))
        may_need = pings or "NET_ADMIN" in has or "network" in service or (facts and facts.raw_sockets)
        if service and may_need and "NET_RAW" not in has and "privileged" not in service:
            why = f"`{service_name}` has no raw sockets on a node, which ping, DHCP and iptables may need"
            how = (
                "to allow them, add NET_RAW to the container's `capabilities` in the module and grant "
                "`cap:NET_RAW`"
            )
            builder.ledger.ask(value.at, "Docker", f"{why}: {how}", topic=Topic.DOCKER_ONLY)


def _is_set_at_start(builder: ModuleBuilder, setting: _Setting) -> bool:
    """Return whether the entrypoint's shell wrapper overrides the setting's variable."""
    return f"export {setting.variable};" in str(builder.container_of(setting.service).get("entrypoint"))


def _note_lost_hostnames(builder: ModuleBuilder, settings: Sequence[_Setting]) -> None:
    """Warn about written aliases that no longer resolve, and about derived names that settings still use."""
    analysis = builder.analysis
    uses = _settings_by_host(analysis, [*settings, *_secret_settings(builder)])
    has_peers = len(builder.containers) > 1
    for service, name in analysis.names.items():
        kept = dict.fromkeys((name, builder.container_of(service).get("hostname", name)))
        lost = [
            host
            for host in analysis.hosts_of(service)
            if host not in kept
            and (has_peers if analysis.hosts[host].kind is HostKind.WRITTEN else host in uses)
        ]
        if lost and name in builder.containers:
            now, old = (" or ".join(f"`{each}`" for each in names) for names in (kept, lost))
            why = (
                f"other containers reach this service only as {now}, but an image or a stored setting may "
                f"still use {old}"
            )
            why += f"; change such references to `{name}` when the mesh takes over"
            builder.ledger.ask(
                analysis.project.services[service].at,
                service,
                why + _review_suffix(each for host in lost for each in uses.get(host, ())),
                topic=Topic.LOST_HOSTNAME,
            )


def _secret_settings(builder: ModuleBuilder) -> Iterator[_Setting]:
    """Yield the secrets that the user supplies, in which no host name is rewritten."""
    for name, secret in builder.secrets.by_name.items():
        if name in builder.secrets.used and secret.kind is SecretOrigin.HANDED:
            yield _Setting("", f"the secret `{name}`", secret.content or secret.value)


def _settings_by_host(analysis: Analysis, settings: Iterable[_Setting]) -> Mapping[str, Sequence[_Setting]]:
    """Map each host name to the settings that may use it as a host."""

    def is_used(host: str, setting: _Setting) -> bool:
        # A written alias may also be the name of a user or a kind of database.
        if analysis.hosts[host].kind is HostKind.WRITTEN and not may_hold_host(setting.variable):
            return False
        named = rf"(?<![\w./-])(?:\w*://|-h|/dev/tcp/)?{re.escape(host)}(?![\w-]|\.\w)"
        return re.search(named, setting.text) is not None

    return group_by_key(
        (host, each) for each in settings for host in analysis.hosts_in(each.text) if is_used(host, each)
    )


def _note_shared_hostnames(builder: ModuleBuilder) -> None:
    """Warn about names of several services, which Docker told apart by the client's links or networks."""
    analysis = builder.analysis
    for host, meaning in analysis.hosts.items():
        if meaning.others and (meaning.kind is HostKind.WRITTEN or host in analysis.used_hosts):
            others = ", ".join(f"`{each}`" for each in meaning.others)
            why = f"`{host}` names several services, and the import takes it to mean `{meaning.service}`"
            builder.ledger.ask(
                analysis.project.services[meaning.service].at,
                meaning.service,
                f"{why}; correct the settings that mean {others}",
                topic=Topic.LOST_HOSTNAME,
            )


def _service_settings(builder: ModuleBuilder, service_name: str) -> Iterator[_Setting]:
    """Yield a service's variables, health check, command and lines of mounted files."""
    analysis = builder.analysis
    service = builder.container_of(service_name)
    for name, text in {**service.get("env", {}), **service.get("env-file", {}).get("env", {})}.items():
        yield _Setting(service_name, f"`{name}`", text["file"] if isinstance(text, dict) else text, name)
    check = service["health"].get("command", ()) if isinstance(service.get("health"), dict) else ()
    # A health check connects to its own container, where the port is unchanged.
    check = re.sub(r"localhost|127\.0\.0\.1\b", "", " ".join(check))
    yield _Setting(service_name, f"the health check of `{service_name}`", check)
    command = (*service.get("entrypoint", ()), *service.get("command", ()))
    yield _Setting(service_name, f"the command of `{service_name}`", "\n".join(command))
    facts = analysis.facts(analysis.project.services[service_name])
    data = facts.content if facts is not None and facts.contract else ()
    for path, text in analysis.mounted_texts(service_name):
        if any(is_at_or_below(path, each) for each in data):
            continue  # a database's data files are not settings
        written = (
            text
            if builder.is_mounted(service_name, path) or text in builder.verbatim_texts
            else "".join(map(str, rename_hosts(analysis, (text,))))
        )
        lines = enumerate(written.split("\n"), 1)
        yield from (
            _Setting(service_name, path, line, line=at) for at, line in lines if not _COMMENT.match(line)
        )


def _review_suffix(settings: Iterable[_Setting]) -> str:
    """Return a message suffix that lists settings as "`A`, /app.ini:3,7", or "" if there are none."""
    lines: dict[str, dict[str, None]] = {}
    for each in sorted(settings, key=lambda each: each.line > 0):
        lines.setdefault(each.place, {}).update({str(each.line): None} if each.line else {})
    files = [f"{place}:{_join_truncated(list(found), ',')}" for place, found in lines.items() if found]
    places = ", ".join(
        filter(None, (*(each for each in lines if not lines[each]), _join_truncated(files, ", ")))
    )
    return places and f"; review these unchanged settings: {places}"


def _join_truncated(items: list[str], between: str) -> str:
    return between.join(items[:_MAX_LISTED] + ["…"] * (len(items) > _MAX_LISTED))


def _address_filter(analysis: Analysis) -> Callable[[_Setting], bool]:
    """Return a predicate for settings that hold an old or external address or configure proxying or TLS."""
    ports = any_of(analysis.ingress.published)
    hosts = {each.host for each, _ in analysis.ingress.declared} | analysis.ingress.proxied.keys()
    names = any_of(hosts - {"localhost", "127.0.0.1", "0.0.0.0"})  # noqa: S104 - nothing is bound
    old = re.compile(rf"(?:localhost|127\.0\.0\.1):{ports}(?![0-9])|(?<![\w@.-]){names}(?![\w@-]|\.\w)")
    inside = re.compile(
        rf"(?:\w+://)?(?:\S*@)?(?:{any_of(analysis.names.values())}|\$\{{\S+:host\}})(?:[:/]\S*)?"
    )
    own = {service: service_words(service, value) for service, value in analysis.project.services.items()}

    def may_concern(setting: _Setting, name: str, text: str) -> bool:
        is_settled = text in ("", "*", "https") or "${web:" in text or re.fullmatch(r"\$\{[^}]*\}=*", text)
        if not analysis.public or is_settled or inside.fullmatch(text):
            return False
        terms, host = words(name) - own[setting.service], _HOST.search(text)
        if names_server(name, own[setting.service]) and not terms & {"REDIRECT", "CALLBACK", "PUBLIC"}:
            return False
        is_outer = holds_public_name(name) or terms & (WORD_LISTS["outside"] | {"ENDPOINT"})
        if host and (is_outer or (setting.variable and not host["bare"])):
            return True
        is_port = "PORT" in terms and terms & {"PUBLIC", "EXTERNAL", "URL"}
        return bool(is_port or terms & WORD_LISTS["way"]) or last_word(name).endswith(
            ("SSL", "TLS", "DOMAIN")
        )

    return lambda each: bool(old.search(each.text)) or any(may_concern(each, *pair) for pair in each.pairs)


def _server_filter(server: Server) -> Callable[[_Setting], bool]:
    """Return a predicate for settings that name `server`, hold its old login or add options to its URL."""
    values = (server.logins["user"] | server.logins["database"] | server.names) - WORD_LISTS["stores"]
    options = re.compile(rf"\$\{{{server.requirement}:\S*[?&](?!schema=public)\w+=(?!\$)")

    def may_concern(name: str, text: str) -> bool:
        is_kind = last_word(name) in WORD_LISTS["kinds"]
        return (
            bool(text) and "${" not in text and not is_kind and (server.matches_name(name) or text in values)
        )

    return lambda each: (
        each.service in server.clients
        and (bool(options.search(each.text)) or any(may_concern(*pair) for pair in each.pairs))
    )


def _note_replaced_server(builder: ModuleBuilder, server: Server, suffix: str) -> None:
    """Explain how the mesh's server differs from `server`. `suffix` lists the client settings to review."""
    analysis = builder.analysis
    value = analysis.project.services[server.service]
    login = {name for names in server.facts.login.values() for name in names}
    # An `env_file` that it shares has the application's variables too.
    variables = value.under("environment")
    own = (name for name, each in variables.items() if server.matches_name(name) or not each.from_env_files)
    settings = [
        name for name in own if name not in login and not last_word(name).endswith(_HARMLESS_SUFFIXES)
    ]
    mounted = [each.target for each in analysis.mounted(server.service) if not each.is_written]
    lost = [*settings, *mounted, *value.under("configs"), *value.map.keys() & {"command"}]
    rights = _lost_rights(analysis, server)
    again = "then remove the module and import again before it has data"
    if isinstance(server, RedisServer):
        lost, again = [], "then import again with --yes"
        change = "the mesh's Redis starts empty and rejects unprefixed keys, FLUSHDB and PSUBSCRIBE"
    elif MYSQL in server.facts.images:
        change = "the mesh's server is MariaDB and provides one database with one login"
    elif lost or suffix:
        change = (
            "the mesh's server has its own version and settings, and provides one database with one login"
        )
    elif rights:
        change = "the mesh's server provides one database with one login"
    else:
        return
    change += rights
    change += f"; the server runs without {', '.join(f'`{each}`' for each in lost)}" if lost else ""
    how = f"To keep your own server, set `{EXTENSION_KEY}: container` in this service, {again}"
    builder.ledger.ask(value.at, server.service, f"{change}{suffix}. {how}")


def _lost_rights(analysis: Analysis, server: Server) -> str:
    """Return a message clause if clients were superusers (as in PostgreSQL's image), otherwise ""."""
    if server.facts.contract == "postgres-database":
        return (
            ", which is not a superuser (list the extensions that the application creates under "
            f"`extensions` of `{server.requirement}`)"
        )
    variables = (
        each
        for user in server.clients
        for each in analysis.project.services[user].under("environment").values()
    )
    is_root = any(re.search(r"(?:^|//|=)root(?:$|[:@;&])", each.text) for each in variables)
    return ", which is not the root user" if is_root and not isinstance(server, RedisServer) else ""


def _note_open_stores(builder: ModuleBuilder) -> None:
    """Warn about data stores without a password, which Docker isolated from other projects."""
    analysis = builder.analysis
    for service_name, value in analysis.project.services.items():
        service = builder.containers.get(analysis.names[service_name])
        if service is None or not is_store(value) or "files" in service or service_name in analysis.public:
            continue
        if builder.secrets.used.isdisjoint(requirements_read(str(service))):
            why = (
                "this service has no password, and the node's other containers can reach it; check that "
                "you trust them"
            )
            builder.ledger.ask(value.at, f"{service_name}'s network", why)
