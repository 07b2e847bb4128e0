"""Signs in to an AMQP 0-9-1 broker with py-amqp, translating its errors into adapter errors."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

import amqp
from amqp.method_framing import frame_handler

from gitmesh.host.adapters.base import (
    RESPONSE_TIMEOUT_SECONDS,
    BackendDownError,
    BackendTimeoutError,
    RejectedError,
    SessionLimitError,
    redact,
)
from gitmesh.trust.secret import Secret


def sign_in(
    address: str,
    port: int,
    login: str,
    secret: Secret,
    vhost: str,
    *,
    limit: float = RESPONSE_TIMEOUT_SECONDS,
) -> amqp.Connection:
    """Return a connection to `vhost` as `login`, which the caller must close.

    Raises `BackendDownError`, `BackendTimeoutError`, `SessionLimitError` and `RejectedError`. They are raised
    outside the handler, so they carry no client frames, whose locals contain the password (S53).
    """
    try:
        password = secret.text()
    except ValueError:
        raise RejectedError(f"{login}: the password is not valid UTF-8") from None
    taken = False

    def make_handler(connection: amqp.Connection, then: Callable[..., Any]) -> Any:
        """Create the frame handler, which the client requests once the TCP connection is accepted."""
        nonlocal taken
        taken = True
        return frame_handler(connection, then)

    host = f"[{address}]" if ":" in address else address
    connection = amqp.Connection(
        f"{host}:{port}", login, password, login_method="PLAIN", virtual_host=vhost,
        frame_handler=make_handler, connect_timeout=limit, read_timeout=limit, write_timeout=limit,
    )  # fmt: skip
    del password
    failure: Exception
    try:
        connection.connect()
    except amqp.AMQPError as error:
        reply = redact((secret,), str(error.reply_text))
        failure = (SessionLimitError if _CONNECTION_LIMIT.search(reply) else RejectedError)(
            f"{login}: {reply}"
        )
    except TimeoutError:
        failure = (
            BackendTimeoutError("the broker did not respond in time")
            if taken
            else BackendDownError(_UNREACHABLE)
        )
    except OSError:
        failure = BackendDownError("the connection to the broker was lost" if taken else _UNREACHABLE)
    except Exception:  # a non-AMQP server can cause any exception
        failure = RejectedError(f"{login}: the server is not an AMQP broker")
    else:
        return connection
    connection.collect()
    raise failure


_UNREACHABLE = "the broker is unreachable"
_CONNECTION_LIMIT = re.compile(r"connection limit \([1-9]")
"""The error for a full virtual host, user or broker, which is sent only after authentication.

A limit of 0 does not match, because it denies access permanently.
"""
