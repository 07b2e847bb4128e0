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

LIMIT = 5.0
_LINE = 4096
_STATUS = re.compile(rb"HTTP/1\.[01] ([1-5][0-9]{2})(?: |\r|\n)")


def listening_address(spec: ContainerSpec, port: int, own: str, node: str) -> str:
    """Return the address at which to probe a container's port, preferring the container's own.

    Software in the host network may listen only on the node's address.
    """
    if spec.in_host_network:
        is_local = any(each.listens == port and each.reach == "local" for each in spec.publish)
        return "127.0.0.1" if is_local else node
    return own or node


def probe(check: HttpCheck | TcpCheck, address: str, limit: float = LIMIT) -> Health:
    """Check that the port accepts a connection and, for HTTP, returns a status below 400."""
    deadline = time.monotonic() + limit
    try:
        with socket.create_connection((address, check.port), timeout=limit) as connection:
            if isinstance(check, TcpCheck):
                return Health(HealthState.HEALTHY)
            return _ask(check, connection, deadline)
    except TimeoutError:
        return _unhealthy(f"port {check.port} did not respond within {limit:g} s")
    except OSError as wrong:
        return _unhealthy(f"port {check.port}: {wrong.strerror or 'the TLS connection failed'}")


def _ask(check: HttpCheck, connection: socket.socket, deadline: float) -> Health:
    if check.https:
        # No certificate covers the container's address, and the probe only checks liveness.
        trusting = ssl.create_default_context()
        trusting.check_hostname = False
        trusting.verify_mode = ssl.CERT_NONE
        connection = trusting.wrap_socket(connection)
    with connection:
        # Send the Host header that curl would send inside the container: allow lists may include the port.
        host = "localhost" if check.port == (443 if check.https else 80) else f"localhost:{check.port}"
        request = f"GET {check.path} HTTP/1.0\r\nHost: {host}\r\nUser-Agent: gitmesh\r\nAccept: */*\r\n\r\n"
        connection.settimeout(_left(deadline))
        connection.sendall(request.encode())
        status = _STATUS.match(_first_line(connection, deadline))
    if status is None:
        return _unhealthy(f"port {check.port} did not return an HTTP response")
    if int(status[1]) >= 400:
        return _unhealthy(f"HTTP {int(status[1])} at {check.path}")
    return Health(HealthState.HEALTHY)


def _first_line(connection: socket.socket, deadline: float) -> bytes:
    answer = b""
    while b"\n" not in answer and len(answer) < _LINE:
        connection.settimeout(_left(deadline))
        more = connection.recv(_LINE)
        if not more:
            break
        answer += more
    return answer


def _left(deadline: float) -> float:
    """Return the seconds until `deadline`, or raise TimeoutError if it has passed."""
    left = deadline - time.monotonic()
    if left <= 0:
        raise TimeoutError
    return left


def _unhealthy(why: str) -> Health:
    return Health(HealthState.UNHEALTHY, why)
