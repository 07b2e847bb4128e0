"""Caddy holds requests while a service restarts, and never repeats one that may have changed something."""

from __future__ import annotations

import os
import select
import shutil
import socket
import struct
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import closing
from http.client import HTTPConnection, parse_headers

import pytest
from msgspec.structs import replace

from gitmesh.host.adapters.edge import site as edge_site
from gitmesh.host.runtimes.podman.port_forwarding import reset_stranded_connections
from tests.host.adapters.test_edge import admin_request
from tests.host.server_benches import EdgeBench
from tests.host.servers import ADDRESS, caddy_in, free_port, newer_caddy_in
from tests.real import require

pytestmark = pytest.mark.real


class Site:
    """A route to a port on which the test plays the service."""

    def __init__(self, bench: EdgeBench, pool: ThreadPoolExecutor) -> None:
        self.bench, self._pool, self.port = bench, pool, free_port()
        app = bench.consumer()
        self.app = replace(app, asks={**app.asks, "upstream": f"athens.hellas.internal:{self.port}"})
        self.route()

    def route(self) -> None:
        self.bench.adapter.ensure(self.bench.backend, self.app, None)
        self.bench.adapter.confirm(self.bench.backend, self.app, None)

    def listen(self, backlog: int = 8) -> socket.socket:
        listener = socket.create_server((ADDRESS, self.port), backlog=backlog)
        listener.settimeout(10)
        return listener

    def send(self, method: str, body: bytes | None = None) -> Future[int]:
        """Send a request through Caddy, and return its future status."""
        connection = HTTPConnection(str(self.app.asks["name"]))
        connection.sock = self.bench.connected(connection.host)
        connection.request(method, "/", body)

        def status() -> int:
            with closing(connection):
                return connection.getresponse().status

        return self._pool.submit(status)


@pytest.fixture(params=[caddy_in, newer_caddy_in], ids=["debian", "newer"])
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    with ThreadPoolExecutor() as pool:
        yield Site(EdgeBench(request, request.param), pool)


def read_body(connection: socket.socket) -> bytes:
    with connection.makefile("rb") as stream:
        stream.readline()
        return stream.read(int(parse_headers(stream).get("Content-Length", 0)))


def respond(connection: socket.socket) -> bytes:
    """Answer one request, and return its body."""
    body = read_body(connection)
    connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
    return body


def reset(connection: socket.socket) -> None:
    read_body(connection)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def test_requests_wait_while_connections_are_refused(site: Site) -> None:
    for method, body in (("GET", None), ("DELETE", None), ("POST", b"\xff{env.HOME}" * 9000)):
        status = site.send(method, body)
        assert not wait([status], 0.3).done
        with site.listen() as listener, listener.accept()[0] as connection:
            assert respond(connection) == (body or b"")
            assert status.result() == 200


def test_only_safe_requests_are_repeated_after_a_reset(site: Site) -> None:
    with site.listen() as listener:
        status = site.send("HEAD")
        reset(listener.accept()[0])
        kept_alive = listener.accept()[0]
        respond(kept_alive)
        assert status.result() == 200
        status = site.send("GET")
        reset(kept_alive)
        kept_alive = listener.accept()[0]
        respond(kept_alive)
        assert status.result() == 200
        status = site.send("POST", b"order=1")
        reset(kept_alive)
        assert status.result() == 502
        status = site.send("POST")
        reset(listener.accept()[0])
        assert status.result() == 502
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()


def test_request_that_crashes_the_service_is_sent_three_times(site: Site) -> None:
    for _ in range(2):  # each request has its own count
        status = site.send("GET")
        for _ in range(3):
            assert not wait([status], 0.6).done, "the request is held while the service restarts"
            with site.listen() as listener:
                connection = listener.accept()[0]
            with connection:
                read_body(connection)
        assert status.result(timeout=10) == 502


def test_request_waits_while_packets_are_dropped(site: Site) -> None:
    # Linux drops connection attempts while the backlog is full.
    with site.listen(backlog=0), socket.create_connection((ADDRESS, site.port)):
        status = site.send("GET")
        assert not wait([status], 2.5).done
    with site.listen() as listener, listener.accept()[0] as connection:
        respond(connection)
        assert status.result() == 200


def test_route_holds_requests_for_a_minute(site: Site) -> None:
    path = f"/id/gitmesh-{site.app.as_}/handle/4/load_balancing/try_duration"
    assert "60s" in str(admin_request(site.bench, "GET", path))


def test_older_route_gains_a_bounded_hold(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    admin_request(site.bench, "DELETE", f"/id/gitmesh-{site.app.as_}/handle/4/load_balancing")
    monkeypatch.setattr(edge_site, "HOLD_SECONDS", 1)
    site.route()
    status = site.send("GET")
    assert not wait([status], 0.3).done
    assert status.result() == 502


def test_request_stranded_at_a_reserved_port_is_sent_again(site: Site) -> None:
    require(shutil.which("ss") and os.geteuid() == 0, "resetting connections needs root and ss (iproute2)")
    with site.listen() as listener:
        status = site.send("GET")
        pending = select.poll()
        pending.register(listener, select.POLLIN)
        assert pending.poll(10_000)
        reset_stranded_connections([(ADDRESS, site.port)])
        with site.listen() as service, service.accept()[0] as second:
            respond(second)
            assert status.result() == 200
