"""The edge adapter against Caddy: route ownership, upstreams, certificates and restarts."""

from __future__ import annotations

import dataclasses
import json
import re
import shutil
import socket
import ssl
import subprocess
from contextlib import closing, suppress
from datetime import datetime
from http.client import HTTPConnection
from pathlib import Path
from threading import Thread
from typing import Any
from unittest.mock import ANY

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from msgspec.structs import replace

from gitmesh.assets import asset
from gitmesh.core.model.declaration import AssignmentSpec, ConsumerSpec, Declaration, ProvisionSpec
from gitmesh.core.model.route import SERVICE_STOPPED
from gitmesh.host.adapters.base import Backend, Consumer, NotReadyError, RejectedError
from gitmesh.host.adapters.edge.adapter import CaddyEdge
from gitmesh.host.adapters.edge.routes import route_owners, with_routes
from gitmesh.host.adapters.edge.site import build_route
from gitmesh.host.node.consumers import ServedConsumers
from gitmesh.host.providers.deprovision import Deprovisioner
from gitmesh.host.providers.provision import PreviousProvision, provide
from gitmesh.host.providers.served_consumers import with_new_consumers
from gitmesh.repo.yaml.document import read
from gitmesh.trust.secret import Secret
from tests.host.server_benches import EdgeBench
from tests.host.servers import (
    ADDRESS,
    Server,
    caddy_in,
    caddy_loads,
    free_port,
    newer_caddy_in,
    temporary_server,
)
from tests.real import require

UNREACHABLE_CA = {"module": "acme", "ca": "http://127.0.0.1:1/"}
BACKEND = Backend(hosts={"athens.hellas.internal": "10.7.0.11", "sparta.hellas.internal": "10.7.0.12"})
APP = Consumer(
    "gitea@athens.web",
    "gitea_athens",
    {"name": "git.example.org", "upstream": "athens.hellas.internal:31004", "scheme": "http"},
    address="10.7.0.11",
)


def consumer_with(**asks: object) -> Consumer:
    return replace(APP, asks={**APP.asks, **asks})


@pytest.fixture(params=[caddy_in, newer_caddy_in], ids=["debian", "newer"])
def alone(request: pytest.FixtureRequest) -> EdgeBench:
    """Return a bench with a Caddy that no other test uses."""
    bench = EdgeBench(request, request.param)
    bench.rebuild()
    return bench


@pytest.fixture
def newer(request: pytest.FixtureRequest) -> EdgeBench:
    """Return a bench with a private Caddy that is recent enough to keep streams open on reload."""
    bench = EdgeBench(request, newer_caddy_in)
    bench.rebuild()
    return bench


def admin_request(bench: EdgeBench, method: str, path: str, value: object = None) -> Any:
    """Call Caddy's admin API and return the decoded response."""
    connection = HTTPConnection(ADDRESS, bench.server.port, timeout=30)
    try:
        connection.request(method, path, json.dumps(value), {"Content-Type": "application/json"})
        response = connection.getresponse()
    except (ConnectionResetError, BrokenPipeError):  # a reload closed the previous listener
        return admin_request(bench, method, path, value)
    text = response.read()
    assert response.status == 200, text
    return json.loads(text) if text.strip() else None


def test_route_is_rendered_as_caddy_config() -> None:
    assert build_route(BACKEND, consumer_with(name="Git.Exämple.ORG.")) == {
        "match": [{"host": ["git.xn--exmple-cua.org"]}],
        "handle": [
            *[ANY] * 4,
            {
                "handler": "reverse_proxy",
                "upstreams": [{"dial": "10.7.0.11:31004"}],
                "transport": {"protocol": "http", "dial_timeout": "2s"},
                "load_balancing": ANY,
                "stream_close_delay": "24h",
            },
        ],
        "terminal": True,
    }
    six = replace(APP, address="fd00::1", asks={**APP.asks, "upstream": "six:80"})
    assert '"[fd00::1]:80"' in json.dumps(build_route(Backend(hosts={"six": "fd00::1"}), six))
    for scheme, how in (("https", "insecure_skip_verify"), ("h2c", '"h2c"')):
        assert how in json.dumps(build_route(BACKEND, consumer_with(scheme=scheme)))


@pytest.mark.parametrize(
    ("asks", "why"),
    [
        ({"upstream": "sparta.hellas.internal:5432"}, "own machine"),
        ({"upstream": "127.0.0.1:2019"}, "own machine"),
        ({"upstream": "athens.hellas.internal"}, "upstream"),
        ({"upstream": None}, "upstream"),
        ({"name": "*"}, "public host name"),
        ({"name": ""}, "public host name"),
        ({"name": "{env.HOME}"}, "public host name"),
        ({"scheme": "ftp"}, "scheme"),
        ({"scheme": ["http"]}, "scheme"),
    ],
)
def test_invalid_route_is_rejected_before_contacting_caddy(asks: dict[str, object], why: str) -> None:
    nowhere = replace(BACKEND, address="127.0.0.1", port=1)
    with pytest.raises(RejectedError, match=why):
        CaddyEdge().ensure(nowhere, consumer_with(**asks), None)


def test_there_is_no_administrator_to_change() -> None:
    with pytest.raises(RejectedError, match="remove `admin`"):
        CaddyEdge().apply(BACKEND, Secret("GMCANARY"))


def servers(**listening: str) -> dict[str, Any]:
    """Return a Caddy configuration with one server per address."""
    return {"apps": {"http": {"servers": {name: {"listen": [at]} for name, at in listening.items()}}}}


def ids(config: dict[str, Any]) -> dict[str, list[str]]:
    """Return the route ids by server."""
    found = config["apps"]["http"]["servers"]
    return {name: [each["@id"] for each in server.get("routes", ())] for name, server in found.items()}


ROUTES: dict[str, dict[str, Any]] = {"a": {"match": [{"host": ["a.example.org"]}]}}


@pytest.mark.parametrize(
    ("config", "into"),
    [
        (None, {"gitmesh": ["gitmesh-a"]}),
        ({"apps": {"http": {"servers": None}}}, {"gitmesh": ["gitmesh-a"]}),
        (servers(srv0=":443", srv1=":80"), {"srv0": ["gitmesh-a"], "srv1": []}),
        (servers(srv0="tcp/0.0.0.0:443"), {"srv0": ["gitmesh-a"]}),
        (servers(srv0="10.77.0.13:443"), {"srv0": ["gitmesh-a.srv0"], "gitmesh": ["gitmesh-a"]}),
        (servers(srv0="10.77.0.13:443", srv1=":443"), {"srv0": ["gitmesh-a.srv0"], "srv1": ["gitmesh-a"]}),
        (
            servers(srv0="127.0.0.1:443", srv1="unix//run/x:443"),
            {"srv0": [], "srv1": [], "gitmesh": ["gitmesh-a"]},
        ),
    ],
)
def test_route_is_added_to_every_reachable_https_server(config: Any, into: dict[str, list[str]]) -> None:
    """A server that an operator bound to a private address must not be the only one with the route."""
    routed = with_routes(config, ROUTES)
    assert ids(routed) == into
    assert with_routes(routed, ROUTES) == routed
    assert route_owners(routed) == {"a"}
    assert route_owners(with_routes(routed, {}, ["a"])) == set()


def test_route_is_removed_from_loopback_servers() -> None:
    """Release 0.1.0 added routes to such servers."""
    config = servers(srv0="10.77.0.13:443", srv1="localhost:443")
    for server in config["apps"]["http"]["servers"].values():
        server["routes"] = [{"@id": "gitmesh-a"}, {"@id": "a person's"}]
    assert ids(with_routes(config, ROUTES)) == {
        "srv0": ["gitmesh-a.srv0", "a person's"],
        "srv1": ["a person's"],
        "gitmesh": ["gitmesh-a"],
    }


@pytest.mark.real
@pytest.mark.rule("G12")
def test_unmanaged_routes_are_preserved(alone: EdgeBench) -> None:
    """An operator's catch-all site is kept and does not shadow managed routes."""
    port = (alone.server.folder / "https").read_text()
    everything = {"handle": [{"handler": "static_response", "body": "a person's\n"}]}
    site = {"listen": [f":{port}"], "routes": [everything], "tls_connection_policies": [{}]}
    admin_request(alone, "PUT", "/config/apps/http/servers/site", site)
    before = admin_request(alone, "GET", "/config/")
    first, second = alone.consumer(), alone.consumer()
    for each in (first, second):
        alone.adapter.ensure(alone.backend, each, None)
        alone.put(each, None, each.as_)
    assert alone.rows(first, None) == [first.as_]
    moved = replace(first, asks={**first.asks, "upstream": second.asks["upstream"]})
    alone.adapter.ensure(alone.backend, moved, None)
    assert alone.rows(first, None) == [second.as_]
    for each in (first, second, second):
        alone.adapter.remove(alone.backend, each)
    quiet_admin = {"logging": {"logs": {"default": {"exclude": ["admin.api"]}}}}
    assert admin_request(alone, "GET", "/config/") == before | quiet_admin


@pytest.mark.real
@pytest.mark.rule("G12")
def test_all_changes_are_one_request(alone: EdgeBench) -> None:
    """Each request reloads Caddy. Invalid routes are skipped, and `ensure` reports the reason."""
    its = CaddyEdge()

    def changes() -> int:
        return caddy_loads(alone.server)

    stays, leaves, *come = (alone.consumer() for _ in range(8))
    its.ensure_all(alone.backend, [stays, leaves])
    before = changes()
    its.ensure_all(alone.backend, [stays, *come])
    its.ensure_all(alone.backend, [stays, *come])
    # An older Caddy needs further requests without the fields that it does not support.
    assert changes() - before <= 3
    assert changes() - before == 1 or "unknown field" in alone.server.log
    assert its.inventory(alone.backend).resources == {each.as_ for each in (stays, *come)}
    its.ensure_all(alone.backend, come, beside=[stays.as_])
    assert stays.as_ in its.inventory(alone.backend).resources
    wrong = replace(come[0], as_="wrong", asks={**come[0].asks, "upstream": "sparta.hellas.internal:1"})
    late = alone.consumer()
    its.ensure_all(alone.backend, [stays, wrong, *come, late])
    assert late.as_ in its.inventory(alone.backend).resources
    with pytest.raises(RejectedError, match="own machine"):
        its.ensure(alone.backend, wrong, None)
    for each in (stays, *come, late):
        alone.put(each, None, each.as_)
        assert alone.rows(each, None) == [each.as_]


@pytest.mark.real
@pytest.mark.rule("G12")
def test_concurrent_config_change_is_preserved(alone: EdgeBench, monkeypatch: pytest.MonkeyPatch) -> None:
    load, theirs = CaddyEdge._write_config, {"listen": [f"{ADDRESS}:{free_port()}"]}

    def load_after_their_change(*arguments: Any) -> Any:
        monkeypatch.setattr(
            CaddyEdge, "_write_config", load
        )  # a second change would hide the loss of the first
        admin_request(alone, "PUT", "/config/apps/http/servers/theirs", theirs)
        return load(*arguments)

    monkeypatch.setattr(CaddyEdge, "_write_config", load_after_their_change)
    alone.adapter.ensure(alone.backend, alone.consumer(), None)
    assert {"theirs", "gitmesh"} <= admin_request(alone, "GET", "/config/apps/http/servers").keys()


@pytest.mark.real
def test_a_websocket_outlives_another_sites_change(newer: EdgeBench) -> None:
    talks, comes = newer.consumer(), newer.consumer()
    newer.adapter.ensure(newer.backend, talks, None)
    newer.adapter.confirm(newer.backend, talks, None)
    name = talks.asks["name"]
    asked = f"GET /chat HTTP/1.1\r\nHost: {name}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
    with newer.connected(str(name)) as browser:
        browser.sendall(asked.encode())
        assert b" 101 " in browser.recv(4096)
        newer.adapter.ensure(newer.backend, comes, None)
        newer.adapter.remove(newer.backend, comes)
        browser.sendall(b"x")
        assert browser.recv(1) == b"x"


@pytest.mark.real
def test_https_upstream_receives_the_original_host_header(alone: EdgeBench) -> None:
    require(shutil.which("openssl"), "no openssl is installed here")
    folder = alone.server.folder
    kind = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", "/CN=its own")
    files = ("-keyout", str(folder / "its.key"), "-out", str(folder / "its.crt"))
    subprocess.run(["openssl", "req", "-x509", *kind, *files], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "its.crt", folder / "its.key")
    app, heard = alone.consumer(), []

    def hear(listening: socket.socket) -> None:
        with context.wrap_socket(listening.accept()[0], server_side=True) as caddy:
            heard.append(caddy.recv(4096).decode())
            caddy.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    with socket.create_server((ADDRESS, 0)) as listening:
        Thread(target=hear, args=(listening,), daemon=True).start()
        upstream = f"athens.hellas.internal:{listening.getsockname()[1]}"
        app = replace(app, asks={**app.asks, "scheme": "https", "upstream": upstream})
        alone.adapter.ensure(alone.backend, app, None)
        alone.adapter.confirm(alone.backend, app, None)
        assert alone.fetched(str(app.asks["name"]))[0] == 200
    assert f"\r\nHost: {app.asks['name']}\r\n" in heard[0]


@pytest.mark.real
def test_site_bound_to_one_address_does_not_hide_routes(alone: EdgeBench) -> None:
    """An operator binds a site to a private address, but other sites must be served on all addresses."""
    port = (alone.server.folder / "https").read_text()
    site = {"listen": [f"127.0.0.7:{port}"], "routes": [{"handle": [{"handler": "static_response"}]}]}
    admin_request(alone, "PUT", "/config/apps/http/servers/site", site)
    app = alone.consumer()
    alone.put(app, None, "there")
    alone.adapter.ensure(alone.backend, app, None)
    assert alone.rows(app, None) == ["there"]


@pytest.mark.real
def test_route_is_not_ready_without_a_certificate(alone: EdgeBench) -> None:
    """Caddy accepts a route immediately but cannot serve it until it has the certificate."""
    admin_request(
        alone, "POST", "/config/apps/tls", {"automation": {"policies": [{"issuers": [UNREACHABLE_CA]}]}}
    )
    app, its = alone.consumer(), CaddyEdge()
    its.ensure(alone.backend, app, None)
    with pytest.raises(NotReadyError, match=f"the certificate of {app.asks['name']}"):
        its.confirm(alone.backend, app, None)
    with pytest.raises(NotReadyError):
        its.ensure_all(alone.backend, [app])[app.as_]()


@pytest.mark.real
def test_confirm_retries_after_a_connection_reset(alone: EdgeBench, monkeypatch) -> None:
    """A reload closes Caddy's old listener, which resets pending connections."""
    app, connect = alone.consumer(), socket.create_connection
    alone.adapter.ensure(alone.backend, app, None)
    alone.adapter.confirm(alone.backend, app, None)

    def at_the_old_one(address, *more):
        if address[1] == alone.server.port:
            return connect(address, *more)
        monkeypatch.setattr(socket, "create_connection", connect)
        with socket.create_server((ADDRESS, 0)) as old:
            return connect(old.getsockname(), *more)

    monkeypatch.setattr(socket, "create_connection", at_the_old_one)
    CaddyEdge().confirm(alone.backend, app, None)
    assert socket.create_connection is connect


@pytest.mark.real
def test_route_with_expired_certificate_is_not_ready(alone: EdgeBench) -> None:
    """Caddy keeps serving a certificate that it could not renew."""
    app, its, key = alone.consumer(), CaddyEdge(), ec.generate_private_key(ec.SECP256R1())
    name, nobody = str(app.asks["name"]), x509.Name([])
    old = x509.CertificateBuilder(
        nobody, nobody, key.public_key(), 1, datetime(2020, 1, 1), datetime(2020, 4, 1)
    )
    old = old.add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=True)
    pair = {
        "certificate": old.sign(key, SHA256()).public_bytes(Encoding.PEM).decode(),
        "key": key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(),
    }
    issued = {
        "certificates": {"load_pem": [pair]},
        "automation": {"policies": [{"issuers": [UNREACHABLE_CA]}]},
    }
    admin_request(alone, "POST", "/config/apps/tls", issued)
    with pytest.raises(NotReadyError):
        its.ensure_all(alone.backend, [app])[app.as_]()
    with pytest.raises(NotReadyError, match=f"the certificate of {name} .* 2020-04-01"):
        its.confirm(alone.backend, app, None)


@pytest.mark.real
def test_route_with_mismatched_certificate_is_not_ready(alone: EdgeBench) -> None:
    """A custom `:443` site with a certificate file serves that certificate for every name."""
    app, its, key = alone.consumer(), CaddyEdge(), ec.generate_private_key(ec.SECP256R1())
    nobody = x509.Name([])
    own = x509.CertificateBuilder(
        nobody, nobody, key.public_key(), 1, datetime(2020, 1, 1), datetime(2120, 1, 1)
    ).add_extension(x509.SubjectAlternativeName([x509.DNSName("*.Example.org")]), critical=True)
    pair = {
        "certificate": own.sign(key, SHA256()).public_bytes(Encoding.PEM).decode(),
        "key": key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(),
        "tags": ["own"],
    }
    admin_request(alone, "POST", "/config/apps/tls/certificates", {"load_pem": [pair]})
    its.ensure(alone.backend, app, None)
    chosen = [{"certificate_selection": {"any_tag": ["own"]}}]
    admin_request(alone, "POST", "/config/apps/http/servers/gitmesh/tls_connection_policies", chosen)
    its.confirm(alone.backend, app, None)
    deeper = replace(app, asks={**app.asks, "name": "a.b.example.org"})
    its.ensure(alone.backend, deeper, None)
    with pytest.raises(NotReadyError, match="another name"):
        its.confirm(alone.backend, deeper, None)


@pytest.mark.real
@pytest.mark.rule("E2")
def test_routes_survive_restart_and_are_restored_if_deleted(alone: EdgeBench) -> None:
    app = alone.consumer()
    alone.put(app, None, "there")
    alone.adapter.ensure(alone.backend, app, None)
    alone.server.stop()
    alone.server.start()
    assert alone.rows(app, None) == ["there"], "before any pull"
    for path in ("/config/apps/http/servers/gitmesh/routes", "/config/apps/http/servers"):
        admin_request(alone, "DELETE", path)
        alone.adapter.ensure(alone.backend, app, None)
        alone.adapter.confirm(alone.backend, app, None)


@pytest.mark.real
def test_non_caddy_server_is_rejected(request: pytest.FixtureRequest) -> None:
    bench = EdgeBench(request)
    app = bench.consumer()
    bench.put(app, None, "a page")
    port = int(str(app.asks["upstream"]).rpartition(":")[2])
    with pytest.raises(RejectedError, match="not from the Caddy API"):
        bench.adapter.ensure(replace(bench.backend, port=port), app, None)


@pytest.mark.real
@pytest.mark.rule("E2", "E3")
def test_pull_restores_lost_routes_and_removes_old_ones(newer: EdgeBench) -> None:
    """A pull sends all its changes in one request."""
    apps = [newer.consumer() for _ in range(3)]
    for each in apps:
        newer.put(each, None, each.as_)
    first, *others = (ConsumerSpec(each.to, each.as_, "athens", ADDRESS, each.asks) for each in apps)
    hosts = newer.backend.hosts

    def pulled(served: ServedConsumers, *consumers: ConsumerSpec) -> tuple[ServedConsumers, int]:
        """Provision the consumers. Return the served consumers and the number of Caddy reloads."""
        provision = ProvisionSpec("edge", ADDRESS, newer.server.port, consumers=consumers)
        assignments = {"caddy@delphi": AssignmentSpec("caddy_delphi", provides={"route": provision})}
        declared = Declaration("0" * 32, "hellas", "delphi", ADDRESS, "/", hosts, assignments)
        served = ServedConsumers(with_new_consumers(declared, {"caddy@delphi"}, served.consumers))
        before, changes = (
            PreviousProvision(served=served.consumers),
            caddy_loads(newer.server),
        )
        provided = provide(declared, {"caddy@delphi"}, {}, before=before, to_vault=lambda *_: "")
        assert provided.failed == []
        assert {each.on.partition(" of ")[0] for each in provided.waiting} <= {"the certificate"}
        served = Deprovisioner(declared, {}, provided).clean_up(served, 1, lambda *_: False)
        return served, caddy_loads(newer.server) - changes

    served, changes = pulled(ServedConsumers(), first)
    assert (newer.rows(apps[0], None), changes) == ([apps[0].as_], 1)
    admin_request(newer, "DELETE", f"/id/gitmesh-{apps[0].as_}")
    assert pulled(served, first) == (served, 1)
    served, changes = pulled(served, *others)
    assert [newer.rows(each, None) for each in apps[1:]] == [[each.as_] for each in apps[1:]]
    assert changes == 1
    assert newer.adapter.inventory(newer.backend).resources == {each.as_ for each in apps[1:]}
    assert pulled(served, *others) == (served, 0)
    assert pulled(served)[0] == ServedConsumers()


def started_as_shipped(server: Server) -> Server:
    """Return the server with the start command of the template module."""
    path = "modules/caddy/module.yaml"
    module = read(path, (asset("mesh-repo-template") / path).read_bytes())[0]
    command = (
        re.sub(r"/etc/caddy|/config", str(server.folder), each)
        for each in module["containers"]["caddy"]["command"]
    )
    found = f"PATH={Path(server.command[0]).parent}:/usr/bin:/bin"
    return dataclasses.replace(server, command=("env", found, *command))


@pytest.mark.real
def test_unreadable_certificate_affects_only_its_own_site(request: pytest.FixtureRequest) -> None:
    bench = EdgeBench(request, lambda folder: started_as_shipped(newer_caddy_in(folder)))
    bench.rebuild()
    server, (hit, other) = bench.server, (bench.consumer(), bench.consumer())
    for each in (hit, other):
        bench.adapter.ensure(bench.backend, each, None)
        bench.adapter.confirm(bench.backend, each, None)
    for _ in range(2):  # Caddy saves the resumed configuration again
        server.stop()
        server.start()
        assert bench.adapter.inventory(bench.backend).resources == {hit.as_, other.as_}
    server.stop()
    (key,) = server.folder.rglob(f"{hit.asks['name']}.key")
    key.write_bytes(b"")
    with suppress(pytest.fail.Exception):  # its API may be open for a moment
        server.start()
        assert server.running is not None and server.running.wait(30)
    server.start()  # as systemd does
    bench.adapter.ensure(bench.backend, other, None)
    with pytest.raises(RejectedError, match=f"remove the folder {hit.asks['name']} "):
        bench.adapter.ensure(bench.backend, hit, None)
    assert bench.rows(other, None) == []
    shutil.rmtree(key.parent)
    bench.adapter.ensure(bench.backend, hit, None)
    assert bench.rows(hit, None) == []


@pytest.mark.real
@pytest.mark.parametrize("caddy_of", [caddy_in, newer_caddy_in])
@pytest.mark.parametrize("kept", [0, 40, None], ids=["empty", "cut off", "whole"])
def test_template_caddy_resumes_only_valid_config(caddy_of, kept: int | None) -> None:
    def as_shipped(folder: Path) -> Server:
        server = caddy_of(folder)
        at = f"{ADDRESS}:{server.port}"
        saved = {"admin": {"listen": at, "origins": [at]}, "logging": {"logs": {"saved": {}}}}
        (folder / "caddy").mkdir()
        (folder / "caddy/autosave.json").write_text(json.dumps(saved)[:kept])
        return started_as_shipped(server)

    with temporary_server(as_shipped) as server, closing(HTTPConnection(ADDRESS, server.port)) as connection:
        connection.request("GET", "/config/")
        runs = connection.getresponse().read()
    assert (b'"saved"' if kept is None else b'"metrics"') in runs


@pytest.mark.real
def test_the_templates_caddy_counts_requests() -> None:
    module = (asset("mesh-repo-template") / "modules/caddy/module.yaml").read_text()
    shipped = module.partition("/etc/caddy/Caddyfile: |\n")[2].partition("    mounts:")[0]

    def as_shipped(folder: Path) -> Server:
        server, port = newer_caddy_in(folder), free_port()
        text = shipped.replace("${acme:value}", "ops@example.org")
        text = text.replace(":2020 {", f":{port} {{\nbind {ADDRESS}")
        (folder / "Caddyfile").write_text(text.replace("unix//config", f"unix/{folder}"))
        return dataclasses.replace(server, port=port)

    with temporary_server(as_shipped) as server, closing(HTTPConnection(ADDRESS, server.port)) as connection:
        for _ in range(2):
            connection.request("GET", "/metrics")
            counted = connection.getresponse().read()
    assert b"caddy_http_requests_total{" in counted


def test_own_server_keeps_the_address_that_its_module_chose() -> None:
    config = {"apps": {"http": {"servers": {"gitmesh": {"listen": ["127.0.0.13:443"]}}}}}
    routed = with_routes(config, {"site": {"terminal": True}})
    assert routed["apps"]["http"]["servers"] == {
        "gitmesh": {"listen": ["127.0.0.13:443"], "routes": [{"@id": "gitmesh-site", "terminal": True}]}
    }


@pytest.mark.real
def test_route_of_a_stopped_service_responds_with_503(alone: EdgeBench) -> None:
    running = alone.consumer()
    stopped = replace(running, asks={**running.asks, SERVICE_STOPPED: True})
    for consumer, status in ((stopped, 503), (running, 200)):
        alone.adapter.ensure(alone.backend, consumer, None)
        alone.adapter.confirm(alone.backend, consumer, None)
        assert alone.fetched(str(consumer.asks["name"]))[0] == status
