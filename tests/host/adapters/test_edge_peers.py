"""Replicated edges obtain their own certificates from pebble, and tell a balancer when they are cut off."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from gitmesh.core.model.behind_proxy import BEHIND_PROXY
from gitmesh.core.model.edge_peers import EDGE_PEERS, HEALTH_PATH, EdgePeer, EdgePeers
from gitmesh.host.adapters.base import Backend, Consumer, NotReadyError
from gitmesh.host.adapters.edge.adapter import CaddyEdge
from gitmesh.host.adapters.edge.routes import https_port
from tests.certificates import self_signed
from tests.host.adapters.edge_copies import Copy, wait_until
from tests.host.servers import ADDRESS, Server, caddy_backend, caddy_in, free_port, newer_caddy_in
from tests.real import require

pytestmark = pytest.mark.real
NAME = "shop.example.org"
ROUTE = Consumer("shop@athens.web", "shop", {"name": NAME, "upstream": f"{ADDRESS}:1"}, address=ADDRESS)


@dataclass
class Caddy:
    server: Server
    http: int

    def publish(self, *others: EdgePeer, **changes: object) -> Backend:
        options = {EDGE_PEERS: to_builtins(EdgePeers(ADDRESS, others)), **changes.pop("options", {})}
        backend = replace(caddy_backend(self.server), options=options, **changes)
        CaddyEdge().ensure_all(backend, [ROUTE])
        return backend

    def get(self, path: str, port: int = 0, host: str = "192.0.2.1") -> int:
        with closing(HTTPConnection(ADDRESS, port or self.http, timeout=10)) as connection:
            connection.request("GET", path, headers={"Host": host, "Cookie": "a=1"})
            return connection.getresponse().status


class Rig(ExitStack):
    def folder(self) -> Path:
        return Path(self.enter_context(TemporaryDirectory()))

    def run(self, server: Server) -> None:
        server.start()
        self.callback(server.stop)
        self.callback(lambda: print(server.log[-5000:]))  # pytest shows it after a failure

    def caddy(self, make: Callable[[Path], Server], issuer: str = "local_certs", sites: str = "") -> Caddy:
        server = make(self.folder())
        text = (server.folder / "Caddyfile").read_text()
        (server.folder / "Caddyfile").write_text(text.replace("local_certs", issuer) + sites)
        self.run(server)
        return Caddy(server, CaddyEdge().read_config(caddy_backend(server))["apps"]["http"]["http_port"])

    def copy(self, address: str, *, is_dead: bool = False) -> Copy:
        made = Copy(address)
        self.callback(made.stop)
        if is_dead:
            made.lose_power()
        return made


@pytest.fixture
def rig() -> Iterator[Rig]:
    with Rig() as made:
        yield made


def peer(copy: Copy) -> EdgePeer:
    return EdgePeer(copy.address, copy.port, copy.port, "sparta")


def start_pebble(rig: Rig, folder: Path, port: int, reached: Caddy) -> None:
    """Run an authority for which every name leads to the edge `reached`."""
    dns, management, ready = f"{ADDRESS}:{free_port()}", free_port(), free_port()
    zone = ("pebble-challtestsrv", "-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv6=")
    addresses = (f"-defaultIPv4={ADDRESS}", f"-dns01={dns}", f"-management={ADDRESS}:{management}")
    rig.run(Server((*zone, *addresses), rig.folder(), "caddy", management))
    settings = {
        "listenAddress": f"127.0.0.1:{port}",
        "managementListenAddress": f"{ADDRESS}:{ready}",
        "httpPort": reached.http,
        "tlsPort": https_port(CaddyEdge().read_config(caddy_backend(reached.server))),
        **dict.fromkeys(("certificate", "privateKey"), "api.pem"),
    }
    (folder / "pebble.json").write_text(json.dumps({"pebble": settings}))
    quick = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"}
    rig.run(Server(("pebble", "-config", "pebble.json", "-dnsserver", dns), folder, "caddy", ready, quick))


def test_every_edge_obtains_a_certificate_whichever_the_authority_reaches(rig: Rig) -> None:
    require(shutil.which("pebble"), "pebble is not installed")
    folder, port = rig.folder(), free_port()
    (folder / "api.pem").write_bytes(self_signed("localhost"))
    folder.chmod(0o755)
    issuer = f"acme_ca https://localhost:{port}/dir\n  acme_ca_root {folder}/api.pem\n  email a@example.org"
    edges = [rig.caddy(newer_caddy_in, issuer) for _ in range(3)]
    start_pebble(rig, folder, port, edges[0])
    dead = peer(rig.copy("127.0.0.31", is_dead=True))
    serials = set()

    def has_certificate(backend: Backend) -> bool:
        with suppress(NotReadyError):
            config = CaddyEdge().read_config(backend)
            serials.add(CaddyEdge().read_certificate(backend, https_port(config), NAME).serial_number)
            return True
        return False

    backends = []
    for edge in edges:
        others = [EdgePeer(ADDRESS, each.http, each.http, "sparta") for each in edges if each is not edge]
        backends.append(edge.publish(dead, *others))
    wait_until(lambda: all(map(has_certificate, backends)))
    assert len(serials) == len(edges)
    assert edges[0].get("/.well-known/acme-challenge/unknown", host=NAME) == 308


@pytest.mark.parametrize("make", [caddy_in, newer_caddy_in], ids=["debian", "newer"])
def test_health_url_fails_only_if_no_other_node_reacts(rig: Rig, make: Callable[[Path], Server]) -> None:
    edge, other, app = rig.caddy(make), rig.copy("127.0.0.31"), rig.copy("127.0.0.32")
    backend = edge.publish(peer(other), upstreams={ADDRESS: 1, app.address: app.port})
    wait_until(lambda: edge.get("/", host=NAME) == 308)
    assert [edge.get(HEALTH_PATH, host=each) for each in ("192.0.2.1", NAME)] == [200, 200]
    other.lose_power()
    app.status = 500
    assert edge.get(f"{HEALTH_PATH}?a=1") == 200
    assert app.requests == [("GET", "/.gitmesh/probe", b"")] and "Cookie" not in app.headers
    app.stop()
    assert edge.get(HEALTH_PATH) == 200
    app.lose_power()
    assert edge.get(HEALTH_PATH) == 503

    running = CaddyEdge().read_config(backend)
    CaddyEdge().ensure_all(backend, [ROUTE])
    assert CaddyEdge().read_config(backend) == running
    CaddyEdge().ensure_all(replace(backend, options={}), [ROUTE])
    assert edge.get(HEALTH_PATH) == 308


def test_edge_with_local_sites_survives_the_only_other_node(rig: Rig) -> None:
    edge, other = rig.caddy(newer_caddy_in), rig.copy("127.0.0.31", is_dead=True)
    edge.publish(peer(other), upstreams={ADDRESS: 1, other.address: other.port})
    assert edge.get(HEALTH_PATH) == 200
    edge.publish(peer(other), upstreams={other.address: other.port})
    assert edge.get(HEALTH_PATH) == 503


def test_plain_http_site_in_the_caddyfile_is_kept(rig: Rig) -> None:
    edge = rig.caddy(newer_caddy_in, sites="http://own.example.org {\n  respond 418\n}\n")
    backend = edge.publish(peer(rig.copy("127.0.0.31")))
    assert [edge.get(each, host="own.example.org") for each in (HEALTH_PATH, "/")] == [200, 418]
    CaddyEdge().ensure_all(replace(backend, options={}), [ROUTE])
    assert edge.get(HEALTH_PATH, host="own.example.org") == 418


def test_health_url_behind_a_proxy_needs_no_client_address(rig: Rig) -> None:
    edge, other, port = rig.caddy(newer_caddy_in), rig.copy("127.0.0.31"), free_port()
    backend = edge.publish(peer(other), options={BEHIND_PROXY: {"ranges": ["127.0.0.0/8"], "port": port}})
    CaddyEdge().confirm(backend, ROUTE, None)
    assert [edge.get(each, port) for each in (HEALTH_PATH, "/")] == [200, 502]
    other.lose_power()
    assert edge.get(HEALTH_PATH, port) == 503
