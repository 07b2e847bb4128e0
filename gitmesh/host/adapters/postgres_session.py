"""A session with PostgreSQL over pg8000: its limits, its errors as the seam's three, its passwords."""

from __future__ import annotations

import hashlib
import hmac
import os
import re
import ssl
from base64 import b64decode, b64encode
from contextlib import suppress
from typing import Literal, Self

import pg8000.native
from scramp import ScramException
from scramp.utils import saslprep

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

ITERATIONS = 4096
"""As PostgreSQL's own default; a made value has 256 bits, so that more would buy nothing."""

_VERIFIER = re.compile(
    r"SCRAM-SHA-256\$(\d{1,7}):([A-Za-z0-9+/=]+)\$[A-Za-z0-9+/=]+:[A-Za-z0-9+/=]+", re.ASCII
)

_NO_DATABASE = "3D000"
_TOO_MANY = "53300"
_NOT_READY = frozenset({"57P01", "57P02", "57P03"})
"""Shutting down, crashed, starting up."""
_NOT_LET_IN = "28P01"
_AFTER_SIGNING_IN = frozenset({"CheckMyDatabase", "InitializeSessionUserId"})
"""Where in the server it is that a database or a role has too many connections; others are the server's."""
_REFUSED_UNSEEN = ("28000", "ClientAuthentication")
"""No rule lets this session in, whoever it is."""
_TOOK_LONG = frozenset({"57014", "55P03"})
"""The statement's or the lock's time limit."""


class NeedsTlsError(RejectedError):
    """The server lets nobody in without encryption, or not from here."""


class PostgresSession:
    """Signed in as `login` in `database`; use it in a `with` statement. Each answer may take `limit` seconds.

    `tls` is `disable`, or `require`: encrypted, the certificate not verified, as libpq means that word.
    Signing in and `run` raise `BackendDownError`, `BackendTimeoutError` and `RejectedError`, and do so
    outside the handler: no error carries the driver's frames, whose locals hold the password (S53).
    """

    def __init__(
        self,
        address: str,
        port: int,
        login: str,
        secret: Secret,
        database: str,
        *,
        tls: str = "disable",
        limit: float = LIMIT,
    ) -> None:
        self._secret = secret
        context = _tls(tls)
        prepared = _prepared(secret)
        failure: Exception
        try:
            self._connection = pg8000.native.Connection(
                login,
                host=address,
                port=port,
                database=database,
                password=prepared.text(),
                ssl_context=context,
                timeout=limit,
                application_name="gitmesh",
                # Else it is the database's own, and the driver reads SQL_ASCII as seven bits.
                startup_params={"client_encoding": "UTF8"},
            )
        except (pg8000.native.Error, ScramException, OSError) as error:
            failure = _translate(error, secret)
        else:
            return
        raise failure

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(pg8000.native.Error, OSError):  # the connection may be gone by now
            self._connection.close()

    def run(self, statement: str | Secret, **values: Json) -> list[list[Json]]:
        """The rows of `statement`, in which `:name` stands for a value. One that holds a password's
        verifier is given as a `Secret`."""
        failure: Exception
        try:
            rows = self._connection.run(
                statement.text() if isinstance(statement, Secret) else statement, **values
            )
        except (pg8000.native.Error, OSError) as error:
            failure = _translate(error, self._secret)
        else:
            return list(rows or ())
        raise failure

    def one(self, query: str, **values: Json) -> Json:
        """The first column of the first row, or None."""
        rows = self.run(query, **values)
        return rows[0][0] if rows else None


def quote_identifier(identifier: str) -> str:
    """An identifier as it stands in a statement."""
    return '"' + identifier.replace('"', '""') + '"'


def _tls(wanted: str) -> ssl.SSLContext | Literal[False]:
    match wanted:
        case "disable":
            return False
        case "require":
            encrypted = ssl.create_default_context()
            encrypted.check_hostname = False
            encrypted.verify_mode = ssl.CERT_NONE
            return encrypted
        case _:
            raise RejectedError("`tls` must be `disable` or `require`")


def _translate(error: Exception, secret: Secret) -> Exception:
    """The driver's error as one of the seam's three."""
    fields = error.args[0] if error.args else None
    if isinstance(error, pg8000.native.DatabaseError) and isinstance(fields, dict):
        text = str(fields.get("M", "no reason given"))
        if fields.get("D"):  # such as what still depends on a role
            text += f" ({fields['D'].splitlines()[0]})"
        text, state = redact((secret,), text), fields.get("C")
        if state == _TOO_MANY:
            return SessionLimitError(text) if fields.get("R") in _AFTER_SIGNING_IN else BackendFullError(text)
        if state == _NOT_LET_IN:
            return SignInError(text)
        if state == _NO_DATABASE:
            return ResourceGoneError(text)
        if (state, fields.get("R")) == _REFUSED_UNSEEN:
            return NeedsTlsError(text)
        if state in _NOT_READY:
            return BackendBusyError(text)
        return BackendTimeoutError(text) if state in _TOOK_LONG else RejectedError(text)
    if "Can't create a connection" in str(error):
        return BackendDownError("the server is unreachable")
    causes = _causes(error)
    if any(isinstance(each, TimeoutError) for each in causes):
        return BackendTimeoutError("the server did not respond in time")
    if "SSL" in str(error) or any(isinstance(each, ssl.SSLError) for each in causes):
        return RejectedError("`tls: require` is set, but the server offers no compatible TLS")
    if isinstance(error, ScramException):
        return RejectedError("the server failed to prove that it knows the password")
    return BackendDownError("the connection to the server was lost")


def _causes(error: BaseException) -> list[BaseException]:
    """The error and what led to it."""
    found: list[BaseException] = []
    each: BaseException | None = error
    while each is not None and each not in found:
        found.append(each)
        each = each.__cause__ or each.__context__
    return found


def _prepared(secret: Secret) -> Secret:
    """The password as both sides of SCRAM see it: plain ASCII is itself, other text is normalised, so that a
    client which types `é` as two code points gets in too. `RejectedError` for what SASLprep forbids."""
    prepared = Secret("")
    with suppress(ScramException, ValueError):
        prepared = Secret(saslprep(secret.text()))
    if prepared == Secret(""):
        raise RejectedError("the password is empty or has a character that SASLprep forbids (RFC 4013)")
    return prepared


def verifier(secret: Secret, salt: bytes | None = None, iterations: int = ITERATIONS) -> Secret:
    """What PostgreSQL stores for a password (RFC 5803): good for checking it, not for signing in with.
    It stays a secret all the same, since a weak password could be guessed from it."""
    salt = os.urandom(16) if salt is None else salt
    salted = hashlib.pbkdf2_hmac("sha256", _prepared(secret).reveal(), salt, iterations)
    stored = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server = hmac.digest(salted, b"Server Key", "sha256")
    parts = [b64encode(part).decode() for part in (salt, stored, server)]
    return Secret(f"SCRAM-SHA-256${iterations}:{parts[0]}${parts[1]}:{parts[2]}")


def verifier_matches(stored: Json, secret: Secret) -> bool:
    """Whether what the server stored is the verifier of `secret`."""
    match = _VERIFIER.fullmatch(stored) if isinstance(stored, str) else None
    if match is None:
        return False
    return verifier(secret, b64decode(match[2]), int(match[1])) == Secret(match[0])
