"""The IPv6 scripts against the kernel, nftables and real router advertisements. podman runs in the lab."""

from __future__ import annotations

import shutil
import sys
from collections.abc import Iterator

import pytest

from gitmesh.core.model.declaration import DUAL_STACK, AssignmentSpec, ContainerSpec, Declaration, PublishSpec
from gitmesh.host.node.ipv6 import CONNECT_SCRIPT, PRINT_PUBLIC_ADDRESS, public_address_in
from gitmesh.host.runtimes.dual_stack import connect_script, subnet_of
from gitmesh.host.runtimes.guard.script import guard_script
from gitmesh.host.runtimes.nat_rules import GUARD_SCRIPT
from tests.lab.enclosure import Enclosure, enclosure
from tests.real import require

pytestmark = [pytest.mark.integration, pytest.mark.real]
SETTINGS = "/proc/sys/net/ipv6/conf"
PODMAN, UPLINK, LAN = str(subnet_of("web").network_address), "2001:db8:1::", "fd00:2::"
NETWORK = f"""
mkdir -p /run/upper/libexec /run/work
mount -t overlay overlay -o lowerdir=/usr/local,upperdir=/run/upper,workdir=/run/work /usr/local
echo 0 > {SETTINGS}/default/accept_dad
# Each namespace is named after the node's bridge that leads to it.
attach() {{
  ip netns add $1
  ip netns exec $1 sh -c 'echo 0 > {SETTINGS}/default/accept_dad'
  ip link add $1 type bridge
  ip link add to-$1 up master $1 type veth peer name cable netns $1
  ip address add ${{2}}1/64 dev $1
  ip link set $1 up
  ip -n $1 address add ${{2}}2/64 dev cable
  ip -n $1 link set cable up
  ip -n $1 route add default via ${{2}}1
  ip netns exec $1 busybox httpd -p 80 -h /run
}}
attach eth0 {UPLINK}
attach eth1 {LAN}
attach podman1 {PODMAN}
ip netns exec eth0 sh -c 'echo 1 > {SETTINGS}/all/forwarding'
ip netns exec eth0 dnsmasq -C /dev/null --port=0 --leasefile-ro \\
  --dhcp-range={UPLINK},ra-only --ra-param=cable,4,600
for hook in prerouting output; do
  nft "table ip6 published {{ chain $hook {{ type nat hook $hook priority -100
    tcp dport 443 dnat to [{PODMAN}2]:80
  }}; }}"
done
"""
HAS_ROUTE = "ip -6 route show default proto ra | grep -q ."
AWAIT_ROUTE = f"timeout 30 sh -c 'until {HAS_ROUTE}; do sleep 0.1; done'"
CONNECT = f"/{CONNECT_SCRIPT} network container"
RELEASE = f"""{sys.executable} -c '
from pathlib import Path
from gitmesh.fsops import RootDir
from gitmesh.host.runtimes import dual_stack
dual_stack.release_forwarding(RootDir(Path("/")))'
cat {SETTINGS}/all/forwarding"""
PUBLISHED, OUTBOUND = ("eth0", f"{UPLINK}1/443"), ("podman1", f"{UPLINK}2/80")
DIRECT, ROUTED = ("eth0", f"{PODMAN}2/80"), ("eth0", f"{LAN}2/80")


def shell(node: Enclosure, script: str) -> str:
    return node.run("sh", "-ec", script).said.strip()


def open_paths(node: Enclosure) -> set[tuple[str, str]]:
    found = set()
    for client, target in (PUBLISHED, OUTBOUND, DIRECT, ROUTED):
        connect = ("timeout", "3", "bash", "-c", f": </dev/tcp/{target}")
        if node.run("ip", "netns", "exec", client, *connect, check=False).status == 0:
            found.add((client, target))
    return found


@pytest.fixture
def node() -> Iterator[Enclosure]:
    for program in ("nft", "ip", "busybox", "dnsmasq"):
        require(shutil.which(program), f"{program} is not installed")
    container = ContainerSpec("image", publish=(PublishSpec(DUAL_STACK, 443, 80, "tcp", "public"),))
    specs = {"web@athens": AssignmentSpec("web", containers={"web": container})}
    declaration = Declaration("id", "hellas", "athens", "192.0.2.1", "/srv", assignments=specs)
    files = {GUARD_SCRIPT: guard_script(declaration, "true"), CONNECT_SCRIPT: connect_script("true")}
    with enclosure() as made:
        shell(made, NETWORK + AWAIT_ROUTE)
        for path, text in files.items():
            made.run("sh", "-ec", 'printf %s "$1" > $0; chmod +x $0', f"/{path}", text)
        yield made


def test_host_keeps_its_route_and_does_not_become_a_router(node: Enclosure) -> None:
    shell(node, f"{CONNECT}; {HAS_ROUTE}; {CONNECT}")
    assert open_paths(node) == {PUBLISHED, OUTBOUND}
    # ifup resets accept_ra for `inet6 dhcp`.
    shell(node, f"echo 1 > {SETTINGS}/eth0/accept_ra; ip -6 route del default; {AWAIT_ROUTE}")


def test_router_keeps_routing(node: Enclosure) -> None:
    shell(node, f"echo 1 > {SETTINGS}/all/forwarding; ! {HAS_ROUTE}")
    assert open_paths(node) == {PUBLISHED, OUTBOUND, DIRECT, ROUTED}
    shell(node, CONNECT)
    assert open_paths(node) == {PUBLISHED, OUTBOUND, ROUTED}
    assert shell(node, f"ip link del podman1; {RELEASE}") == "1"


def test_localhost_is_refused_instead_of_hanging(node: Enclosure) -> None:
    shell(node, CONNECT)
    assert node.run("timeout", "5", "bash", "-c", ": </dev/tcp/::1/443", check=False).status == 1


def test_forwarding_ends_with_the_last_container(node: Enclosure) -> None:
    assert shell(node, f"{CONNECT}; {RELEASE}") == "1"
    assert shell(node, f"ip link del podman1; {RELEASE}; {HAS_ROUTE}") == "0"
    assert shell(node, f"{CONNECT}; echo 1 > {SETTINGS}/all/forwarding; {RELEASE}") == "1"
    shell(node, f"echo 0 > {SETTINGS}/all/forwarding")
    docker = "ip link add docker0 type bridge; ip address add fd00:3::1/64 dev docker0"
    assert shell(node, f"{CONNECT}; {docker}; {RELEASE}") == "1"


def test_machine_without_ipv6_is_left_alone(node: Enclosure) -> None:
    assert public_address_in(shell(node, PRINT_PUBLIC_ADDRESS)).startswith("2001:db8:1:")
    shell(node, f"echo 1 > {SETTINGS}/all/disable_ipv6; ! {CONNECT}")
    assert shell(node, f"{PRINT_PUBLIC_ADDRESS}; cat {SETTINGS}/all/forwarding") == "0"
