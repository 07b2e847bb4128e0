"""Loads a PostgreSQL dump into a new database with its application's rights.

Checks, indexes and views call the application's functions during a load, and a function can undo SET ROLE.
The session therefore signs in as a temporary member of the application's role.
"""

from __future__ import annotations

import os
import uuid
from collections.abc import Iterable
from contextlib import suppress
from itertools import chain

from msgspec import Struct

from gitmesh.core.data.copy_commands import DatabaseServer
from gitmesh.host.data.drivers.database import (
    STAGING_SUFFIX,
    DumpSelection,
    LoadLogin,
    RestoreError,
    run_in_container,
    run_sql,
)
from gitmesh.host.data.drivers.postgres_dump import PostgresDump
from gitmesh.text.program_errors import compile_phrases

TRUST_SUFFIX = "_dumps_are_trusted"
"""If an operator creates the role `<identity><suffix>`, the administrator loads that application's dumps."""
ROLES = "SELECT rolname FROM pg_roles"
_TRUSTED_EXTENSIONS = """SELECT name FROM pg_available_extension_versions v
JOIN pg_available_extensions USING (name)
WHERE version = default_version AND to_jsonb(v) ->> 'trusted' = 'true'"""
"""PostgreSQL 12 has no column `trusted`."""
_OWN_PUBLIC_SCHEMA = """DO $$ BEGIN
IF current_setting('server_version_num')::int < 150000 THEN ALTER SCHEMA public OWNER TO "{owner}"; END IF;
END $$"""
_EXTENSION_ROUTINES = """SELECT DISTINCT nspname, proname FROM pg_proc p
JOIN pg_namespace n ON n.oid = pronamespace
JOIN pg_depend ON classid = 'pg_proc'::regclass AND objid = p.oid AND deptype = 'e'"""
_CREATE_LOGIN = """DO $do$ DECLARE config record; BEGIN
CREATE ROLE "{login}" LOGIN PASSWORD '{verifier}' IN ROLE "{owner}";
EXECUTE format('ALTER ROLE "{login}" VALID UNTIL %L', clock_timestamp() + interval '1 minute');
FOR config IN SELECT c.* FROM pg_extension JOIN pg_class c ON c.oid = ANY (extconfig) LOOP
  EXECUTE format('GRANT USAGE ON SCHEMA %s TO "{login}"', config.relnamespace::regnamespace);
  EXECUTE format('GRANT %s ON %s TO "{login}"',
    CASE config.relkind WHEN 'S' THEN 'UPDATE' ELSE 'SELECT, INSERT' END, config.oid::regclass);
END LOOP; END $do$"""
"""Creates a login that may also fill extensions' configuration tables. Its session outlives its expiry."""
_END_SESSIONS = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{}'"
_ANALYSE = b"""DO $$ DECLARE relation regclass; BEGIN
FOR relation IN SELECT relid FROM pg_catalog.pg_stat_user_tables LOOP
  BEGIN EXECUTE 'ANALYZE ' || relation; EXCEPTION WHEN OTHERS THEN NULL; END;
  COMMIT;
END LOOP; END $$;
"""
"""Ignores errors, because index functions may fail and autovacuum analyses later. COMMIT frees the locks."""
_STANDARD_QUOTING = (
    "SET standard_conforming_strings = on",
    "DO $$ BEGIN PERFORM set_config('client_encoding', getdatabaseencoding(), false); END $$",
)
"""A database's owner can change these defaults, which decide where a constant ends."""
_LACKS_RIGHTS = compile_phrases(
    "permission denied",
    "must be (?:owner|member|able)",
    "(?:be|a|only|by) superusers?",
    "superuser (?:privileges?|attribute)",
    "authentication failed",
    r"pg_hba\.conf (?:entry|rejects)",
    "row-level security",
)
_OLD_CLIENT_WARNING = "this image's psql cannot disable its own commands in a dump; update the server's image"


class LacksRightsError(RestoreError):
    """The dump has objects that only a superuser can load. `cause` is the server's message."""

    def __init__(self, cause: str, advice: str, command: str) -> None:
        super().__init__(f"{cause}\n{advice}", command)
        self.cause = cause


class Psql(Struct, frozen=True):
    """The client in a server's container, started through `wrapper`. Methods raise `RestoreError`."""

    server: DatabaseServer
    wrapper: tuple[str, ...] = ()

    def query(self, database: str, *statements: str) -> list[str]:
        """Run statements as the administrator, without consumer objects in the search path."""
        script = ";\n".join(("SET search_path = pg_catalog", *statements, ""))
        return self.run(database, [os.fsencode(script)])

    def run(self, database: str, sql: Iterable[bytes], login: LoadLogin | None = None) -> list[str]:
        """Run a script as `login` or the administrator, and return all result fields."""
        if login is None:
            client = self._command(database, self.server.login)
        else:
            client, sql = login.authenticate(self._command(database, login.name), sql)
        return run_sql(self.server, (*self.wrapper, *client), sql, "\0")

    def restriction(self) -> str:
        """Return the line that disables meta-commands, or "" if psql is too old (before 17.6, 16.10)."""
        line = f"\\restrict {uuid.uuid4().hex}\n"
        client = self._command("postgres", self.server.login)
        try:
            run_in_container(self.server, *self.wrapper, *client, feed=[line.encode()])
        except RestoreError as error:
            if "\\restrict" not in str(error):
                raise
            return ""
        return line

    def _command(self, database: str, login: str) -> tuple[str, ...]:
        options = ("--no-psqlrc", "--no-password", "--quiet", "--echo-errors", "--set=ON_ERROR_STOP=1")
        plain = ("--no-align", "--tuples-only", "--field-separator-zero", "--record-separator-zero")
        return ("psql", *options, *plain, f"--username={login}", f"--dbname={database}")


class PostgresLoad:
    """One load of the dump `lines` into the new database `into`. Everything raises `RestoreError`."""

    def __init__(
        self,
        psql: Psql,
        selection: DumpSelection,
        lines: Iterable[bytes],
        into: str,
        *,
        trusted: bool = False,
    ) -> None:
        self._psql, self._owner, self._into = psql, selection.database.owner, into
        self._restriction = psql.restriction()
        roles = psql.query("postgres", ROLES)
        self._is_trusted = trusted or self._owner + TRUST_SUFFIX in roles
        self.dump = PostgresDump(
            selection,
            roles,
            psql.query("postgres", _TRUSTED_EXTENSIONS),
            superusers=psql.query("postgres", f"{ROLES} WHERE rolsuper"),
            as_administrator=self._is_trusted,
        )
        contents = self.dump.contents(lines)
        self._contents = chain([next(contents, b"")], contents)

    def create_database(self, options: str | None) -> None:
        """Create the database with its extensions, before any object exists that their scripts could call."""
        self._administer(
            "postgres",
            f'CREATE DATABASE "{self._into}" {options or "TEMPLATE template0"}',
            f'REVOKE ALL ON DATABASE "{self._into}" FROM PUBLIC',
        )
        fields = self._administer(
            self._into,
            self.dump.encoding,
            "BEGIN",  # the running application can connect as soon as it owns the database
            f'ALTER DATABASE "{self._into}" OWNER TO "{self._owner}"',
            _OWN_PUBLIC_SCHEMA.format(owner=self._owner),
            "SET LOCAL search_path = public",  # for extensions that name no schema
            *self.dump.preparations,
            _EXTENSION_ROUTINES,
            "COMMIT",
        )
        self.dump.extension_routines = set(zip(fields[::2], fields[1::2], strict=True))

    def fill(self, search_path: str) -> None:
        """Load and analyse the contents. One transaction would run out of locks on many large objects."""
        start = f"{self._restriction}SET synchronous_commit = off;\n{search_path}"
        script = chain([os.fsencode(start)], self._contents, [_ANALYSE])
        if self._is_trusted:
            self._psql.run(self._into, script)
            return
        try:
            self._run_as_application(script)
        except RestoreError as error:
            if not _LACKS_RIGHTS.search(str(error).partition("\n")[0]):
                raise
            server, create = self._psql.server, f"CREATE ROLE {self._owner}{TRUST_SUFFIX}"
            raise LacksRightsError(
                str(error),
                f"the dump needs more rights than {self._owner} has; if you "
                f"trust it, run {create} on the server, retry, and drop that role",
                f"podman exec {server.container} psql --username={server.login} postgres -c '{create}'",
            ) from None
        if self.dump.privileges:
            self._administer(
                self._into, "SET synchronous_commit = off", self.dump.encoding, *self.dump.privileges
            )

    def apply_settings(self, described: PostgresDump) -> None:
        """Apply the database properties of `described`. Call this last, as they may forbid writes."""
        self._administer(self._into, described.settings(self._into))

    def remarks(self) -> tuple[str, ...]:
        return self.dump.remarks() if self._restriction else (*self.dump.remarks(), _OLD_CLIENT_WARNING)

    def _run_as_application(self, script: Iterable[bytes]) -> None:
        # Every pull imports this module, and few need the database driver.
        from gitmesh.host.adapters.postgres_session import verifier

        login = LoadLogin(self._owner + STAGING_SUFFIX)
        stored = verifier(login.password).text()
        drop = f'DROP ROLE IF EXISTS "{login.name}"'
        create = _CREATE_LOGIN.format(login=login.name, verifier=stored, owner=self._owner)
        remove = (
            f'ALTER ROLE "{login.name}" NOLOGIN',
            _END_SESSIONS.format(login.name),
            f'REASSIGN OWNED BY "{login.name}" TO "{self._owner}"',
            f'DROP OWNED BY "{login.name}"',
            drop,
        )
        try:
            self._psql.query(self._into, drop, create)
            self._psql.run(self._into, chain([f'SET ROLE "{self._owner}";\n'.encode()], script), login)
        except BaseException:
            with suppress(RestoreError):  # the login expires, and is dropped with the staging database
                self._psql.query(self._into, *remove)
            raise
        self._psql.query(self._into, *remove)

    def _administer(self, database: str, *statements: str) -> list[str]:
        """Run statements whose text from the dump matches `postgres_grammar`."""
        return self._psql.query(database, self._restriction, *_STANDARD_QUOTING, *statements)
