"""Probes a port at a container's own address once, with a total timeout.

The response is untrusted: slow or endless output and broken TLS fail the probe.
"""

from __future__ import annotations

import re
import socket
import ssl
import time

from gitmesh.core.model.declaration import ContainerSpec
from gitmesh.core.model.health import Health, HealthState, HttpCheck, TcpCheck

PROBE_TIMEOUT_SECONDS = 5.0
_MAX_LINE_BYTES = 4096
_STATUS = re.compile(rb"HTTP/1\.[01] ([1-5][0-9]{2})(?: |\r|\n)")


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
    deadline = time.monotonic() + limit
    try:
        with socket.create_connection((address, check.port), timeout=limit) as connection:
            if isinstance(check, TcpCheck):
                return Health(HealthState.HEALTHY)
            return _probe_http(check, connection, deadline)
    except TimeoutError:
        return _unhealthy(f"port {check.port} did not respond within {limit:g} s")
    except OSError as error:
        return _unhealthy(f"port {check.port}: {error.strerror or 'the TLS connection failed'}")


def _probe_http(check: HttpCheck, connection: socket.socket, deadline: float) -> Health:
    if check.https:
        # No certificate covers the container's address, and the probe only checks liveness.
        context = ssl.create_default_context()
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        connection = context.wrap_socket(connection)
    with connection:
        # Send the Host header that curl would send inside the container: allow lists may include the port.
        host = "localhost" if check.port == (443 if check.https else 80) else f"localhost:{check.port}"
        request = f"GET {check.path} HTTP/1.0\r\nHost: {host}\r\nUser-Agent: gitmesh\r\nAccept: */*\r\n\r\n"
        connection.settimeout(_remaining_seconds(deadline))
        connection.sendall(request.encode())
        status = _STATUS.match(_read_first_line(connection, deadline))
    if status is None:
        return _unhealthy(f"port {check.port} did not return an HTTP response")
    if int(status[1]) >= 400:
        return _unhealthy(f"HTTP {int(status[1])} at {check.path}")
    return Health(HealthState.HEALTHY)


def _read_first_line(connection: socket.socket, deadline: float) -> bytes:
    response = b""
    while b"\n" not in response and len(response) < _MAX_LINE_BYTES:
        connection.settimeout(_remaining_seconds(deadline))
        chunk = connection.recv(_MAX_LINE_BYTES)
        if not chunk:
            break
        response += chunk
    return response


def _remaining_seconds(deadline: float) -> float:
    """Return the seconds until `deadline`, or raise TimeoutError if it has passed."""
    left = deadline - time.monotonic()
    if left <= 0:
        raise TimeoutError
    return left


def _unhealthy(why: str) -> Health:
    return Health(HealthState.UNHEALTHY, why)
