"""How data is brought to a provider, from another or from outside: the command that a person runs (G8). Pure.

It runs the server's own programs in its containers, as its administrator. Between providers all belongs to
the same names on both sides, since an identity is kept; what comes from outside is given to the consumer.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from gitmesh.core.declaration import (
    AssignmentSpec,
    ConsumerSpec,
    ContainerSpec,
    ProvisionSpec,
    SecretHole,
    StampSpec,
    whole,
)
from gitmesh.core.model import Source

_AS_ROOT = r"sh -c 'MYSQL_PWD=\$(cat {secret}) %s'"
_PROGRAMS: Mapping[str, tuple[str, str]] = {
    "postgres": (
        "pg_dump --username={login} --format=custom {name}",
        # All of it or nothing: also of a dump that was cut off. What was there stays under another name, or
        # as it is where somebody is signed in to it; no identity is as long as that. The next pull takes the
        # public's rights to the new one away.
        "sh -c 'export PGUSER={login} PGDATABASE=postgres PGOPTIONS=--client-min-messages=warning; "
        "dropdb --if-exists {name}_being_brought_over; "
        "createdb --owner={name} --template=template0 {name}_being_brought_over && "
        "{restore} --single-transaction --dbname={name}_being_brought_over && "
        r"if psql -lqtA | grep -q ^{name}\|; then "
        r"psql -qc ALTER\ DATABASE\ {name}\ RENAME\ TO\ {name}_until_\$(date +%s); fi && "
        r"psql -qc ALTER\ DATABASE\ {name}_being_brought_over\ RENAME\ TO\ {name}'",
    ),
    "mariadb": (
        _AS_ROOT % "mariadb-dump --user={login} --single-transaction --routines --events "
        "--add-drop-database --databases {name}{stamped}",
        # It can't rename a database: what was there stays in a file beside the server's data.
        r"sh -c 'export MYSQL_PWD=\$(cat {secret}); "
        r"cd \$(mariadb --user={login} -Ne SELECT\ @@datadir </dev/null) && if test -d {name}; then "
        r"mariadb-dump --user={login} --single-transaction --routines --events --databases {name} "
        r">{name}.\$(date +%s).sql; fi && {load}'",
    ),
}
"""By adapter, what writes a resource to its output, and what reads it from its input. It takes the place of
what is there, which is kept: a server that the consumer was at before still has all that it had then, and may
turn out to be the only one that has anything."""
_BETWEEN = {"restore": "pg_restore", "load": "mariadb --user={login}", "stamped": ""}
"""How each reads the dump of another provider, and what MariaDB's ends with."""
_COMMENT = r"ALTER\ DATABASE\ {name}\ COMMENT\ \\\"%s\\\""
_STAMPS = {
    "postgres": "psql --username={login} -d postgres -qc 'ALTER DATABASE {name} SET gitmesh.stamp = %s'",
    "mariadb": _AS_ROOT % f"mariadb --user={{login}} -e {_COMMENT}",
}
"""By adapter, what leaves a stamp on a database, where its consumer can read it."""
_INTO_MARIADB = (
    # Nothing is touched for a dump that was cut off, and none that fails halfway is left to be started on.
    # Views, triggers and routines run as whoever made them, who is not known here.
    r"sed -E \"/^(..!|CREATE )/s/DEFINER=[^ *]+/DEFINER={name}_a/\" >{name}.dump && "
    r"tail -n 1 {name}.dump | grep -q Dump.completed && "
    r"mariadb --user={login} -e \"CREATE OR REPLACE DATABASE {name} CHARACTER SET utf8mb4\" && "
    r"if mariadb --user={login} {name} <{name}.dump; then rm {name}.dump; "
    r"else mariadb --user={login} -e \"DROP DATABASE {name}\"; false; fi"
)
COPIED = frozenset(_PROGRAMS)
"""The adapters whose resource comes whole with its data, so that none is made before."""
_PLAIN = re.compile(r"[A-Za-z0-9_./-]*", re.ASCII)
"""Text of a module that no shell reads as anything else."""


def commands(
    mesh: str,
    specs: Mapping[str, AssignmentSpec],
    id_: str,
    origins: Mapping[str, str],
    stamps: Mapping[str, StampSpec] | None = None,
) -> dict[str, str]:
    """By requirement of an assignment, the command that brings its data from the provider in `origins`; none
    where no program of the server does that. `mesh` is the mesh's name, `specs` are all assignments. A copy
    that went through leaves what `stamps` has for it."""
    found = {}
    for name, old in origins.items():
        for new, contract, consumer in _served(specs, f"{id_}.{name}"):
            how, then = _BETWEEN, ""
            if stamp := (stamps or {}).get(name):
                if specs[new].provides[contract].adapter == "mariadb":
                    # It loads a dump that failed without a word: the stamp is the last line of a whole one.
                    how = {**how, "stamped": f" && echo {_COMMENT % stamp.stamp}"}
                else:
                    then = f" && {stamp.command}"
            dump = _program(mesh, specs, old, contract, 0, consumer.as_, how=how)
            load = _program(mesh, specs, new, contract, 1, consumer.as_)
            if dump is not None and load is not None:
                found[name] = f"{dump} | {load}{then}"
    return found


def stamp_of(mesh: str, specs: Mapping[str, AssignmentSpec], to: str, stamp: str) -> StampSpec | None:
    """How the resource of the requirement `to` gets a `stamp`; None where its server has no way."""
    for provider, contract, consumer in _served(specs, to):
        program = _STAMPS.get(specs[provider].provides[contract].adapter or "")
        command = program and _program(mesh, specs, provider, contract, program % stamp, consumer.as_)
        if command:
            return StampSpec(stamp, command)
    return None


def from_outside(mesh: str, specs: Mapping[str, AssignmentSpec], to: str, source: Source) -> str | None:
    """The command that stops what writes to `source`, copies it for the requirement `to`, and only then stops
    its server; None where no program of the server does that."""
    for provider, contract, consumer in _served(specs, to):
        how = {"restore": _restore_as_owner(consumer), "load": _INTO_MARIADB}
        load = _program(mesh, specs, provider, contract, 1, consumer.as_, how=how)
        if load is not None:
            dump = _dump(specs[provider].provides[contract].adapter, source)
            steps = (
                _stop(source, [each for each in source.stop if each != source.container]),
                f'ssh root@{source.node} "{source.engine} exec {source.container} {dump}" | {load}',
                _stop(source, [each for each in source.stop if each == source.container]),
            )
            return " && ".join(filter(None, steps))
    return None


def _restore_as_owner(consumer: ConsumerSpec) -> str:
    """Some extensions only the administrator may make, and the owner may not comment on those."""
    restore = "pg_restore --no-owner --no-acl --role={name}"
    wanted = (each for each in consumer.asks.get("extensions") or () if _PLAIN.fullmatch(str(each)))
    made = "".join(rf" -c CREATE\ EXTENSION\ IF\ NOT\ EXISTS\ \\\"{each}\\\"\ CASCADE" for each in wanted)
    return f"psql -qd {{name}}_being_brought_over{made} && {restore} --no-comments" if made else restore


def _dump(adapter: str | None, source: Source) -> str:
    if adapter == "postgres":
        return f"pg_dump --username={source.user} --format=custom {source.database}"
    password = rf"\${source.password_in}" if source.password_in else ""
    password = rf"\$(cat {password})" if password.endswith("_FILE") else password
    return (
        rf"sh -c 'MYSQL_PWD={password} \$(command -v mariadb-dump || echo mysqldump) --user={source.user} "
        f"--single-transaction --no-tablespaces --routines --events {source.database}'"
    )


def _stop(source: Source, containers: list[str]) -> str:
    """So that no boot starts them, and it can be run again. podman 4 can't change a restart policy."""
    names = " ".join(containers)
    how = {
        "docker": f"docker update --restart=no {names} && docker stop {names}",
        "podman": f"podman stop --ignore {names} && podman rm --ignore {names}",
    }
    return f'ssh root@{source.node} "{how[source.engine]}"' if names else ""


def _served(specs: Mapping[str, AssignmentSpec], to: str) -> Iterator[tuple[str, str, ConsumerSpec]]:
    """Who serves a requirement now, for which contract, and as which consumer."""
    for provider, spec in specs.items():
        for contract, provision in spec.provides.items():
            yield from ((provider, contract, each) for each in provision.consumers if each.to == to)


def _program(
    mesh: str,
    specs: Mapping[str, AssignmentSpec],
    provider: str,
    contract: str,
    which: int | str,
    name: str,
    *,
    how: Mapping[str, str] = _BETWEEN,
) -> str | None:
    """One of a server's two programs by its number, or another, run in its container from any machine."""
    spec = specs.get(provider, AssignmentSpec(""))
    provision = spec.provides.get(contract, ProvisionSpec())
    container = next((each for each, one in spec.containers.items() if _is_at(one, provision.port)), None)
    programs = _PROGRAMS.get(provision.adapter or "")
    if programs is None or container is None:
        return None
    files = spec.containers[container].files.items()
    secret = next((path for path, file in files if whole(file) == SecretHole(provision.admin or "")), "")
    if not (_PLAIN.fullmatch(provision.login or "") and _PLAIN.fullmatch(secret)):
        return None  # it stands in two shells' quotes
    words = {"login": provision.login, "name": name, "secret": secret}
    text = which if isinstance(which, str) else programs[which]
    program = text.format(**words, **{key: each.format(**words) for key, each in how.items()})
    module, _, node = provider.partition("@")
    return f'ssh root@{node} "podman exec --interactive {mesh}.{module}.{container} {program}"'


def _is_at(container: ContainerSpec, port: int | None) -> bool:
    return any(each.port == port for each in container.publish)
