"""Redis sessions over redis-py, with timeouts and adapter errors."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Self

import redis
from redis.backoff import NoBackoff
from redis.client import NEVER_DECODE
from redis.retry import Retry

from gitmesh.host.adapters.base import (
    RESPONSE_TIMEOUT_SECONDS,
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
    """A connection to database `number` as `login`. Use it as a context manager.

    Connecting and `run` raise `BackendDownError`, `BackendTimeoutError` and `RejectedError` outside the
    handler, so they carry no client frames, whose locals contain the password (S53).
    """

    def __init__(
        self,
        address: str,
        port: int,
        login: str,
        secret: Secret,
        number: int = 0,
        *,
        limit: float = RESPONSE_TIMEOUT_SECONDS,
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
        # Only authenticate: a server that cannot save rejects PING like a write.
        pool = self._client.connection_pool
        self._call_translating_errors(lambda: pool.release(pool.get_connection()))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._client.close()

    def run(self, *command: str | bytes | int, raw: bool = False) -> Any:
        """Execute a command and return the reply, as undecoded bytes if `raw`."""
        execute: Callable[..., Any] = self._client.execute_command
        return self._call_translating_errors(
            lambda: execute(*command, **({NEVER_DECODE: True} if raw else {}))
        )

    def _call_translating_errors(self, call: Callable[[], Any]) -> Any:
        failure: Exception
        try:
            return call()
        except (redis.RedisError, OSError) as error:
            failure = self._translate_error(error)
        raise failure

    def _translate_error(self, error: Exception) -> Exception:
        """Return the adapter error for a client error."""
        text = redact((self._secret,), str(error))
        match error:
            case redis.TimeoutError() | TimeoutError():
                if "Timeout connecting" in text:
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
