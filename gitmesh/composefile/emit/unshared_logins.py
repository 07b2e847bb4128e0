"""Find passwords that the module gives to a client but not to its server.

The server has them built in (like RabbitMQ's `guest`) or in its data, so it would reject a generated value.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.common.services import image_of, is_store, short_image
from gitmesh.composefile.common.texts import requirements_read
from gitmesh.composefile.common.value import ComposeValue, command_line, scalars
from gitmesh.composefile.common.variable_stems import Stems, stem
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.credentials.words import (
    any_of,
    is_password,
    last_word,
    may_hold_host,
    names_host,
    names_initial_user,
    words,
)


def unshared_logins(builder: ModuleBuilder) -> dict[str, str]:
    """Map each secret to a server that may expect it but does not receive it.

    Secrets of a job that can log in to the server are exempt, since the job may create the login.
    """
    analysis = builder.analysis
    services = {name: each for name, each in analysis.project.services.items() if builder.container_of(name)}
    found: dict[str, str] = {}
    guessed: dict[str, str] = {}
    reads = {name: set(requirements_read(repr(builder.container_of(name)))) for name in services}
    images: dict[str, set[str]] = {}
    job_reads: dict[str, set[str]] = {}
    for name, requirements in reads.items():
        for each in requirements:
            images.setdefault(each, set()).add(image_of(services[name]))
            if analysis.names[name] in builder.jobs:
                job_reads.setdefault(each, set()).update(requirements)
    for server, clients in _possible_logins(analysis, services).items():
        given = reads[server].union(*(job_reads.get(each, ()) for each in reads[server]))
        for client in (services[name] for name in clients if name != server and name in services):
            for password, is_sure in _client_passwords(builder, client, server):
                secret = builder.secrets.by_value.get(password)
                if secret is None or secret.is_unset or secret.name in given:
                    continue
                if is_sure:
                    found[secret.name] = server
                # A secret that another image also receives is more likely meant for that image.
                elif images.get(secret.name, set()) <= {image_of(client)}:
                    guessed[secret.name] = server
    return guessed | found


def _possible_logins(analysis: Analysis, services: Mapping[str, ComposeValue]) -> dict[str, set[str]]:
    """Map each service to those that mention it, depend on it or name a password after its image."""
    clients = {server: set(analysis.possible_clients[server]) for server in services}
    by_word: dict[str, set[str]] = {}
    for name, service in services.items():
        for server in service.under("depends_on").keys() & services.keys():
            clients[server].add(name)
        for variable in filter(is_password, service.under("environment")):
            for word in stem(variable):
                by_word.setdefault(word, set()).add(name)
    for server, service in services.items():
        if is_store(service):
            clients[server].update(*(by_word.get(each, ()) for each in words(short_image(service))))
    return clients


def _client_passwords(
    builder: ModuleBuilder, client: ComposeValue, server: str
) -> Iterator[tuple[str, bool]]:
    """Yield the passwords that `client` may send to `server`, with True if a URL or name confirms it.

    For a data store that the client uses, any password except a person's may apply, unless the client's
    password for that store is empty.
    """
    service, variables = builder.analysis.project.services[server], client.under("environment")
    hosts = any_of(builder.analysis.hosts_of(server))
    for each in (each for each in scalars(client) if "@" in each.text):
        for password in re.findall(rf"://[^:/@\s]*:(\S+?)@{hosts}(?![\w.-])", each.text):
            yield password, True
    script = command_line(client)
    if is_store(service) and re.search(rf"(?://|-h *|--host[= ]){hosts}(?![\w.-])", script):
        for password in builder.secrets.by_value.keys_in(script):
            if is_password(builder.secrets.by_value[password].variable):
                yield password, False
    host = re.compile(rf"(?:\S*(?://|@))?{hosts}(?:[:/]\S*)?")
    ours = [name for name, each in variables.items() if names_host(name) and host.fullmatch(each.text)]
    stems = Stems(variables, filter(may_hold_host, ours))
    is_used = bool(stems.ours) or server in client.under("depends_on")
    passwords = [name for name in variables if is_password(name) and not stems.is_for_other_server(name)]
    product = words(short_image(service)) if is_store(service) else frozenset()
    own = [name for name in passwords if stems.is_for_server(name) or stem(name) & product]
    has_no_login = bool(own) and all(variables[name].text.lower() in ("", "null") for name in own)
    for name in passwords:
        if name in own:
            yield variables[name].text, True
        elif is_store(service) and is_used and not has_no_login and not _is_for_person(name, variables):
            yield variables[name].text, False


def _is_for_person(password: str, variables: Collection[str]) -> bool:
    """Return whether a password belongs to an administrator, or to an account with a mail address."""
    accounts = (stem(each) - {"USER"} for each in variables if last_word(each) == "EMAIL")
    owner = stem(password) - {"USER"}
    return names_initial_user(password) or (bool(owner) and owner in accounts)
