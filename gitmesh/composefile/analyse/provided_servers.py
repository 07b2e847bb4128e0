"""Decide which servers a provider of the mesh replaces.

Every use of the server's name, password and data must be rewritable. A false match only keeps a container,
whereas a missed one breaks a service.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Iterable, Iterator
from types import MappingProxyType

from msgspec.structs import replace

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.analyse.public_services import format_ports
from gitmesh.composefile.analyse.redis import REDIS_CONTRACT, RedisServer, redis_logins
from gitmesh.composefile.analyse.servers import MYSQL, Server, logins_of
from gitmesh.composefile.common.ledger import DraftedAs, Ledger
from gitmesh.composefile.common.previous_import import EXTENSION_KEY, host_variables, repository_of, section
from gitmesh.composefile.common.requirement_names import NameAllocator
from gitmesh.composefile.common.services import image_of, short_image
from gitmesh.composefile.common.value import ComposeValue, scalars, unset_mark
from gitmesh.composefile.common.variable_stems import Stems
from gitmesh.composefile.secrets.collect import Secrets
from gitmesh.composefile.secrets.file_variables import FILE_VARIABLES_KEY
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Contract, Mesh
from gitmesh.core.model.reference import Text
from gitmesh.credentials.words import any_of, is_secret, may_hold_host, names_host
from gitmesh.images import ImageFacts, facts_of

_CONTRACT_LABELS = {
    "postgres-database": "a PostgreSQL database",
    "mariadb-database": "a MariaDB database",
    REDIS_CONTRACT: "a Redis database",
}
_VERSION_SETTING = re.compile(r"(?i)(?:^|[_?&;])(?:server|db|database|mysql)_?version=[0-9]")
_DRIVERS = ("postgres", "postgresql", "pgsql", "mysql", "mariadb")
_RUN = ("entrypoint", "command", "healthcheck", "post_start", "pre_stop")
_JOINED = ("network_mode", "pid", "ipc", "volumes_from")
_SUBCOMMAND = r":[A-Za-z]| (?:upgrade|migrate|push|seed|init)\b"
"""Text after a word that shows it is not a host: `rails db:migrate`, `flask db upgrade`, `postgres://`."""


def find_servers(analysis: Analysis, mesh: Mesh, secrets: Secrets, ledger: Ledger) -> Analysis:
    """Return `analysis` with the replaced servers and their clients' variables. Earlier choices are kept."""
    services, required = analysis.project.services, _replaced_before(analysis)
    for service in sorted(services, key=lambda each: each not in required):
        if EXTENSION_KEY in services[service].map:
            _note_kept_container(analysis, service, ledger, was_required=service in required)
        elif service in required and required[service] in mesh.contracts:
            analysis = _replace_again(analysis, service, mesh.contracts[required[service]], secrets, ledger)
        else:
            analysis, why = _try_replace(analysis, mesh, service, secrets, ledger)
            if why:
                ledger.imported(services[service].at, service, f"stays a container: {why}")
    return analysis


def _try_replace(
    analysis: Analysis, mesh: Mesh, service: str, secrets: Secrets, ledger: Ledger
) -> tuple[Analysis, str]:
    """Replace a server if possible. Return the analysis and why it stays ("" if replaced or no server)."""
    value = analysis.project.services[service]
    facts = analysis.facts(value)
    if facts is None:
        official = _official_image(value)
        return (
            analysis,
            official and f"only the image {official} is known to be replaceable by a mesh provider",
        )
    if facts.contract is None or facts.contract not in mesh.contracts:
        return analysis, facts.stays or ""
    providers = sorted(name for name, module in mesh.modules.items() if facts.contract in module.provides)
    if not providers:
        return analysis, f"no module provides `{facts.contract}`"
    if _was_container(analysis, service):
        return analysis, "the last import kept this container, and it holds the data"
    found = _describe_server(analysis, service, facts, mesh.contracts[facts.contract], secrets.naming)
    if any(type(each) is type(found) for each in analysis.servers.values()):
        return analysis, "the mesh already replaces another server of this kind"
    wired, why = _rewrite_clients(analysis, found, secrets)
    why = found.why_irreplaceable(value) or why
    if not why:
        analysis = _replace_server(analysis, found, wired, secrets, ledger)
        if not any(each.module in providers for each in mesh.assignments.values()):
            question = f"the provider `{providers[0]}` is not assigned to any node yet"
            ledger.ask(value.at, service, question, f"gitmesh assign {providers[0]} NODE")
    return analysis, why


def _describe_server(
    analysis: Analysis, service: str, facts: ImageFacts, contract: Contract, naming: NameAllocator
) -> Server:
    value = analysis.project.services[service]
    is_redis = facts.contract == REDIS_CONTRACT
    kind = RedisServer if is_redis else Server
    return kind(
        service=service,
        facts=facts,
        contract=contract.name,
        requirement=naming.peek(REDIS_CONTRACT) if is_redis else "database",
        names=frozenset(analysis.hosts_of(service)),
        fields=frozenset(contract.fields),
        logins=redis_logins(value) if is_redis else logins_of(value.under("environment"), facts),
    )


def _note_kept_container(analysis: Analysis, service: str, ledger: Ledger, *, was_required: bool) -> None:
    """Record that `x-gitmesh`, even with a misspelt value, keeps a service as a container.

    `was_required` means that a provider replaced it until now, and adds a warning that it starts empty.
    """
    setting = analysis.project.services[service].map[EXTENSION_KEY]
    if setting.text == "container":
        ledger.imported(setting.at, f"{service}.{EXTENSION_KEY}", "the service stays a container")
    else:
        ledger.left_out(
            setting.at,
            f"{service}.{EXTENSION_KEY}",
            "the only valid value is `container`; the service stays a container",
        )
    if was_required:
        why = (
            "the mesh provided this server until now, and the new container starts empty; copy any data "
            "that you need first"
        )
        ledger.ask(setting.at, service, why)


def _was_container(analysis: Analysis, service: str) -> bool:
    """Return whether the previous import kept this service as a container, possibly under another name."""
    image = repository(image_of(analysis.project.services[service]))
    return any(
        name == analysis.names[service]
        or (name not in analysis.names.values() and repository_of(each) == image)
        for name, each in section(analysis.before, "containers").items()
    )


def _replaced_before(analysis: Analysis) -> dict[str, str]:
    """Map the services that the previous import replaced to their contracts.

    Each is recognised by the variables that held its host or, if those are gone, by its image.
    """
    services, found = analysis.project.services, {}
    previous = {*section(analysis.before, "containers"), *section(analysis.before, "jobs")}
    new = [service for service in services if analysis.names[service] not in previous]
    for requirement, entry in section(analysis.before, "requires").items():
        if (contract := entry.get("module")) not in _CONTRACT_LABELS:
            continue
        variables = set(host_variables(analysis.before, requirement))
        text = " ".join(
            each.text
            for service, value in services.items()
            for name, each in value.under("environment").items()
            if name in variables
            and (analysis.names[service] in previous or not previous & {*analysis.names.values()})
        )
        same = [service for service in new if analysis.contract(services[service]) == contract]
        unknown = [service for service in new if analysis.contract(services[service]) is None]
        named = [
            service
            for service in (*same, *unknown)
            if re.search(_host_pattern(analysis.hosts_of(service)), text)
        ]
        for service in (named or [each for each in same if not _was_container(analysis, each)])[:1]:
            found[service] = contract
    return found


def _replace_again(
    analysis: Analysis, service: str, contract: Contract, secrets: Secrets, ledger: Ledger
) -> Analysis:
    """Keep a previously replaced server replaced despite any obstacle, because the provider has its data."""
    value = analysis.project.services[service]
    is_known = analysis.contract(value) == contract.name
    facts = (
        analysis.facts(value)
        if is_known
        else facts_of(f"docker.io/library/{contract.name.partition('-')[0]}")
    )
    if facts is None:
        return analysis
    found = _describe_server(analysis, service, facts, contract, secrets.naming)
    wired, why = _rewrite_clients(analysis, found, secrets)
    why = (
        (found.why_irreplaceable(value) or why)
        if is_known
        else "its image may have features that the mesh's server lacks"
    )
    analysis = _replace_server(analysis, found, wired, secrets, ledger)
    if why:
        how = f"fix that in the module, or set `{EXTENSION_KEY}: container` to start an empty server"
        message = (
            "the mesh's server stays in use because it has held the data since the last import, although "
            f"{why}; {how}"
        )
        ledger.left_out(value.at, service, message)
    return analysis


def _replace_server(
    analysis: Analysis, found: Server, wired: dict[str, dict[str, Text]], secrets: Secrets, ledger: Ledger
) -> Analysis:
    """Return `analysis` with the server and its clients' `wired` variables added, and update `ledger`."""
    service, value = found.service, analysis.project.services[found.service]
    if isinstance(found, RedisServer):
        secrets.naming.allocate(REDIS_CONTRACT)
    if value.under("ports"):
        why = (
            "the mesh's server has a different port and different logins; check whether external clients "
            "use this port"
        )
        ledger.ask(value.map["ports"].at, f"{service}.ports", f"{format_ports(value)}: {why}")
    message = (
        f"`{found.requirement}`: the mesh provides {_CONTRACT_LABELS.get(found.contract, found.contract)}"
    )
    ledger.imported(value.at, service, message, DraftedAs(reads=(found.requirement,)))
    servers = {**analysis.servers, service: dataclasses.replace(found, clients=frozenset(wired))}
    merged = {user: MappingProxyType({**analysis.wired.get(user, {}), **wired[user]}) for user in wired}
    return replace(
        analysis, servers=MappingProxyType(servers), wired=MappingProxyType({**analysis.wired, **merged})
    )


def _official_image(service: ComposeValue) -> str:
    """Return the official server image that has the same base name, as on a mirror, or an empty string."""
    name = f"docker.io/library/{repository(image_of(service)).rpartition('/')[2]}"
    facts = facts_of(name)
    return name if facts is not None and facts.contract in _CONTRACT_LABELS else ""


def _rewrite_clients(
    analysis: Analysis, found: Server, secrets: Secrets
) -> tuple[dict[str, dict[str, Text]], str]:
    """Return each client's rewritten variables, and the reason why they are insufficient or ""."""
    wired, reasons = {}, []
    numbers: set[str] = set()
    others = [service for service in analysis.project.services if service != found.service]
    for service in others:
        value = analysis.project.services[service]
        texts, why = found.rewrite_client(value, analysis.facts(value), numbers)
        if texts and not isinstance(found, RedisServer) and (folder := _installation_path(analysis, service)):
            why = f"is installed into {folder} and may store its login there, where gitmesh cannot update it"
        if why:
            reasons.append(f"`{service}` {why}")
        if both := sorted(texts.keys() & analysis.wired.get(service, {}).keys()):
            reasons.append(f"`{both[0]}` of `{service}` also refers to another server")
        if texts:
            wired[service] = texts
            reasons += _mysql_only_reasons(found, value)
    if reasons or not wired:
        return wired, reasons[
            0
        ] if reasons else "no other service names this server in an environment variable"
    for service in others:
        if where := next(_remaining_mentions(analysis, found, service, wired.get(service, {}), secrets), ""):
            return (
                wired,
                f"{where} of `{service}` refers to this server and would not reach the mesh's server",
            )
    return wired, ""


def _installation_path(analysis: Analysis, service: str) -> str:
    """Return the persistent folder with a service's program or settings, or an empty string.

    An installer stores the login there at the first start and ignores the variables afterwards.
    """
    value = analysis.project.services[service]
    facts = analysis.facts(value)
    if facts is not None and facts.rereads_login:
        return ""
    folders = [each.target for each in analysis.mounted(service) if each.is_written]
    folders += () if facts is None else facts.content
    folders += analysis.image_config(value).get("Volumes") or ()
    own = rf"(?:/var/www(?:/html)?|/var/www/(?:.+/)?conf(?:ig)?|/bitnami/{re.escape(short_image(value))})/?"
    return next((each for each in folders if re.fullmatch(own, each)), "")


def _mysql_only_reasons(found: Server, user: ComposeValue) -> Iterator[str]:
    """Yield a reason for each variable that sets a MySQL version, whose dialect MariaDB may not accept."""
    for name, setting in user.under("environment").items():
        if MYSQL in found.facts.images and _VERSION_SETTING.search(f"{name}={setting.text}"):
            yield f"`{name}` specifies a MySQL version, but the mesh's server is MariaDB"


def _remaining_mentions(
    analysis: Analysis, found: Server, service: str, wired: dict[str, Text], secrets: Secrets
) -> Iterator[str]:
    """Yield the settings that still refer to the server. `wired` has the service's rewritten variables."""
    value = analysis.project.services[service]
    host, password, login = _host_pattern(found.names), _password_pattern(found), _login_option_pattern(found)
    port = rf"(?<![\w.]){found.facts.port}(?!\w)"
    stems = Stems(value.under("environment"), wired)
    for name, setting in value.under("environment").items():
        if name not in wired and secrets.get_separate(name, setting.text):
            continue
        rest = _literal_parts(wired.get(name, (setting.text,)))
        is_password = rest in found.logins["password"] and is_secret(name, rest)
        # `DB_TYPE: postgres` is a kind, and `DB_USER: postgres` a user.
        may_be_host = names_host(name) if wired and rest in _DRIVERS else may_hold_host(name)
        is_host = (may_be_host or rest not in found.names) and re.search(host, rest)
        has_login = wired and re.search(f"{login}|{port}", rest) and not stems.is_for_other_server(name)
        if is_host or has_login or is_password or re.search(password, rest):
            yield f"`{name}`"
    for key in (*_RUN, *_JOINED):
        words = [each.text for each in scalars(value.map[key])] if key in value.map else []
        rest = " ".join(
            _literal_parts(found.rewrite_addresses((each,)) if wired else (each,)) for each in words
        )
        # `-h db` and `$DB_HOST 5432` only get the new host, but the port changes too.
        is_partly = wired and (
            re.search(f"{login}|{port}", rest) or found.host_option_pattern.search(" ".join(words))
        )
        if is_partly or _has_other_login(found, words) or re.search(f"{host}|{password}", rest):
            yield f"`{key}`"
    filed = {value.under("environment")[each].text for each in value.under(FILE_VARIABLES_KEY)}
    for target, grant in value.under("secrets").items():
        mark = unset_mark(grant.text_at("source", default=target))
        if mark in found.logins["password"] - filed:
            yield "`secrets`"
    own = [each for each in analysis.mounted(found.service) if each.is_written]
    for mount in analysis.mounted(service):
        if any(
            mount.source_id == each.source_id or mount.contains(each) or each.contains(mount) for each in own
        ):
            yield f"the mount {mount.target}"
    for target, text in analysis.mounted_texts(service):
        # In files, the name is often a section, a key or part of a comment.
        lines = re.sub(r"(?m)^\s*(?:#.*|\[.*\]\s*$|[\"']?[\w.-]+[\"']?\s*(?::(?![0-9])|=))", " ", text)
        if re.search(host, lines) or re.search(password, text) or (wired and re.search(port, lines)):
            yield target


def _has_other_login(found: Server, words: Iterable[str]) -> bool:
    """Return whether a command has an address of the server with an unknown literal login or database."""
    rewritten = (each for each in words if found.rewrite_addresses((each,)) != (each,))
    given = [name for name, values in found.logins.items() if values]
    return any(not value.startswith("$") for each in rewritten for value in found.unknown_logins(each, given))


def _host_pattern(names: Iterable[str]) -> str:
    return rf"(?:(?<![\w./-])|(?<=//)|(?<=-h)|(?<=/dev/tcp/)){any_of(names)}(?![\w-]|\.\w|://|{_SUBCOMMAND})"


def _password_pattern(found: Server) -> str:
    """Return a pattern for the server's passwords, except those equal to a user, database or host name."""
    words = found.logins["password"] - found.logins["user"] - found.logins["database"] - found.names
    return rf"(?:(?<!\w)|(?<=-p)){any_of(words)}(?!\w)"


def _login_option_pattern(found: Server) -> str:
    """Return a pattern for a command option with the server's user or database."""
    words = any_of(found.logins["user"] | found.logins["database"])
    return rf"""(?<![\w-])(?:-[UudD]\s*|--(?:user|username|dbname|database)[=\s])["']?{words}(?![\w-])"""


def _literal_parts(text: Text) -> str:
    return "\0".join(each for each in text if isinstance(each, str))
