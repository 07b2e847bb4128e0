"""Proxy settings are either reproduced by the route or reported as left out."""

import pytest

from gitmesh.composefile.common.ledger import Disposition
from tests.composefile.drafts import draft_compose, ledger_messages

ROUTER = "traefik.http.routers.a"
RULE = f"{ROUTER}.rule=Host(`a.meier.net`)"
PORT = "traefik.http.services.{}.loadbalancer.server.port={}"


def web(folder, *told):
    labels = [each for each in told if not each[0].isupper()]
    variables = [each for each in told if each[0].isupper()]
    keys = f"image: a/b:1, labels: {labels}, environment: {variables}"
    return draft_compose(folder, f"services: {{web: {{{keys}}}}}")


@pytest.mark.parametrize(
    "told",
    [
        ("VIRTUAL_HOST=a.meier.net", "NETWORK_ACCESS=internal"),
        ("VIRTUAL_HOST=a.meier.net", "VIRTUAL_PATH=/api"),
        ("VIRTUAL_HOST=a.meier.net", "VIRTUAL_PROTO=fastcgi"),
        ("VIRTUAL_HOST=a.meier.net", "com.github.nginx-proxy.nginx-proxy.ssl_verify_client=on"),
        ("VIRTUAL_HOST_MULTIPORTS={a.meier.net: {}}",),
        (RULE, f"{ROUTER}.tls.options=mtls@file"),
        (f"{RULE} && !Host(`b.meier.net`)",),
        (RULE, f"{ROUTER}.middlewares=m@file", "traefik.http.middlewares.m.compress=true"),
        (RULE, PORT.format("admin", 81), PORT.format("a", 80)),
        ("caddy=a.meier.net", "caddy.tls=internal"),
        ("caddy=a.meier.net", "caddy.reverse_proxy=/api/* {{upstreams 80}}"),
        ("caddy_0=a.meier.net", "caddy_0.respond=403"),
    ],
)
def test_possible_access_restriction_disables_the_route(folder, told):
    done = web(folder, *told)
    assert done.module["requires"]["web"].get("optional")
    assert done.ledger.with_outcome(Disposition.LEFT)


@pytest.mark.parametrize(
    ("told", "lost"),
    [
        ((f"{RULE} || Host(`b.meier.net`)",), "b.meier.net"),
        ((f"{ROUTER}.rule=Host(`a.meier.net`, `b.meier.net`)",), "b.meier.net"),
        ((RULE, "traefik.http.routers.b.rule=Host(`b.meier.net`)"), "b.meier.net"),
        (("VIRTUAL_HOST=a.meier.net, b.meier.net",), "b.meier.net"),
        (("VIRTUAL_HOST=*.meier.net",), "*.meier.net"),
        (("caddy=https://a.meier.net b.meier.net",), "b.meier.net"),
        ((RULE, "traefik.http.middlewares.m.headers.framedeny=true"), "framedeny"),
        ((RULE, "traefik.http.services.a.loadbalancer.sticky.cookie=true"), "sticky"),
        (("VIRTUAL_HOST=a.meier.net", "HSTS=off"), "HSTS"),
    ],
)
def test_unsupported_proxy_features_are_left_out(folder, told, lost):
    done = web(folder, *told)
    assert any(lost in each.message for each in done.ledger.with_outcome(Disposition.LEFT))
    assert "optional" not in done.module["requires"]["web"]
    assert "web.labels" not in ledger_messages(done, Disposition.TAKEN).keys() & ledger_messages(
        done, Disposition.LEFT
    )


@pytest.mark.parametrize(
    "told",
    [
        (f"{RULE} && PathPrefix(`/`)", f"{ROUTER}.tls.certResolver=le", PORT.format("a", 8443)),
        ("VIRTUAL_HOST=a.meier.net", "VIRTUAL_PORT=81", "VIRTUAL_PROTO=https", "NETWORK_ACCESS=external"),
        ("caddy=a.meier.net", "caddy.reverse_proxy={{upstreams https 81}}", "VIRTUAL_ENV=/venv"),
    ],
)
def test_supported_proxy_features_are_imported(folder, told):
    done = web(folder, *told)
    assert not done.ledger.with_outcome(Disposition.LEFT)
    assert done.module["requires"]["web"]["scheme"] == "https"
    assert done.module["requires"]["http"]["listens"] in (81, 8443)
    assert done.assignment["values"] == {"web.name": "a.meier.net"}


def test_service_without_a_route_is_reported(folder):
    parts = f"web: {{image: a/b:1, labels: ['{RULE}']}}"
    parts += ", api: {image: a/c:1, labels: ['traefik.http.routers.b.rule=PathPrefix(`/api`)']}"
    assert (
        "no route"
        in ledger_messages(draft_compose(folder, f"services: {{{parts}}}"), Disposition.LEFT)["api.labels"]
    )


def test_tcp_router_port_is_not_routed(folder):
    done = web(folder, RULE, "traefik.tcp.services.ssh.loadbalancer.server.port=22", PORT.format("a", 3000))
    assert done.module["requires"]["http"]["listens"] == 3000
    assert (
        "optional"
        not in web(folder, RULE, "traefik.tcp.routers.ssh.entrypoints=ssh").module["requires"]["web"]
    )
