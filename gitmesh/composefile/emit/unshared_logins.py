"""Logins that the module does not give to their server. That is outside the project, or has them built in, as
RabbitMQ has `guest`, or in its data, so it would not know one that the vault makes."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from gitmesh.composefile.analyse.analysis import ImportContext, image_of, is_store, short_image
from gitmesh.composefile.common.texts import requirements_read
from gitmesh.composefile.common.value import ComposeValue, command_line, scalars
from gitmesh.composefile.common.variable_stems import Stems, stem
from gitmesh.composefile.common.words import (
    any_of,
    holds_host,
    is_first_users,
    is_foreign,
    is_password,
    is_worker,
    names_server,
    says_host,
    words,
)

_HOST = re.compile(r"(?i)(.+?)_*(?:HOST|HOSTNAME|SERVER|ADDR|ADDRESS|URL|URI|ENDPOINT)S?")
"""A variable with a host, after what it is called."""


def outside_logins(context: ImportContext) -> dict[str, str]:
    """The secrets that each service which has them says to somebody outside the project, and what tells."""
    found: dict[str, list[str]] = {}
    own_names = context.project.own_names
    for service, part in context.project.parts.items():
        variables = part.under("environment")
        for secret in context.secrets.by_value.keys_in("\0".join(each.text for each in scalars(part))):
            names = [name for name, each in variables.items() if each.text == secret]
            found.setdefault(secret, []).append(_why_outside(context, service, names, own_names))
    return {secret: reasons[0] for secret, reasons in found.items() if all(reasons)}


def _why_outside(context: ImportContext, service: str, names: list[str], own_names: str) -> str:
    """What tells that a service says the secret in these variables to somebody outside; else empty."""
    part = context.project.parts[service]
    variables = part.under("environment")
    if is_store(part) or any(is_first_users(each) and not names_server(each) for each in names):
        return ""
    hosts = [host for name in names for host in _hosts_of(name, variables, own_names)]
    named = context.hosts.keys_in("\0".join(variables[each].text for each in hosts))
    ours = re.compile(rf"(?:^|//|[@,(]){any_of(named)}(?![\w.-]|://)")
    if any(ours.search(variables[each].text) for each in hosts):
        return ""
    if hosts:
        return f"the host in `{hosts[0]}` is outside this project"
    works = is_worker(service) or is_worker(short_image(part))
    return f"`{service}` is a worker, and no server in this project receives this secret" if works else ""


def _hosts_of(secret: str, variables: Mapping[str, ComposeValue], ours: str) -> list[str]:
    """The variables with the host that a secret may be for: those that begin as it does, else, if it is a
    password called after a kind of server, all that are too."""
    called = {
        name: found[1] for name, each in variables.items() if each.text and (found := _HOST.fullmatch(name))
    }
    alike = [name for name, start in called.items() if secret.startswith(start)]
    longest = max((len(called[each]) for each in alike), default=0)
    nearest = [each for each in alike if len(called[each]) == longest]
    if not is_password(secret):
        # An application's own key stands beside its own address, as `APP_KEY` does beside `APP_URL`.
        return [each for each in nearest if is_foreign(called[each], ours)]
    return nearest or [each for each in called if names_server(each) and names_server(secret)]


def untold_logins(context: ImportContext) -> dict[str, str]:
    """By secret, the service that may ask for it. A job that can sign in there may make the login."""
    parts = {name: each for name, each in context.project.parts.items() if context.service(name)}
    found: dict[str, str] = {}
    guessed: dict[str, str] = {}
    reads = {name: set(requirements_read(repr(context.service(name)))) for name in parts}
    images: dict[str, set[str]] = {}
    job_reads: dict[str, set[str]] = {}
    for name, requirements in reads.items():
        for each in requirements:
            images.setdefault(each, set()).add(image_of(parts[name]))
            if context.names[name] in context.jobs:
                job_reads.setdefault(each, set()).update(requirements)
    for server, clients in _possible_logins(context, parts).items():
        given = reads[server].union(*(job_reads.get(each, ()) for each in reads[server]))
        for client in (parts[name] for name in clients if name != server and name in parts):
            for password, is_sure in _passwords(context, client, server):
                secret = context.secrets.by_value.get(password)
                if secret is None or secret.is_unset or secret.name in given:
                    continue
                if is_sure:
                    found[secret.name] = server
                # One that another program has too is more likely for that one.
                elif images.get(secret.name, set()) <= {image_of(client)}:
                    guessed[secret.name] = server
    return guessed | found


def _possible_logins(context: ImportContext, parts: Mapping[str, ComposeValue]) -> dict[str, set[str]]:
    """Map each service to the services that may log in to it: they mention its host name, depend on it, or
    have a password variable that is named after its image."""
    clients = {server: set(context.possible_clients[server]) for server in parts}
    by_word: dict[str, set[str]] = {}
    for name, part in parts.items():
        for server in part.under("depends_on").keys() & parts.keys():
            clients[server].add(name)
        for variable in filter(is_password, part.under("environment")):
            for word in stem(variable):
                by_word.setdefault(word, set()).add(name)
    for server, part in parts.items():
        if is_store(part):
            clients[server].update(*(by_word.get(each, ()) for each in words(short_image(part))))
    return clients


def _passwords(context: ImportContext, client: ComposeValue, server: str) -> Iterator[tuple[str, bool]]:
    """Those that a client may say to a server, each with whether an address or a name tells that it does.
    To a store that it uses it may say any but that of its own first user."""
    service, variables = context.project.parts[server], client.under("environment")
    hosts = any_of(context.hosts_of(server))
    for each in (each for each in scalars(client) if "@" in each.text):
        for password in re.findall(rf"://[^:/@\s]*:(\S+?)@{hosts}(?![\w.-])", each.text):
            yield password, True
    script = command_line(client)
    if is_store(service) and re.search(rf"(?://|-h *|--host[= ]){hosts}(?![\w.-])", script):
        for password in context.secrets.by_value.keys_in(script):
            if is_password(context.secrets.by_value[password].variable):
                yield password, False
    host = re.compile(rf"(?:\S*(?://|@))?{hosts}(?:[:/]\S*)?")
    ours = [name for name, each in variables.items() if says_host(name) and host.fullmatch(each.text)]
    stems = Stems(variables, filter(holds_host, ours))
    is_used = bool(stems.ours) or server in client.under("depends_on")
    for name, value in variables.items():
        if not is_password(name) or stems.is_others(name):
            continue
        if stems.is_ours(name) or (is_store(service) and stem(name) & words(short_image(service))):
            yield value.text, True
        elif is_store(service) and is_used and not is_first_users(name):
            yield value.text, False
