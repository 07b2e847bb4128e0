"""Caddy spreads requests over a service's working copies, and never repeats a write."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from http.client import HTTPConnection
from http.cookies import SimpleCookie

import pytest
from msgspec.structs import replace

from gitmesh.core.model.route import HEALTH_PATHS, START_FIRST_PORTS
from gitmesh.host.adapters.base import Consumer, RejectedError
from gitmesh.host.adapters.edge.site import build_route
from gitmesh.trust.documents import Deploy
from tests.host.adapters.edge_copies import HEALTH, Copy, wait_until
from tests.host.adapters.test_edge_options import SESSION, Edge, edge
from tests.host.server_benches import EdgeBench
from tests.host.servers import caddy_in, newer_caddy_in

__all__ = ["edge"]
pytestmark = pytest.mark.real
DEPLOY = Deploy(
    mesh="c" * 32, issued=1, seq=1, prev=None, root_version=1, approval_seq=1, approval_sha256="", expires=2
)


@pytest.fixture
def copies() -> Iterator[list[Copy]]:
    made = [Copy("127.0.0.31"), Copy("127.0.0.32")]
    yield made
    for each in made:
        each.stop()


def replicated(edge: Edge, copies: list[Copy], **options: object) -> Consumer:
    routes = []
    for each in copies:
        at = f"{each.address}:{each.port}"
        route = edge.route("shop", upstream=at, paths={"/inner": at}, **options)
        routes.append(
            replace(route, address=each.address, asks={**route.asks, START_FIRST_PORTS: [each.port]})
        )
    lead, *replicas = routes
    return replace(
        lead, asks={**lead.asks, HEALTH_PATHS: {str(copies[0].port): HEALTH}}, replicas=(*replicas,)
    )


def answers(edge: Edge, path: str = "/") -> set[tuple[int, str]]:
    return {edge.visit("shop", path, SESSION)[:2] for _ in range(24)}


def served_by(*copies: Copy) -> set[tuple[int, str]]:
    return {(200, each.address) for each in copies}


def writes(copies: list[Copy]) -> Counter[bytes]:
    return Counter(body for each in copies for method, _, body in each.requests if method == "POST")


@pytest.mark.system(except_for=["debian"])
def test_failing_copy_leaves_the_rotation_and_returns(edge: Edge, copies: list[Copy]) -> None:
    lead, replica = copies
    edge.publish(replicated(edge, copies))
    assert answers(edge) == answers(edge, "/inner") == served_by(lead, replica)
    lead.status = lead.health = 500
    wait_until(lambda: answers(edge) == served_by(replica))
    lead.status = lead.health = 200
    wait_until(lambda: answers(edge) == served_by(lead, replica))
    assert {*lead.checks, *replica.checks} == {"shop.example.org"}


def test_reloads_fail_no_request_while_a_copy_is_dead(edge: Edge, copies: list[Copy]) -> None:
    copies[0].lose_power()
    route = replicated(edge, copies, sign_in=True)
    edge.publish(route)
    bodies = [f"order={number}" for number in range(24)]
    with ThreadPoolExecutor(len(bodies)) as pool:
        sent = [pool.submit(edge.visit, "shop", "/", SESSION, each) for each in bodies[:12]]
        wait(sent, 0.5)  # some are now connecting to the dead copy
        edge.publish(route, edge.route("other"))
        sent += [pool.submit(edge.visit, "shop", "/", SESSION, each) for each in bodies[12:]]
        assert {each.result()[:2] for each in sent} == served_by(copies[1])
    assert writes(copies) == Counter(each.encode() for each in bodies)


def test_safe_request_is_resent_to_another_copy(edge: Edge, copies: list[Copy]) -> None:
    edge.publish(replicated(edge, copies))
    assert edge.visit("shop", "/crash")[0] == 502
    assert all(each.requests for each in copies)
    assert sum(len(each.requests) for each in copies) <= 3


@pytest.mark.parametrize("body", [b"", b"order=1"])
def test_write_is_never_resent(edge: Edge, copies: list[Copy], body: bytes) -> None:
    edge.publish(replicated(edge, copies))
    # The first two take both copies out of the rotation, so the third passes the last proxy.
    for sent in (1, 2, 3):
        with closing(HTTPConnection("shop.example.org")) as connection:
            connection.sock = edge.bench.connected(connection.host)
            connection.request("POST", "/crash", body)
            assert connection.getresponse().status == 502
        assert writes(copies).total() == sent


def test_site_stays_up_if_no_copy_passes_its_check(edge: Edge, copies: list[Copy]) -> None:
    for each in copies:
        each.health = 302
    edge.publish(replicated(edge, copies))
    wait_until(lambda: all(each.checks for each in copies))
    assert answers(edge) == served_by(*copies)
    assert edge.visit("shop", body="x" * 500_000)[0] == 200
    assert writes(copies) == {b"x" * 500_000: 1}


@pytest.mark.system
def test_failing_copy_is_avoided_if_the_health_path_redirects(edge: Edge, copies: list[Copy]) -> None:
    for each in copies:
        each.health = 302
    edge.publish(replicated(edge, copies))
    wait_until(lambda: all(each.checks for each in copies))
    copies[0].status = copies[0].health = 500
    wait_until(lambda: answers(edge) == served_by(copies[1]))
    copies[1].status = 500
    for number in range(4):
        assert edge.visit("shop", body=str(number))[0] == 500
    assert writes(copies) == Counter([b"0", b"1", b"2", b"3"])


@pytest.mark.parametrize("edge", [newer_caddy_in], indirect=True)
def test_large_upload_reaches_the_working_copy(edge: Edge, copies: list[Copy]) -> None:
    edge.publish(replicated(edge, copies))
    copies[0].stop()
    assert {edge.visit("shop", body="x" * 500_000)[:2] for _ in range(8)} == served_by(copies[1])
    assert writes(copies) == {b"x" * 500_000: 8}


@pytest.mark.parametrize(
    ("edge", "size"), [(caddy_in, 5), (newer_caddy_in, 5), (newer_caddy_in, 500_000)], indirect=["edge"]
)
def test_request_waits_while_every_copy_is_down(edge: Edge, copies: list[Copy], size: int) -> None:
    edge.publish(replicated(edge, copies))
    for each in copies:
        each.stop()
    with ThreadPoolExecutor() as pool:
        held = pool.submit(edge.visit, "shop", body="x" * size)
        assert not wait([held], 0.5).done
        copies[1].start()
        assert {held.result()[:2]} == served_by(copies[1])
    assert writes(copies) == {b"x" * size: 1}


def test_each_upstream_must_be_on_the_node_of_its_copy(edge: Edge, copies: list[Copy]) -> None:
    route = replicated(edge, copies)
    elsewhere = replace(route.replicas[0], address=route.address)
    with pytest.raises(RejectedError):
        build_route(edge.bench.backend, replace(route, replicas=(elsewhere,)))


@pytest.mark.system
def test_sticky_visitor_keeps_its_copy_on_every_edge_until_that_copy_dies(
    request: pytest.FixtureRequest, edge: Edge, copies: list[Copy]
) -> None:
    second = Edge(EdgeBench(request, newer_caddy_in), edge.addresses)
    second.bench.rebuild()
    route = replicated(edge, copies, sticky=True)
    for each in (edge, second):
        each.bench.backend = replace(each.bench.backend, deploy=DEPLOY)
        each.publish(route)
    jar: SimpleCookie = SimpleCookie()

    def visit(through: Edge, path: str = "/a/b", body: str | None = None) -> tuple[int, str]:
        cookies = "; ".join(f"{name}={each.value}" for name, each in jar.items())
        status, text, headers = through.visit("shop", path, {"Cookie": cookies}, body)
        for line in headers.get_all("Set-Cookie", ()):
            jar.load(line)
        return status, text

    def visits() -> set[tuple[int, str]]:
        return {visit(each, path) for each in (edge, second) for path in ("/a/b", "/inner") * 6}

    assert answers(edge) == served_by(*copies)
    [(_, address)] = visits()
    own, other = sorted(copies, key=lambda each: each.address != address)
    [cookie] = jar.values()
    assert cookie["path"] == "/" and re.fullmatch("[0-9a-f]{64}", cookie.value)

    own.stop()
    assert {visit(edge, body="order")} == visits() == served_by(other)
    assert writes(copies) == {b"order": 1}
    own.start()
    wait_until(lambda: answers(edge) == answers(second) == served_by(*copies))
    assert visits() == served_by(other)


def test_sticky_cookie_cannot_be_computed_without_the_meshs_id(edge: Edge, copies: list[Copy]) -> None:
    route, cookies = replicated(edge, copies, sticky=True), set()
    copies[0].stop()
    for mesh in ("c" * 32, "d" * 32):
        edge.bench.backend = replace(edge.bench.backend, deploy=replace(DEPLOY, mesh=mesh))
        edge.publish(route)
        cookies.add(edge.visit("shop")[2].get_all("Set-Cookie", [])[-1].partition("=")[2])
    assert len(cookies) == 2
