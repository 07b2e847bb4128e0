"""Caddy behind Debian's nginx, which runs the printed server block."""

from __future__ import annotations

import json
import os
import re
import shutil
import socket
import ssl
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection, HTTPMessage
from http.server import ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.app.nodes.proxy_setup import proxy_instructions
from gitmesh.core.model.behind_proxy import PROBE_HEADER, PROBE_OK
from gitmesh.host.adapters.base import Backend, Consumer
from gitmesh.host.adapters.edge.adapter import CaddyEdge
from tests.certificates import self_signed
from tests.host.adapters.test_edge_options import SESSION, Echo, Edge, SignIn
from tests.host.server_benches import EdgeBench
from tests.host.servers import ADDRESS, Server, free_port, newer_caddy_in, temporary_server
from tests.nginx import server_block
from tests.real import require

pytestmark = [pytest.mark.integration, pytest.mark.real]
NAME, PROXY, CLIENT, STRANGER = "app.example.org", "127.0.0.1", "127.0.0.20", "127.0.0.21"
XFF = "X-Forwarded-For"
PEM = self_signed("*.example.org").decode()


class Service(Echo):
    def do_GET(self) -> None:  # noqa: N802 - named by http.server
        if self.headers["Upgrade"] == "websocket":
            self.wfile.write(b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
            self.wfile.write(self.rfile.readline().upper())
        else:
            self.respond(200, ("Set-Cookie", "large=" + "x" * 12_000))


@dataclass
class Proxied:
    edge: Edge
    ports: dict[str, int]

    @property
    def backend(self) -> Backend:
        option = {"ranges": [f"{PROXY}/32"], "port": self.ports["caddy"]}
        return replace(self.edge.bench.backend, options={"behind-proxy": option})

    def publish(self, **options: object) -> Consumer:
        route = self.edge.route("app", **options)
        CaddyEdge().ensure_all(self.backend, [route])["app"]()
        CaddyEdge().confirm(self.backend, route, None)
        return route

    def connect(self, port: str, source: str) -> socket.socket:
        plain = socket.create_connection((ADDRESS, self.ports[port]), 30, (source, 0))
        if port != "443":
            return plain
        return ssl.create_default_context(cadata=PEM).wrap_socket(plain, server_hostname=NAME)

    def visit(
        self, headers: dict[str, str], *, port: str = "443", source: str = CLIENT, body: str | None = None
    ) -> tuple[int, Any, HTTPMessage]:
        with closing(HTTPConnection(NAME)) as connection:
            connection.sock = self.connect(port, source)
            connection.request("POST" if body else "GET", "/a%2Fb?c", body, headers)
            with connection.getresponse() as response:
                text = response.read().decode()
                return response.status, json.loads(text) if text.startswith("{") else text, response.headers


def nginx_in(ports: dict[str, int], folder: Path) -> Server:
    program = shutil.which("nginx", path=f"{os.defpath}:/usr/sbin")
    require(program, "nginx is not installed")
    block = server_block(proxy_instructions("*.example.org", f"http://{PROXY}:{ports['caddy']}"))
    block = re.sub(r"listen \[.*", "", block)
    block = re.sub(r"listen (\d+)", lambda found: f"listen {ADDRESS}:{ports[found[1]]}", block)
    block = re.sub(r"/etc/letsencrypt/[^;]*", "site.pem", block)
    paths = "".join(f"{each}_temp_path tmp;" for each in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    config = f"daemon off; pid pid; events {{}} http {{ access_log off; {paths} {block} }}"
    (folder / "site.pem").write_text(PEM)
    (folder / "nginx.conf").write_text(config)
    return Server((str(program), "-p", str(folder), "-c", "nginx.conf"), folder, "nobody", ports["443"])


@pytest.fixture(scope="module")
def site(request: pytest.FixtureRequest) -> Iterator[Proxied]:
    bench = EdgeBench(request, newer_caddy_in)
    bench.rebuild()
    addresses = {}
    for role, handler in {Echo: Service, SignIn: SignIn}.items():
        server = ThreadingHTTPServer((ADDRESS, 0), handler)
        Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        request.addfinalizer(server.server_close)
        request.addfinalizer(server.shutdown)
        addresses[role] = f"athens.hellas.internal:{server.server_port}"
    ports = {name: free_port() for name in ("caddy", "80", "443")}
    with temporary_server(partial(nginx_in, ports)):
        yield Proxied(Edge(bench, addresses), ports)


def test_service_sees_the_client_and_https(site: Proxied) -> None:
    site.publish()
    forwarded = {XFF: CLIENT, "X-Forwarded-Proto": "https", "X-Forwarded-Host": NAME}
    status, seen, _ = site.visit(dict.fromkeys(forwarded, STRANGER))
    assert (status, seen["Host"], seen["path"]) == (200, NAME, "/a%2Fb?c")
    assert {name: seen[name] for name in forwarded} == forwarded


def test_redirects_lead_to_https_without_a_port(site: Proxied) -> None:
    site.publish(redirects=["www.example.org"])
    for status, _, headers in (site.visit({}, port="80"), site.visit({"Host": "www.example.org"})):
        assert (status, headers["Location"]) == (308, f"https://{NAME}/a%2Fb?c")


def test_allow_list_ignores_a_forged_address(site: Proxied) -> None:
    site.publish(allow=[CLIENT])
    assert site.visit({})[0] == 200
    for port in ("443", "caddy"):
        assert site.visit({XFF: CLIENT}, port=port, source=STRANGER)[0] == 403


def test_only_the_last_forwarded_address_counts(site: Proxied) -> None:
    site.publish(allow=[CLIENT, PROXY, "2001:db8::/32"])
    expected = {
        f"{STRANGER}, {CLIENT}": 200,
        f"::ffff:{CLIENT}": 200,
        "2001:db8::1": 200,
        f"{CLIENT},{STRANGER}": 403,
        f"{CLIENT}, 10.89.0.5": 403,
        f"{CLIENT}, hidden": 502,
    }
    assert {each: site.visit({XFF: each}, port="caddy", source=PROXY)[0] for each in expected} == expected
    assert site.visit({}, port="caddy", source=PROXY)[0] == 502
    two_lines = {XFF: CLIENT, XFF.lower(): STRANGER}
    assert site.visit(two_lines, port="caddy", source=PROXY)[0] == 403


def test_port_in_the_forwarded_address_is_dropped(site: Proxied) -> None:
    site.publish(allow=[CLIENT, "2001:db8::/32"])
    expected = {
        f"{STRANGER}, {CLIENT}:43462": CLIENT,
        f"[::ffff:{CLIENT}]:43462": CLIENT,
        "[2001:db8::5]:43462": "2001:db8::5",
        "[2001:db8::5]": "2001:db8::5",
        "2001:db8::5:443": "2001:db8::5:443",
    }
    seen = {each: site.visit({XFF: each}, port="caddy", source=PROXY)[1][XFF] for each in expected}
    assert seen == expected


def test_sign_in_server_sees_the_client_and_https(site: Proxied) -> None:
    site.publish(sign_in=True)
    status, seen, _ = site.visit({})
    assert (status, seen[XFF], seen["X-Forwarded-Proto"]) == (302, CLIENT, "https")
    _, seen, _ = site.visit(SESSION)
    assert (seen["Remote-User"], seen[XFF]) == ("ada", CLIENT)


def test_large_uploads_and_websockets_pass(site: Proxied) -> None:
    site.publish()
    assert len(site.visit({}, body="x" * 5_000_000)[1]["body"]) == 5_000_000
    upgrade = f"GET / HTTP/1.1\r\nHost: {NAME}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
    with site.connect("443", CLIENT) as stream:
        stream.sendall(upgrade.encode())
        assert stream.recv(4096).startswith(b"HTTP/1.1 101")
        stream.sendall(b"ping\n")
        assert stream.recv(4096) == b"PING\n"


def test_probe_learns_why_a_request_was_not_routed(site: Proxied) -> None:
    route, probe = site.publish(), {PROBE_HEADER: PROBE_OK}
    assert site.visit(probe)[2][PROBE_HEADER] == PROBE_OK
    assert PROBE_HEADER not in site.visit({})[2]
    assert CLIENT in site.visit(probe, port="caddy")[2][PROBE_HEADER]
    assert XFF in site.visit(probe, port="caddy", source=PROXY)[2][PROBE_HEADER]
    CaddyEdge().remove(site.backend, route)
    status, _, headers = site.visit(probe)
    assert status == 503 and "Host" in headers[PROBE_HEADER]


def test_routes_move_between_https_and_the_proxy(site: Proxied) -> None:
    site.edge.publish(site.publish())
    assert site.edge.visit("app")[1]["by"] == "Service"
    assert site.visit({})[0] == 502
    site.publish()
    assert site.visit({})[1]["by"] == "Service"
    assert "Service" not in site.edge.bench.fetched(NAME)[1]
