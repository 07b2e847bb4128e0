"""Build the commands with which an operator copies a database to a provider (G8).

The source server's own program writes a dump, and `gitmesh restore` loads all of it or nothing. The commands
are published in signed declarations, so their text is part of the format.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from msgspec import Struct

from gitmesh.core.model.declaration import (
    AssignmentSpec,
    ConsumerSpec,
    ContainerSpec,
    ProvisionSpec,
    SecretHole,
    StampSpec,
    sole_secret,
)
from gitmesh.core.model.mesh import SourceDatabase

HALF = "gitmesh_being_brought_over"
"""A table that marks a MariaDB database as partly loaded, because a load is not one transaction."""
_MARIADB_CONTENT = (
    "--routines --events --default-character-set=utf8mb4 --max-allowed-packet=1G "
    r"--loose-dump-history --where=1\ LIMIT\ 9223372036854775807"
)
"""Without these options, MySQL 5.7 dumps emoji as `?`, and MariaDB fails on a 24 MB row, omits the history
of versioned tables and silently truncates tables at `sql_select_limit`. `loose` makes MySQL and MariaDB
before 10.11 ignore the unknown option."""
WHOLE_MARIADB = f"--lock-tables {_MARIADB_CONTENT}"
"""Options for a complete and consistent dump. `--single-transaction` would protect only InnoDB tables."""
STAMPS = "var/lib/gitmesh/stamps"
"""The folder on the consumer's node for stamps that the provider cannot store."""
_PLAIN = re.compile(r"[A-Za-z0-9_./-]*", re.ASCII)
"""Text that needs no shell quoting."""
_PG_DUMP = "pg_dump --username={login} --create --no-tablespaces --quote-all-identifiers {name}"
"""The target server may reserve more words than the source, such as `system_user` from PostgreSQL 16."""


class _Programs(Struct, frozen=True):
    """Command templates, escaped for SSH's double quotes. `outside` dumps a server outside the mesh."""

    dump: str
    outside: str
    stamp: str


_PROGRAMS = {
    "postgres": _Programs(
        dump=_PG_DUMP,
        # The roles carry the application's search path.
        outside=f"sh -c 'pg_dumpall --username={{login}} --database={{name}} --roles-only && {_PG_DUMP}'",
        stamp="psql --username={login} -d postgres -qc 'ALTER DATABASE {name} SET gitmesh.stamp = {stamp}'",
    ),
    "mariadb": _Programs(
        dump=f"sh -c 'MYSQL_PWD={{password}} mariadb-dump --user={{login}} {WHOLE_MARIADB} "
        "--databases {name}'",
        # An import stops the writers first, so it needs no table locks. Those would fail on a view whose
        # definer no longer exists, which the restore repairs.
        outside=r"sh -c 'MYSQL_PWD={password} \$(command -v mariadb-dump || echo mysqldump) --user={login} "
        f"--single-transaction {_MARIADB_CONTENT} --no-tablespaces --databases {{name}}'",
        stamp="sh -c 'MYSQL_PWD={password} mariadb --user={login} "
        r"-e SET\ sql_mode=0\;ALTER\ DATABASE\ {name}\ COMMENT\ \\\"{stamp}\\\"'",
    ),
}
COPIED = frozenset(_PROGRAMS)
"""Adapters whose databases can be stamped, and are created by the copy instead of in advance."""


class DatabaseServer(Struct, frozen=True):
    """A server's container and administrator. `password` is a shell expression for that container."""

    adapter: str
    node: str
    container: str
    login: str
    password: str


def server_of(
    mesh: str, specs: Mapping[str, AssignmentSpec], provider: str, contract: str
) -> DatabaseServer | None:
    """Return the server behind a provider's contract, or None if gitmesh cannot dump its databases."""
    spec = specs.get(provider, AssignmentSpec(""))
    provision = spec.provides.get(contract, ProvisionSpec())
    container = next((each for each, one in spec.containers.items() if _publishes(one, provision.port)), None)
    if provision.adapter not in _PROGRAMS or container is None:
        return None
    files, login = spec.containers[container].files.items(), provision.login or ""
    file = next((path for path, each in files if sole_secret(each) == SecretHole(provision.admin or "")), "")
    if not (_PLAIN.fullmatch(login) and _PLAIN.fullmatch(file)):
        return None  # these values pass through two shells
    module, _, node = provider.partition("@")
    password = f"$(cat {file})" if file else "${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}"
    return DatabaseServer(provision.adapter, node, f"{mesh}.{module}.{container}", login, password)


def copy_commands(
    mesh: str,
    specs: Mapping[str, AssignmentSpec],
    id_: str,
    *,
    origins: Mapping[str, str],
    stamps: Mapping[str, StampSpec] | None = None,
) -> dict[str, str]:
    """Return the command that copies each requirement's data from its provider in `origins`.

    Providers without a dump program are omitted. A successful copy sets the requirement's stamp.
    """
    found = {}
    for name, origin in origins.items():
        for provider, contract, consumer in _consumer_entries(specs, f"{id_}.{name}"):
            old, new = (server_of(mesh, specs, each, contract) for each in (origin, provider))
            if old is not None and new is not None:
                then = f" && {stamps[name].command}" if stamps and name in stamps else ""
                source, target = (
                    specs[each].provides[contract].name_of(consumer.as_) for each in (origin, provider)
                )
                dump = _in_container(old, _PROGRAMS[old.adapter].dump, name=source)
                load = f"gitmesh restore {consumer.to} -" + f" --database={source}" * (source != target)
                found[name] = f'{dump} | ssh root@{new.node} "{load}"{then}'
    return found


def stamp_of(mesh: str, specs: Mapping[str, AssignmentSpec], to: str, stamp: str) -> StampSpec | None:
    """Return the command that stamps the resource of requirement `to`, or None if it has no provider."""
    for provider, contract, consumer in _consumer_entries(specs, to):
        if server := server_of(mesh, specs, provider, contract):
            program = _PROGRAMS[server.adapter].stamp
            name = specs[provider].provides[contract].name_of(consumer.as_)
            return StampSpec(stamp, _in_container(server, program, name=name, stamp=stamp))
        here = f"mkdir -p /{STAMPS} && echo {stamp} >/{STAMPS}/{to}"
        return StampSpec(stamp, f'ssh root@{consumer.node} "{here}"')
    return None


def import_command(
    mesh: str, specs: Mapping[str, AssignmentSpec], to: str, source: SourceDatabase
) -> str | None:
    """Return a command that stops the writers of `source`, copies it and then stops its server.

    Return None if the provider of requirement `to` has no dump program.
    """
    for provider, contract, _ in _consumer_entries(specs, to):
        if new := server_of(mesh, specs, provider, contract):
            password = rf"\${source.password_in}" if source.password_in else ""
            password = rf"\$(cat {password})" if password.endswith("_FILE") else password
            dump = _PROGRAMS[new.adapter].outside.format(
                login=source.user, password=password, name=source.database
            )
            load = f'ssh root@{new.node} "gitmesh restore {to} - --database={source.database}"'
            steps = (
                _stop(source, [each for each in source.stop if each != source.container]),
                f'ssh root@{source.node} "{source.engine} exec {source.container} {dump}" | {load}',
                _stop(source, [each for each in source.stop if each == source.container]),
            )
            return " && ".join(filter(None, steps))
    return None


def _in_container(server: DatabaseServer, program: str, **words: str) -> str:
    """Return an SSH command that runs `program` in the server's container."""
    command = program.format(login=server.login, password=server.password.replace("$", r"\$"), **words)
    return f'ssh root@{server.node} "podman exec --interactive {server.container} {command}"'


def _stop(source: SourceDatabase, containers: list[str]) -> str:
    """Return a repeatable command that stops containers and keeps them from starting at boot.

    Podman 4 cannot change a restart policy, so its containers are removed.
    """
    names = " ".join(containers)
    none_runs = f"! docker ps --format '{{{{.Names}}}}' | grep -Fx -e {' -e '.join(containers)}"
    how = {
        "docker": f"docker update --restart=no {names}; docker stop {names} || {none_runs}",
        "podman": f"podman stop --ignore {names} && podman rm --ignore {names}",
    }
    return f'ssh root@{source.node} "{how[source.engine]}"' if names else ""


def _consumer_entries(
    specs: Mapping[str, AssignmentSpec], to: str
) -> Iterator[tuple[str, str, ConsumerSpec]]:
    """Yield (provider, contract, consumer entry) for requirement `to`."""
    for provider, spec in specs.items():
        for contract, provision in spec.provides.items():
            yield from ((provider, contract, each) for each in provision.consumers if each.to == to)


def _publishes(container: ContainerSpec, port: int | None) -> bool:
    return any(each.port == port for each in container.publish)


def copy_instructions(spec: AssignmentSpec, name: str) -> str:
    """Return instructions for copying the data of requirement `name` to its provider."""
    if command := spec.bring.get(name):
        return f"copy the data: {command}"
    return "copy the data to the new provider, or restore a backup there"
