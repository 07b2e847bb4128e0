"""Every container tries every listening port of a mesh on Debian 12 (delphi) and 13 (athens).

The ports are discovered, and the expected paths are written by hand. Each test continues from the last.
"""

from __future__ import annotations

import json
import re
import socket
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass

import pytest

from gitmesh.host.runtimes.slots import declared_name
from tests.lab.debian import install_packages
from tests.lab.enclosure import in_network_of
from tests.lab.image import Image
from tests.lab.lab import Lab
from tests.lab.machine import Machine
from tests.lab.quick_start import LAPTOP, SECOND, SECOND_SITE, SERVER, SITE, run_on_laptop
from tests.lab.registry import REGISTRY_ADDRESS, push_image
from tests.lab.snapshots import add_second_node, started_mesh
from tests.real import PROJECT

pytestmark = [pytest.mark.system, pytest.mark.real]
NODES = {SERVER: "10.213.0.1", SECOND: "10.213.0.2"}
SWITCHED_PORT = 8001
"""The port of the start-first container, for which the node has no socket."""
TRY_SSH = "busybox nc -w 5 delphi.example.internal 22 </dev/null"
CONTAINER = f"""\
    image: IMAGE
    command:
      - sh
      - -c
      - '{TRY_SSH} >/tmp/at-start 2>&1; trap exit TERM; busybox httpd -f -p 8080 -h /srv & wait'
    files: {{/srv/index.html: hello}}
"""
SERVING = f"""\
  http: {{host: port, listens: 8080}}
containers:
  main:
{CONTAINER}\
    publish: [http]
    health: {{http: {{port: http, path: /}}, within: 120s}}
"""
MODULES = {
    "shop": f"""\
  database: {{module: postgres-database}}
  web: {{module: route, upstream: '${{http:address}}'}}
{SERVING}\
    update: start-first
    env:
      VERSION: one
      URL: {{file: '${{database:url}}'}}
""",
    "files": f"""\
  data: {{host: directory}}
  web: {{module: route, upstream: '${{http:address}}'}}
{SERVING}\
    mounts: {{/data: data}}
""",
    "watch": f"{SERVING}  helper:\n{CONTAINER}",
    "alone": f"""\
{SERVING}\
jobs:
  # The service starts only if its first job is already isolated.
  first: {{at: init, like: main, command: [sh, -c, '{TRY_SSH} 2>&1 | grep refused']}}
""",
}
ASSIGN = f"""
gitmesh assign shop athens --place http={SWITCHED_PORT} --set web.name={SITE}
gitmesh assign files athens --place http=8002 --set web.name={SECOND_SITE}
gitmesh assign watch delphi --place http=8003
gitmesh assign alone athens --place http=8004
gitmesh set watch connects=files,node:athens:22
gitmesh set alone outbound=none
"""
EDGE = "delphi:80 delphi:443 delphi-public:80 delphi-public:443"
WATCH = "delphi:8003 watch.main:8080 watch.helper:8080 athens:22 athens-public:22 outside"
EXPECTED = {
    "caddy.caddy": "caddy.caddy:80 caddy.caddy:443 caddy.caddy:2020 "
    "delphi:31000 athens:8001 athens:8002 outside",
    "postgres.postgres": "postgres.postgres:5432 delphi:31001 outside",
    "shop.main": "shop.main:8080 athens:8001 delphi:31001 outside",
    "files.main": "files.main:8080 athens:8002 outside",
    "watch.main": f"{WATCH} athens:8002",
    "watch.helper": f"{WATCH} athens:8002",
    "alone.main": "alone.main:8080 athens:8004",
}
"""What each container reaches in addition to `EDGE`."""
AFTER_MOVE = {client: paths.replace("athens:8002", "delphi:8002") for client, paths in EXPECTED.items()}
RELOADS = {
    "nftables": ("systemctl start nftables && systemctl reload nftables", "systemctl stop nftables"),
    "ufw": (
        "ufw logging off; ufw default allow && ufw default allow routed && ufw --force enable && ufw reload",
        "ufw disable",
    ),
    "firewalld": (
        "systemctl start firewalld && firewall-cmd --set-default-zone=trusted && firewall-cmd --reload",
        "systemctl disable --now firewalld",
    ),
}
"""The commands that reload and stop each firewall. It allows everything, so only gitmesh closes paths."""
Targets = dict[str, tuple[str, int]]


@dataclass(frozen=True)
class RunningContainer:
    machine: Machine
    name: str
    id: str
    pid: str
    address: str


def containers(booted: Lab) -> dict[str, RunningContainer]:
    fields = "{{.Name}} {{.Id}} {{.State.Pid}} {{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    found = {}
    for node in NODES:
        for line in booted[node].shell(f"podman ps -q | xargs -r podman inspect -f '{fields}'").splitlines():
            container = RunningContainer(booted[node], *line.split())
            found[declared_name(container.name.removeprefix("example."))] = container
    return found


def listeners(machine: Machine, pid: str = "1") -> Iterator[tuple[str, int]]:
    for line in machine.shell(f"nsenter --net --target={pid} ss -Hltn").splitlines():
        address, _, port = line.split()[3].rpartition(":")
        yield "*" if address in ("0.0.0.0", "[::]") else address, int(port)


def node_targets(booted: Lab) -> Targets:
    registry, _, registry_port = REGISTRY_ADDRESS.partition(":")
    found = {
        "outside": (registry, int(registry_port)),
        f"{SECOND}:{SWITCHED_PORT}": (NODES[SECOND], SWITCHED_PORT),
    }
    for node, private in NODES.items():
        for address, port in listeners(booted[node]):
            if address in ("*", private):
                found[f"{node}:{port}"] = private, port
            if address == "*":
                found[f"{node}-public:{port}"] = booted.addresses[node], port
    return found


def reached(machine: Machine, pid: str, targets: Targets) -> set[str]:
    program = ("python3", str(PROJECT / "tests/lab/programs/connect_all.py"))
    done = machine.run("nsenter", "--net", f"--target={pid}", *program, given=json.dumps(targets))
    return set(json.loads(done.said))


def assert_paths(booted: Lab, expected: Mapping[str, str]) -> None:
    running, shared = containers(booted), node_targets(booted)
    targets = {node: dict(shared) for node in NODES}
    # A container's address is routed only on its own node.
    for name, each in running.items():
        for address, port in listeners(each.machine, each.pid):
            if address == "*":
                targets[each.machine.name][f"{name}:{port}"] = each.address, port
    for node in NODES:  # the nodes are not filtered, which shows that every target is up
        assert reached(booted[node], "1", targets[node]) == targets[node].keys()
    with ThreadPoolExecutor() as pool:
        found = pool.map(lambda it: reached(it.machine, it.pid, targets[it.machine.name]), running.values())
    paths = {(client, target) for client, each in zip(running, found, strict=True) for target in each}
    assert paths == {
        (client, target) for client, each in expected.items() for target in f"{EDGE} {each}".split()
    }


def assert_started_isolated(booted: Lab) -> None:
    for name, each in containers(booted).items():
        if name.partition(".")[0] in MODULES:
            assert "refused" in each.machine.shell(f"cat /proc/{each.pid}/root/tmp/at-start")


def operate(booted: Lab, script: str) -> str:
    return run_on_laptop(booted, f"set -e; cd example\n{script}").said


def sync(booted: Lab, script: str, *, fails: bool = False) -> None:
    operate(booted, f"{script}\ngit add -A\ngit commit -qm Change\ngit push -q")
    operate(booted, "! gitmesh sync --wait 4" if fails else "gitmesh sync")


def pull(machine: Machine) -> None:
    machine.shell("systemctl reset-failed gitmesh.service; systemctl start gitmesh.service", check=False)


def eventually(check: Callable[[], None]) -> None:
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        with suppress(AssertionError):
            return check()
        time.sleep(2)
    return check()


def deploy_services(booted: Lab) -> None:
    image = push_image(
        booted.network.enclosure, booted.folder, "light:1", Image(changes=("ENV PATH=/usr/bin",))
    )
    for name, text in MODULES.items():
        file = booted[LAPTOP].home / f"example/modules/{name}/module.yaml"
        file.parent.mkdir(exist_ok=True)
        file.write_text(f"module: {name}\nrequires:\n{text}".replace("IMAGE", image))
    sync(booted, ASSIGN)


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with started_mesh(tmp_path_factory, add_second_node) as made:
        # Debian does not load br_netfilter. With it, podman cannot connect a container to its own port.
        for node in NODES:
            made[node].shell("echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables", check=False)
        deploy_services(made)
        yield made


def test_exactly_the_expected_paths_connect(booted: Lab) -> None:
    assert_paths(booted, EXPECTED)
    assert_started_isolated(booted)
    for node, client in ((SERVER, "watch.helper"), (SECOND, "alone.main")):
        fetch = f"podman exec example.{client} busybox wget -qO- http://main:8080"
        assert booted[node].shell(fetch) == "hello"
        rules = booted[node].shell("nft list chain inet gitmesh_guard isolate")
        assert "ip daddr 169.254.0.0/16 goto undeclared" in rules
        assert "ip6 daddr fe80::/10 goto undeclared" in rules


def test_blocked_connection_travels_with_the_next_report(booted: Lab) -> None:
    reports = "cd /srv/git/example.git && runuser -u git -- git for-each-ref | grep 'report.*athens'"
    pull(booted[SECOND])
    before = booted[SERVER].shell(reports)
    booted[SECOND].shell("nft flush set inet gitmesh_guard blocked_ipv4; rm -f /run/gitmesh/glance.json")
    assert not reached(booted[SECOND], containers(booted)["alone.main"].pid, {"": (NODES[SERVER], 8003)})
    pull(booted[SECOND])
    assert booted[SERVER].shell(reports) == before

    running = containers(booted)
    sync(booted, "gitmesh set alone outbound=10.77.0.0/24")
    (allow,) = re.findall(r"gitmesh set alone\S* connects\+=[\w@:-]+", operate(booted, "gitmesh status"))
    sync(booted, allow)
    assert_paths(booted, EXPECTED | {"alone.main": f"{EXPECTED['alone.main']} delphi:8003 outside"})
    assert allow not in operate(booted, "gitmesh status")
    assert containers(booted) == running


def test_removed_path_closes_its_open_connection(booted: Lab) -> None:
    sync(booted, "gitmesh set alone connects=node:delphi:5000")
    with in_network_of(booted[SERVER].network_of("1")):
        server = socket.create_server((NODES[SERVER], 5000))
    with in_network_of(booted[SECOND].network_of(containers(booted)["alone.main"].pid)):
        connection = socket.create_connection(server.getsockname(), timeout=20)
    with server, connection:
        sync(booted, "gitmesh set alone connects --unset; gitmesh set alone outbound=none")
        connection.sendall(b"hello")
        with pytest.raises(ConnectionResetError):
            connection.recv(1)


def test_rules_load_before_containers_at_boot(booted: Lab) -> None:
    for node in NODES:
        # A lab machine keeps its network namespace, and so would keep the rules.
        booted[node].shell("systemctl disable --now gitmesh.timer gitmesh.service")
        booted[node].shell("nft delete table inet gitmesh_guard")
        booted[node].reboot()
    eventually(lambda: assert_paths(booted, EXPECTED))
    assert_started_isolated(booted)
    for node in NODES:
        assert not booted[node].shell("systemctl show --value -p InvocationID gitmesh.service").strip()
        booted[node].shell("systemctl enable --now gitmesh.timer")


@pytest.mark.parametrize("firewall", ["nftables", "ufw", pytest.param("firewalld", marks=pytest.mark.soak)])
def test_rules_survive_a_firewall_reload(booted: Lab, firewall: str) -> None:
    rules, (reload, stop) = "nft --terse list table inet gitmesh_guard", RELOADS[firewall]
    for machine in (booted[each] for each in NODES):
        before = machine.shell(rules)
        if firewall != "nftables":
            install_packages(machine, firewall)
        machine.shell(reload)
        assert machine.shell(rules) == before
        pull(machine)  # restores podman's own rules
    eventually(lambda: assert_paths(booted, EXPECTED))
    for machine in (booted[each] for each in NODES):
        machine.shell(stop)
        pull(machine)


@pytest.mark.soak
def test_paths_follow_a_move(booted: Lab) -> None:
    sync(booted, "gitmesh move files delphi")
    eventually(lambda: assert_paths(booted, AFTER_MOVE))
    assert_started_isolated(booted)


@pytest.mark.soak
def test_paths_survive_a_start_first_update(booted: Lab) -> None:
    before = containers(booted)["shop.main"]
    sync(booted, "sed -i 's/VERSION: one/VERSION: two/' modules/shop/module.yaml")
    assert containers(booted)["shop.main"].name != before.name
    assert_paths(booted, AFTER_MOVE)
    assert_started_isolated(booted)


@pytest.mark.soak
def test_rolled_back_version_keeps_its_paths(booted: Lab) -> None:
    operate(booted, "gitmesh pin shop@athens database --unset")
    operate(booted, "gitmesh set shop@athens database.connections --unset")
    sync(booted, "sed -i '/database/d; s/busybox httpd/exit 1; &/' modules/shop/module.yaml", fails=True)
    assert_paths(booted, AFTER_MOVE)
    sync(booted, "sed -i 's/exit 1; //' modules/shop/module.yaml")
    assert_paths(booted, AFTER_MOVE | {"shop.main": "shop.main:8080 athens:8001 outside"})


@pytest.mark.soak
def test_node_without_nft_starts_containers_only_in_report_mode(booted: Lab) -> None:
    machine, running = booted[SERVER], containers(booted)
    machine.shell("mv /usr/sbin/nft /root")
    sync(booted, "sed -i s/hello/welcome/ modules/watch/module.yaml", fails=True)
    assert containers(booted) == running
    assert machine.run("systemctl", "restart", "example.files.main", check=False).status
    # The node still reports that it cannot close the ports outside WireGuard.
    sync(booted, "sed -i 's/^isolation: enforce/isolation: report/' mesh.yaml", fails=True)
    assert containers(booted).keys() == running.keys()
    assert containers(booted)["watch.main"] != running["watch.main"]
    machine.shell("mv /root/nft /usr/sbin")
    operate(booted, "gitmesh sync")
    targets = node_targets(booted)
    assert reached(machine, containers(booted)["files.main"].pid, targets) == targets.keys()


@pytest.mark.soak
def test_leave_removes_the_rules(booted: Lab) -> None:
    booted[SECOND].shell("gitmesh leave --yes")
    assert "gitmesh" not in booted[SECOND].shell("nft list tables")
    assert not booted[SECOND].shell("find /usr/local /run -xdev -name 'gitmesh-guard*'")
