"""Dumps a PostgreSQL database, and restores one through a staging database that is renamed into place."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import IO

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.copy_commands import DatabaseServer
from gitmesh.core.model.transfer import Storage
from gitmesh.host.adapters.postgres_ownership import MISOWNED_OBJECTS, alter_owner_statement
from gitmesh.host.data.drivers.backup_file import normalised_lines
from gitmesh.host.data.drivers.database import (
    STAGING_SUFFIX,
    Database,
    Restore,
    Restored,
    RestoreError,
    StagingLostError,
    filter_in_container,
    missing_object_warnings,
    missing_table_warnings,
    run_in_container,
    write_dump,
)
from gitmesh.host.data.drivers.postgres_dump import NO_EXTENSIONS, PostgresDump
from gitmesh.host.data.drivers.postgres_load import ROLES, LacksRightsError, PostgresLoad, Psql

_DATABASES = "SELECT datname FROM pg_database"
_TABLES = "SELECT relid::regclass FROM pg_stat_user_tables"
_EXTENSIONS = "SELECT extname FROM pg_extension"
_ALLOWS_CONNECTIONS = "SELECT datallowconn FROM pg_database WHERE datname = '{}'"
"""A query that returns no row if the database does not exist."""
_DEFAULT_SETTINGS_WARNING = (
    "the database uses the server's default locale and settings (such as the search path), because they "
    "could not be read from the dump or the previous database; psql's `\\l` and `\\drds` show those of the "
    "kept database"
)
_SIZE = "SELECT pg_database_size(oid) FROM pg_database WHERE datname = '{}'"
_CONNECTION_LIMIT = "SELECT datconnlimit FROM pg_database WHERE datname = '{}' AND datconnlimit > 0"
_LOGINS = "FROM pg_roles WHERE rolname IN ('{0}_a', '{0}_b') AND rolcanlogin"
_END_SESSIONS = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{}'"


class _StagedDatabase(Struct, frozen=True):
    """The result of a load, and whether it `replaces` an existing database."""

    result: Restored
    replaces: bool


def database_size(database: Database) -> int | None:
    """Return the database's size in bytes, or None if it does not exist."""
    found = _query(database.server, "postgres", _SIZE.format(database.name))
    return int(found[0]) if found else None


def has_login(database: Database) -> bool:
    return database.owner in _query(database.server, "postgres", ROLES)


def login_limit(database: Database) -> int:
    """Return the connection limit of the consumer's enabled logins, or 0."""
    query = f"SELECT greatest(max(rolconnlimit), 0) {_LOGINS.format(database.owner)}"
    return int(_query(database.server, "postgres", query)[0])


def limit_logins(database: Database, limit: int) -> None:
    for login in _query(database.server, "postgres", f"SELECT rolname {_LOGINS.format(database.owner)}"):
        _query(database.server, "postgres", f'ALTER ROLE "{login}" CONNECTION LIMIT {limit}')


def export_dump(database: Database, file: Path, *, final: bool) -> None:
    """Dump a snapshot. Names are quoted, because the target may reserve more words than the source."""
    options = ("--create", "--no-tablespaces", "--quote-all-identifiers", "--no-password")
    command = ("pg_dump", f"--username={database.server.login}", *options, database.name)
    write_dump(database.server, command, file, b"-- PostgreSQL database dump complete")


def stage_dump(restore: Restore, head: bytes, backup: IO[bytes]) -> None:
    """Load `backup`, whose first bytes are `head`, into the staging database. Raises `RestoreError`."""
    server, name = restore.database.server, restore.database.name
    is_archive = head.startswith((b"PGDMP", b"toc.dat"))
    if not is_archive and b"-- PostgreSQL database " not in head:
        raise RestoreError(
            "the file was not recognised as pg_dump or pg_dumpall output\nload other SQL files with psql"
        )
    if not has_login(restore.database):
        raise RestoreError(f"the server has no role {restore.database.owner} yet", "sudo gitmesh pull")
    allows = _query(server, "postgres", _ALLOWS_CONNECTIONS.format(name))
    if allows == ["f"]:
        opens = shlex.quote(f'ALTER DATABASE "{name}" ALLOW_CONNECTIONS true')
        raise RestoreError(
            f"{name} does not allow connections, so its contents cannot be checked\n"
            "allow connections again; the restore closes open sessions itself",
            f"podman exec {server.container} psql --username={server.login} postgres -c {opens}",
        )
    discard_dump(restore)  # left by an interrupted restore
    with ExitStack() as stack:
        if is_archive:
            unpack = ("pg_restore", "--create", "--file=-")
            backup = stack.enter_context(filter_in_container(server, *unpack, source=backup))
        lines, trusted = normalised_lines(backup), restore.context.transfer.trust_dump
        load = PostgresLoad(Psql(server), restore, lines, into=name + STAGING_SUFFIX, trusted=trusted)
        is_described = _load_staging_database(restore, load)
    unsettled = (_DEFAULT_SETTINGS_WARNING,) if allows and not is_described else ()
    new_tables = _query(server, name + STAGING_SUFFIX, _TABLES)
    remarks = (*(_compare_with_current(restore, new_tables) if allows else ()), *load.remarks(), *unsettled)
    # A synchronous commit also flushes the load's asynchronous ones.
    flush = f'ALTER DATABASE "{name}{STAGING_SUFFIX}" ALLOW_CONNECTIONS true'
    databases = _query(server, "postgres", "SET synchronous_commit = local", flush, _DATABASES)
    result = Restored(len(new_tables), remarks, restore.backup_name(databases))
    restore.context.save(_StagedDatabase(result, replaces=name in databases))


def promote_dump(restore: Restore) -> Restored:
    """Rename the staging database into place, unless a killed run already did. Raises `RestoreError`."""
    state = restore.context.load(_StagedDatabase)
    server, name, staged = restore.database.server, restore.database.name, state.result
    with restore.without_pulls():
        restore.end_watch()
        databases = _query(server, "postgres", _DATABASES)
        if name + STAGING_SUFFIX in databases:
            _promote_staging_database(restore, str(staged.kept), databases)
        elif (staged.kept if state.replaces else name) not in databases:
            raise StagingLostError(f"the staging database {name}{STAGING_SUFFIX} has been dropped")
    if staged.kept not in _query(server, "postgres", _DATABASES):
        return replace(staged, kept=None)
    again = f"podman exec {server.container} pg_dump --username={server.login} --create {staged.kept}"
    return replace(
        staged, way_back=f"{again} | gitmesh restore {restore.database.to} - --database={staged.kept}"
    )


def discard_dump(restore: Restore) -> None:
    """Drop the staging database and its login, if any."""
    server, staging = restore.database.server, restore.database.name + STAGING_SUFFIX
    _drop_database(server, staging)
    _query(server, "postgres", f'DROP ROLE IF EXISTS "{restore.database.owner}{STAGING_SUFFIX}"')


def _compare_with_current(restore: Restore, new_tables: Collection[str]) -> tuple[str, ...]:
    """Return warnings about current tables and extensions that the staging database lacks.

    Raises `RestoreError` if no table would be left.
    """
    server, name = restore.database.server, restore.database.name
    try:
        old_tables, extensions = _query(server, name, _TABLES), _query(server, name, _EXTENSIONS)
    except RestoreError as error:  # this may be the reason for the restore
        if not new_tables:
            raise RestoreError("the file contains no tables") from None
        return (f"the previous database cannot be read, so it was not compared with the dump: {error}",)
    loaded = _query(server, name + STAGING_SUFFIX, _EXTENSIONS)
    return (
        *missing_table_warnings(old_tables, new_tables),
        *missing_object_warnings("extensions", extensions, loaded),
    )


def _load_staging_database(restore: Restore, load: PostgresLoad) -> bool:
    """Create and fill the staging database, and return whether its locale and settings were known."""
    server, name = restore.database.server, restore.database.name
    new, dump, owner = name + STAGING_SUFFIX, load.dump, restore.database.owner
    described = dump if dump.options is not None else _dump_current_settings(restore) or dump
    load.create_database(described.options)
    try:
        load.fill(described.search_path())
    except RestoreError as error:
        if isinstance(error, LacksRightsError) and (command := _trusting_command(restore)):
            advice = f"the dump needs more rights than {owner} has; if you trust it, pass --trust-dump"
            raise LacksRightsError(error.cause, advice, command) from None
        why = f"\n{NO_EXTENSIONS}" if dump.lacks_extensions and "does not exist" in str(error) else ""
        fix = error.command or _search_path_fix(restore, str(error))
        raise RestoreError(f"{error}{why}", fix) from None
    restore.doing(f"transferring ownership to {restore.database.to}")
    found = iter(_query(server, new, MISOWNED_OBJECTS.replace(":owner", f"'{owner}'")))
    reassignments = (
        alter_owner_statement(kind, thing, owner) for kind, thing in zip(found, found, strict=True)
    )
    with suppress(RestoreError):  # the next pull reassigns the rest and reports failures
        _query(server, new, "SET synchronous_commit = off", *reassignments)
    load.apply_settings(described)
    return described.options is not None


def _trusting_command(restore: Restore) -> str | None:
    """Return the command that repeats a restore as the superuser, or None for a move."""
    transfer, source = restore.context.transfer, restore.context.part.source
    if source.kind is Storage.FILE:
        words = [restore.database.to, "FILE"]
        words += [f"--database={restore.source}"] * (restore.source != restore.database.name)
    elif source.kind is Storage.POINT:
        at = (source.log.until or "TIME") if source.log else source.location
        words = [transfer.assignment, f"--at={at}"]
        words += [f"--from={transfer.copy_of}"] * bool(transfer.copy_of)
        words += (f"--only={each.name}" for each in transfer.parts)
    else:
        return None
    return shlex.join(["gitmesh", "restore", *words, "--trust-dump"])


def _search_path_fix(restore: Restore, message: str) -> str | None:
    """Return a fix command if `message` shows that a function body could not find an object.

    The load uses the database's search path. From version 17, indexes and materialized views ignore it.
    """
    found = re.search(r'(?s)does not exist.*CONTEXT: +\S+ function (?:[^\s(]+\.)?"?([\w -]+)', message)
    source = f" --database={shlex.quote(restore.source)}" * (restore.source != restore.database.name)
    return found and (
        f"sed '/^CREATE FUNCTION [^(]*[.\"]{found[1]}\"*(/a SET search_path = public' FILE"
        f" | gitmesh restore {restore.database.to} -{source}"
        f"  # unpack it first; name all schemas that {found[1]} uses"
    )


def _dump_current_settings(restore: Restore) -> PostgresDump | None:
    """Return an object-free dump of the current database, or None if it cannot be dumped.

    It supplies the encoding, locale and settings that a dump without `--create` lacks.
    """
    server, name = restore.database.server, restore.database.name
    options = (f"--username={server.login}", "--create", "--schema-only", "--exclude-schema=*", name)
    dump = PostgresDump(replace(restore, source=name), _query(server, "postgres", ROLES))
    try:
        list(dump.contents(run_in_container(server, "pg_dump", *options).splitlines(keepends=True)))
    except RestoreError:
        return None
    return dump


def _promote_staging_database(restore: Restore, backup_name: str, databases: Collection[str]) -> None:
    """Rename the staging database into place, and any existing database to `backup_name`.

    Only a superuser can connect to the replaced database. Its connection limit passes to the new one.
    """
    server, name = restore.database.server, restore.database.name
    rename_new = f'ALTER DATABASE "{name}{STAGING_SUFFIX}" RENAME TO "{name}"'
    if name not in databases:
        _query(server, "postgres", rename_new)
        return
    limit = next(iter(_query(server, "postgres", _CONNECTION_LIMIT.format(name))), None)
    if limit:
        _query(server, "postgres", f'ALTER DATABASE "{name}{STAGING_SUFFIX}" CONNECTION LIMIT {limit}')
    try:
        rename_old = f'ALTER DATABASE "{name}" RENAME TO "{backup_name}"'
        closed = f'ALTER DATABASE "{name}" CONNECTION LIMIT 0'
        _query(
            server, "postgres", closed, _END_SESSIONS.format(name), "BEGIN", rename_old, rename_new, "COMMIT"
        )
    except BaseException:
        with suppress(RestoreError):  # otherwise the next pull removes the limit
            _query(server, "postgres", f'ALTER DATABASE "{name}" CONNECTION LIMIT {limit or -1}')
        raise


def _drop_database(server: DatabaseServer, database: str) -> None:
    """Drop a database, closing its sessions.

    The psql of an aborted load keeps running in the container and may connect late. `FORCE` closes sessions
    under the lock that blocks new sessions.
    """
    _query(server, "postgres", f'DROP DATABASE IF EXISTS "{database}" WITH (FORCE)')


def _query(server: DatabaseServer, database: str, *statements: str) -> list[str]:
    return Psql(server).query(database, *statements)
