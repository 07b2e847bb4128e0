"""A session with MariaDB over PyMySQL: its limits, its errors as the seam's three, its passwords."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import Any, NoReturn, Self

import pymysql
from pymysql.constants import CLIENT

from gitmesh.core.model.mesh import Json
from gitmesh.host.adapters.base import (
    LIMIT,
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
_UNREACHED = frozenset({2003, 2006, 2013})
"""What the driver says of a server that it can't reach or has lost."""
_ALL_TAKEN = 1040
"""Too many connections at the whole server."""
_NO_DATABASE = 1049
"""The server's ER_BAD_DB_ERROR."""
_FULL = frozenset({1203, 1226})
"""Too many connections of this user, which is told to nobody who can't sign in."""
_NOT_LET_IN = frozenset({1045, 1698})
"""Access denied, with a password and without."""
_EXPIRED = 1820
"""The server's ER_MUST_CHANGE_PASSWORD."""
_TOOK_LONG = frozenset({1205, 1969})
"""The limit of a lock or of a statement."""


class PasswordExpiredError(SignInError):
    """The password was right and is too old: the session may do nothing but set another."""


class _CleartextPlugin:
    """A way to sign in that would show the password to whoever answers at the address."""

    def __init__(self, connection: object) -> None:
        pass

    def authenticate(self, packet: object) -> NoReturn:
        """Tell nothing."""
        raise pymysql.OperationalError(
            0, "the server requested the password in clear text, which is never sent"
        )


_NOT_TOLD: dict[str, Callable[[pymysql.Connection[Any]], Any]] = dict.fromkeys(
    ("mysql_clear_password", "dialog", "sha256_password", "caching_sha2_password", "mysql_old_password"),
    _CleartextPlugin,
)


class MariadbSession:
    """Signed in as `login`, in `database` where one is named; use it in a `with` statement.

    Signing in and `run` raise `BackendDownError`, `BackendTimeoutError` and `RejectedError`, and do so
    outside the handler: no error carries the driver's frames, whose locals hold the password (S53).
    """

    def __init__(
        self,
        address: str,
        port: int,
        login: str,
        secret: Secret,
        database: str | None = None,
        *,
        limit: float = LIMIT,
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
                ssl_disabled=True,  # as its consumers have it; what verifies nobody would only cost time
                auth_plugin_map=_NOT_TOLD,
                client_flag=CLIENT.HANDLE_EXPIRED_PASSWORDS,  # else a server may let no such one in
                sql_mode="",  # a server's own may quote otherwise, in statements and in answers
            )
        except Exception as error:  # a server of another kind makes the driver fail in any way
            failure = self._translate(error)
        else:
            return
        raise failure

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the session."""
        if self._connection.open:
            self._connection.close()

    def run(self, statement: str, *values: str) -> list[tuple[Json, ...]]:
        """The rows that a statement answers; each `%s` in it stands for one of `values`."""
        failure: Exception
        try:
            with self._connection.cursor() as cursor:
                cursor.execute(statement, values or None)
                return list(cursor.fetchall())
        except Exception as error:  # as above
            failure = self._translate(error)
        raise failure

    def set_password(self, statement: str, *values: str) -> None:
        """Run a statement that gives a user what the server stores of a password.

        A plugin that checks passwords can't check that one, and `strict_password_validation` forbids it then:
        the server leaves that out for this statement, and does so by itself, so that no kill leaves it off.
        """
        self.run(_UNCHECKED.format(statement) if self.run(_IS_STRICT) else statement, *values)

    def _translate(self, error: Exception) -> Exception:
        """The driver's error as one of the seam's three."""
        if isinstance(error, TimeoutError) or isinstance(error.__context__, TimeoutError):
            # The driver says 2003 of an address that takes no connection, and only of that.
            down = error.args[:1] == (2003,)
            return BackendDownError("the server is unreachable") if down else BackendTimeoutError(_SILENT)
        if not isinstance(error, pymysql.MySQLError) or len(error.args) != 2:
            return RejectedError(f"{self._login}: the server does not use the MariaDB protocol")
        number, text = error.args
        text = redact((self._secret,), str(text))
        if number in _FULL:
            return SessionLimitError(text)
        if number == _NO_DATABASE:
            return ResourceGoneError(text)
        if number == _EXPIRED:
            return PasswordExpiredError(f"{self._login}: {text}")
        if number in _NOT_LET_IN:
            return SignInError(f"{self._login}: {text}")
        if number in _TOOK_LONG:
            return BackendTimeoutError(text)
        if number in _UNREACHED:
            return BackendDownError("the server is unreachable")
        if number in (*_NOT_READY, _ALL_TAKEN):
            return BackendFullError(text) if number == _ALL_TAKEN else BackendBusyError(text)
        return RejectedError(f"{self._login}: {text}")


_IS_STRICT = """
SELECT 1 FROM information_schema.PLUGINS
WHERE PLUGIN_TYPE = 'PASSWORD VALIDATION' AND PLUGIN_STATUS = 'ACTIVE' AND @@strict_password_validation
"""
_UNCHECKED = """BEGIN NOT ATOMIC
  DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN SET GLOBAL strict_password_validation = ON; RESIGNAL; END;
  SET GLOBAL strict_password_validation = OFF;
  {};
  SET GLOBAL strict_password_validation = ON;
END"""
_SILENT = "the server did not respond in time"


def digest(secret: Secret) -> str:
    """What MariaDB stores for a password. It stays a secret: a weak password could be guessed from it, and
    who listened to somebody signing in could do so too."""
    if not secret.reveal():
        raise RejectedError("the password is empty")
    once = hashlib.sha1(secret.reveal()).digest()  # noqa: S324 - the server's own way
    return f"*{hashlib.sha1(once).hexdigest().upper()}"  # noqa: S324 - the same
