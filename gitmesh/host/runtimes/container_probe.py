"""Probes a port at a container's own address, with a total timeout for each request.

The response is untrusted: slow or endless output and broken TLS fail the probe.
"""

from __future__ import annotations

import re
import socket
import ssl
import time
from contextlib import suppress
from urllib.parse import urljoin

from msgspec import Struct

from gitmesh.core.model.declaration import ContainerSpec
from gitmesh.core.model.front_page import PageResponse
from gitmesh.core.model.health import Health, HealthState, HttpCheck, TcpCheck

PROBE_TIMEOUT_SECONDS = 5.0
_MAX_HEAD_BYTES = 65536
_DISCARD_SECONDS = 0.2
_STATUS = re.compile(rb"HTTP/1\.[01] ([1-5][0-9]{2})(?: |\r|\n)")
_LOCATION = re.compile(rb"^location:[ \t]*([!-~]+)", re.IGNORECASE | re.MULTILINE)
_END_OF_LINE, _END_OF_HEADERS = re.compile(rb"\n"), re.compile(rb"\n\r?\n")


class _PublicResponse(Struct, frozen=True):
    """A response to a visitor. `target` is the absolute URL of a redirect, without its query."""

    status: int
    target: str = ""


def listening_address(spec: ContainerSpec, port: int, container_address: str, node_address: str) -> str:
    """Return the address at which to probe a container's port, preferring the container's own.

    Software in the host network may listen only on the node's address.
    """
    if spec.in_host_network:
        is_local = any(each.listens == port and each.reach == "local" for each in spec.publish)
        return "127.0.0.1" if is_local else node_address
    return container_address or node_address


def probe(check: HttpCheck | TcpCheck, address: str, limit: float = PROBE_TIMEOUT_SECONDS) -> Health:
    """Check that the port accepts a connection and, for HTTP, returns a status below 400."""
    try:
        if isinstance(check, HttpCheck):
            return _probe_http(check, address, limit)
        socket.create_connection((address, check.port), timeout=limit).close()
    except TimeoutError:
        return _unhealthy(f"port {check.port} did not respond within {limit:g} s")
    except OSError as error:
        return _unhealthy(f"port {check.port}: {error.strerror or 'the TLS connection failed'}")
    return Health(HealthState.HEALTHY)


def probe_site(page: HttpCheck, address: str, limit: float) -> PageResponse | None:
    """Request a front page as the edge does, or as a caller without a host name. None means too slow."""
    try:
        if page.host:
            return PageResponse(_visit(page, address, page.path, limit).status)
        if found := _STATUS.match(_request_locally(page, address, limit)):
            return PageResponse(int(found[1]))
    except TimeoutError:
        return None
    except OSError as error:
        return PageResponse(problem=f"port {page.port}: {error.strerror or 'the TLS connection failed'}")
    except ValueError:
        pass
    return PageResponse(problem=f"port {page.port} did not return an HTTP response")


def _request_locally(check: HttpCheck, address: str, limit: float) -> bytes:
    # Send the Host header that curl would send inside the container: allow lists may include the port.
    host = "localhost" if check.port == (443 if check.https else 80) else f"localhost:{check.port}"
    request = f"GET {check.path} HTTP/1.0\r\nHost: {host}"
    return _exchange(check, address, request, limit, until=_END_OF_LINE)


def _probe_http(check: HttpCheck, address: str, limit: float) -> Health:
    found = _STATUS.match(_request_locally(check, address, limit))
    if found is None:
        return _unhealthy(f"port {check.port} did not return an HTTP response")
    status = int(found[1])
    if check.host and 300 <= status < 500:
        # Frameworks redirect plain HTTP and reject unknown hosts before any application code runs.
        status = _status_for_visitors(check, address, limit) or status
    return _unhealthy(f"HTTP {status} at {check.path}") if status >= 400 else Health(HealthState.HEALTHY)


def _status_for_visitors(check: HttpCheck, address: str, limit: float) -> int | None:
    """Return the page's status under the route's name, or None if the response proves nothing.

    The probe lacks a visitor's credentials and cookies, and the proxy's address. A working site may therefore
    refuse it, redirect it in a loop, or fail on a later page.
    """
    path, separator, query = check.path.partition("?")
    other_spelling = path.removesuffix("/") if path.endswith("/") else f"{path}/"
    origin = f"https://{check.host}"
    try:
        response = _visit(check, address, check.path, limit)
        if other_spelling and response.target == origin + other_spelling:
            response = _visit(check, address, other_spelling + separator + query, limit)
    except (OSError, ValueError):
        return None
    is_loop = response.target in (origin + path, origin + other_spelling)
    return None if is_loop or 400 <= response.status < 500 else response.status


def _visit(check: HttpCheck, address: str, path: str, limit: float) -> _PublicResponse:
    """Request `path` with the headers that the edge sends. Raises ValueError for a malformed response."""
    request = (
        f"GET {path} HTTP/1.0\r\nHost: {check.host}\r\nX-Forwarded-Host: {check.host}\r\n"
        "X-Forwarded-Proto: https\r\nX-Forwarded-For: 127.0.0.1"
    )
    head = _exchange(check, address, request, limit, until=_END_OF_HEADERS)
    found, location = _STATUS.match(head), _LOCATION.search(head)
    if found is None:
        raise ValueError("not an HTTP response")
    status = int(found[1])
    if location is None or not 300 <= status < 400:
        return _PublicResponse(status)
    target = urljoin(f"https://{check.host}{path}", location[1].decode())
    return _PublicResponse(status, target.partition("?")[0])


def _exchange(
    check: HttpCheck, address: str, request: str, limit: float, *, until: re.Pattern[bytes]
) -> bytes:
    """Send `request`, and return the start of the response up to and including the first match of `until`."""
    deadline = time.monotonic() + limit
    connection = socket.create_connection((address, check.port), timeout=limit)
    if check.https:
        # No certificate covers the container's address, and the probe only checks liveness.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        connection = context.wrap_socket(connection)
    with connection:
        connection.settimeout(_remaining_seconds(deadline))
        connection.sendall(f"{request}\r\nUser-Agent: gitmesh\r\nAccept: */*\r\n\r\n".encode())
        response = b""
        while not (end := until.search(response)) and len(response) < _MAX_HEAD_BYTES:
            connection.settimeout(_remaining_seconds(deadline))
            chunk = connection.recv(_MAX_HEAD_BYTES)
            if not chunk:
                break
            response += chunk
        _discard_rest(connection)
    return response[: end.end()] if end else response


def _discard_rest(connection: socket.socket) -> None:
    """Let the server finish a quick response, or it would log a broken pipe. The result does not count."""
    deadline = time.monotonic() + _DISCARD_SECONDS
    with suppress(OSError):
        while True:
            connection.settimeout(_remaining_seconds(deadline))
            if not connection.recv(_MAX_HEAD_BYTES):
                return


def _remaining_seconds(deadline: float) -> float:
    """Return the seconds until `deadline`, or raise TimeoutError if it has passed."""
    left = deadline - time.monotonic()
    if left <= 0:
        raise TimeoutError
    return left


def _unhealthy(why: str) -> Health:
    return Health(HealthState.UNHEALTHY, why)
