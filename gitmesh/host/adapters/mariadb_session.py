"""MariaDB sessions over PyMySQL, with timeouts, adapter errors and password hashing."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import Any, NoReturn, Self

import pymysql
from pymysql.constants import CLIENT

from gitmesh.core.model.mesh import Json
from gitmesh.host.adapters.base import (
    RESPONSE_TIMEOUT_SECONDS,
    BackendBusyError,
    BackendDownError,
    BackendFullError,
    BackendTimeoutError,
    RejectedError,
    ResourceGoneError,
    SessionLimitError,
    SignInError,
    redact,
)
from gitmesh.trust.secret import Secret

_NOT_READY = frozenset({1053, 1152, 1927})
"""Shutting down, aborted, killed."""
_UNREACHABLE = frozenset({2003, 2006, 2013})
"""The driver's codes for a failed or lost connection."""
_SERVER_FULL = 1040
"""Too many connections to the whole server."""
_NO_DATABASE = 1049
"""The server's ER_BAD_DB_ERROR."""
_USER_FULL = frozenset({1203, 1226})
"""Too many connections for this user, which is reported only after authentication."""
_ACCESS_DENIED = frozenset({1045, 1698})
"""Access denied, with a password and without."""
_EXPIRED = 1820
"""The server's ER_MUST_CHANGE_PASSWORD."""
_TIMED_OUT = frozenset({1205, 1969})
"""A lock or statement timeout."""


class PasswordExpiredError(SignInError):
    """The password is correct but expired, so the session can only set a new password."""


class _CleartextPlugin:
    """A replacement for authentication methods that would reveal the password to an unverified server."""

    def __init__(self, connection: object) -> None:
        pass

    def authenticate(self, packet: object) -> NoReturn:
        """Refuse to send the password."""
        raise pymysql.OperationalError(
            0, "the server requested the password in clear text, which is never sent"
        )


_REFUSED_AUTH_PLUGINS: dict[str, Callable[[pymysql.Connection[Any]], Any]] = dict.fromkeys(
    ("mysql_clear_password", "dialog", "sha256_password", "caching_sha2_password", "mysql_old_password"),
    _CleartextPlugin,
)


class MariadbSession:
    """A connection as `login`, optionally to `database`. Use it as a context manager.

    Connecting and `run` raise `BackendDownError`, `BackendTimeoutError` and `RejectedError` outside the
    handler, so they carry no driver frames, whose locals contain the password (S53).
    """

    def __init__(
        self,
        address: str,
        port: int,
        login: str,
        secret: Secret,
        database: str | None = None,
        *,
        limit: float = RESPONSE_TIMEOUT_SECONDS,
    ) -> None:
        if not secret.reveal():
            raise RejectedError(f"{login}: the password is empty")
        self._login, self._secret = login, secret
        failure: Exception
        try:
            self._connection = pymysql.connect(
                host=address,
                port=port,
                user=login,
                password=secret.reveal(),  # text would be sent as Latin-1
                database=database,
                charset="utf8mb4",
                autocommit=True,
                connect_timeout=limit,
                read_timeout=limit,
                write_timeout=limit,
                program_name="gitmesh",
                ssl_disabled=True,  # like the consumers; unverified TLS would only cost time
                auth_plugin_map=_REFUSED_AUTH_PLUGINS,
                client_flag=CLIENT.HANDLE_EXPIRED_PASSWORDS,  # or the server may disconnect at once
                sql_mode="",  # the server's mode may change quoting in statements and results
            )
        except Exception as error:  # a non-MariaDB server can cause any exception
            failure = self._translate_error(error)
        else:
            return
        raise failure

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection if it is open."""
        if self._connection.open:
            self._connection.close()

    def run(self, statement: str, *values: str) -> list[tuple[Json, ...]]:
        """Execute a statement with `values` bound to its `%s` placeholders, and return the rows."""
        failure: Exception
        try:
            with self._connection.cursor() as cursor:
                cursor.execute(statement, values or None)
                return list(cursor.fetchall())
        except Exception as error:  # as above
            failure = self._translate_error(error)
        raise failure

    def set_password(self, statement: str, *values: str) -> None:
        """Execute a statement that sets a password hash.

        `strict_password_validation` forbids hashes, because plugins cannot validate them. A server-side block
        disables it for this statement only, so an interruption cannot leave it off.
        """
        self.run(_WITHOUT_VALIDATION.format(statement) if self.run(_IS_STRICT) else statement, *values)

    def _translate_error(self, error: Exception) -> Exception:
        """Return the adapter error for a driver error."""
        if isinstance(error, TimeoutError) or isinstance(error.__context__, TimeoutError):
            # The driver uses code 2003 only if the connection could not be established.
            down = error.args[:1] == (2003,)
            return (
                BackendDownError("the server is unreachable")
                if down
                else BackendTimeoutError(_TIMEOUT_MESSAGE)
            )
        if not isinstance(error, pymysql.MySQLError) or len(error.args) != 2:
            return RejectedError(f"{self._login}: the server does not use the MariaDB protocol")
        number, text = error.args
        text = redact((self._secret,), str(text))
        if number in _USER_FULL:
            return SessionLimitError(text)
        if number == _NO_DATABASE:
            return ResourceGoneError(text)
        if number == _EXPIRED:
            return PasswordExpiredError(f"{self._login}: {text}")
        if number in _ACCESS_DENIED:
            return SignInError(f"{self._login}: {text}")
        if number in _TIMED_OUT:
            return BackendTimeoutError(text)
        if number in _UNREACHABLE:
            return BackendDownError("the server is unreachable")
        if number in (*_NOT_READY, _SERVER_FULL):
            return BackendFullError(text) if number == _SERVER_FULL else BackendBusyError(text)
        return RejectedError(f"{self._login}: {text}")


_IS_STRICT = """
SELECT 1 FROM information_schema.PLUGINS
WHERE PLUGIN_TYPE = 'PASSWORD VALIDATION' AND PLUGIN_STATUS = 'ACTIVE' AND @@strict_password_validation
"""
_WITHOUT_VALIDATION = """BEGIN NOT ATOMIC
  DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN SET GLOBAL strict_password_validation = ON; RESIGNAL; END;
  SET GLOBAL strict_password_validation = OFF;
  {};
  SET GLOBAL strict_password_validation = ON;
END"""
_TIMEOUT_MESSAGE = "the server did not respond in time"


def password_hash(secret: Secret) -> str:
    """Return MariaDB's password hash, a secret: it allows guessing, or sign-in after eavesdropping."""
    if not secret.reveal():
        raise RejectedError("the password is empty")
    once = hashlib.sha1(secret.reveal()).digest()  # noqa: S324 - required by MariaDB
    return f"*{hashlib.sha1(once).hexdigest().upper()}"  # noqa: S324 - required by MariaDB
