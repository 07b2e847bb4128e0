"""Caddy behind the relay that its former node installs."""

from __future__ import annotations

import json
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from http.server import ThreadingHTTPServer
from threading import Thread
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.core.model.relay import RELAYED_BY, RelaySpec
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.edge import routes as edge_routes
from gitmesh.host.runtimes.relay_unit import install_relay, relay_command
from tests.host.adapters.test_edge_options import Echo, Edge, SignIn
from tests.host.server_benches import EdgeBench
from tests.host.servers import ADDRESS, free_port, newer_caddy_in

pytestmark = [pytest.mark.integration, pytest.mark.real]
NAME, OLD_NODE, CLIENT, STRANGER = "app.example.org", "127.0.0.1", "127.0.0.20", "127.0.0.21"
XFF = "X-Forwarded-For"
CLAIM = f"PROXY TCP4 {CLIENT} {OLD_NODE} 1 443\r\n".encode()


class SlowEcho(Echo):
    """On a busy machine, Caddy can abort a streamed response that starts just as the upload ends."""

    def end_headers(self) -> None:
        time.sleep(0.2)
        super().end_headers()


@dataclass
class Relayed:
    edge: Edge
    ports: dict[str, int]

    def publish(self, options: dict[str, object], *allow: str) -> None:
        bench, route = self.edge.bench, self.edge.route("app", allow=allow)
        backend = replace(bench.backend, options={RELAYED_BY: [OLD_NODE], **options})
        bench.adapter.ensure(backend, route, None)
        bench.adapter.confirm(backend, route, None)

    def visit(self, port: str, source: str, prefix: bytes = b"", body: str = "") -> tuple[int, Any]:
        """Return the status and what the service saw. Every request claims to come from `CLIENT`."""
        with closing(HTTPConnection(NAME)) as connection:
            target = source if ":" in source else ADDRESS
            connection.sock = socket.create_connection((target, self.ports[port]), 30, (source, 0))
            connection.sock.sendall(prefix)
            if port != "old-proxied":
                authority = self.edge.bench.server.folder / "caddy/pki/authorities/local/root.crt"
                context = ssl.create_default_context(cafile=authority)
                connection.sock = context.wrap_socket(connection.sock, server_hostname=NAME)
            connection.request("POST", "/", body, {XFF: CLIENT})
            with connection.getresponse() as response:
                return response.status, json.loads(response.read() or "{}")


@pytest.fixture(scope="module")
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Relayed]:
    bench = EdgeBench(request, newer_caddy_in)
    bench.rebuild()
    service = ThreadingHTTPServer((ADDRESS, 0), SlowEcho)
    Thread(target=service.serve_forever, args=(0.05,), daemon=True).start()
    request.addfinalizer(service.server_close)
    request.addfinalizer(service.shutdown)
    edge = Edge(bench, dict.fromkeys((Echo, SignIn), f"athens.hellas.internal:{service.server_port}"))
    ports = {name: free_port() for name in ("old", "relayed", "old-proxied", "proxied")}
    ports["public"] = int((bench.server.folder / "https").read_text())
    relays = [
        RelaySpec("::", ports["old"], ADDRESS, ports["relayed"], names_client=True),
        RelaySpec(ADDRESS, ports["old-proxied"], ADDRESS, ports["proxied"], sources=(CLIENT,)),
    ]
    with RootDir(tmp_path_factory.mktemp("node")) as root, pytest.MonkeyPatch.context() as patch:
        patch.setattr(edge_routes, "RELAY_LISTENS", ports["relayed"])
        install_relay(root, relays)
        relay = subprocess.Popen(relay_command(root, relays))
        request.addfinalizer(relay.wait)
        request.addfinalizer(relay.terminate)
        while relay.poll() is None:
            with suppress(ConnectionRefusedError), socket.create_connection((ADDRESS, ports["old-proxied"])):
                break
            time.sleep(0.05)
        yield Relayed(edge, ports)


@pytest.mark.parametrize("client", [CLIENT, "::1"])
def test_allow_list_and_service_see_the_real_client(site: Relayed, client: str) -> None:
    site.publish({}, client, OLD_NODE)
    status, seen = site.visit("old", client, body="x" * 2_000_000)
    assert (status, seen[XFF], len(seen["body"])) == (200, client, 2_000_000)
    assert site.visit("old", STRANGER)[0] == 403


def test_only_the_old_node_can_name_a_client(site: Relayed) -> None:
    site.publish({}, CLIENT)
    assert site.visit("public", CLIENT)[0] == site.visit("relayed", OLD_NODE, CLAIM)[0] == 200
    for port, source in (("old", STRANGER), ("relayed", STRANGER), ("public", OLD_NODE)):
        with pytest.raises((ssl.SSLError, ConnectionError)):
            site.visit(port, source, CLAIM)
    site.publish({RELAYED_BY: []}, CLIENT)
    with pytest.raises(ConnectionError):
        site.visit("relayed", OLD_NODE, CLAIM)


def test_only_the_front_proxy_is_relayed(site: Relayed) -> None:
    site.publish({"behind-proxy": {"ranges": [CLIENT], "port": site.ports["proxied"]}}, CLIENT)
    assert site.visit("old-proxied", CLIENT)[0] == 200
    with pytest.raises(ConnectionError):
        site.visit("old-proxied", STRANGER)
