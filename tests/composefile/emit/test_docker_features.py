"""Uses of Docker-only features are reported with their line."""

import re
import subprocess

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.images.registry import RemoteImage
from tests.composefile.drafts import DIGEST, AnyImageRegistry, draft_compose, refusals_for


def questions(done):
    found = (
        each
        for each in done.ledger.with_outcome(Disposition.ASKS)
        if re.search("Docker's|unlike in Docker", each.message)
    )
    return [each.message.partition("unchanged settings: ")[2] for each in found]


def project(folder, text):
    return draft_compose(
        folder,
        f"""services:
  app:
    image: a/b:1
    environment:
      OTHER: {text}
    command: [run, '{text}']
    volumes: ['./a.conf:/etc/a.conf:ro']
""",
        a__conf=f"# {text}\nuse {text};\n",
    )


@pytest.mark.parametrize(
    "text", ["127.0.0.11", "http://host.docker.internal:81", "172.17.0.1:53", "unix:///var/run/docker.sock"]
)
def test_docker_host_address_needs_review_in_any_setting(tmp_path, text):
    assert questions(project(tmp_path, text)) == ["`OTHER`, the command of `app`, /etc/a.conf:2"]


@pytest.mark.parametrize("text", ["127.0.0.1", "127.0.0.110", "172.17.0.12"])
def test_other_addresses_need_no_review(tmp_path, text):
    assert questions(project(tmp_path, text)) == []


def test_dockers_host_is_not_the_applications_address(tmp_path):
    url = "http://host.docker.internal:81"
    done = draft_compose(tmp_path, f"services: {{app: {{image: a/b:1, environment: {{BASE_URL: '{url}'}}}}}}")
    assert done.module["containers"]["app"]["env"]["BASE_URL"] == url


def test_docker_dns_server_is_replaced_by_the_nodes(tmp_path, monkeypatch):
    config = {"Env": ["RESOLVER=127.0.0.11", "API=172.17.0.1"], "Cmd": ["printenv", "RESOLVER"]}
    monkeypatch.setattr(AnyImageRegistry, "get", lambda *_: RemoteImage(DIGEST, "", config=config))
    done = draft_compose(tmp_path, "services: {app: {image: a/b:1}}")
    assert questions(done) == ["", "`API` in the image of `app`"]
    assert not refusals_for(done, values={"web.name": "app.example.net"})
    (tmp_path / "resolv.conf").write_text("search dns.podman\nnameserver 10.89.6.1\nnameserver 10.0.0.1\n")
    app = done.module["containers"]["app"]
    start = [each.replace("/etc", str(tmp_path)) for each in (*app["entrypoint"], *app["command"])]
    assert subprocess.check_output(start) == b"10.89.6.1\n"


@pytest.mark.parametrize(
    ("service", "is_asked"),
    [
        ("image: louislam/uptime-kuma:1", True),
        ("image: a/b:1, cap_add: [NET_ADMIN]", True),
        ("image: a/b:1, cap_add: [NET_ADMIN, NET_RAW]", False),
        ("image: a/b:1, healthcheck: {test: [CMD, ping, -c1, vpn]}", True),
        ("image: a/b:1, healthcheck: {test: [CMD, mysqladmin, ping, -h, db]}", False),
    ],
)
def test_possible_raw_socket_use_needs_review(tmp_path, service, is_asked):
    assert (
        "no raw sockets" in str(draft_compose(tmp_path, f"services: {{a: {{{service}}}}}").ledger)
    ) == is_asked


def test_link_sets_start_order_and_time_zone_needs_review(tmp_path):
    a = "a: {image: a/b:1, links: ['b:c'], environment: {TZ: Asia/Tokyo}}"
    done = draft_compose(tmp_path, f"services: {{{a}, b: {{image: a/b:1}}}}")
    assert done.module["containers"]["a"]["after"] == ["b"] and "set `timezone`" in str(done.ledger)


@pytest.mark.parametrize("key", ["tty", "stdin_open"])
def test_a_console_keeps_its_terminal(tmp_path, key):
    done = draft_compose(tmp_path, f"services: {{a: {{image: a/b:1, {key}: true}}}}")
    assert done.module["containers"]["a"]["tty"] and not refusals_for(
        done, values={"web.name": "a.example.net"}
    )
