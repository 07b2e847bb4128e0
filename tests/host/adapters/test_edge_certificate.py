"""The lego module's script obtains certificates from pebble, and the edge adapter loads them into Caddy."""

from __future__ import annotations

import json
import shutil
import ssl
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from cryptography import x509
from msgspec.structs import replace

from gitmesh.core.model.declaration import ConsumerSpec
from gitmesh.core.model.edge_certificate import EDGE_CERTIFICATE
from gitmesh.host.adapters.edge.adapter import CaddyEdge
from gitmesh.host.adapters.edge.expiry import expiring_certificates
from tests.apps.wait import wait_until
from tests.certificates import self_signed
from tests.host.server_benches import EdgeBench
from tests.host.servers import caddy_in, caddy_loads, newer_caddy_in
from tests.lab.dns_provider import API_SERVER, TOKEN, ZONE_SERVER, credentials, lego_image
from tests.lab.enclosure import CommandResult, Enclosure, enclosure
from tests.real import PROJECT, require

pytestmark = [pytest.mark.integration, pytest.mark.real]
DUE = {"LEGO_RENEW_DAYS": "9999"}
MISTYPED = f"{TOKEN}x"


@dataclass
class Lego:
    """The module's container as a chroot, in a network that has only pebble and the DNS provider."""

    network: Enclosure
    root: Path

    @property
    def data(self) -> Path:
        return self.root / "data"

    def run(self, *options: str, token: str = TOKEN, text: str = "", **changes: str) -> CommandResult:
        (self.root / "run/secrets/credentials").write_text(text or credentials("localhost", token))
        variables = {"LEGO_DNS": "httpreq", "NAMES": "*.example.org,"} | changes
        environment = [f"{name}={value}" for name, value in variables.items()]
        return self.network.run(
            "env", *environment, "chroot", str(self.root), "/renew", *options, check=False
        )

    def obtain(self, *options: str, **changes: str) -> x509.Certificate:
        done = self.run(*options, **changes)
        assert done.status == 0, done.said
        return self.certificate()

    def certificate(self) -> x509.Certificate:
        return x509.load_pem_x509_certificate((self.data / "current.pem").read_bytes())

    def count_orders(self) -> int:
        return (self.root / "pebble.log").read_text().count("POST /order-plz")

    def let_pass(self, minutes: int) -> None:
        result, attempted, delay = (self.data / "last-attempt").read_text().split()
        (self.data / "last-attempt").write_text(f"{result} {int(attempted) - 60 * minutes} {delay}\n")


@pytest.fixture(scope="module")
def container(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lego]:
    require(shutil.which("pebble"), "pebble is not installed")
    root = tmp_path_factory.mktemp("lego")
    lego_image(self_signed("localhost").decode()).write_root(root / "image.tar")
    pem = str(root / "etc/ssl/certs/ca-certificates.crt")
    settings = {"listenAddress": ":14000", "certificate": pem, "privateKey": pem}
    (root / "pebble.json").write_text(json.dumps({"pebble": settings}))
    (root / "token").write_text(TOKEN)
    setup = (
        f"cd {root} && tar -xf image.tar && mkdir data dev proc run/secrets && mount --bind /dev dev && "
        "mount -t proc proc proc && echo 127.0.0.1 localhost > etc/hosts && "
        f"install {PROJECT}/catalogue/modules/lego/renew.sh renew"
    )
    strict = ("PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0")
    pebble = ("env", *strict, "pebble", f"-config={root}/pebble.json", "-dnsserver=127.0.0.1:8053")
    with enclosure() as network:
        network.run("sh", "-c", setup)
        servers = [
            network.start(*pebble, log=root / "pebble.log"),
            network.start(*ZONE_SERVER, log=root / "dns.log"),
            network.start(*API_SERVER, str(root / "token"), log=root / "dns.log"),
        ]
        for port in (14000, 8055, 8056):
            wait_until(lambda port=port: network.run("ss", "-Hltn", f"sport {port}").said, 60)
        yield Lego(network, root)
    for each in servers:
        each.wait()


@pytest.fixture
def lego(container: Lego) -> Lego:
    shutil.rmtree(container.data)
    container.data.mkdir()
    return container


def test_wrong_token_is_hidden_and_retried_only_after_a_delay_or_a_correction(lego: Lego) -> None:
    failed = lego.run("--check-settings", token=MISTYPED, HOSTNAME="first")
    assert failed.status == 1 and "[HTTPREQ_PASSWORD]" in failed.said and "SECRET" not in failed.said
    orders = lego.count_orders()
    assert lego.run("--check-settings", token=MISTYPED, HOSTNAME="second") == failed
    for minutes, retries in ((0, 0), (16, 1), (16, 1), (45, 2)):
        lego.let_pass(minutes)
        assert lego.run(token=MISTYPED).status == 1
        assert lego.count_orders() == orders + retries
    lego.obtain("--check-settings")


def test_mistyped_provider_can_be_corrected(lego: Lego) -> None:
    failed = lego.run("--check-settings", LEGO_DNS="cloudfare")
    assert failed.status == 1 and "cloudfare" in failed.said
    lego.obtain("--check-settings")


@pytest.mark.parametrize("text", ["SECRET-token", "SECRET==", "A=b\nSECRET\n", "# nothing"])
def test_malformed_credentials_are_not_printed(lego: Lego, text: str) -> None:
    failed = lego.run("--check-settings", text=text)
    assert failed.status == 1 and "NAME=value" in failed.said and "SECRET" not in failed.said


def test_failed_renewal_keeps_the_certificate_and_recovers(lego: Lego) -> None:
    first = lego.obtain("--check-settings")
    (lego.data / "current.pem").unlink()
    assert lego.obtain() == lego.obtain(**DUE) == first
    lego.let_pass(13 * 60)
    assert lego.run(LEGO_DNS="unknown", **DUE).status == 1
    assert lego.run().status == 1
    assert lego.obtain("--check-settings") == first  # as at boot
    lego.let_pass(-24 * 60)  # the clock was corrected
    assert lego.obtain(**DUE) != first


def test_changed_names_get_a_new_certificate(lego: Lego) -> None:
    first = lego.obtain("--check-settings")
    changed = lego.obtain("--check-settings", NAMES="*.example.net,example.net")
    names = changed.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert {each.value for each in names} == {"*.example.net", "example.net"}
    assert lego.obtain("--check-settings") == first


@pytest.mark.parametrize("caddy", [caddy_in, newer_caddy_in], ids=["debian", "newer"])
def test_caddy_follows_the_certificate(request: pytest.FixtureRequest, lego: Lego, caddy) -> None:
    bench = EdgeBench(request, caddy)
    without = bench.rebuild()
    source = {"by": "lego@delphi", "directory": "/data", "names": ["*.example.org"]}
    backend = replace(without, root=lego.root, options={EDGE_CERTIFICATE: source})
    route = bench.consumer()

    def served() -> x509.Certificate | None:
        try:
            with bench.connected(route.asks["name"]) as session:
                return x509.load_der_x509_certificate(session.getpeercert(binary_form=True))
        except (ssl.SSLError, ConnectionError):
            return None

    CaddyEdge().ensure_all(backend, [route])
    wait_until(served, 60)
    automatic = served()
    for _ in ("issued", "renewed"):
        before = CaddyEdge().observe(backend)
        current = lego.obtain(**DUE)
        lego.let_pass(13 * 60)
        assert CaddyEdge().observe(backend) != before
        CaddyEdge().ensure_all(backend, [route])
        bench.adapter.confirm(backend, route, None)
        assert served() == current

    loads = caddy_loads(bench.server)
    CaddyEdge().ensure_all(backend, [route])
    (lego.data / "current.pem").unlink()
    CaddyEdge().ensure_all(backend, [route])
    assert caddy_loads(bench.server) == loads > 0
    bench.server.stop()
    bench.server.start()
    wait_until(lambda: served() == current, 60)
    assert "PRIVATE KEY" not in bench.server.log

    routes = [ConsumerSpec(route.to, route.as_, "athens", "", route.asks)]
    assert expiring_certificates("caddy@delphi", backend, routes, None) == []
    (lego.data / "current.pem").write_bytes(self_signed("*.example.org", days=2))
    CaddyEdge().ensure_all(backend, [route])
    (warning,) = expiring_certificates("caddy@delphi", backend, routes, None)
    assert (warning.kind, warning.subject) == ("provided-certificate", "lego@delphi")

    CaddyEdge().ensure_all(without, [route])
    wait_until(lambda: served() == automatic, 60)
