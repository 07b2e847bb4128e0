"""A change to one route leaves other sites alone. The benchmarks page explains the measurement."""

from __future__ import annotations

import os
import random
import shutil
import socket
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection, HTTPException, parse_headers
from threading import Event

import pytest
from msgspec.structs import replace

from gitmesh.core.model.behind_proxy import BEHIND_PROXY
from gitmesh.core.model.request_log import REQUEST_LOG
from gitmesh.host.adapters.base import Backend, NotReadyError, RejectedError
from gitmesh.host.adapters.edge import adapter as edge
from gitmesh.host.adapters.edge import routes as edge_routes
from gitmesh.host.adapters.edge.adapter import CaddyEdge
from gitmesh.host.runtimes.listener_steering import steer_to_next_listeners
from tests.host.adapters.test_edge import UNREACHABLE_CA
from tests.host.server_benches import EdgeBench
from tests.host.servers import ADDRESS, caddy_at_socket, caddy_loads, free_port
from tests.real import require

pytestmark = pytest.mark.real
CHANGES = int(os.environ.get("GITMESH_ROUTE_CHANGES", "2"))
CLIENTS = 6
LATENCY = 0.05
"""The seconds between a client's handshake and its request."""


@pytest.fixture
def bench(request):
    require(os.geteuid() == 0, "inspecting Caddy's process needs root")
    made = EdgeBench(request, caddy_at_socket)
    made.rebuild()
    made.backend = Backend(location=str(made.server.folder), hosts=made.backend.hosts)
    return made


@pytest.fixture
def brief_delay(monkeypatch):
    monkeypatch.setattr(edge_routes, "_RELOAD_DELAY", "1ms")


def routed(bench, **asks):
    app = bench.consumer()
    app = replace(app, asks={**app.asks, **asks})
    bench.adapter.ensure(bench.backend, app, None)
    bench.adapter.confirm(bench.backend, app, None)
    return app


def load_requests(bench):
    return caddy_loads(bench.server)


def visit(bench, name, method):
    """Send one request over a new connection, and return its status or error."""
    try:
        with closing(HTTPConnection(name)) as connection:
            connection.sock = bench.connected(name)
            time.sleep(LATENCY)
            connection.request(method, "/", b"order=1" if method == "POST" else None)
            response = connection.getresponse()
            response.read()
            return response.status
    except (OSError, HTTPException) as error:
        return type(error).__name__


@pytest.mark.system
def test_new_connections_survive_route_changes(bench):
    bench.backend = replace(bench.backend, options={REQUEST_LOG: True})
    name, preview, done = routed(bench).asks["name"], bench.consumer(), Event()

    def browse(method):
        visits = []
        while not done.wait(random.uniform(0, LATENCY)):
            started = time.monotonic()
            visits.append((visit(bench, name, method), time.monotonic() - started))
        return visits

    with ThreadPoolExecutor(CLIENTS) as pool:
        clients = [pool.submit(browse, ("GET", "POST")[each % 2]) for each in range(CLIENTS)]
        try:
            for number in range(CHANGES):
                time.sleep(0.2)
                if number % 2:
                    bench.adapter.remove(bench.backend, preview)
                else:
                    assert bench.adapter.ensure(bench.backend, preview, None).made
        finally:
            done.set()
    results, seconds = zip(*(each for client in clients for each in client.result()), strict=True)
    print(f"{CHANGES} changes: {dict(Counter(results))}, slowest request {max(seconds):.2f} s")
    assert set(results) == {200}


@pytest.mark.usefixtures("brief_delay")
@pytest.mark.parametrize("behind_proxy", [False, True])
def test_reload_settings_cause_no_reload_and_no_retest(bench, monkeypatch, behind_proxy):
    options = {BEHIND_PROXY: {"ranges": ["127.0.0.0/8"], "port": free_port()}} if behind_proxy else {}
    backend = replace(bench.backend, options=options)
    its, first, second = CaddyEdge(), bench.consumer(), bench.consumer()

    def reloads(*consumers):
        before = load_requests(bench)
        its.ensure_all(backend, consumers)
        return load_requests(bench) - before

    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(edge, "steer_to_next_listeners", lambda _: False)
        earlier_release.setattr(edge, "with_full_duplex", lambda config: config)
        assert reloads(first) == 1
    fingerprint = its.observe(backend)[first.as_]
    assert [reloads(first), reloads(first, second), reloads(second, first)] == [0, 1, 0]
    assert its.observe(backend)[first.as_] == fingerprint


@pytest.mark.usefixtures("brief_delay")
def test_response_is_streamed_during_an_upload(bench):
    half = b"x" * 60_000
    with socket.create_server((ADDRESS, 0)) as service:
        service.settimeout(10)
        name = routed(bench, upstream=f"athens.hellas.internal:{service.getsockname()[1]}").asks["name"]
        with closing(HTTPConnection(name)) as client:
            client.sock = bench.connected(name)
            client.request("POST", "/", half, {"Content-Length": str(2 * len(half))})
            with service.accept()[0] as upstream, upstream.makefile("rb") as upload:
                upload.readline()
                parse_headers(upload)
                upstream.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n")
                response = client.getresponse()
                client.sock.sendall(half)
                assert upload.read(2 * len(half)) == 2 * half
                upstream.sendall(b"1\r\nb\r\n0\r\n\r\n")
                assert response.read() == b"ab"


@pytest.mark.usefixtures("brief_delay")
def test_damaged_file_of_a_missing_certificate_is_named(bench):
    """Caddy 2.11.7 keeps such a route. Here, an unreachable authority keeps its certificate missing."""
    issued = routed(bench).asks["name"]
    stored = {each.suffix: each.read_bytes() for each in bench.server.folder.rglob(f"{issued}.*")}
    bench.rebuild()
    backend, its = replace(bench.backend, location=str(bench.server.folder)), CaddyEdge()
    config, etag = its._read_config(backend)
    config["apps"]["tls"] = {"automation": {"policies": [{"issuers": [UNREACHABLE_CA]}]}}
    assert its._write_config(backend, config, etag)[0] == 200
    app = bench.consumer()
    app = replace(app, asks={**app.asks, "name": "*.example.org"})
    check = its.ensure_all(backend, [app])[app.as_]
    folder = bench.server.folder / "caddy/certificates/authority/wildcard_.example.org"
    folder.mkdir(parents=True)
    assert stored.keys() == {".key", ".crt", ".json"}
    for suffix, content in stored.items():
        file = folder / f"{folder.name}{suffix}"
        for kept in (0, 40):
            file.write_bytes(content[:kept])
            with pytest.raises(RejectedError, match=f" {folder.name} "):
                check()
        file.write_bytes(content)
        with pytest.raises(NotReadyError):
            check()


@pytest.mark.usefixtures("brief_delay")
def test_route_with_a_damaged_certificate_causes_no_reload(bench):
    app = routed(bench)
    bench.adapter.remove(bench.backend, app)
    (key,) = bench.server.folder.rglob(f"{app.asks['name']}.key")
    key.write_bytes(b"")
    before = load_requests(bench)
    with pytest.raises(RejectedError, match=f" {key.parent.name} "):
        bench.adapter.ensure(bench.backend, app, None)
    assert load_requests(bench) == before
    shutil.rmtree(key.parent)
    bench.adapter.ensure(bench.backend, app, None)
    assert bench.rows(app, None) == []


def test_missing_process_is_not_steered():
    assert not steer_to_next_listeners(0)
