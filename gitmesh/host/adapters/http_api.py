"""Asking a backend's own HTTP API, which speaks JSON, with a limit and the seam's errors."""

from __future__ import annotations

import json
import socket
from base64 import b64encode
from http.client import HTTPConnection, HTTPException, HTTPResponse, parse_headers
from typing import Any

from gitmesh.core.model.mesh import Json
from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, RejectedError
from gitmesh.trust.secret import Secret

_LONGEST = 64 << 20
"""Bytes that are read of one response, so that whatever answers at that port can't fill the memory."""


class _UnixConnection(HTTPConnection):
    """HTTP at a unix socket."""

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
    at: tuple[str, int] | str,
    method: str,
    path: str,
    value: Json = None,
    *,
    signed_in: tuple[str, Secret] | None = None,
    unless_changed: str = "",
    limit: float,
) -> tuple[int, Any, str]:
    """The status and the JSON that `server` answers, None where it says nothing, and the mark of what that is
    now (`ETag`), if it has any. `at` is an address and a port, or a unix socket; `limit` is in seconds.

    `signed_in` are a login and its password; with `unless_changed`, a mark, the answer is 412 where it is
    another by now. Raises `BackendDownError`, `BackendTimeoutError` and `RejectedError`, and does so outside
    the handler: no error carries the client's frames, whose locals hold the password (S53).
    """
    headers = {"Content-Type": "application/json"}
    if signed_in is not None:
        login, secret = signed_in
        headers["Authorization"] = f"Basic {b64encode(login.encode() + b':' + secret.reveal()).decode()}"
    if unless_changed:
        headers["If-Match"] = unless_changed
    if isinstance(at, str):
        # A socket has no host. Caddy 2.6 refuses every name there, and later ones take the empty one too.
        headers["Host"] = ""
    connection = _UnixConnection(at, limit) if isinstance(at, str) else HTTPConnection(*at, timeout=limit)
    connection.response_class = _ResponseWithTrailers
    failure: Exception = BackendDownError(f"{server} is unreachable")
    try:
        connection.connect()
        failure = BackendDownError(f"the connection to {server} was lost")
        connection.request(method, path, None if value is None else json.dumps(value), headers)
        response = connection.getresponse()
        content = response.read(_LONGEST)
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
