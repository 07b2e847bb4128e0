"""The isolation rules against real nftables, between network namespaces."""

from __future__ import annotations

import shutil
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, Declaration, GuardSpec
from gitmesh.core.model.isolation import (
    MAX_BLOCKED,
    BlockedConnection,
    Destination,
    Isolation,
    NodeExposure,
    Port,
)
from gitmesh.fsops import RootDir
from gitmesh.host.runtimes.guard import addresses
from gitmesh.host.runtimes.guard.blocked import blocked_connections
from gitmesh.host.runtimes.guard.closed_paths import CLOSING_SECONDS, record_paths
from gitmesh.host.runtimes.guard.install import is_guard_loaded
from gitmesh.host.runtimes.guard.isolation_rules import BLOCKED_SET_SIZE
from gitmesh.host.runtimes.guard.script import LISTING, guard_script
from gitmesh.host.runtimes.nat_rules import GUARD_SCRIPT
from tests.lab.enclosure import Enclosure, enclosure, in_network_of
from tests.real import require

pytestmark = pytest.mark.real
NETWORK = """
cd /proc/sys/net
echo 1 | tee ipv4/ip_forward ipv6/conf/all/forwarding >/dev/null
echo 0 >ipv6/conf/default/accept_dad
attach() {
  ip netns add $1
  ip link add $2 up type bridge mcast_snooping 0 2>/dev/null && ip address add ${3}1/$5 dev $2
  ip link add to-$1 up master $2 type veth peer name eth0 netns $1
  ip netns exec $1 sh -ec "echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_dad
    ip address add $3$4/$5 dev eth0; ip link set eth0 up; ip route add default via ${3}1"
}
attach app podman1 10.89.1. 2 24
attach sidecar podman1 10.89.1. 3 24
attach db podman2 10.89.2. 2 24
attach foreign podman3 10.89.3. 2 24
attach app6 podman4 fd00:4:: 2 64
attach db6 podman5 fd00:5:: 2 64
attach sparta eth0 192.0.2. 2 24
attach lan eth0 192.0.2. 3 24
attach sparta6 eth1 2001:db8:: 2 64
attach lan6 eth1 2001:db8:: 3 64
ip netns attach node $$
nft 'table ip published { chain ports { type nat hook prerouting priority dstnat
  fib daddr type local tcp dport { 443, 31001, 31002 } dnat to 10.89.2.2:22
}; }'
printf '%s %s\\n' hellas.app podman1 hellas.org_default podman3 >/run/networks
printf '%s %s gitmesh.mesh=id\\n' hellas.db podman2 \\
  hellas.app.public.ipv6 podman4 hellas.db.public.ipv6 podman5 >>/run/networks
"""
SERVERS = ("node", "sidecar", "db", "db6", "foreign", "sparta", "sparta6", "lan", "lan6")
ATHENS, SPARTA, LAN = "192.0.2.1", "192.0.2.2", "192.0.2.3"
APP = AssignmentSpec("app", connects=(Destination("athens", 31001), Destination("sparta", 31001)))
MESH = Declaration(
    "id",
    "hellas",
    "athens",
    ATHENS,
    "/srv",
    hosts={"athens.hellas.internal": ATHENS, "sparta.hellas.internal": SPARTA},
    exposure={
        "athens": NodeExposure(("not..resolvable", "fd00:9::1%eth0"), (Port(443),)),
        "sparta": NodeExposure(("2001:db8::2",), (Port(443),)),
    },
)
Attempt = tuple[str, str, int]
DECLARED = {
    ("app", ATHENS, 31001),
    ("app", "10.89.1.1", 31001),
    ("app", SPARTA, 31001),
    ("app6", "2001:db8::2", 31001),
}
ALWAYS = {
    ("app", "10.89.1.3", 22),  # the same service
    ("app", ATHENS, 443),
    ("app", SPARTA, 443),
    ("app6", "2001:db8::1", 443),
    ("app6", "2001:db8::2", 443),
    ("app", "10.89.1.1", 53),
    ("app", ATHENS, 53),
    ("app", LAN, 53),
    ("db", LAN, 22),
    ("lan", ATHENS, 22),
    ("lan", ATHENS, 443),
    ("node", SPARTA, 22),
    ("node", "10.89.2.2", 22),
    ("foreign", ATHENS, 22),
    ("foreign", SPARTA, 22),
}
OUTSIDE = {("app", LAN, 22), ("app6", "2001:db8::3", 22), ("app", "10.89.3.2", 22)}
CLOSED = {
    ("app", ATHENS, 22),
    ("app", ATHENS, 31002),
    ("app", "10.89.1.1", 22),
    ("app", "10.89.2.1", 53),
    ("app", "10.89.2.2", 22),
    ("app", SPARTA, 22),
    ("app", SPARTA, 53),
    ("app6", "fd00:4::1", 22),
    ("app6", "fd00:5::2", 22),
    ("app6", "2001:db8::2", 22),
    ("db", SPARTA, 31001),
}
ALL = DECLARED | ALWAYS | OUTSIDE | CLOSED


@dataclass
class FilteringNode:
    around: Enclosure
    sockets: ExitStack
    loaded: Declaration = MESH

    def shell(self, script: str) -> str:
        return self.around.run("sh", "-ec", script).said

    def load(self, mode: Isolation | None = Isolation.ENFORCE, **changes: Any) -> None:
        # db is not declared, and `new` has no network yet.
        specs = dict.fromkeys(("app@athens", "new@athens"), replace(APP, **changes))
        self.loaded = replace(MESH, isolation=mode, assignments=specs)
        self.shell(guard_script(self.loaded, podman="sh -c 'cat /run/networks'"))

    def socket(self, namespace: str, address: str, kind: int = socket.SOCK_STREAM) -> socket.socket:
        with in_network_of(Path(f"/proc/{self.around.first}/root/run/netns/{namespace}")):
            made = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind)
        made.settimeout(5)
        return self.sockets.enter_context(made)

    def listen(self, namespace: str, port: int) -> Any:
        server = self.socket(namespace, "::")
        server.bind(("::", port))
        server.listen()
        return server

    def open_paths(self) -> set[Attempt]:
        found = set()
        for client, address, port in ALL:
            with suppress(ConnectionRefusedError):
                self.socket(client, address).connect((address, port))
                found.add((client, address, port))
        return found

    def blocked(self) -> tuple[BlockedConnection, ...]:
        with in_network_of(self.around.first), RootDir(Path(f"/proc/{self.around.first}/root")) as root:
            return blocked_connections(root, self.loaded)


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FilteringNode]:
    require(shutil.which("nft") and shutil.which("ip"), "filtering packets needs nftables and iproute2")
    servers = (ATHENS, LAN, "169.254.7.7", "fe80::7%eth0", "999.1.1.1")
    (tmp_path / "resolv.conf").write_text("".join(f"nameserver {each}\n" for each in servers))
    monkeypatch.setattr(addresses, "RESOLVER_FILES", [tmp_path / "resolv.conf"])
    with enclosure() as around, ExitStack() as sockets:
        made = FilteringNode(around, sockets)
        made.shell(NETWORK)
        for server in SERVERS:
            for port in (22, 53, 443, 31001):
                made.listen(server, port)
        yield made


@pytest.mark.parametrize("filters_bridges", [0, 1])
def test_only_declared_paths_connect(node: FilteringNode, filters_bridges: int) -> None:
    node.shell(f"echo {filters_bridges} | tee /proc/sys/net/bridge/bridge-nf-call-ip*tables || true")
    node.load()
    assert node.open_paths() == ALL - CLOSED
    node.load(connects=())
    assert node.open_paths() == ALWAYS | OUTSIDE
    node.load(None)
    assert node.open_paths() == ALL


def test_rules_count_as_loaded_until_they_change(node: FilteringNode, tmp_path: Path) -> None:
    node.load()
    node.open_paths()  # the recorded connections are no change
    with RootDir(tmp_path) as root:
        root.write(GUARD_SCRIPT, b"")
        root.write(LISTING, Path(f"/proc/{node.around.first}/root/{LISTING}").read_bytes())
        for command, is_loaded in (("true", True), ("nft flush chain inet gitmesh_guard isolate", False)):
            node.shell(command)
            with in_network_of(node.around.first):
                assert is_guard_loaded(root) is is_loaded


def test_outbound_limits_only_addresses_outside_the_mesh(node: FilteringNode) -> None:
    for outbound, reached in (
        ((), set()),
        (("192.0.2.0/24", "192.0.2.0/25", f"{LAN}/32"), {("app", LAN, 22)}),
        (("2001:db8::/32",), {("app6", "2001:db8::3", 22)}),
        (("0.0.0.0/0", "::/0"), OUTSIDE),
    ):
        node.load(outbound=outbound)
        assert node.open_paths() == DECLARED | ALWAYS | reached


def test_link_local_rule_follows_only_explicit_exceptions(node: FilteringNode) -> None:
    node.load(outbound=("0.0.0.0/0", "169.254.8.0/24"))
    rules = node.shell("nft list chain inet gitmesh_guard isolate")
    exceptions, _, rest = rules.partition("ip daddr 169.254.0.0/16 goto undeclared")
    assert "ip6 daddr fe80::/10 goto undeclared" in rest
    assert "169.254.8.0/24" in exceptions and "0.0.0.0" not in exceptions
    for resolver in ("169.254.7.7", "fe80::7"):
        (rule,) = (each for each in exceptions.splitlines() if resolver in each)
        assert rule.endswith("dport 53 accept")


@pytest.mark.parametrize("mode", Isolation)
def test_undeclared_connections_are_recorded(node: FilteringNode, mode: Isolation) -> None:
    node.load(mode)
    assert node.open_paths() == (ALL if mode is Isolation.REPORT else ALL - CLOSED)
    node.load(mode)
    blocked = node.blocked()
    assert {(each.address, each.port) for each in blocked} == {each[1:] for each in CLOSED}
    named = partial(BlockedConnection, enforced=mode is Isolation.ENFORCE)
    assert set(blocked) >= {
        named("db@athens", SPARTA, 31001, "tcp", node="sparta"),
        named("app@athens", "10.89.1.1", 22, "tcp", node="athens"),
        named("app@athens", "fd00:5::2", 22, "tcp", container_of="db@athens"),
    }
    node.shell("sed -i s/hellas.db/hellas.new/ /run/networks")
    node.load(mode)
    assert not node.blocked()


def test_connection_that_succeeded_is_not_reported_as_blocked(node: FilteringNode) -> None:
    node.load(Isolation.REPORT)
    node.socket("app", SPARTA).connect((SPARTA, 22))
    node.load(Isolation.ENFORCE)
    assert [each.enforced for each in node.blocked()] == [False]
    with pytest.raises(ConnectionRefusedError):
        node.socket("app", SPARTA).connect((SPARTA, 22))
    assert [each.enforced for each in node.blocked()] == [True]


def test_connection_is_no_longer_reported_once_it_is_allowed(node: FilteringNode) -> None:
    node.load(connects=(), outbound=())
    node.open_paths()
    before = set(node.blocked())
    node.load(outbound=(f"{LAN}/32",))
    allowed = {(each.address, each.port) for each in before.difference(node.blocked())}
    assert allowed == {(LAN, 22), *(each[1:] for each in DECLARED)}


@pytest.mark.parametrize(("age", "ports"), [(0, {22}), (CLOSING_SECONDS + 60, {22, 31001})])
def test_attempts_are_ignored_just_after_a_path_closes(
    node: FilteringNode, age: int, ports: set[int]
) -> None:
    with RootDir(Path(f"/proc/{node.around.first}/root")) as root:
        for connects in (APP.connects, ()):
            node.load(connects=connects)
            record_paths(root, node.loaded, time.monotonic() - age)
    for client, port in (("app", 22), ("app", 31001), ("db", 31001)):
        with pytest.raises(ConnectionRefusedError):
            node.socket(client, SPARTA).connect((SPARTA, port))
    expected = {("db@athens", 31001), *(("app@athens", port) for port in ports)}
    assert {(each.assignment, each.port) for each in node.blocked()} == expected


def test_busy_service_opens_nothing_and_hides_no_other(node: FilteringNode) -> None:
    node.load()
    sender = node.socket("app", SPARTA, socket.SOCK_DGRAM)
    for port in range(1, BLOCKED_SET_SIZE + 100):
        sender.sendto(b"", (SPARTA, port))
    node.load(connects=())
    assert node.open_paths() == ALWAYS | OUTSIDE
    blocked = node.blocked()
    assert len(blocked) == MAX_BLOCKED
    assert {each.assignment for each in blocked} == {"app@athens", "db@athens"}


@pytest.mark.parametrize("target", [ATHENS, "10.89.1.255"])
def test_udp_service_of_the_node_is_closed(node: FilteringNode, target: str) -> None:
    server, client = (node.socket(each, ATHENS, socket.SOCK_DGRAM) for each in ("node", "app"))
    server.bind(("", 5000))
    client.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    for mode in (Isolation.ENFORCE, Isolation.REPORT):
        node.load(mode)
        client.sendto(mode.encode(), (target, 5000))
    assert server.recv(16) == b"report"


def test_removed_path_closes_its_open_connection(node: FilteringNode) -> None:
    path = (Destination("athens", 5432),)
    node.shell("nft add rule ip published ports tcp dport 5432 dnat to 10.89.2.2")
    node.load(connects=path)
    server, client = node.listen("db", 5432), node.socket("app", ATHENS)
    client.connect((ATHENS, 5432))
    with server.accept()[0] as accepted:
        node.load(connects=(*path, *APP.connects))
        client.send(b"before")
        node.load()
        client.send(b"after")
        with pytest.raises(ConnectionResetError):
            client.recv(1)
        assert accepted.recv(64) == b"before"
    assert not node.blocked()


def test_table_of_an_earlier_release_is_replaced(node: FilteringNode) -> None:
    node.shell("""nft 'table inet gitmesh_guard {
      chain published { type filter hook prerouting priority dstnat - 10; reject with tcp reset; }
      chain direct { type filter hook forward priority filter - 10; reject; }
    }'""")
    node.load()
    assert node.open_paths() == ALL - CLOSED


def test_guarded_port_is_closed_in_report_mode(node: FilteringNode) -> None:
    node.load(Isolation.REPORT, guards=(GuardSpec(SPARTA, 31001),))
    assert ALL - node.open_paths() == {("db", SPARTA, 31001)}
