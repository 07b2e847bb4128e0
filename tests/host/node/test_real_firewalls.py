"""Firewalls that end in an unconditional reject, with real rules between network namespaces."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from gitmesh.app.nodes.install import Survey, parse_facts
from gitmesh.app.nodes.preflight import NETWORK_SURVEY, firewall_warnings
from gitmesh.app.remote.access import HERE, Route
from gitmesh.host.node import firewall
from gitmesh.host.node.firewall import Traffic, allow_dns_command, blocking_rules
from tests.host.node.oracle_cloud import ORACLE
from tests.real import require

pytestmark = pytest.mark.real
Node = Callable[[str], str]

NATIVE = """\
table inet filter {
    chain input { type filter hook input priority 0; ct state established accept; counter reject; }
    chain forward { type filter hook forward priority 0; log drop; accept; }
}
"""
# The table has the name that podman uses on Debian 13, where it cannot override another table's drop.
NETWORK = """
mount -t tmpfs none /run
echo 1 > /proc/sys/net/ipv4/ip_forward
attach() {
  ip netns add $1
  ip link add $1 up type veth peer name eth0 netns $1
  ip address add $2.1/24 dev $1
  ip -n $1 address add $2.2/24 dev eth0
  ip -n $1 link set eth0 up
  ip -n $1 route add default via $2.1
  ip netns exec $1 busybox httpd -p 80 -h /run
}
attach podman1 10.89.1
attach eth1 192.0.2
busybox httpd -p 53 -h /run
nft 'table ip netavark { chain ports { type nat hook prerouting priority dstnat
  tcp dport 443 dnat to 10.89.1.2:80
}; }'
echo ready
read -r _
"""
OPEN = {"eth1 192.0.2.1 443", "podman1 192.0.2.2 80", "podman1 10.89.1.1 53"}
"""A visitor, and a container's outbound and DNS connections."""
CLOSED = {"eth1 10.89.1.2 80", "eth1 192.0.2.1 53"}


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Node]:
    """Return a function that runs a script on a new node, whose rules the firewall module then reads."""
    has_programs = all(map(shutil.which, ("iptables", "nft", "ip", "busybox")))
    require(has_programs and os.geteuid() == 0, "needs root, iptables, nftables, iproute2 and busybox")
    isolated = ("unshare", "--net", "--mount-proc", "--pid", "--kill-child", "sh", "-ec", NETWORK)
    with subprocess.Popen(isolated, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        assert holder.stdout.readline() == "ready\n"

        def run(script: str) -> str:
            enter = ("nsenter", f"--target={holder.pid}", "--net", "--mount", "sh", "-ec")
            script = re.sub("/etc/(iptables|systemd/system)", str(tmp_path), script)
            stubs = 'sudo() { "$@"; }; systemctl() { :; }'
            return subprocess.check_output([*enter, f"{stubs}\n{script}"], text=True)

        monkeypatch.setattr(firewall, "_stdout_or_empty", lambda *words: run(f"{' '.join(words)} || true"))
        monkeypatch.setattr(firewall, "SAVED_RULES", tmp_path / "rules.v4")
        yield run
        holder.kill()


def connections(node: Node) -> set[str]:
    attempt = 'try() { if ip netns exec $1 timeout 1 bash -c ": </dev/tcp/$2/$3"; then echo $*; fi; }\n'
    return set(node(attempt + "".join(f"try {each} &\n" for each in OPEN | CLOSED) + "wait").splitlines())


def fixes_of_start(node: Node) -> list[str]:
    survey = Survey(Route(HERE), parse_facts(node(NETWORK_SURVEY)))
    return [each.splitlines()[1] for each in firewall_warnings(survey)]


def fixes_of_doctor(_: Node) -> list[str]:
    (found,) = blocking_rules()
    assert found.traffic == set(Traffic)
    return [found.command, allow_dns_command()]


@pytest.mark.parametrize("fixes_of", [fixes_of_start, fixes_of_doctor])
def test_fix_for_oracle_cloud_survives_a_reboot(
    node: Node, tmp_path: Path, fixes_of: Callable[[Node], list[str]]
) -> None:
    file = tmp_path / "rules.v4"
    file.write_text(ORACLE)
    node(f"iptables-restore < {file}; iptables -N NETAVARK_FORWARD")
    assert not connections(node)
    fixes = "\n".join(fixes_of(node))
    node(fixes)
    assert connections(node) == OPEN
    saved = file.read_text()
    node(fixes)
    assert file.read_text() == saved and "NETAVARK" not in saved
    node(f"iptables -F; iptables-restore < {file}")
    assert connections(node) == OPEN
    assert not blocking_rules(doubts=True) and not fixes_of_start(node)


@pytest.mark.parametrize("matches", [("-i wg0", "-o wg0"), ("-s 10.8.0.0/24",)])
def test_rules_for_a_vpn_do_not_hide_the_final_reject(node: Node, matches: tuple[str, ...]) -> None:
    node("".join(f"iptables -A FORWARD {each} -j ACCEPT\n" for each in matches))
    node("iptables -A FORWARD -j REJECT")
    assert not connections(node) >= OPEN
    node("\n".join(fixes_of_start(node)))
    assert connections(node) >= OPEN


def test_chains_that_accept_everything_first_need_no_fix(node: Node) -> None:
    node("for c in INPUT FORWARD; do iptables -A $c -j ACCEPT; iptables -A $c -j REJECT; done")
    assert not fixes_of_start(node)


@pytest.mark.parametrize("fixes_of", [fixes_of_start, fixes_of_doctor])
def test_fix_does_not_rely_on_an_empty_file(node: Node, tmp_path: Path, fixes_of) -> None:
    (tmp_path / "rules.v4").touch()
    node("iptables -A INPUT -j REJECT; iptables -A FORWARD -j REJECT")
    fixes = fixes_of(node)
    assert fixes and not any("rules.v4" in each for each in fixes)


@pytest.mark.parametrize("fixes_of", [fixes_of_start, fixes_of_doctor])
def test_fix_for_nftables_opens_only_container_traffic_and_survives_a_reboot(
    node: Node, tmp_path: Path, fixes_of: Callable[[Node], list[str]]
) -> None:
    node(f"nft '{NATIVE}'")
    assert not connections(node)
    node("\n".join(fixes_of(node)))
    assert connections(node) == OPEN
    node(f"nft delete table inet filter; nft '{NATIVE}'")
    drop_ins = "".join(each.read_text() for each in tmp_path.glob("nftables.service.d/*.conf"))
    node("\n".join(re.findall("^ExecStartPost=-(.*)", drop_ins, re.MULTILINE)))
    assert connections(node) == OPEN
    assert not blocking_rules(doubts=True) and not fixes_of_start(node)
