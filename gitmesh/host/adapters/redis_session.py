"""A session with Redis over its own client: its limits, and its errors as the seam's three."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Self

import redis
from redis.backoff import NoBackoff
from redis.client import NEVER_DECODE
from redis.retry import Retry

from gitmesh.host.adapters.base import (
    LIMIT,
    BackendBusyError,
    BackendDownError,
    BackendFullError,
    BackendTimeoutError,
    RejectedError,
    SignInError,
    redact,
)
from gitmesh.trust.secret import Secret


class RedisSession:
    """Signed in as `login`, in the database `number`; use it in a `with` statement.

    Signing in and `run` raise `BackendDownError`, `BackendTimeoutError` and `RejectedError`, and do so
    outside the handler: no error carries the client's frames, whose locals hold the password (S53).
    """

    def __init__(
        self, address: str, port: int, login: str, secret: Secret, number: int = 0, *, limit: float = LIMIT
    ) -> None:
        try:
            password = secret.text()
        except ValueError:
            raise RejectedError(f"{login}: the password is not valid UTF-8") from None
        self._login, self._secret = login, secret
        self._client = redis.Redis(
            host=address,
            port=port,
            username=login,
            password=password,
            db=number,
            socket_timeout=limit,
            socket_connect_timeout=limit,
            retry=Retry(NoBackoff(), 0),
            protocol=2,
            decode_responses=True,
            encoding_errors="replace",
        )
        del password
        # The answer to the login is enough: a server that can't save refuses PING as it does a write.
        pool = self._client.connection_pool
        self._tried(lambda: pool.release(pool.get_connection()))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._client.close()

    def run(self, *command: str | bytes | int, raw: bool = False) -> Any:
        """What the server answers; `raw`: as bytes, which need be no text."""
        execute: Callable[..., Any] = self._client.execute_command
        return self._tried(lambda: execute(*command, **({NEVER_DECODE: True} if raw else {})))

    def _tried(self, ask: Callable[[], Any]) -> Any:
        failure: Exception
        try:
            return ask()
        except (redis.RedisError, OSError) as error:
            failure = self._translate(error)
        raise failure

    def _translate(self, error: Exception) -> Exception:
        """The client's error as one of the seam's three."""
        text = redact((self._secret,), str(error))
        match error:
            case redis.TimeoutError() | TimeoutError():
                if "connecting" in text:
                    return BackendDownError("the server is unreachable")
                return BackendTimeoutError("the server did not respond in time")
            case redis.ResponseError() if text.startswith("BUSY "):
                return BackendBusyError(text)
            case redis.ConnectionError() if "max number of clients" in text:
                return BackendFullError(text)
            case redis.AuthenticationError():
                return SignInError(f"{self._login}: {text}")
            case redis.ResponseError():
                return RejectedError(f"{self._login}: {text}")
            case redis.BusyLoadingError():
                return BackendBusyError("the server is loading its data")
            case _:
                return BackendDownError("the server is unreachable")
