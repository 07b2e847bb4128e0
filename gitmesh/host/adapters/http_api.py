"""Calls a backend's JSON API over HTTP, with a timeout and adapter errors."""

from __future__ import annotations

import json
import socket
from base64 import b64encode
from http.client import HTTPConnection, HTTPException, HTTPResponse, parse_headers
from typing import Any

from gitmesh.core.model.mesh import Json
from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, RejectedError
from gitmesh.trust.secret import Secret

_MAX_RESPONSE_BYTES = 64 << 20
"""The limit that keeps an untrusted server from exhausting memory."""


class _UnixConnection(HTTPConnection):
    def __init__(self, address: str, limit: float) -> None:
        super().__init__("localhost", timeout=limit)
        self._address = address

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._address)


class _ResponseWithTrailers(HTTPResponse):
    """Adds the trailers to the headers once the body is read. Caddy before 2.8 sends its ETag in a trailer,
    and `http.client` has no public way to read one."""

    def _read_and_discard_trailer(self) -> None:
        for name, value in parse_headers(self.fp).items():
            self.headers[name] = value


def request_json(
    server: str,
    address: tuple[str, int] | str,
    method: str,
    path: str,
    value: Json = None,
    *,
    basic_auth: tuple[str, Secret] | None = None,
    if_match: str = "",
    accept: str = "*/*",
    limit: float,
) -> tuple[int, Any, str]:
    """Send a request to `server`, and return (status, JSON body or None, ETag or "").

    `address` is (host, port) or a Unix socket path, and `limit` is the timeout in seconds. With `if_match`,
    the status is 412 if the ETag has changed.

    Raises `BackendDownError`, `BackendTimeoutError` and `RejectedError` outside the handler, so they carry no
    client frames, whose locals contain the password (S53).
    """
    headers = {"Content-Type": "application/json", "Accept": accept}
    if basic_auth is not None:
        login, secret = basic_auth
        headers["Authorization"] = f"Basic {b64encode(login.encode() + b':' + secret.reveal()).decode()}"
    if if_match:
        headers["If-Match"] = if_match
    if isinstance(address, str):
        # On a socket, Caddy 2.6 accepts only an empty Host, and later versions accept it too.
        headers["Host"] = ""
    connection = (
        _UnixConnection(address, limit)
        if isinstance(address, str)
        else HTTPConnection(*address, timeout=limit)
    )
    connection.response_class = _ResponseWithTrailers
    failure: Exception = BackendDownError(f"{server} is unreachable")
    try:
        connection.connect()
        failure = BackendDownError(f"the connection to {server} was lost")
        connection.request(method, path, None if value is None else json.dumps(value), headers)
        response = connection.getresponse()
        content = response.read(_MAX_RESPONSE_BYTES)
        failure = RejectedError(f"the response is not from the {server} API")
        return (
            response.status,
            json.loads(content) if content.strip() else None,
            response.getheader("ETag", ""),
        )
    except TimeoutError:
        if connection.sock is not None:
            failure = BackendTimeoutError(f"{server} did not respond in time")
    except (HTTPException, OSError, ValueError):
        pass
    finally:
        connection.close()
    raise failure
