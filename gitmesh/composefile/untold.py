"""Logins at a container of the module that the module does not give to that container. It has them built in,
as RabbitMQ has `guest`, or in its data, so it would not know one that the vault makes."""

from __future__ import annotations

import re
from collections.abc import Iterator

from gitmesh.composefile.scene import ImportContext, image_of, is_store, short_image
from gitmesh.composefile.stems import Stems, stem
from gitmesh.composefile.value import ComposeValue, commands, scalars
from gitmesh.composefile.words import LISTS, any_of, holds_host, is_password, says_host, words


def untold_logins(context: ImportContext) -> dict[str, str]:
    """By secret, the service that may ask for it. A job that can sign in there may make the login."""
    parts = {name: each for name, each in context.project.parts.items() if context.service(name)}
    found: dict[str, str] = {}
    guessed: dict[str, str] = {}
    for server in parts:
        own = re.findall(r"\$\{[\w-]+:", repr(context.service(server)))
        makers = [job for job in context.jobs.values() if any(each in repr(job) for each in own)]
        for client in (each for name, each in parts.items() if name != server):
            for password, is_sure in _passwords(context, client, server):
                secret = context.secrets.by_value.get(password)
                # One that another program has too is more likely for that one.
                others = [name for name in parts if not is_sure and image_of(parts[name]) != image_of(client)]
                given = repr((*map(context.service, (server, *others)), makers))
                if secret is not None and not secret.is_unset and f"${{{secret.name}:" not in given:
                    (found if is_sure else guessed)[secret.name] = server
    return guessed | found


def _passwords(context: ImportContext, client: ComposeValue, server: str) -> Iterator[tuple[str, bool]]:
    """Those that a client may say to a server, each with whether an address or a name tells that it does.
    To a store that it uses it may say any but that of its own first user."""
    service, variables = context.project.parts[server], client.under("environment")
    hosts = any_of(host for host, of in context.hosts.items() if of == context.names[server])
    for each in scalars(client):
        for password in re.findall(rf"://[^:/@\s]*:(\S+?)@{hosts}(?![\w.-])", each.text):
            yield password, True
    script = " ".join(each.text for each in commands(client))
    if is_store(service) and re.search(rf"(?://|-h *|--host[= ]){hosts}(?![\w.-])", script):
        for password, secret in context.secrets.by_value.items():
            if password in script and is_password(secret.variable):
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
        elif is_store(service) and is_used and not words(name) & LISTS["first"]:
            yield value.text, False
