"""Find an adopted application's existing database server and the settings for copying its data."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping

from gitmesh.composefile.analyse.redis import REDIS_CONTRACT
from gitmesh.core.adopt.data_checks import database_requirements
from gitmesh.core.adopt.environment import infer_values
from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json, Mesh, Module
from gitmesh.credentials.word_lists import WORD_LISTS
from gitmesh.credentials.words import holds_user, may_hold_host, names_host
from gitmesh.images import facts_of

_ROOT_PASSWORD_VARIABLES = ("MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD")
_USER_PASSWORD_VARIABLES = ("MARIADB_PASSWORD", "MYSQL_PASSWORD")
_ADDRESS = re.compile(r"://(?:[^/\s]*@)?([^/?\s]*)[^?;,\s]*")
"""A URL from `://` to the end of its path. The group captures the host."""
_PATH = re.compile(r"(?<![^\s=])/(?!/|dev/tcp/)\S+")


def database_containers(
    mesh: Mesh, module: Module, adopted: Collection[RunningContainer], running: Iterable[RunningContainer]
) -> Iterator[tuple[str, RunningContainer]]:
    """Yield each database requirement and its server, if the `adopted` containers refer to exactly one."""
    others = (each for each in running if each not in adopted and not each.is_managed)
    named = [each for each in others if any(is_client(one, each) for one in adopted)]
    for name in database_requirements(mesh, module):
        found = [each for each in named if contract_of(each) == module.requires[name].contract]
        if len(found) == 1:
            yield name, found[0]


def replaced_redis(
    module: Module, adopted: Collection[RunningContainer], running: Collection[RunningContainer]
) -> Iterator[RunningContainer]:
    """Yield the project's Redis servers that only `adopted` containers use, if the module requires Redis."""
    if not any(each.contract == REDIS_CONTRACT for each in module.requires.values()):
        return
    projects = {each.project for each in adopted} - {""}
    for server in running:
        if server not in adopted and server.project in projects and contract_of(server) == REDIS_CONTRACT:
            clients = [each for each in running if each != server and is_client(each, server)]
            if clients and all(each in adopted for each in clients):
                yield server


def contract_of(server: RunningContainer) -> str | None:
    """Return the contract that a container provides, or None if its image is not a known server."""
    facts = facts_of(repository(server.image))
    return None if facts is None else facts.contract


def is_client(client: RunningContainer, server: RunningContainer) -> bool:
    """Return whether the client's environment or command names the server. Aliases are per project."""
    names = {server.name}
    texts = [*client.env.values(), *client.command[1:]]
    if client.project == server.project:
        names |= {server.service_name, *server.aliases}
    elif server.name in WORD_LISTS["stores"]:
        # `postgres` is a common container name, but also a common user, database and database type.
        values = (value for key, value in client.env.items() if value != server.name or _may_be_host(key))
        texts = [_ADDRESS.sub(r"://\1", each) for each in (*values, *client.command[1:])]
        texts = [_PATH.sub("", each) for each in texts]
    word = re.compile(rf"(?<![\w.-])(?:{'|'.join(map(re.escape, names))})(?![\w.-]|://)")
    return any(map(word.search, texts))


def may_use(client: RunningContainer, server: RunningContainer, unnamed: Collection[str]) -> bool:
    """Return whether `client` names `server`, or their shared project suggests that it uses the server.

    `unnamed` lists servers that no container mentions; their clients may be configured in a file.
    """
    if is_client(client, server):
        return True
    if not client.belongs_with(server):
        return False
    return server.service_name in client.depends_on or (
        server.name in unnamed and contract_of(client) is None
    )


def unnamed_servers(containers: Collection[RunningContainer]) -> set[str]:
    """Return the names of servers that no other container mentions. They probably still have clients."""
    return {
        server.name
        for server in filter(contract_of, containers)
        if not any(is_client(each, server) for each in containers if each is not server)
    }


def _may_be_host(variable: str) -> bool:
    """Return whether an environment variable's name suggests that it holds a host name."""
    return names_host(variable) or (
        may_hold_host(variable) and not holds_user(variable) and not variable.endswith("_DB")
    )


def source_entries(
    mesh: Mesh, module: Module, adopted: Mapping[str, RunningContainer], name: str, server: RunningContainer
) -> dict[str, Json]:
    """Return the assignment's `from` entries for copying the database requirement `name` from `server`."""
    if module.requires[name].contract == "postgres-database":
        login = {"user": _first_env_value(server, "POSTGRES_USER") or "postgres"}
        default = _first_env_value(server, "POSTGRES_DB") or login["user"]
    else:
        login, default = (
            _mariadb_login(server),
            _first_env_value(server, "MARIADB_DATABASE", "MYSQL_DATABASE"),
        )
    used = infer_values(mesh, module, adopted).get((name, "database"), ())
    database = next(iter(used)) if len(used) == 1 else default
    return {"engine": server.engine, "container": server.name, "database": database, **login}


def _mariadb_login(server: RunningContainer) -> dict[str, str]:
    """Return the user and password variable for a dump. Prefer root, unless its password was randomised."""
    for user, variables in (
        ("root", _ROOT_PASSWORD_VARIABLES),
        (_first_env_value(server, "MARIADB_USER", "MYSQL_USER"), _USER_PASSWORD_VARIABLES),
    ):
        for each in (*variables, *(f"{each}_FILE" for each in variables)):
            if user and server.env.get(each):
                return {"user": user, "password-in": each}
    return {"user": "root"}


def _first_env_value(server: RunningContainer, *variables: str) -> str:
    """Return the first non-empty value among the server's environment `variables`, or an empty string."""
    return next(filter(None, map(server.env.get, variables)), "")


def containers_to_stop(
    adopted: Collection[RunningContainer], server: RunningContainer, running: Iterable[RunningContainer]
) -> list[str]:
    """Return the containers to stop for a copy: those `adopted`, and the server unless it may be shared."""
    same_project = server.project and all(each.project == server.project for each in adopted)
    shared = any(is_client(each, server) for each in running if each not in (*adopted, server))
    return [each.name for each in adopted] + ([server.name] if same_project and not shared else [])
