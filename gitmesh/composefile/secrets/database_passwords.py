"""Correct the placeholder passwords that example compose files give to database servers."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.previous_import import EMPTY_PASSWORDS, entry_of
from gitmesh.composefile.common.requirement_names import requirement_uses
from gitmesh.composefile.common.services import is_store
from gitmesh.composefile.common.value import UNSET, ComposeValue, scalars, unset_mark
from gitmesh.composefile.common.variable_stems import Stems, stem
from gitmesh.composefile.read.host_names import host_names
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.read.mount_index import index_mounts
from gitmesh.composefile.read.mounted_texts import mounted_texts
from gitmesh.composefile.secrets.reused_values import DATABASE_WORD
from gitmesh.core.model.mesh import Json
from gitmesh.credentials.words import (
    any_of,
    holds_user,
    is_password,
    is_secret,
    may_hold_host,
    to_module_name,
    words,
)

_SUPERUSERS = {
    "POSTGRES_PASSWORD": "postgres",
    "MYSQL_ROOT_PASSWORD": "root",
    "MARIADB_ROOT_PASSWORD": "root",
}
"""The variables that set a superuser's password, each with the default name of that user."""
_ACCOUNTS = ("MYSQL_PASSWORD", "MARIADB_PASSWORD", *_SUPERUSERS)
_PASSWORDLESS = re.compile(r"\w+_HOST_AUTH_METHOD=trust|\w*ALLOW_EMPTY\w*=.+")
_CLIENT_PASSWORDS = ("PGPASSWORD", "MYSQL_PWD")
"""Client programs in the server's container read these, so they do not define an account."""


def with_required_passwords(project: Project, before: Json) -> tuple[Project, tuple[str, ...]]:
    """Mark the empty passwords that a database cannot be initialised with as unset, in the server and in its
    clients, so that the vault generates them. Also return the names of those variables."""
    services, marks = dict(project.services), set()
    generated: set[str] = set()
    for server, service in project.services.items():
        passwords = {}
        for variable in _empty_passwords(service):
            if _was_erased(before, server, variable):
                continue
            generated.add(variable)
            mark = unset_mark(variable if unset_mark(variable) not in marks else f"{server}_{variable}")
            marks.add(mark)
            passwords[variable] = mark
        if passwords:
            services[server] = _with_variables(services[server], passwords)
            hosts = _hosts_pattern(project, server)
            for name in services.keys() - {server}:
                filled = _client_passwords(services[name], server, service, hosts, passwords)
                services[name] = _with_variables(services[name], dict(filled))
    return replace(project, services=services), tuple(sorted(generated))


def _was_erased(before: Json, server: str, variable: str) -> bool:
    """Return whether the password had a value at the last import. It was then probably erased from commands
    too, and `carry_over` restores all of those places."""
    uses = requirement_uses(entry_of(before, "containers", to_module_name(server)))
    was_secret = any(variable in keys or f"{variable}_FILE" in keys for keys, _ in uses)
    return was_secret and variable not in before.get(EMPTY_PASSWORDS, ())


def _empty_passwords(service: ComposeValue) -> list[str]:
    """Return the empty password variables with which a database server cannot initialise."""
    variables = {name: each.text for name, each in service.under("environment").items()}
    if not is_store(service) or any(_PASSWORDLESS.fullmatch("=".join(each)) for each in variables.items()):
        return []
    # MariaDB reads both prefixes, and a password may also come from a file or a hash, or be random.
    given = {
        re.sub(r"^[A-Z]+_(?:RANDOM_)?|_FILE$|_HASH$", "", name)
        for name, text in variables.items()
        if text and name.startswith(("POSTGRES_", "MYSQL_", "MARIADB_"))
    }
    return [
        name
        for name in _ACCOUNTS
        if variables.get(name) == "" and name.partition("_")[2] not in given and _user_of(service, name)
    ]


def _user_of(server: ComposeValue, password: str) -> str:
    """Return the name of the account whose password is in the variable `password`."""
    return server.text_at("environment", password.replace("PASSWORD", "USER")) or _SUPERUSERS.get(
        password, ""
    )


def _hosts_pattern(project: Project, server: str) -> str:
    """Return a regular expression for any host name of `server`."""
    hosts = (host for host, each in host_names(project).items() if each.service == server)
    return rf"(?<![\w.-]){any_of(hosts)}(?![\w.-]|://)"


def _client_passwords(
    client: ComposeValue, name: str, server: ComposeValue, hosts: str, passwords: Mapping[str, str]
) -> Iterator[tuple[str, str]]:
    """Yield the variables in which `client` has an empty password for the server `name`, with new values."""
    variables = client.under("environment")
    by_user = {_user_of(server, variable): mark for variable, mark in passwords.items()}
    addresses = [key for key, each in variables.items() if may_hold_host(key) and re.search(hosts, each.text)]
    stems = Stems(variables, addresses)
    is_client = addresses or name in client.under("depends_on")
    login = re.compile(rf"(?:^|(?<=://))({any_of(by_user)}):?(?=@(?:tcp\()?{hosts})")
    for key, value in variables.items():
        if login.search(value.text):
            yield key, login.sub(lambda found: f"{found[1]}:{by_user[found[1]]}", value.text)
        elif is_client and not value.text and is_password(key) and not stems.is_for_other_server(key):
            if not stems.is_for_server(key) and (
                not DATABASE_WORD.search(key) or words(key) & {"REDIS", "VALKEY"}
            ):
                continue
            user = next(
                (
                    each.text
                    for other, each in variables.items()
                    if holds_user(other) and stem(other) == stem(key)
                ),
                "",
            )
            if mark := by_user.get(user) if user else passwords.get(key, next(iter(passwords.values()))):
                yield key, mark


def _with_variables(service: ComposeValue, texts: Mapping[str, str]) -> ComposeValue:
    if not texts:
        return service
    environment = service.map["environment"]
    changed = {name: environment.map[name].with_content(text) for name, text in texts.items()}
    return service.with_content(
        {**service.map, "environment": environment.with_content({**environment.map, **changed})}
    )


def separate_superuser_passwords(project: Project, before: Json, ledger: Ledger) -> set[tuple[str, str]]:
    """Return the variables, with their values, that set a superuser's password and need their own secret
    because an unrelated password has the same value. Ask instead if separating them could break a login."""
    holders: dict[str, list[tuple[str, str, ComposeValue]]] = {}
    for service_name, service in project.services.items():
        for name, value in service.under("environment").items():
            if UNSET not in value.text and is_secret(name, value.text):
                holders.setdefault(value.text, []).append((service_name, name, value))
    separate, shared = set(), set()
    for text, places in holders.items():
        for server, variable, value in places:
            if variable not in _SUPERUSERS or not is_store(project.services[server]):
                continue
            unrelated = [
                name
                for service_name, name, each in places
                if name not in (*_SUPERUSERS, *_CLIENT_PASSWORDS)
                and not _share_interpolated_variable(each, value)
                if service_name == server or not DATABASE_WORD.search(name)
            ]
            if not unrelated:
                shared.add((variable, text))
            elif _was_shared(before, variable) or _may_need_superuser(project, server, variable):
                shared.add((variable, text))
                why = (
                    f"`{unrelated[0]}` has the same value as the superuser's password, so both use one secret"
                )
                how = "if they are separate logins, require a second secret in the module"
                ledger.ask(value.at, f"{server}.environment.{variable}", f"{why}; {how}")
            else:
                separate.add((variable, text))
    return separate - shared


def _share_interpolated_variable(one: ComposeValue, other: ComposeValue) -> bool:
    return not set(one.variables).isdisjoint(other.variables)


def _was_shared(before: Json, variable: str) -> bool:
    """Return whether the last import reused the secret in `variable`, so the database has stored it."""
    own: set[str] = set()
    others: set[str] = set()
    for keys, secret in requirement_uses(before):
        (own if variable in keys or f"{variable}_FILE" in keys else others).add(secret)
    return bool(own & others)


def _may_need_superuser(project: Project, server: str, variable: str) -> bool:
    """Return whether any other occurrence of the value of `variable` may be a login as the superuser."""
    service, mounts = project.services[server], index_mounts(project)
    own = service.under("environment")
    password, superuser, hosts = own[variable], _user_of(service, variable), _hosts_pattern(project, server)
    accounts = [name for name, each in own.items() if each.text == password.text and name != variable]
    users = {
        each.text for name, each in own.items() if holds_user(name) and stem(name) in map(stem, accounts)
    }
    if superuser in users or any(each in (*_CLIENT_PASSWORDS, *_SUPERUSERS) for each in accounts):
        return True
    other_login = re.compile(rf"://{any_of(users)}:{re.escape(password.text)}@")
    for service_name, client in project.services.items():
        variables = client.under("environment")
        whole = {
            name: each
            for name, each in variables.items()
            if each.text == password.text and is_secret(name, each.text)
        }
        texts = [
            each.text
            for key, setting in client.map.items()
            if key != "environment"
            for each in scalars(setting)
        ]
        texts += (each.text for name, each in variables.items() if name not in whole)
        texts += (
            text for _, text in mounted_texts(project, service_name, mounts.by_service.get(service_name, ()))
        )
        if any(password.text in other_login.sub("", each) for each in texts):
            return True
        logins = {each.text for name, each in variables.items() if holds_user(name)}
        is_client = server in client.under("depends_on") or any(re.search(hosts, each) for each in texts)
        for name, each in whole.items():
            if name == variable:
                # It gets the superuser's secret, which is wrong if it belongs to another account.
                is_unclear = service_name != server and each.at != password.at and bool(logins & users)
            else:
                may_log_in = service_name != server and (is_client or DATABASE_WORD.search(name) is not None)
                is_other_user = bool(logins & users) and superuser not in logins and "ROOT" not in words(name)
                is_unclear = _share_interpolated_variable(each, password) or (
                    may_log_in and not is_other_user
                )
            if is_unclear:
                return True
    return False
