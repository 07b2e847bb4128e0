"""How data is brought to a provider, from another or from outside: the command that a person runs (G8). Pure.

The old server's own program writes a dump, in its container, and `gitmesh restore` reads that at the new one.
It loads all or nothing, and its exit code says which, also of a dump that failed.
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
from gitmesh.core.model.format_versions import V0_3, can_read
from gitmesh.core.model.mesh import SourceDatabase

HALF = "gitmesh_being_brought_over"
"""The table that a database of MariaDB has while it is loaded, which nothing can do in one transaction.
Nobody is started on one that has it."""
_MARIADB_CONTENT = (
    "--routines --events --default-character-set=utf8mb4 --max-allowed-packet=1G "
    r"--loose-dump-history --where=1\ LIMIT\ 9223372036854775807"
)
"""Else MySQL 5.7's dump writes `?` for an emoji, and MariaDB's ends at a row of 24 MB and leaves out the past
of tables that keep theirs. `loose`: MySQL's, and its own before 10.11, only warn of that option. Without
a `LIMIT` of its own, each table would end unsaid at the server's `sql_select_limit`."""
WHOLE_MARIADB = f"--lock-tables {_MARIADB_CONTENT}"
"""Options for a complete and consistent dump. `--single-transaction` would protect only InnoDB tables."""
STAMPS = "var/lib/gitmesh/stamps"
"""Where the consumer's node has the stamp, by requirement, of what another kind of server has."""
_PLAIN = re.compile(r"[A-Za-z0-9_./-]*", re.ASCII)
"""Text of a module that no shell reads as anything else."""
_PG_DUMP = "pg_dump --username={login} --create --no-tablespaces{quoting} {name}"


class _Programs(Struct, frozen=True):
    """What runs in a server's container, as it stands in ssh's double quotes: what writes a `dump` of a
    database, what does so `outside` of the mesh, and what leaves a `stamp` where its consumer can read it."""

    dump: str
    outside: str
    stamp: str


_PROGRAMS = {
    "postgres": _Programs(
        dump=_PG_DUMP,
        # The roles tell where the application looks for its tables.
        outside=f"sh -c 'pg_dumpall --username={{login}} --database={{name}} --roles-only && {_PG_DUMP}'",
        stamp="psql --username={login} -d postgres -qc 'ALTER DATABASE {name} SET gitmesh.stamp = {stamp}'",
    ),
    "mariadb": _Programs(
        dump=f"sh -c 'MYSQL_PWD={{password}} mariadb-dump --user={{login}} {{locking}} {_MARIADB_CONTENT} "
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
"""The adapters whose resource comes whole with its data, so that none is made before, and has a stamp."""


class DatabaseServer(Struct, frozen=True):
    """A server on a `node` whose programs run in a `container`, as its administrator `login`. A shell there
    reads `password` as that one's."""

    adapter: str
    node: str
    container: str
    login: str
    password: str


def server_of(
    mesh: str, specs: Mapping[str, AssignmentSpec], provider: str, contract: str
) -> DatabaseServer | None:
    """What answers a contract at a provider among `specs`; None where no program of it dumps a database."""
    spec = specs.get(provider, AssignmentSpec(""))
    provision = spec.provides.get(contract, ProvisionSpec())
    container = next((each for each, one in spec.containers.items() if _is_at(one, provision.port)), None)
    if provision.adapter not in _PROGRAMS or container is None:
        return None
    files, login = spec.containers[container].files.items(), provision.login or ""
    file = next((path for path, each in files if sole_secret(each) == SecretHole(provision.admin or "")), "")
    if not (_PLAIN.fullmatch(login) and _PLAIN.fullmatch(file)):
        return None  # it stands in two shells' quotes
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
    formats: str = V0_3,
) -> dict[str, str]:
    """By requirement of an assignment, the command that brings its data from the provider in `origins`; none
    where no program of the server does that. `mesh` is the mesh's name, `specs` are all assignments. A copy
    that went through leaves what `stamps` has for it."""
    found = {}
    for name, origin in origins.items():
        for provider, contract, consumer in _served(specs, f"{id_}.{name}"):
            old, new = (server_of(mesh, specs, each, contract) for each in (origin, provider))
            if old is not None and new is not None:
                then = f" && {stamps[name].command}" if stamps and name in stamps else ""
                dump = _inside(old, _PROGRAMS[old.adapter].dump, name=consumer.as_, **_dump_options(formats))
                found[name] = f'{dump} | ssh root@{new.node} "gitmesh restore {consumer.to} -"{then}'
    return found


def stamp_of(mesh: str, specs: Mapping[str, AssignmentSpec], to: str, stamp: str) -> StampSpec | None:
    """How the resource of the requirement `to` gets a `stamp`; None where nobody serves it."""
    for provider, contract, consumer in _served(specs, to):
        if server := server_of(mesh, specs, provider, contract):
            program = _PROGRAMS[server.adapter].stamp
            return StampSpec(stamp, _inside(server, program, name=consumer.as_, stamp=stamp))
        here = f"mkdir -p /{STAMPS} && echo {stamp} >/{STAMPS}/{to}"
        return StampSpec(stamp, f'ssh root@{consumer.node} "{here}"')
    return None


def import_command(
    mesh: str, specs: Mapping[str, AssignmentSpec], to: str, source: SourceDatabase, formats: str = V0_3
) -> str | None:
    """The command that stops what writes to `source`, copies it for the requirement `to`, and only then stops
    its server; None where no program of the server does that."""
    for provider, contract, _ in _served(specs, to):
        if new := server_of(mesh, specs, provider, contract):
            password = rf"\${source.password_in}" if source.password_in else ""
            password = rf"\$(cat {password})" if password.endswith("_FILE") else password
            dump = _PROGRAMS[new.adapter].outside.format(
                login=source.user, password=password, name=source.database, **_dump_options(formats)
            )
            load = f'ssh root@{new.node} "gitmesh restore {to} - --database={source.database}"'
            steps = (
                _stop(source, [each for each in source.stop if each != source.container]),
                f'ssh root@{source.node} "{source.engine} exec {source.container} {dump}" | {load}',
                _stop(source, [each for each in source.stop if each == source.container]),
            )
            return " && ".join(filter(None, steps))
    return None


def _dump_options(formats: str) -> dict[str, str]:
    """The commands are published, so an audit must be able to reproduce those of earlier formats."""
    if not can_read(formats, V0_3):
        return {"quoting": "", "locking": "--single-transaction"}
    # The target server may reserve more words than the source, such as `system_user` from PostgreSQL 16.
    return {"quoting": " --quote-all-identifiers", "locking": "--lock-tables"}


def _inside(server: DatabaseServer, program: str, **words: str) -> str:
    """One of a server's programs, run in its container from any machine."""
    said = program.format(login=server.login, password=server.password.replace("$", r"\$"), **words)
    return f'ssh root@{server.node} "podman exec --interactive {server.container} {said}"'


def _stop(source: SourceDatabase, containers: list[str]) -> str:
    """So that no boot starts them, and it can be run again, also once a take-over has removed one. podman 4
    can't change a restart policy."""
    names = " ".join(containers)
    none_runs = f"! docker ps --format '{{{{.Names}}}}' | grep -Fx -e {' -e '.join(containers)}"
    how = {
        "docker": f"docker update --restart=no {names}; docker stop {names} || {none_runs}",
        "podman": f"podman stop --ignore {names} && podman rm --ignore {names}",
    }
    return f'ssh root@{source.node} "{how[source.engine]}"' if names else ""


def _served(specs: Mapping[str, AssignmentSpec], to: str) -> Iterator[tuple[str, str, ConsumerSpec]]:
    """Who serves a requirement now, for which contract, and as which consumer."""
    for provider, spec in specs.items():
        for contract, provision in spec.provides.items():
            yield from ((provider, contract, each) for each in provision.consumers if each.to == to)


def _is_at(container: ContainerSpec, port: int | None) -> bool:
    return any(each.port == port for each in container.publish)
