"""Start-first updates survive kills, power cuts and firewall reloads on Debian 12 and 13.

The tests of each system share a machine and run in order.
"""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import pytest

from gitmesh.build_info import LOCK_FILE
from gitmesh.core.model import codec
from gitmesh.core.model.declaration import (
    DUAL_STACK,
    AssignmentSpec,
    Declaration,
    GuardSpec,
    PublishSpec,
    SiteSpec,
)
from gitmesh.core.model.mesh import Json
from gitmesh.host.node.firewall import UFW_ALLOW_DNS, ufw_allow
from tests.host.runtimes.booted.benches import with_image
from tests.host.runtimes.booted.full_declaration import ADDRESS, HOSTS, MESH, box, text
from tests.lab.debian import install_packages, node_debian, offer_packages
from tests.lab.lab import lab
from tests.lab.machine import Machine
from tests.real import PROJECT

pytestmark = [pytest.mark.system, pytest.mark.real]
PYTHON = ("env", f"PYTHONPATH={PROJECT}", "PYTHONPYCACHEPREFIX=/var/cache/python", "/opt/venv/bin/python")
OPEN, PROTECTED, LOCAL, PUBLIC = 31000, 31001, 31002, 31003
SERVE = ("httpd", "-f", "-p", "8080", "-h", "/srv")
HTTP_CHECK: Json = {"http": {"port": 8080, "path": "/up"}}
_PAUSE = """
import os, pathlib
from gitmesh.fsops import RootDir
from gitmesh.host.backup.pause import paused_containers
with paused_containers(RootDir(pathlib.Path("/")), "hellas.app.", 60):
    os.system("podman ps --all --filter=status=paused --format={{.Names}}")
"""
_STOP_FIRST = """
import pathlib
from gitmesh.fsops import RootDir
from gitmesh.host.node.state import StateStore
from gitmesh.host.operate.restart import request_stop_first
state = StateStore(RootDir(pathlib.Path("/")))
rejected = state.run_histories()["app@athens"].bad
newest = max(rejected, key=lambda digest: rejected[digest].deploy)
request_stop_first(state, "app@athens", newest, ["web", "sibling"])
"""


@dataclass
class Site:
    """A node whose web server returns its version, and is healthy once the test has created /srv/up."""

    node: Machine
    peer: Machine
    runtime: str
    image: str
    declared: dict[str, Json] = field(default_factory=dict)

    def declare(self, assignments: dict[str, AssignmentSpec]) -> None:
        declaration = Declaration(MESH, "hellas", "athens", ADDRESS, "/var/lib/mesh", HOSTS, assignments)
        self.declared[f"{len(self.declared) + 1}-x"] = codec.encode(declaration)

    def release(
        self,
        version: str,
        command: tuple[str, ...] = SERVE,
        update: str = "start-first",
        check: Json = HTTP_CHECK,
        within: str = "10m",
    ) -> None:
        ports = (
            PublishSpec(ADDRESS, OPEN, 8080, "tcp", "mesh"),
            PublishSpec(ADDRESS, PROTECTED, 8080, "tcp", "mesh"),
            PublishSpec("127.0.0.1", LOCAL, 8080, "tcp", "local"),
            PublishSpec(DUAL_STACK, PUBLIC, 8080, "tcp", "public"),
        )
        web = box(
            self.image,
            command=command,
            files={"/srv/index.html": text(version)},
            publish=ports,
            health={**check, "within": within},
            plain={"update": update, "stop": {"signal": "KILL", "drain": "10m"}},
        )
        guards = (GuardSpec(ADDRESS, PROTECTED, (ADDRESS,)),)
        containers, page = {"web": web, "sibling": box(self.image)}, SiteSpec("web", 8080, "app.example.org")
        app = AssignmentSpec("app", containers=containers, guards=guards, site=page)
        self.declare(
            {"app@athens": app, "other@athens": AssignmentSpec("other", containers={"box": box(self.image)})}
        )

    def pull(self, *killed_after: str) -> Any:
        """Apply the newest release and return the conditions."""
        given = json.dumps({"declared": self.declared, "now": int(time.time())})
        program = ("-m", "tests.host.runtimes.booted.start_first_program", self.runtime, *killed_after)
        done = self.node.run(*PYTHON, *program, given=given, check=not killed_after, within=300)
        if killed_after:
            assert done.status in (-9, 137)
            return {}
        summary = json.loads(done.said)
        assert not summary["failed"] and not summary["paused"]
        return summary["conditions"]

    def servers(self) -> list[str]:
        return sorted(self.node.shell("podman ps --filter=name=app.web --format={{.Names}}").split())

    def pass_checks(self) -> None:
        for name in self.servers():
            self.node.run("podman", "exec", name, "touch", "/srv/up")

    def get_from(self, container: str, target: str) -> str:
        return self.node.shell(f"timeout 20 podman exec hellas.{container} wget -qO- {target}", check=False)

    def answers(self) -> dict[str, str]:
        def get(machine: Machine, target: str) -> str:
            return machine.shell(f"timeout 5 /root/busybox wget -qO- http://{target}", check=False)

        return {
            "peer": get(self.peer, f"{ADDRESS}:{OPEN}"),
            "public": get(self.peer, f"{ADDRESS}:{PUBLIC}"),
            "ipv6": get(self.peer, f"[fd00:55::11]:{PUBLIC}"),
            "host": get(self.node, f"{ADDRESS}:{PROTECTED}"),
            "loopback": get(self.node, f"127.0.0.1:{LOCAL}"),
            "sibling": self.get_from("app.sibling", "web:8080"),
            "other": self.get_from("other.box", f"{ADDRESS}:{OPEN}"),
        }

    def assert_serves(self, version: str, within: int = 0) -> None:
        deadline = time.monotonic() + within
        while set((answers := self.answers()).values()) != {version}:
            assert time.monotonic() < deadline, str(answers)
            time.sleep(1)
        assert not self.peer.reaches(ADDRESS, PROTECTED)

    def hold_connection(self) -> None:
        """Keep a request open, by sending one header after another."""
        headers = "echo GET / HTTP/1.0; while echo A: b; do sleep 5; done"
        self.peer.shell(f"systemd-run --collect -u client sh -c '({headers}) | busybox nc {ADDRESS} {OPEN}'")

    def cut_power(self) -> None:
        self.node.cut_power()
        self.node.boot()
        add_ipv6(self.node, 11)


def add_ipv6(machine: Machine, number: int) -> None:
    interface = machine.shell(f"ip -br address show to {ADDRESS}/24").split()[0].partition("@")[0]
    machine.shell(f"ip address replace fd00:55::{number}/64 dev {interface} nodad")


@pytest.fixture(scope="module", params=[pytest.param("bookworm", marks=pytest.mark.soak), "trixie"])
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder, bare = tmp_path_factory.mktemp("lab") / "machines", {"athens": node_debian(request.param)}
    with lab(folder, {"athens": 11, "sparta": 12}, bare=bare) as booted:
        node, peer = booted["athens"], booted["sparta"]
        offer_packages(node)
        install = (
            "python3 -m venv /opt/venv; "
            f"/opt/venv/bin/pip install --quiet --no-compile -r {PROJECT / LOCK_FILE}"
        )
        node.run("sh", "-ec", install, within=600)
        for number, machine in ((11, node), (12, peer)):
            shutil.copy("/bin/busybox", machine.home)
            add_ipv6(machine, number)
        made = Site(node, peer, "podman" if request.param == "bookworm" else "quadlet", with_image(node))
        made.release("1")
        made.pull()
        made.pass_checks()
        yield made


def test_candidate_gets_no_traffic_and_is_guarded_and_paused(site: Site) -> None:
    site.assert_serves("1")
    site.release("2")
    site.pull("start_candidate")
    assert "updating" in site.pull()
    site.assert_serves("1")
    assert site.servers() == ["hellas.app.web_a", "hellas.app.web_b"]
    for name, version in zip(site.servers(), "12", strict=True):
        template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
        address = site.node.run("podman", "inspect", f"--format={template}", name).said.strip()
        assert site.get_from("app.sibling", f"{address}:8080") == version
        assert "refused" in site.get_from("other.box", f"{address}:8080")
    assert set(site.servers()) < set(site.node.run(*PYTHON, "-c", _PAUSE).said.split())


def test_firewall_reload_before_the_switch(site: Site) -> None:
    site.node.shell("systemctl restart nftables")
    assert site.answers()["peer"] == "1"
    assert not site.peer.reaches(ADDRESS, PROTECTED)
    site.node.shell("nft flush ruleset")
    assert "updating" in site.pull()
    site.assert_serves("1", within=30)


def test_power_cut_before_the_switch(site: Site) -> None:
    site.cut_power()
    site.assert_serves("1", within=60)
    assert "updating" in site.pull()


def test_killed_switch_is_finished_and_drains(site: Site) -> None:
    bridges = site.node.shell("cat /sys/class/net/podman*/address")
    site.hold_connection()
    site.pass_checks()
    site.pull("switch")
    site.assert_serves("2")
    assert "updating" in site.pull()
    assert len(site.servers()) == 2
    site.peer.shell("systemctl stop client")
    site.pull("stop")
    assert "updating" not in site.pull()
    assert site.servers() == ["hellas.app.web_b"]
    assert site.node.shell("cat /sys/class/net/podman*/address") == bridges
    site.assert_serves("2")


def test_power_cut_during_the_switch(site: Site) -> None:
    site.release("3")
    site.pull()
    site.pass_checks()
    site.pull("switch")
    site.cut_power()
    site.assert_serves("3", within=60)
    assert "updating" not in site.pull()
    assert site.servers() == ["hellas.app.web_a"]


def test_traffic_follows_a_crashed_container_to_its_new_address(site: Site) -> None:
    site.node.shell("rm /run/gitmesh/addresses/*.web_a; podman kill hellas.app.web_a")
    site.assert_serves("3", within=60)
    site.pass_checks()


def test_crashing_release_is_rejected(site: Site) -> None:
    site.release("4", command=("false",))
    deadline = time.monotonic() + 120
    while "rolled-back" not in site.pull():
        assert time.monotonic() < deadline
        time.sleep(5)
    assert "updating" not in site.pull()
    site.assert_serves("3")


def test_release_whose_front_page_fails_is_rejected(site: Site) -> None:
    answer = r"sleep 0.2; printf 'HTTP/1.0 500 Error\r\n\r\n'"
    broken = ("nc", "-ll", "-p", "8080", "-e", "sh", "-c", answer)
    site.release("broken", command=broken, check={"tcp": 8080}, within="10s")
    deadline = time.monotonic() + 180
    while "rolled-back" not in (conditions := site.pull()):
        assert time.monotonic() < deadline
        site.assert_serves("3")
        time.sleep(10)
    assert "HTTP 500" in conditions["rolled-back"]
    assert "updating" not in site.pull()
    site.assert_serves("3")


def test_stop_first_applies_a_release_that_cannot_start_beside_the_old_one(site: Site) -> None:
    alone = f"timeout 5 wget -qO- {ADDRESS}:{OPEN}/up && exit 1; touch /srv/up; exec {' '.join(SERVE)}"
    site.release("alone", command=("sh", "-c", alone))
    deadline = time.monotonic() + 120
    while "rolled-back" not in site.pull():
        assert time.monotonic() < deadline
        time.sleep(5)
    site.assert_serves("3")
    site.node.run(*PYTHON, "-c", _STOP_FIRST)
    site.pull()
    site.assert_serves("alone", within=30)
    assert set(site.pull()) <= {"starting"}  # the sibling has only just restarted
    assert site.servers() == ["hellas.app.web_a"]


def test_command_check_tests_the_candidate_itself(site: Site) -> None:
    site.release("checked", check={"command": ["wget", "-qO-", "web:8080/up"]})
    site.pull()
    site.assert_serves("alone")
    site.pass_checks()
    site.pull()
    site.assert_serves("checked")


def test_start_first_can_be_turned_off_and_on(site: Site) -> None:
    for update, name in (("stop-first", "hellas.app.web"), ("start-first", "hellas.app.web_a")):
        site.release(update, update=update)
        site.pull()
        assert site.servers() == [name]
        site.assert_serves(update, within=30)


def test_ufw_reload_before_the_switch(site: Site) -> None:
    install_packages(site.node, "ufw")
    allow = (*ufw_allow().values(), *ufw_allow(ipv6=True).values(), UFW_ALLOW_DNS)
    site.node.shell(" && ".join((*allow, "ufw --force enable")))
    site.release("5")
    assert "updating" in site.pull()
    site.node.shell("ufw reload")
    site.assert_serves("start-first")


def test_firewalld_reload_before_the_switch(site: Site) -> None:
    site.node.shell("ufw disable")
    install_packages(site.node, "firewalld")
    site.node.shell("systemctl start firewalld && firewall-cmd --reload")
    assert site.answers()["peer"] == "start-first"
    assert "updating" in site.pull()
    site.assert_serves("start-first", within=30)


def test_removal_during_an_update_leaves_nothing(site: Site) -> None:
    site.declare({})
    site.pull()
    assert not site.servers()
    assert "hellas" not in site.node.shell("nft list tables; systemctl list-unit-files")
