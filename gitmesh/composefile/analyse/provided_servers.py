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
from gitmesh.composefile.analyse.public_services import port_numbers
from gitmesh.composefile.analyse.redis import CONTRACT, RedisServer, redis_logins
from gitmesh.composefile.analyse.servers import MYSQL, Server, logins_of
from gitmesh.composefile.common.ledger import DraftedAs, Ledger
from gitmesh.composefile.common.previous_import import OWN_KEY, host_variables, repository_of, section
from gitmesh.composefile.common.requirement_names import NameAllocator
from gitmesh.composefile.common.services import image_of, short_image
from gitmesh.composefile.common.value import ComposeValue, scalars, unset_mark
from gitmesh.composefile.common.variable_stems import Stems
from gitmesh.composefile.common.words import any_of, holds_host, is_secret
from gitmesh.composefile.secrets.collect import Secrets
from gitmesh.composefile.secrets.file_variables import FILED
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Contract, Mesh
from gitmesh.core.model.reference import Text
from gitmesh.images import ImageFacts, facts_of

_SCHEMES = {
    "postgres-database": "a PostgreSQL database",
    "mariadb-database": "a MariaDB database",
    CONTRACT: "a Redis database",
}
_TOLD_VERSION = re.compile(r"(?i)(?:^|[_?&;])(?:server|db|database|mysql)_?version=[0-9]")
_RUN = ("entrypoint", "command", "healthcheck", "post_start", "pre_stop")
_JOINED = ("network_mode", "pid", "ipc", "volumes_from")
_SUBCOMMAND = r":[A-Za-z]| (?:upgrade|migrate|push|seed|init)\b"
"""Text after a word that shows it is not a host: `rails db:migrate`, `flask db upgrade`, `postgres://`."""


def find_servers(analysis: Analysis, mesh: Mesh, secrets: Secrets, ledger: Ledger) -> Analysis:
    """Return `analysis` with the replaced servers and their clients' variables. Earlier choices are kept."""
    parts, required = analysis.project.parts, _required_before(analysis)
    for part in sorted(parts, key=lambda each: each not in required):
        if OWN_KEY in parts[part].map:
            _keep(analysis, part, ledger, was_required=part in required)
        elif part in required and required[part] in mesh.contracts:
            analysis = _require_again(analysis, part, mesh.contracts[required[part]], secrets, ledger)
        else:
            analysis, why = _choose(analysis, mesh, part, secrets, ledger)
            if why:
                ledger.take(parts[part].at, part, f"stays a container: {why}")
    return analysis


def _choose(
    analysis: Analysis, mesh: Mesh, part: str, secrets: Secrets, ledger: Ledger
) -> tuple[Analysis, str]:
    """Replace a server if possible. Return the analysis and why it stays ("" if replaced or no server)."""
    value = analysis.project.parts[part]
    facts = analysis.facts(value)
    if facts is None:
        official = _official(value)
        return (
            analysis,
            official and f"only the image {official} is known to be replaceable by a mesh provider",
        )
    if facts.contract is None or facts.contract not in mesh.contracts:
        return analysis, facts.stays or ""
    able = sorted(name for name, module in mesh.modules.items() if facts.contract in module.provides)
    if not able:
        return analysis, f"no module provides `{facts.contract}`"
    if _was_container(analysis, part):
        return analysis, "the last import kept this container, and it holds the data"
    found = _server(analysis, part, facts, mesh.contracts[facts.contract], secrets.naming)
    if any(type(each) is type(found) for each in analysis.servers.values()):
        return analysis, "the mesh already replaces another server of this kind"
    wired, why = _wired(analysis, found, secrets)
    why = found.unfit(value) or why
    if not why:
        analysis = _require(analysis, found, wired, secrets, ledger)
        if not any(each.module in able for each in mesh.assignments.values()):
            question = f"the provider `{able[0]}` is not assigned to any node yet"
            ledger.ask(value.at, part, question, f"gitmesh assign {able[0]} NODE")
    return analysis, why


def _server(
    analysis: Analysis, part: str, facts: ImageFacts, contract: Contract, naming: NameAllocator
) -> Server:
    value = analysis.project.parts[part]
    is_redis = facts.contract == CONTRACT
    kind = RedisServer if is_redis else Server
    return kind(
        part=part,
        facts=facts,
        contract=contract.name,
        requirement=naming.next(CONTRACT) if is_redis else "database",
        names=frozenset(analysis.hosts_of(part)),
        fields=frozenset(contract.fields),
        logins=redis_logins(value) if is_redis else logins_of(value.under("environment"), facts),
    )


def _keep(analysis: Analysis, part: str, ledger: Ledger, *, was_required: bool) -> None:
    """Record that `x-gitmesh` keeps a service as a container, even if its value is misspelt."""
    setting = analysis.project.parts[part].map[OWN_KEY]
    if setting.text == "container":
        ledger.take(setting.at, f"{part}.{OWN_KEY}", "the service stays a container")
    else:
        ledger.leave(
            setting.at,
            f"{part}.{OWN_KEY}",
            "the only valid value is `container`; the service stays a container",
        )
    if was_required:
        why = (
            "the mesh provided this server until now, and the new container starts empty; copy any data "
            "that you need first"
        )
        ledger.ask(setting.at, part, why)


def _was_container(analysis: Analysis, part: str) -> bool:
    """Return whether the previous import kept this service as a container, possibly under another name."""
    image = repository(image_of(analysis.project.parts[part]))
    return any(
        name == analysis.names[part] or (name not in analysis.names.values() and repository_of(each) == image)
        for name, each in section(analysis.before, "containers").items()
    )


def _required_before(analysis: Analysis) -> dict[str, str]:
    """Map the services that the previous import replaced to their contracts.

    Each is recognised by the variables that held its host or, if those are gone, by its image.
    """
    parts, found = analysis.project.parts, {}
    had = {*section(analysis.before, "containers"), *section(analysis.before, "jobs")}
    new = [part for part in parts if analysis.names[part] not in had]
    for requirement, entry in section(analysis.before, "requires").items():
        if (contract := entry.get("module")) not in _SCHEMES:
            continue
        variables = set(host_variables(analysis.before, requirement))
        text = " ".join(
            each.text
            for part, value in parts.items()
            for name, each in value.under("environment").items()
            if name in variables and (analysis.names[part] in had or not had & {*analysis.names.values()})
        )
        same = [part for part in new if analysis.contract(parts[part]) == contract]
        unknown = [part for part in new if analysis.contract(parts[part]) is None]
        named = [part for part in (*same, *unknown) if re.search(_as_host(analysis.hosts_of(part)), text)]
        for part in (named or [each for each in same if not _was_container(analysis, each)])[:1]:
            found[part] = contract
    return found


def _require_again(
    analysis: Analysis, part: str, contract: Contract, secrets: Secrets, ledger: Ledger
) -> Analysis:
    """Keep a previously replaced server replaced despite any obstacle, because the provider has its data."""
    value = analysis.project.parts[part]
    is_known = analysis.contract(value) == contract.name
    facts = (
        analysis.facts(value)
        if is_known
        else facts_of(f"docker.io/library/{contract.name.partition('-')[0]}")
    )
    if facts is None:
        return analysis
    found = _server(analysis, part, facts, contract, secrets.naming)
    wired, why = _wired(analysis, found, secrets)
    why = (
        (found.unfit(value) or why)
        if is_known
        else "its image may have features that the mesh's server lacks"
    )
    analysis = _require(analysis, found, wired, secrets, ledger)
    if why:
        how = f"fix that in the module, or set `{OWN_KEY}: container` to start an empty server"
        message = (
            "the mesh's server stays in use because it has held the data since the last import, although "
            f"{why}; {how}"
        )
        ledger.leave(value.at, part, message)
    return analysis


def _require(
    analysis: Analysis, found: Server, wired: dict[str, dict[str, Text]], secrets: Secrets, ledger: Ledger
) -> Analysis:
    """Return `analysis` with the server replaced, and record the consequences."""
    part, value = found.part, analysis.project.parts[found.part]
    if isinstance(found, RedisServer):
        secrets.naming.new(CONTRACT)
    if value.under("ports"):
        why = (
            "the mesh's server has a different port and different logins; check whether external clients "
            "use this port"
        )
        ledger.ask(value.map["ports"].at, f"{part}.ports", f"{port_numbers(value)}: {why}")
    message = f"`{found.requirement}`: the mesh provides {_SCHEMES.get(found.contract, found.contract)}"
    ledger.take(value.at, part, message, DraftedAs(reads=(found.requirement,)))
    servers = {**analysis.servers, part: dataclasses.replace(found, users=frozenset(wired))}
    merged = {user: MappingProxyType({**analysis.wired.get(user, {}), **wired[user]}) for user in wired}
    return replace(
        analysis, servers=MappingProxyType(servers), wired=MappingProxyType({**analysis.wired, **merged})
    )


def _official(part: ComposeValue) -> str:
    """Return the official server image that has the same base name, as on a mirror, or an empty string."""
    name = f"docker.io/library/{repository(image_of(part)).rpartition('/')[2]}"
    facts = facts_of(name)
    return name if facts is not None and facts.contract in _SCHEMES else ""


def _wired(analysis: Analysis, found: Server, secrets: Secrets) -> tuple[dict[str, dict[str, Text]], str]:
    """Return each client's rewritten variables, and the reason why they are insufficient or ""."""
    wired, whys = {}, []
    numbers: set[str] = set()
    others = [part for part in analysis.project.parts if part != found.part]
    for part in others:
        value = analysis.project.parts[part]
        texts, why = found.wired(value, analysis.facts(value), numbers)
        if texts and not isinstance(found, RedisServer) and (folder := _installation(analysis, part)):
            why = f"is installed into {folder} and may store its login there, where gitmesh cannot update it"
        if why:
            whys.append(f"`{part}` {why}")
        if both := sorted(texts.keys() & analysis.wired.get(part, {}).keys()):
            whys.append(f"`{both[0]}` of `{part}` also refers to another server")
        if texts:
            wired[part] = texts
            whys += _needs_mysql(found, value)
    if whys or not wired:
        return wired, whys[0] if whys else "no other service names this server in an environment variable"
    for part in others:
        if where := next(_missing(analysis, found, part, wired.get(part, {}), secrets), ""):
            return wired, f"{where} of `{part}` refers to this server and would not reach the mesh's server"
    return wired, ""


def _installation(analysis: Analysis, part: str) -> str:
    """Return the persistent folder with a service's program or settings, or an empty string.

    An installer stores the login there at the first start and ignores the variables afterwards.
    """
    value = analysis.project.parts[part]
    facts = analysis.facts(value)
    if facts is not None and facts.rereads_login:
        return ""
    folders = [each.target for each in analysis.mounted(part) if each.is_written]
    folders += () if facts is None else facts.content
    folders += analysis.config(value).get("Volumes") or ()
    own = rf"(?:/var/www(?:/html)?|/var/www/(?:.+/)?conf(?:ig)?|/bitnami/{re.escape(short_image(value))})/?"
    return next((each for each in folders if re.fullmatch(own, each)), "")


def _needs_mysql(found: Server, user: ComposeValue) -> Iterator[str]:
    """Yield a reason for each variable that sets a MySQL version, whose dialect MariaDB may not accept."""
    for name, setting in user.under("environment").items():
        if MYSQL in found.facts.images and _TOLD_VERSION.search(f"{name}={setting.text}"):
            yield f"`{name}` specifies a MySQL version, but the mesh's server is MariaDB"


def _missing(
    analysis: Analysis, found: Server, part: str, wired: dict[str, Text], secrets: Secrets
) -> Iterator[str]:
    """Yield the places in a service that still refer to the server after `wired` is applied."""
    value = analysis.project.parts[part]
    host, password, login = _as_host(found.names), _password(found), _login(found)
    port = rf"(?<![\w.]){found.facts.port}(?!\w)"
    stems = Stems(value.under("environment"), wired)
    for name, setting in value.under("environment").items():
        if name not in wired and secrets.apart(name, setting.text):
            continue
        rest = _literal(wired.get(name, (setting.text,)))
        is_password = rest in found.logins["password"] and is_secret(name, rest)
        # `DB_TYPE: postgres` is a kind, and `DB_USER: postgres` a user.
        is_host = (holds_host(name) or rest not in found.names) and re.search(host, rest)
        has_login = wired and re.search(f"{login}|{port}", rest) and not stems.is_others(name)
        if is_host or has_login or is_password or re.search(password, rest):
            yield f"`{name}`"
    for key in (*_RUN, *_JOINED):
        words = [each.text for each in scalars(value.map[key])] if key in value.map else []
        rest = " ".join(_literal(found.rewritten((each,)) if wired else (each,)) for each in words)
        # `-h db` and `$DB_HOST 5432` only get the new host, but the port changes too.
        is_partly = wired and (re.search(f"{login}|{port}", rest) or found.option.search(" ".join(words)))
        if is_partly or _has_other_login(found, words) or re.search(f"{host}|{password}", rest):
            yield f"`{key}`"
    filed = {value.under("environment")[each].text for each in value.under(FILED)}
    for target, grant in value.under("secrets").items():
        mark = unset_mark(grant.text_at("source", default=target))
        if mark in found.logins["password"] - filed:
            yield "`secrets`"
    own = [each for each in analysis.mounted(found.part) if each.is_written]
    for mount in analysis.mounted(part):
        if any(mount.same == each.same or mount.holds(each) or each.holds(mount) for each in own):
            yield f"the mount {mount.target}"
    for target, text in analysis.mounted_texts(part):
        # In files, the name is often a section, a key or part of a comment.
        lines = re.sub(r"(?m)^\s*(?:#.*|\[.*\]\s*$|[\"']?[\w.-]+[\"']?\s*(?::(?![0-9])|=))", " ", text)
        if re.search(host, lines) or re.search(password, text) or (wired and re.search(port, lines)):
            yield target


def _has_other_login(found: Server, words: Iterable[str]) -> bool:
    """Return whether rewriting a command would replace another login or database. Variables are skipped."""
    rewritten = (each for each in words if found.rewritten((each,)) != (each,))
    given = [name for name, values in found.logins.items() if values]
    return any(not value.startswith("$") for each in rewritten for value in found.others_in(each, given))


def _as_host(names: Iterable[str]) -> str:
    return rf"(?:(?<![\w./-])|(?<=//)|(?<=-h)|(?<=/dev/tcp/)){any_of(names)}(?![\w-]|\.\w|://|{_SUBCOMMAND})"


def _password(found: Server) -> str:
    """Return a pattern for the server's passwords, except those equal to a user, database or host name."""
    words = found.logins["password"] - found.logins["user"] - found.logins["database"] - found.names
    return rf"(?:(?<!\w)|(?<=-p)){any_of(words)}(?!\w)"


def _login(found: Server) -> str:
    """Return a pattern for a command option with the server's user or database."""
    words = any_of(found.logins["user"] | found.logins["database"])
    return rf"""(?<![\w-])(?:-[UudD]\s*|--(?:user|username|dbname|database)[=\s])["']?{words}(?![\w-])"""


def _literal(text: Text) -> str:
    return "\0".join(each for each in text if isinstance(each, str))
