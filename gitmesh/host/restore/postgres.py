"""Restores a PostgreSQL dump into a staging database, then renames that to the consumer's database."""

from __future__ import annotations

import os
import re
import shlex
import uuid
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, suppress
from itertools import chain
from typing import IO

from msgspec.structs import replace

from gitmesh.core.model.data_copy import DatabaseServer
from gitmesh.host.adapters.postgres_inside import NOT_ITS_OWN, giving
from gitmesh.host.restore.backup_file import lines_of
from gitmesh.host.restore.database import (
    BESIDE,
    Restore,
    Restored,
    RestoreError,
    filter_inside,
    lacking,
    lacking_tables,
    run_inside,
    run_sql,
)
from gitmesh.host.restore.postgres_dump import NO_EXTENSIONS, PostgresDump

_ROLES = "SELECT rolname FROM pg_roles"
_TABLES = "SELECT relid::regclass FROM pg_stat_user_tables"
_EXTENSIONS = "SELECT extname FROM pg_extension"
_ALLOWS_CONNECTIONS = "SELECT datallowconn FROM pg_database WHERE datname = '{}'"
"""A query that returns no row if the database does not exist."""
_UNDESCRIBED = (
    "the database uses the server's default locale and settings (such as the search path), because they "
    "could not be read from the dump or the previous database; psql's `\\l` and `\\drds` show those of the "
    "kept database"
)
_END_SESSIONS = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{}'"


def restore_postgres(restore: Restore, head: bytes, backup: IO[bytes]) -> Restored:
    """Replace a PostgreSQL database with `backup`, whose first bytes are `head`.

    Raises `RestoreError`, in which case the database is unchanged.
    """
    server, name = restore.database.server, restore.database.name
    is_archive = head.startswith((b"PGDMP", b"toc.dat"))
    if not is_archive and b"-- PostgreSQL database " not in head:
        raise RestoreError(
            "the file was not recognised as pg_dump or pg_dumpall output\nload other SQL files with psql"
        )
    roles = _ask(server, "postgres", _ROLES)
    if name not in roles:
        raise RestoreError(f"the server has no role {name} yet", "sudo gitmesh pull")
    allows = _ask(server, "postgres", _ALLOWS_CONNECTIONS.format(name))
    if allows == ["f"]:
        opens = shlex.quote(f'ALTER DATABASE "{name}" ALLOW_CONNECTIONS true')
        raise RestoreError(
            f"{name} does not allow connections, so its contents cannot be checked\n"
            "allow connections again; the restore closes open sessions itself",
            f"podman exec {server.container} psql --username={server.login} postgres -c {opens}",
        )
    dump = PostgresDump(restore, roles)
    _drop(server, name + BESIDE)  # left by an interrupted restore
    try:
        with ExitStack() as stack:
            if is_archive:
                unpack = ("pg_restore", "--create", "--file=-")
                backup = stack.enter_context(filter_inside(server, *unpack, source=backup))
            is_described = _load(restore, dump, lines_of(backup))
        unsettled = (_UNDESCRIBED,) if allows and not is_described else ()
        has = _ask(server, name + BESIDE, _TABLES)
        remarks = (*(_compare(restore, has) if allows else ()), *dump.remarks(), *unsettled)
        with restore.without_pulls():
            restore.end_watch()
            kept = _put_in_place(restore)
    except BaseException:
        with suppress(RestoreError):
            _drop(server, name + BESIDE)
        raise
    again = f"podman exec {server.container} pg_dump --username={server.login} --create {kept}"
    way_back = f"{again} | gitmesh restore {restore.database.to} - --database={kept}"
    return Restored(len(has), remarks, kept, kept and way_back)


def _compare(restore: Restore, has: Collection[str]) -> tuple[str, ...]:
    """Return warnings about current tables and extensions that the staging database lacks.

    Raises `RestoreError` if no table would be left.
    """
    server, name = restore.database.server, restore.database.name
    try:
        had, extensions = _ask(server, name, _TABLES), _ask(server, name, _EXTENSIONS)
    except RestoreError as wrong:  # this may be the reason for the restore
        if not has:
            raise RestoreError("the file contains no tables") from None
        return (f"the previous database cannot be read, so it was not compared with the dump: {wrong}",)
    loaded = _ask(server, name + BESIDE, _EXTENSIONS)
    return (*lacking_tables(had, has), *lacking("extensions", extensions, loaded))


def _load(restore: Restore, dump: PostgresDump, lines: Iterable[bytes]) -> bool:
    """Create and fill the staging database, and return whether its locale and settings were known.

    A single transaction would hold one lock per large object and run out of locks.
    """
    server, name = restore.database.server, restore.database.name
    new = name + BESIDE
    contents = dump.contents(lines)
    first = next(contents, b"")
    described = dump if dump.options is not None else _as_it_is(restore) or dump
    _ask(
        server,
        "postgres",
        f'CREATE DATABASE "{new}" {described.options or "TEMPLATE template0;"}',
        f'ALTER DATABASE "{new}" OWNER TO "{name}"',
        f'REVOKE ALL ON DATABASE "{new}" FROM PUBLIC',
    )
    # The final rename waits for the disk, which also flushes all earlier commits.
    before = [*_confined(server), b"SET synchronous_commit = off;\n"]
    try:
        run_sql(server, _psql(server, new), chain(before, [first], contents), "\0")
    except RestoreError as wrong:
        why = f"\n{NO_EXTENSIONS}" if dump.lacks_extensions and "does not exist" in str(wrong) else ""
        way_out = wrong.command or _with_a_search_path(restore, str(wrong))
        raise RestoreError(f"{wrong}{why}", way_out) from None
    restore.doing(f"transferring ownership to {restore.database.to}")
    found = iter(_ask(server, new, NOT_ITS_OWN.replace(":owner", f"'{name}'")))
    given = (giving(kind, thing, name) for kind, thing in zip(found, found, strict=True))
    with suppress(RestoreError):  # the next pull reassigns the rest and reports failures
        _ask(server, new, "SET synchronous_commit = off", *given)
    with suppress(RestoreError):  # index functions may fail, and autovacuum analyses later
        _ask(server, new, "SET search_path = public", "ANALYZE")
    _ask(server, new, described.settings(new))
    return described.options is not None


def _with_a_search_path(restore: Restore, complaint: str) -> str | None:
    """Return a fix command if `message` shows that a function body could not find an object.

    The load searches only `public`. From version 17, indexes and materialized views do not even search that.
    """
    found = re.search(r'(?s)does not exist.*CONTEXT: +\S+ function (?:[^\s(]+\.)?"?([\w -]+)', complaint)
    source = f" --database={shlex.quote(restore.source)}" * (restore.source != restore.database.name)
    return found and (
        f"sed '/^CREATE FUNCTION [^(]*[.\"]{found[1]}\"*(/a SET search_path = public' FILE"
        f" | gitmesh restore {restore.database.to} -{source}"
        f"  # unpack it first; name all schemas that {found[1]} uses"
    )


def _as_it_is(restore: Restore) -> PostgresDump | None:
    """Return an object-free dump of the current database, or None if it cannot be dumped.

    It supplies the encoding, locale and settings that a dump without `--create` lacks.
    """
    server, name = restore.database.server, restore.database.name
    options = (f"--username={server.login}", "--create", "--schema-only", "--exclude-schema=*", name)
    dump = PostgresDump(replace(restore, source=name), _ask(server, "postgres", _ROLES))
    try:
        list(dump.contents(run_inside(server, "pg_dump", *options).splitlines(keepends=True)))
    except RestoreError:
        return None
    return dump


def _confined(server: DatabaseServer) -> Iterator[bytes]:
    """Yield the line that disables psql's meta-commands, if psql supports it (17.6, 16.10)."""
    line = f"\\restrict {uuid.uuid4().hex}\n".encode()
    with suppress(RestoreError):
        run_inside(server, *_psql(server, "postgres"), feed=[line])
        yield line


def _put_in_place(restore: Restore) -> str | None:
    """Rename the staging database into place, and return the replaced database's new name, if any.

    Only a superuser can connect to the replaced database.
    """
    server, name = restore.database.server, restore.database.name
    there = _ask(server, "postgres", "SELECT datname FROM pg_database")
    arrive = f'ALTER DATABASE "{name}{BESIDE}" RENAME TO "{name}"'
    if name not in there:
        _ask(server, "postgres", arrive)
        return None
    kept = restore.name_to_keep(there)
    try:
        leave = f'ALTER DATABASE "{name}" RENAME TO "{kept}"'
        closed = f'ALTER DATABASE "{name}" CONNECTION LIMIT 0'
        _ask(server, "postgres", closed, _END_SESSIONS.format(name), "BEGIN", leave, arrive, "COMMIT")
    except BaseException:
        with suppress(RestoreError):  # otherwise the next pull removes the limit
            _ask(server, "postgres", f'ALTER DATABASE "{name}" CONNECTION LIMIT -1')
        raise
    return kept


def _drop(server: DatabaseServer, database: str) -> None:
    """Drop a database, closing its sessions.

    The psql of an aborted load keeps running in the container and may connect late. `FORCE` closes sessions
    under the lock that blocks new sessions.
    """
    _ask(server, "postgres", f'DROP DATABASE IF EXISTS "{database}" WITH (FORCE)')


def _ask(server: DatabaseServer, database: str, *statements: str) -> list[str]:
    """Run statements with a search path that excludes consumer objects, and return all result fields."""
    script = ";\n".join(("SET search_path = pg_catalog", *statements, ""))
    return run_sql(server, _psql(server, database), [os.fsencode(script)], "\0")


def _psql(server: DatabaseServer, database: str) -> tuple[str, ...]:
    options = ("--no-psqlrc", "--quiet", "--echo-errors", "--set=ON_ERROR_STOP=1")
    plain = ("--no-align", "--tuples-only", "--field-separator-zero", "--record-separator-zero")
    return ("psql", *options, *plain, f"--username={server.login}", f"--dbname={database}")
