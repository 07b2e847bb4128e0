"""Route options against Caddy, with a mock sign-in server and services that echo their requests."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from datetime import datetime, timedelta
from http.client import HTTPConnection, HTTPMessage
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any
from unittest.mock import Mock
from urllib.parse import parse_qs

import pytest
from cryptography import x509
from msgspec.structs import replace

from gitmesh.core.model.behind_proxy import PROBE_HEADER, PROBE_OK
from gitmesh.core.model.declaration import ConsumerSpec
from gitmesh.host.adapters.base import Consumer, RejectedError
from gitmesh.host.adapters.edge import expiry as edge_expiry
from gitmesh.host.adapters.edge.adapter import CaddyEdge
from gitmesh.host.adapters.edge.expiry import expiring_certificates
from tests.certificates import self_signed
from tests.host.adapters.test_edge import admin_request
from tests.host.server_benches import EdgeBench
from tests.host.servers import ADDRESS, caddy_in, free_port, newer_caddy_in

pytestmark = pytest.mark.real
SESSION = {"Cookie": "a=1; __Host-gitmesh_0=staff; b=2"}
FORGED = dict.fromkeys(
    ("Remote-User", "remote_user", "Remote-Email", "X-Forwarded_User", "X-Auth-Request-Groups"), "forged"
)


class Echo(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.respond(200, ("Set-Cookie", "own=1"))

    def do_POST(self) -> None:
        self.do_GET()

    def respond(self, status: int, *headers: tuple[str, str]) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        self.send_response(status)
        for each in headers:
            self.send_header(*each)
        self.end_headers()
        seen = {"by": type(self).__name__, "path": self.path, "body": body, **self.headers}
        self.wfile.write(json.dumps(seen).encode())

    def log_message(self, *_: object) -> None:
        pass


class Second(Echo):
    pass


class SignIn(Echo):
    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        if not path.endswith("/auth"):
            self.respond(302, ("Location", "https://sso.example.org/"))
        elif "__Host-gitmesh" not in self.headers.get("Cookie", ""):
            self.respond(401)
        elif "staff" not in ",".join(parse_qs(query).get("allowed_groups", ["staff"])).split(","):
            self.respond(403)
        else:
            user = ("X-Auth-Request-Preferred-Username", "ada")
            self.respond(202, user, ("Set-Cookie", "new0=1"), ("Set-Cookie", "new1=1"))


@dataclass
class Edge:
    bench: EdgeBench
    addresses: dict[type[Echo], str]

    def route(self, as_: str, **options: object) -> Consumer:
        asks = {"name": f"{as_}.example.org", "upstream": self.addresses[Echo]}
        asks |= {"sign-in-server": {"address": self.addresses[SignIn]}}
        asks |= {name.replace("_", "-"): value for name, value in options.items()}
        return Consumer(f"{as_}@athens.web", as_, asks, address=ADDRESS)

    def publish(self, *routes: Consumer) -> None:
        CaddyEdge().ensure_all(self.bench.backend, routes)
        for each in routes:
            self.bench.adapter.confirm(self.bench.backend, each, None)

    def visit(
        self, label: str, path: str = "/", headers: dict[str, str] | None = None, body: str | None = None
    ) -> tuple[int, Any, HTTPMessage]:
        with closing(HTTPConnection(f"{label}.example.org")) as connection:
            connection.sock = self.bench.connected(connection.host)
            connection.request("POST" if body else "GET", path, body, headers or {})
            with connection.getresponse() as response:
                text = response.read().decode()
                return response.status, json.loads(text) if text.startswith("{") else text, response.headers


@pytest.fixture(scope="module", params=[caddy_in, newer_caddy_in], ids=["debian", "newer"])
def edge(request: pytest.FixtureRequest) -> Iterator[Edge]:
    bench = EdgeBench(request, request.param)
    bench.rebuild()
    servers = {each: ThreadingHTTPServer((ADDRESS, 0), each) for each in (Echo, Second, SignIn)}
    for each in servers.values():
        Thread(target=each.serve_forever, args=(0.05,), daemon=True).start()
    yield Edge(bench, {kind: f"athens.hellas.internal:{each.server_port}" for kind, each in servers.items()})
    for each in servers.values():
        each.shutdown()
        each.server_close()


def test_sign_in_admits_only_members(edge: Edge) -> None:
    edge.publish(
        edge.route("app", sign_in=True, groups=["a b&{c}", "staff"]),
        edge.route("other", sign_in=True, groups=["admins"]),
    )
    status, seen, _ = edge.visit("app", "/page?a=1&rd=2", FORGED)
    assert (status, seen["path"], seen["Host"]) == (302, "/.gitmesh/sign-in/start", "app.example.org")
    assert seen["X-Auth-Request-Redirect"] == "/page?a=1&rd=2"
    assert edge.visit("app", "/.gitmesh/sign-in/callback?code=1")[1]["path"].endswith("/callback?code=1")
    status, seen, headers = edge.visit("app", "/page?a=1", SESSION, "form")
    assert (status, seen["path"], seen["body"], seen["Remote-User"]) == (200, "/page?a=1", "form", "ada")
    assert seen["Remote-Email"] == ""
    assert headers.get_all("Set-Cookie") == ["new0=1", "new1=1", "own=1"]
    status, page, _ = edge.visit("other", "/?allowed_groups=staff", SESSION)
    assert status == 403 and "groups" in page


def test_services_receive_no_forged_identity_or_session(edge: Edge) -> None:
    edge.publish(edge.route("app", sign_in=True, public_paths=["/api"]), edge.route("other"))
    for site in (("app", "/"), ("app", "/api"), ("other", "/")):
        status, seen, _ = edge.visit(*site, SESSION | FORGED)
        assert (status, seen["Cookie"]) == (200, "a=1; b=2")
        assert "forged" not in seen.values()


def test_public_paths_match_whole_literal_segments(edge: Edge) -> None:
    edge.publish(edge.route("app", sign_in=True, public_paths=["/api", "/.well-known"]))
    public = ("/api", "/api/", "/api?to=/../x", "/api/a..b%25", "/.well-known/x")
    private = (
        *("/apix", "/API", "/xwell-known", "/x?/api", "/x/../api", "/api/../x", "/api/%2E%2e/x", "//api"),
        *("/api/..;/x", "/api/a%2f..%2f..%2fx", "/api/a\\..\\..\\x", "/api/%252e%252e/x"),
    )
    found = {path: edge.visit("app", path)[0] for path in (*public, *private)}
    assert found == dict.fromkeys(public, 200) | dict.fromkeys(private, 302)


def test_private_paths_are_not_published(edge: Edge) -> None:
    edge.publish(edge.route("app", private_paths=["/metrics"]))
    hidden = ("/metrics", "/Metrics/", "//metrics?a", "/x/../metrics", "/%6detrics")
    assert {edge.visit("app", each)[0] for each in hidden} == {404}
    assert edge.visit("app", "/metricsx")[0] == 200


def test_only_protected_routes_fail_without_the_sign_in_server(edge: Edge) -> None:
    down = {"address": f"athens.hellas.internal:{free_port()}"}
    edge.publish(edge.route("app", sign_in=True, sign_in_server=down), edge.route("other"))
    assert [edge.visit(each, "/", SESSION)[0] for each in ("app", "other")] == [502, 200]


def test_only_a_probe_learns_that_the_edge_answered(edge: Edge, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gitmesh.host.adapters.edge.site.HOLD_SECONDS", 0)
    edge.publish(
        edge.route("open"),
        edge.route("members", sign_in=True),
        edge.route("office", allow=["192.0.2.0/24"]),
        edge.route("down", upstream=f"athens.hellas.internal:{free_port()}"),
    )
    for label, code in (("open", 200), ("members", 302), ("office", 403), ("down", 502)):
        status, _, headers = edge.visit(label, headers={PROBE_HEADER: PROBE_OK})
        assert (status, headers.get_all(PROBE_HEADER)) == (code, [PROBE_OK])
        assert "no-store" in headers.get_all("Cache-Control")
        assert code != 502 or "Content-Type" not in headers  # which tells Caddy's errors from a service's
        assert PROBE_HEADER not in edge.visit(label)[2]
        assert PROBE_HEADER not in edge.visit(label, headers={PROBE_HEADER: "other text"})[2]


def test_allow_list_uses_the_connection_address(edge: Edge) -> None:
    edge.publish(
        edge.route("app", allow=["192.0.2.7", "fd00::/8"], sign_in=True, public_paths=["/api"]),
        edge.route("other", allow=["127.0.0.0/8"]),
    )
    headers = SESSION | {"X-Forwarded-For": "192.0.2.7"}
    assert [edge.visit(each, "/api", headers)[0] for each in ("app", "other")] == [403, 200]


def test_aliases_answer_and_redirects_keep_the_path(edge: Edge) -> None:
    edge.publish(edge.route("app", aliases=["Other.example.org"], redirects=["www.example.org"]))
    assert edge.visit("other")[1]["Host"] == "other.example.org"
    status, _, headers = edge.visit("www", "/a?b=c")
    assert (status, headers["Location"]) == (308, "https://app.example.org/a?b=c")


def test_longest_path_wins(edge: Edge) -> None:
    second, name = edge.addresses[Second], "app.example.org"
    edge.publish(
        edge.route("app", paths={"/push": second, "/push/back": edge.addresses[Echo]}),
        edge.route("api", name=name, path="/api", strip_path=True, upstream=second),
        edge.route("admin", name=name, path="/api/admin", sign_in=True, paths={"/x": second}),
    )
    for path, expected in {
        "/apix": ("Echo", "/apix"),
        "/api": ("Second", "/"),
        "/api/v1?a": ("Second", "/v1?a"),
        "/push/1": ("Second", "/push/1"),
        "/push/back": ("Echo", "/push/back"),
        "/api/admin/x": ("SignIn", "/.gitmesh/sign-in/start"),
        "/.gitmesh/sign-in/callback": ("SignIn", "/.gitmesh/sign-in/callback"),
    }.items():
        seen = edge.visit("app", path)[1]
        assert (seen["by"], seen["path"]) == expected


def test_path_without_a_route_is_not_found(edge: Edge) -> None:
    api = edge.route("api", name="app.example.org", path="/api")
    edge.publish(api)
    assert [edge.visit("app", each)[0] for each in ("/api", "/", "/apix")] == [200, 404, 404]
    edge.publish(api, edge.route("app"))
    assert edge.visit("app")[1]["by"] == "Echo"
    edge.publish()
    assert "app.example.org" not in json.dumps(admin_request(edge.bench, "GET", "/config/"))


def test_browsers_get_a_trailing_slash_after_a_stripped_path(edge: Edge) -> None:
    edge.publish(edge.route("app", path="/wiki", strip_path=True))
    browser = {"Accept": "text/html,*/*"}
    status, _, headers = edge.visit("app", "/wiki?a=1", browser)
    assert (status, headers["Location"]) == (307, "/wiki/?a=1")
    assert edge.visit("app", "/wiki/", browser)[1]["path"] == "/"


def test_stripping_keeps_the_rest_of_the_path_and_names_the_prefix(edge: Edge) -> None:
    edge.publish(edge.route("app", path="/wiki", strip_path=True, paths={"/push": edge.addresses[Second]}))
    for path, expected in {
        "/wiki/https://x.example/y?a=//b": "/https://x.example/y?a=//b",
        "/wiki/push/a//b": "/push/a//b",
        "/wiki/wiki/a%2Fb%20c": "/wiki/a%2Fb%20c",
        "/wiki//x.example/y": "/x.example/y",
        "/wiki/../wiki/a": "/a",
        "//WIKI/a": "/a",
        "/wiki?a": "/?a",
    }.items():
        seen = edge.visit("app", path, {"X-Forwarded-Prefix": "/forged"})[1]
        assert (seen["path"], seen["X-Forwarded-Prefix"]) == (expected, "/wiki")


def test_own_certificate_serves_a_wildcard_until_its_route_is_removed(edge: Edge) -> None:
    file = edge.bench.server.folder / "own.pem"
    file.write_bytes(self_signed("own.example.org", "*.own.example.org"))
    file.chmod(0o644)
    edge.publish(edge.route("own"))  # its automatic certificate must not be preferred later
    edge.publish(edge.route("own", aliases=["*.own.example.org"], certificate=str(file)))
    assert edge.visit("any.own")[0] == 200
    with edge.bench.connected("own.example.org") as session:
        served = x509.load_der_x509_certificate(session.getpeercert(binary_form=True))
    assert served == x509.load_pem_x509_certificate(file.read_bytes())
    edge.publish()
    assert str(file) not in json.dumps(admin_request(edge.bench, "GET", "/config/"))


def expiring(edge: Edge, *routes: Consumer, automatic: set[str] | None = None) -> list[tuple[str, str, str]]:
    specs = [ConsumerSpec(each.to, each.as_, "athens", "", each.asks) for each in routes]
    found = expiring_certificates("caddy@delphi", edge.bench.backend, specs, automatic)
    return [(each.kind, each.subject, each.route) for each in found]


@pytest.mark.parametrize(("days", "count"), [(2, 1), (60, 0)])
def test_own_certificate_is_reported_once_before_it_expires(edge: Edge, days: int, count: int) -> None:
    file, name = edge.bench.server.folder / f"{days}.pem", f"days{days}.example.org"
    file.write_bytes(self_signed(name, f"www.{name}", days=days))
    file.chmod(0o644)
    # The first alias gets an automatic certificate that lasts only twelve hours.
    route = edge.route(f"days{days}", aliases=["app.example.org", f"www.{name}"], certificate=str(file))
    edge.publish(route)
    assert expiring(edge, route, automatic=set()) == [("supplied-certificate", name, route.to)] * count


def test_automatic_certificate_is_reported_if_its_renewal_is_overdue(edge: Edge, monkeypatch) -> None:
    route, name = edge.route("late"), "late.example.org"
    edge.publish(route)
    assert expiring(edge, route) == []
    monkeypatch.setattr(
        edge_expiry, "datetime", Mock(now=lambda zone: datetime.now(zone) + timedelta(hours=10))
    )
    assert expiring(edge, route) == [("automatic-certificate", name, route.to)]
    assert expiring(edge, route, automatic={name}) and not expiring(edge, route, automatic=set())
    assert (
        expiring_certificates("caddy@delphi", replace(edge.bench.backend, location="/none"), [], None) is None
    )


def test_open_route_is_removed_if_its_protection_cannot_be_applied(edge: Edge) -> None:
    edge.publish(edge.route("app"), edge.route("other"))
    with pytest.raises(RejectedError):
        CaddyEdge().ensure(edge.bench.backend, edge.route("app", sign_in=True, certificate="/missing"), None)
    assert CaddyEdge().inventory(edge.bench.backend).resources == {"other"}
