"""Temporary logins for `gitmesh exec --db`, for when a server has no connection left for a service.

Such a login has the service's rights and no limit. On a full server it may also take a reserved connection,
and gives up that privilege with its first statement. It is never the administrator's login, because the
service's triggers and functions run in the operator's session and can undo SET ROLE.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from msgspec.structs import replace

from gitmesh.host.adapters.base import (
    CONSOLE_SUFFIX,
    Backend,
    BackendDownError,
    BackendFullError,
    BackendTimeoutError,
    RejectedError,
    SessionLimitError,
    server_address,
)
from gitmesh.host.adapters.mariadb import MariaDB
from gitmesh.host.adapters.mariadb_session import MariadbSession, password_hash
from gitmesh.host.adapters.postgres import Postgres, copy_settings, set_password
from gitmesh.host.adapters.postgres_session import PostgresSession, quote_identifier
from gitmesh.host.data.drivers.database import LoadLogin
from gitmesh.host.runtimes.operator_exec import DatabaseLogin

SERVER_ERRORS = (BackendDownError, BackendTimeoutError, RejectedError)
_PROBE_SECONDS = 3.0
_DROP_RESERVATION = "REVOKE CONNECTION ADMIN, GRANT OPTION ON *.* FROM {}"


@contextmanager
def usable_login(backend: Backend, login: DatabaseLogin) -> Iterator[DatabaseLogin]:
    """Provide `login`, or a temporary one if `login` gets no connection. Raises `SERVER_ERRORS`."""
    if not _lacks_connection(backend, login):
        yield login
        return
    temporary = LoadLogin(login.database + CONSOLE_SUFFIX)
    console = replace(login, user=temporary.name, password=temporary.password)
    if login.adapter == "postgres":
        opened = _postgres_console(backend, console, login.user)
    else:
        opened = _mariadb_console(backend, console)
    with opened as usable:
        yield usable


def _lacks_connection(backend: Backend, login: DatabaseLogin) -> bool:
    try:
        arguments = (*server_address(login.adapter, backend), login.user, login.password, login.database)
        if login.adapter == "postgres":
            with PostgresSession(*arguments, tls=backend.serves.get("tls", "disable"), limit=_PROBE_SECONDS):
                pass
        else:
            MariadbSession(*arguments, limit=_PROBE_SECONDS).close()
    except SERVER_ERRORS as error:  # the client reports any other problem itself
        return isinstance(error, BackendFullError | SessionLimitError)
    return False


@contextmanager
def _postgres_console(backend: Backend, console: DatabaseLogin, like: str) -> Iterator[DatabaseLogin]:
    role, owner = quote_identifier(console.user), quote_identifier(console.database)
    with Postgres().admin_session(backend, "postgres") as session:
        session.run("BEGIN")
        if not session.run("SELECT 1 FROM pg_roles WHERE rolname = :name", name=console.user):
            session.run(f"CREATE ROLE {role}")
        session.run(f"GRANT {owner} TO {role}")
        expiry = session.one("SELECT to_json(now() + interval '5 minutes') #>> '{}'")
        session.run(f"ALTER ROLE {role} LOGIN NOSUPERUSER VALID UNTIL '{expiry}'")
        copy_settings(session, like, console.user)
        session.run(f"ALTER ROLE {role} SET role = {owner}")
        set_password(session, console.user, console.password)
        session.run("COMMIT")
    try:
        if _lacks_connection(backend, console):
            with Postgres().admin_session(backend, "postgres") as session:
                session.run(f"ALTER ROLE {role} SUPERUSER")
            demote = f"SET ROLE NONE; ALTER ROLE {role} NOSUPERUSER; SET ROLE {owner};"
            console = replace(console, first_statements=demote)
        yield console
    finally:
        with suppress(*SERVER_ERRORS), Postgres().admin_session(backend, "postgres") as session:
            session.run(f"ALTER ROLE {role} NOLOGIN NOSUPERUSER")
            session.run(f"DROP ROLE {role}")


@contextmanager
def _mariadb_console(backend: Backend, console: DatabaseLogin) -> Iterator[DatabaseLogin]:
    """The account is locked afterwards instead of dropped, because it may be the definer of a new view."""
    user, database = console.user, console.database.replace("_", r"\_")
    with MariaDB().admin_session(backend) as session:
        session.set_password("CREATE USER IF NOT EXISTS %s ACCOUNT LOCK", user)
        session.run(f"GRANT ALL PRIVILEGES ON `{database}`.* TO %s", user)
        unlock = "ALTER USER %s IDENTIFIED BY PASSWORD %s ACCOUNT UNLOCK PASSWORD EXPIRE NEVER"
        session.set_password(unlock, user, password_hash(console.password))
    try:
        if _lacks_connection(backend, console):
            with MariaDB().admin_session(backend) as session:
                session.run("GRANT CONNECTION ADMIN ON *.* TO %s WITH GRANT OPTION", user)
            # SET ROLE makes the session read its privileges again.
            demote = f"{_DROP_RESERVATION.format('CURRENT_USER')}; SET ROLE NONE"
            console = replace(console, first_statements=demote)
        yield console
    finally:
        with suppress(*SERVER_ERRORS), MariaDB().admin_session(backend) as session:
            session.run("ALTER USER %s ACCOUNT LOCK", user)
            session.run(_DROP_RESERVATION.format("%s"), user)
