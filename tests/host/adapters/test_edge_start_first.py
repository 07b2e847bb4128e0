"""Caddy soon leaves its connections to a start-first container, so that the container can drain."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from statistics import median

import pytest
from msgspec.structs import replace

from gitmesh.core.model.route import START_FIRST_PORTS
from tests.certificates import self_signed
from tests.host.adapters.test_edge import admin_request
from tests.host.adapters.test_edge_hold import Site, read_body, respond
from tests.host.adapters.test_edge_options import SESSION, Edge, edge
from tests.host.servers import ADDRESS, free_port
from tests.real import require

__all__ = ["edge"]
pytestmark = pytest.mark.real

UPSTREAM = """{{
  admin off
  auto_https off
  servers {{
    protocols h1 h2 h2c
  }}
}}
(answer) {{
  respond `{{"connection": {{remote_port}}, "host": "{{host}}"}}`
}}
:{http}, :{h2c} {{
  bind {address} [::1]
  import answer
}}
:{https} {{
  bind {address}
  tls site.pem site.pem
  import answer
}}
"""


def wait_for_sockets(port: int, state: str, *, present: bool) -> None:
    deadline = time.monotonic() + 10
    while bool(subprocess.check_output(["ss", "-Htn", "state", state, f"sport = {port}"])) != present:
        assert time.monotonic() < deadline
        time.sleep(0.05)


@pytest.fixture
def ports(tmp_path: Path) -> Iterator[dict[str, int]]:
    """Run a second Caddy that answers with its client's port, and yield its own port for each scheme."""
    require(shutil.which("caddy") and shutil.which("ss"), "this test needs Caddy and ss (iproute2)")
    found = {scheme: free_port() for scheme in ("http", "https", "h2c")}
    (tmp_path / "site.pem").write_bytes(self_signed(ADDRESS))
    (tmp_path / "Caddyfile").write_text(UPSTREAM.format(address=ADDRESS, **found))
    env = {"PATH": os.environ["PATH"], "HOME": str(tmp_path)}
    with subprocess.Popen(["caddy", "run"], cwd=tmp_path, env=env, stderr=subprocess.DEVNULL) as upstream:
        try:
            for port in found.values():
                wait_for_sockets(port, "listening", present=True)
            yield found
        finally:
            upstream.kill()


@pytest.fixture
def site(edge: Edge) -> Iterator[Site]:
    with ThreadPoolExecutor() as pool:
        found = Site(edge.bench, pool)
        found.app = replace(found.app, asks={**found.app.asks, START_FIRST_PORTS: [found.port]})
        found.route()
        yield found


@pytest.mark.system(except_for=["debian"])
def test_busy_connections_are_reused_briefly_and_then_closed(edge: Edge, ports: dict[str, int]) -> None:
    del ports["h2c"]
    at = {scheme: f"{ADDRESS}:{port}" for scheme, port in ports.items()}
    options = {scheme: {"scheme": scheme, "upstream": upstream} for scheme, upstream in at.items()}
    options["protected"] = {"upstream": at["http"], "sign_in": True}
    options["prefix"] = {"upstream": at["http"], "path": "/api", "strip_path": True}
    options["inner"] = {"paths": {"/api": at["http"]}}
    switched = list(ports.values())
    edge.publish(*(edge.route(name, start_first_ports=switched, **each) for name, each in options.items()))

    def check_reuse(name: str) -> None:
        first_answers: dict[int, float] = {}
        with closing(HTTPConnection(f"{name}.example.org")) as client:
            client.sock = edge.bench.connected(client.host)
            requests = [("GET", None), ("POST", b"a=1")] * 15
            for method, body in requests:
                sent = time.monotonic()
                client.request(method, "/api/a", body, SESSION)
                answer = json.load(client.getresponse())
                age = sent - first_answers.setdefault(answer["connection"], time.monotonic())
                assert age < 1 and answer["host"] == client.host, name
                time.sleep(0.05)
        assert len(first_answers) < len(requests), name

    with ThreadPoolExecutor(len(options)) as pool:
        list(pool.map(check_reuse, options))
    for port in switched:
        wait_for_sockets(port, "established", present=False)


@pytest.mark.parametrize("is_local", [True, False])
def test_local_site_gets_a_new_connection_after_a_pause(
    edge: Edge, ports: dict[str, int], is_local: bool
) -> None:
    route = edge.route("quiet", upstream=f"{ADDRESS}:{ports['http']}", start_first_ports=[ports["http"]])
    backend = replace(edge.bench.backend, node_address=route.address if is_local else "192.0.2.1")
    edge.bench.adapter.ensure(backend, route, None)
    connections = []
    for _ in range(8):
        time.sleep(0.2)
        connections.append(edge.visit("quiet")[1]["connection"])
    assert (len(set(connections)) == len(connections)) == is_local


def test_h2c_connections_do_not_accumulate(edge: Edge, ports: dict[str, int]) -> None:
    port = ports["h2c"]
    edge.publish(edge.route("grpc", scheme="h2c", upstream=f"{ADDRESS}:{port}", start_first_ports=[port]))
    first = edge.visit("grpc")[1]["connection"]
    time.sleep(1)
    assert edge.visit("grpc")[1]["connection"] == first


def test_node_with_an_ipv6_address(edge: Edge, ports: dict[str, int]) -> None:
    route = edge.route("six", upstream=f"sparta:{ports['http']}", start_first_ports=[ports["http"]])
    route, backend = replace(route, address="::1"), replace(edge.bench.backend, hosts={"sparta": "::1"})
    edge.bench.adapter.ensure(backend, route, None)
    edge.bench.adapter.confirm(backend, route, None)
    assert edge.visit("six")[0] == 200


def test_slow_request_is_the_last_on_its_connection(site: Site) -> None:
    with site.listen() as listener:
        slow = site.send("POST", b"order=1")
        with listener.accept()[0] as old:
            time.sleep(1.2)
            respond(old)
            assert slow.result() == 200
            following = site.send("POST", b"order=2")
            with listener.accept()[0] as new:
                assert (respond(new), following.result()) == (b"order=2", 200)
            old.settimeout(10)
            assert old.recv(1) == b""


def test_websocket_is_held_and_outlives_its_pool(site: Site) -> None:
    with closing(HTTPConnection(str(site.app.asks["name"]))) as client:
        client.sock = site.bench.connected(client.host)
        client.request("GET", "/", headers={"Connection": "Upgrade", "Upgrade": "websocket"})
        time.sleep(0.3)
        with site.listen() as listener, listener.accept()[0] as server:
            read_body(server)
            server.sendall(b"HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
            assert client.sock.recv(4096).startswith(b"HTTP/1.1 101")
            time.sleep(1.5)
            server.sendall(b"message")
            assert client.sock.recv(7) == b"message"


def requests_per_second(edge: Edge, name: str, method: str, count: int = 2000) -> float:
    host = f"{name}.example.org:{(edge.bench.server.folder / 'https').read_text()}"
    command = [
        "curl",
        "--no-progress-meter",
        "--insecure",
        "--noproxy",
        "*",
        "--resolve",
        f"{host}:{ADDRESS}",
    ]
    command += ["--parallel", "--parallel-max", "16", f"https://{host}/[1-{count}]"]
    began = time.monotonic()
    answers = subprocess.check_output([*command, "--data", "a=1"] if method == "POST" else command)
    elapsed = time.monotonic() - began
    assert answers.count(b"connection") == count
    return count / elapsed


@pytest.mark.soak
@pytest.mark.parametrize("method", ["GET", "POST"])
def test_throughput(edge: Edge, ports: dict[str, int], method: str) -> None:
    """Compare with the route of 0.3.0, and with one without keep-alive. `-s` shows the ratios."""
    upstream = f"{ADDRESS}:{ports['http']}"
    edge.publish(
        edge.route("stop-first", upstream=upstream),
        edge.route("start-first", upstream=upstream, start_first_ports=[ports["http"]]),
        edge.route("no-keep-alive", upstream=upstream),
    )
    keep_alive = "/id/gitmesh-no-keep-alive/handle/4/transport/keep_alive"
    admin_request(edge.bench, "POST", keep_alive, {"enabled": False})
    retry_match = "/id/gitmesh-stop-first/handle/4/load_balancing/retry_match"
    admin_request(edge.bench, "PATCH", retry_match, [{"method": ["GET", "HEAD", "OPTIONS"]}])  # as in 0.3.0
    rates: dict[str, list[float]] = {"stop-first": [], "start-first": [], "no-keep-alive": []}
    for _ in range(5):
        for name, measured in rates.items():
            measured.append(requests_per_second(edge, name, method))
    baseline = median(rates["stop-first"])
    for name, measured in rates.items():
        print(f"{method} {name}: {median(measured):.0f} requests/s, {median(measured) / baseline:.0%}")
