"""Every port and protocol appears in the module or in the ledger."""

import pytest

from gitmesh.composefile.common.ledger import Disposition
from tests.composefile.drafts import draft_compose, ledger_messages, refusals_for, settings_to_review


def test_udp_on_the_routed_number_is_a_port_of_its_own(tmp_path):
    done = draft_compose(tmp_path, "services: {app: {image: a/b:1, ports: ['8080:8080', '8080:8080/udp']}}")
    ports = [done.module["requires"][each] for each in done.module["containers"]["app"]["publish"]]
    assert [(each["listens"], each.get("protocol")) for each in ports] == [(8080, None), (8080, "udp")]
    assert refusals_for(done, values={"web.name": "a.birds.net"}) == []


def test_another_protocol_is_left_out(tmp_path):
    done = draft_compose(tmp_path, "services: {app: {image: a/b:1, ports: ['80:80', '99:99/sctp']}}")
    assert (
        "99/sctp" in ledger_messages(done, Disposition.LEFT)["app.ports"]
        and "port-99" not in done.module["requires"]
    )


@pytest.mark.parametrize(("host", "is_off"), [("localhost", True), ("a.example.net", False)])
def test_localhost_is_no_name_that_makes_a_bound_port_public(tmp_path, host, is_off):
    service = f"{{image: a/b:1, ports: ['127.0.0.1:8000:8000'], environment: {{APP_URL: 'http://{host}'}}}}"
    done = draft_compose(tmp_path, f"services:\n  a: {service}\n")
    assert done.module["requires"]["web"].get("optional", False) is is_off
    assert ("APP_URL" in settings_to_review(done)) is is_off


@pytest.mark.parametrize(
    ("ports", "fetched", "routed", "is_asked"),
    [
        ("'8082:8082', '5000-5003:5000-5003'", 8082, 8082, False),
        ("'8082:8082', '5000-5500:5000-5500'", None, 8082, True),
        ("'8080:8080', '8081:8081'", 8081, 8080, True),
        ("'8080:8080', '8081:8081'", 8080, 8080, False),
        ("'5432:5432', '6543:6543'", None, 6543, True),
        ("'9000:9000'", None, 9000, True),
        ("'7575:7575'", 7575, 7575, False),
        ("'8000:8000', '8080:8080'", None, 8080, True),
        ("'8000:8000', '8080:8080'", 8080, 8080, False),
        ("'8000:8000', '9100:9100', '443:443'", None, 8000, False),
    ],
)
def test_route_choice_considers_the_compose_file(tmp_path, ports, fetched, routed, is_asked):
    health = f", healthcheck: {{test: 'wget http://localhost:{fetched}/'}}" if fetched else ""
    done = draft_compose(tmp_path, f"services: {{app: {{image: a/b:1, ports: [{ports}]{health}}}}}")
    assert done.module["requires"]["http"]["listens"] == routed
    assert (
        any("serves HTTP" in each.message for each in done.ledger.with_outcome(Disposition.ASKS)) is is_asked
    )


@pytest.mark.parametrize(
    ("service", "routed", "is_asked"),
    [
        ("image: a/b:1, expose: [8000, 8080], labels: {caddy: a.birds.net}", 8080, True),
        ("image: a/b:1, expose: [9000, 9001], labels: {caddy: a.birds.net}", 9000, True),
        ("image: a/b:1, expose: [9000, 443], labels: {caddy: a.birds.net}", 9000, False),
        ("image: a/b:1, expose: [80, 8000], environment: {VIRTUAL_HOST: a.b, VIRTUAL_PORT: 80}", 80, False),
        ("image: linuxserver/b:1, expose: [6881, 8112]", 6881, True),
        ("image: maxking/mailman-web:0.4, expose: [8000, 8080]", 8000, False),
    ],
)
def test_label_or_known_image_settles_only_its_own_port(tmp_path, service, routed, is_asked):
    done = draft_compose(tmp_path, f"services: {{app: {{{service}}}}}")
    assert done.module["requires"]["http"]["listens"] == routed
    assert ("serves HTTP" in ledger_messages(done, Disposition.ASKS).get("app.ports", "")) is is_asked


def test_only_the_long_port_range_is_left_out(tmp_path):
    ports = "'80:80', '22:22', '5000-5500:5000-5500/udp', '7000-7001:7000-7001'"
    done = draft_compose(tmp_path, f"services: {{app: {{image: a/b:1, ports: [{ports}]}}}}")
    assert done.module["containers"]["app"]["publish"] == ["http", "ssh", "port-7000", "port-7001"]
    assert "(5000-5500/udp)" in ledger_messages(done, Disposition.LEFT)["app.ports"]


def test_docker_agent_leaves_the_route_to_its_dependency(tmp_path):
    side = "{image: a/b:1, depends_on: [main], volumes: ['/var/run/docker.sock:/var/run/docker.sock']}"
    done = draft_compose(tmp_path, f"services: {{main: {{image: grafana/grafana}}, side: {side}}}")
    assert done.module["containers"]["main"].get("publish") == ["http"]


@pytest.mark.parametrize(
    ("image", "port", "routed"), [("a/b:1", 162, 8000), ("a/b:1", 514, 8000), ("a/front:1", 7575, 7575)]
)
def test_a_sidecar_with_an_odd_port_leaves_the_route_to_its_application(tmp_path, image, port, routed):
    side = f"{{image: {image}, depends_on: [main], ports: ['{port}:{port}']}}"
    done = draft_compose(
        tmp_path, f"services: {{main: {{image: a/b:1, ports: ['8000:8000']}}, side: {side}}}"
    )
    assert done.module["requires"]["http"]["listens"] == routed
