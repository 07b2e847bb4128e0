"""Signing in at a broker over AMQP 0-9-1 with py-amqp, its errors as the seam's three."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

import amqp
from amqp.method_framing import frame_handler

from gitmesh.host.adapters.base import (
    LIMIT,
    BackendDownError,
    BackendTimeoutError,
    RejectedError,
    SessionLimitError,
    redact,
)
from gitmesh.trust.secret import Secret


def sign_in(
    address: str, port: int, login: str, secret: Secret, vhost: str, *, limit: float = LIMIT
) -> amqp.Connection:
    """A connection of `login` in `vhost`, for the caller to close.

    Raises `BackendDownError`, `BackendTimeoutError`, `SessionLimitError` and `RejectedError`, and does so
    outside the handler: no error carries the client's frames, whose locals hold the password (S53).
    """
    try:
        password = secret.text()
    except ValueError:
        raise RejectedError(f"{login}: the password is not valid UTF-8") from None
    taken = False

    def framing(connection: amqp.Connection, then: Callable[..., Any]) -> Any:
        """The client asks for it as soon as somebody took the connection."""
        nonlocal taken
        taken = True
        return frame_handler(connection, then)

    host = f"[{address}]" if ":" in address else address
    connection = amqp.Connection(
        f"{host}:{port}", login, password, login_method="PLAIN", virtual_host=vhost, frame_handler=framing,
        connect_timeout=limit, read_timeout=limit, write_timeout=limit,
    )  # fmt: skip
    del password
    failure: Exception
    try:
        connection.connect()
    except amqp.AMQPError as error:
        reply = redact((secret,), str(error.reply_text))
        failure = (SessionLimitError if _FULL.search(reply) else RejectedError)(f"{login}: {reply}")
    except TimeoutError:
        failure = (
            BackendTimeoutError("the broker did not respond in time")
            if taken
            else BackendDownError(_UNREACHED)
        )
    except OSError:
        failure = BackendDownError("the connection to the broker was lost" if taken else _UNREACHED)
    except Exception:  # a server of another kind makes the client fail in any way
        failure = RejectedError(f"{login}: the server is not an AMQP broker")
    else:
        return connection
    connection.collect()
    raise failure


_UNREACHED = "the broker is unreachable"
_FULL = re.compile(r"connection limit \([1-9]")
"""Of a virtual host, a user or the whole broker, which looks at them once it has taken the password. A limit
of 0 is no crowd: it lets nobody in."""
