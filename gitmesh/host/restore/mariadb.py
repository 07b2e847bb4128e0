"""Loads a dump into MariaDB, which can't rename a database, nor make one in a transaction.

So the dump is read to its end first. A database that is there is dropped only after a trial load beside it,
and stays as a dump in the folder of an empty one, with which a purge drops it.
"""

from __future__ import annotations

import os
import shlex
import shutil
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import chain
from typing import IO

from msgspec.structs import replace

from gitmesh.core.model.data_copy import HALF, WHOLE_MARIADB, DatabaseServer
from gitmesh.host.restore.backup_file import lines_of
from gitmesh.host.restore.database import (
    BESIDE,
    Restore,
    Restored,
    RestoreError,
    lacking,
    lacking_tables,
    run_inside,
    run_sql,
)
from gitmesh.host.restore.mariadb_dump import MariadbDump, for_a_trial
from gitmesh.host.restore.watch import StoppedError, watched

_UNLOCKED = (
    "SELECT user FROM mysql.global_priv "
    "WHERE host = '%' AND COALESCE(JSON_VALUE(priv, '$.account_locked'), '0') IN ('0', 'false')"
)
_OWN_SETTINGS = (
    "autocommit = 1, completion_type = 0, max_statement_time = 0, sql_safe_updates = 0, "
    "sql_select_limit = 18446744073709551615"
)
"""Whatever the server has for its applications. Without `autocommit` the last rows of a dump would be rolled
back as the client ends well."""
_FOR_A_DUMP = (
    "foreign_key_checks = 0, sql_mode = 'NO_AUTO_VALUE_ON_ZERO', time_zone = '+00:00' "
    "/*M!101000 , explicit_defaults_for_timestamp = 1 */"
)
"""What a dump sets in its first lines, unless it was made with `--compact`; and that no timestamp gets an
`ON UPDATE` which the dump does not say."""


class DroppedError(RestoreError):
    """A load failed after the database that was there had made way."""


def restore_mariadb(restore: Restore, head: bytes, backup: IO[bytes]) -> Restored:
    """`head` is the beginning of the `backup`. Raises `RestoreError`, and has changed nothing then, unless it
    is a `DroppedError`."""
    server, name = restore.database.server, restore.database.name
    if b"\0" in head or b"-- PostgreSQL database " in head:
        raise RestoreError("the file was not recognised as mariadb-dump or mysqldump output")
    users = _ask(server, "SELECT CONCAT(user, '@', host) FROM mysql.user")
    if f"{name}_a@%" not in users:
        raise RestoreError(f"the server has no user {name}_a yet", "sudo gitmesh pull")
    dump = MariadbDump(restore, users)
    with _spooled(restore, dump.contents(lines_of(backup))) as contents:
        there, had = _ask(server, "SHOW DATABASES"), _tables(server, name)
        options = dump.options or f"COLLATE {_collation(server, name, dump)}"
        if name not in there or HALF in had:
            with _locked_out(restore):
                _load(restore, name, options, contents)
            return Restored(len(dump.tables), dump.remarks())
        if _ask(server, "SELECT @@GLOBAL.sql_select_limit <> ~0") == ["1"]:
            raise RestoreError(
                f"cannot back up the current contents of {name}: the server's row limit may silently "
                "truncate a dump\n"
                "remove the limit with: SET GLOBAL sql_select_limit = DEFAULT"
            )
        remarks = (*lacking_tables(had, dump.tables), *dump.remarks())
        _load(restore, name + BESIDE, options, for_a_trial(contents, name, name + BESIDE))
        remarks += lacking("routines and events", _programs(server, name), _programs(server, name + BESIDE))
        growth = max(0, _size(server, name + BESIDE) - _size(server, name))
        _ask(server, f"DROP DATABASE `{name}{BESIDE}`")
        contents.seek(0)
        kept = restore.name_to_keep(there)
        return Restored(len(dump.tables), remarks, kept, _replace(restore, kept, options, contents, growth))


def _replace(restore: Restore, kept: str, options: str, contents: Iterable[bytes], growth: int) -> str:
    """Load in the place of the database, which is `kept` and grows by `growth` bytes; returns the command
    that brings it back."""
    database = restore.database
    with _locked_out(restore):
        restore.end_watch()
        file = shlex.quote(_keep(restore, kept, growth))
        way_back = f"podman exec {database.server.container} cat {file} | gitmesh restore {database.to} -"
        try:
            # At a full disk the server would wait for room, and all its consumers with it.
            with watched(restore.scratch, disk_alone=True) as end_watch:
                _load(replace(restore, end_watch=end_watch), database.name, options, contents)
        except (RestoreError, StoppedError, KeyboardInterrupt) as wrong:
            gone = f"{database.name} is missing until a dump is loaded; its previous contents are backed up"
            back = f"{way_back}  # on {database.server.node}, to roll back"
            raise DroppedError(f"{str(wrong) or 'interrupted'}\n{gone}", back) from None
    return way_back


@contextmanager
def _spooled(restore: Restore, contents: Iterable[bytes]) -> Iterator[IO[bytes]]:
    """In a file without a name, of which a kill leaves nothing."""
    try:
        with tempfile.TemporaryFile(dir=restore.scratch) as file:
            file.writelines(contents)
            file.seek(0)
            yield file
    except OSError as wrong:
        raise RestoreError(
            f"cannot store a temporary copy of the dump in {restore.scratch}: {wrong.strerror}"
        ) from None


def _collation(server: DatabaseServer, name: str, dump: MariadbDump) -> str:
    """For a dump that says none: tables that are made later have to go with those that came."""
    asked = "SELECT default_collation_name FROM information_schema.schemata WHERE schema_name = "
    usual = (each for each, _ in dump.collations.most_common(1))
    return next(iter((*_ask(server, f"{asked}'{name}'"), *usual)), "utf8mb4_general_ci")


def _load(restore: Restore, database: str, options: str, contents: Iterable[bytes]) -> None:
    """Make `database` anew. Until it is whole it has the table `HALF`; of a load that fails nothing stays."""
    server = restore.database.server
    restore.doing(f"loading the dump into {database}")
    try:
        (usual,) = _ask(
            server,
            f"DROP DATABASE IF EXISTS `{database}`",  # `OR REPLACE` ends halfway at a foreign key
            f"CREATE DATABASE `{database}` {options}",
            f"CREATE TABLE `{database}`.{HALF} (n int)",
            # A row is up to twice as long in a dump. A session keeps the limit that it began with.
            "SELECT @@GLOBAL.max_allowed_packet; SET GLOBAL max_allowed_packet = 1073741824",
        )
        client = _client(server, _FOR_A_DUMP, f"@@GLOBAL.max_allowed_packet = {usual}")
        run_sql(server, (*client, database), chain(contents, [b"DELIMITER ;\nCOMMIT;\n"]), "\n")
        if database == restore.database.name:
            restore.end_watch()
        _ask(server, f"DROP TABLE `{database}`.{HALF}")
    except BaseException:
        with suppress(RestoreError):
            _ask(server, f"DROP DATABASE IF EXISTS `{database}`")
        raise


def _keep(restore: Restore, kept: str, growth: int) -> str:
    """Dump the database into the folder of a new one that is called `kept`, and leave room for its `growth`;
    returns the file."""
    server, name = restore.database.server, restore.database.name
    restore.doing(f"backing up the current contents of {name}")
    (folder,) = _ask(server, f"CREATE DATABASE `{kept}`", "SELECT @@datadir")
    file = f"{folder}{kept}/dump.BAK"  # the server removes a file with that ending as it drops the database
    options = (*shlex.split(WHOLE_MARIADB), f"--result-file={file}", "--databases", name)
    # It would write on after `podman exec` was stopped, so it gets a limit: a fifth of the room is spared.
    blocks = max(1, (shutil.disk_usage(restore.scratch).free - growth) * 4 // 5 // 512)
    limited = ("sh", "-c", f'trap "" XFSZ; ulimit -f {blocks}; exec "$@"', "sh")
    try:
        run_inside(server, *limited, *_as_root(server, "mariadb-dump"), *options)
        if b"Dump completed" not in run_inside(server, "sh", "-c", 'sync "$0" && tail -n 1 "$0"', file):
            raise RestoreError("the backup was interrupted")
    except KeyboardInterrupt:
        _ask(server, f"DROP DATABASE `{kept}`")
        raise
    except RestoreError as wrong:
        _ask(server, f"DROP DATABASE `{kept}`")
        way_out = (
            "fix that error (errno 27 means too little disk space), or drop the database if its data is "
            "already lost"
        )
        raise RestoreError(f"cannot back up the current contents of {name}: {wrong}\n{way_out}") from None
    return file


@contextmanager
def _locked_out(restore: Restore) -> Iterator[None]:
    """The consumer writes nothing that is not kept, and reads no half. A pull would let it in again, and does
    after a kill."""
    server, name = restore.database.server, restore.database.name
    with restore.without_pulls():
        logins = {f"{name}_a", f"{name}_b"}.intersection(_ask(server, _UNLOCKED))
        try:
            _ask(server, *(f"ALTER USER {each} ACCOUNT LOCK; KILL USER {each}" for each in logins))
            yield
        finally:
            with suppress(RestoreError):
                _ask(server, *(f"ALTER USER {each} ACCOUNT UNLOCK" for each in logins))


def _size(server: DatabaseServer, name: str) -> int:
    """The bytes of a database's files. What the server says of its tables lags behind a load."""
    (folder,) = _ask(server, "SELECT @@datadir")
    # `du` fails at a file that goes meanwhile, and has the sum of the others.
    return int(run_inside(server, "sh", "-c", 'du -sk "$0" || echo 0', f"{folder}{name}").split()[0]) * 1024


def _tables(server: DatabaseServer, name: str) -> list[str]:
    asked = "SELECT table_name FROM information_schema.tables WHERE table_type NOT IN ('VIEW', 'SEQUENCE')"
    return _ask(server, f"{asked} AND table_schema = '{name}'")


def _programs(server: DatabaseServer, name: str) -> list[str]:
    """A dump has none of them unless it was asked."""
    asked = "SELECT name FROM mysql.{} WHERE db = '{}'"
    return _ask(server, asked.format("proc", name), asked.format("event", name))


def _ask(server: DatabaseServer, *statements: str) -> list[str]:
    """The rows of all answers."""
    return run_sql(server, _client(server), (os.fsencode(f"{each};\n") for each in statements), "\n")


def _client(server: DatabaseServer, *settings: str) -> tuple[str, ...]:
    """In binary mode it obeys none of its own commands but the delimiter's."""
    options = ("--binary-mode", "--comments", "--skip-column-names", "--default-character-set=utf8mb4")
    first = f"--init-command=SET {', '.join((_OWN_SETTINGS, *settings))}"
    return (*_as_root(server, "mariadb"), *options, first)


def _as_root(server: DatabaseServer, program: str) -> tuple[str, ...]:
    """The password goes from where the container has it to the program, and is in no argument."""
    return ("sh", "-c", f'MYSQL_PWD={server.password} exec "$@"', "sh", program, f"--user={server.login}")
