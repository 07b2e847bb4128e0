"""Analysis of firewall rules. See also `test_real_firewalls.py` and `test_manual_changes.py`."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterable
from pathlib import Path
from types import SimpleNamespace

import pytest

from gitmesh.host.doctor.machine_checks import check_firewall
from gitmesh.host.node import firewall
from gitmesh.host.node.firewall import BlockingRule, Traffic, iptables_blockers, nft_blockers
from gitmesh.host.node.routes import default_interfaces

DOCKER = """\
-P FORWARD DROP
-N DOCKER-USER
-A FORWARD -m comment --comment "netavark firewall plugin rules" -j NETAVARK_FORWARD
-A FORWARD -j DOCKER-USER
-A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -o docker0 -j DOCKER
-A FORWARD -i docker0 ! -o docker0 -j ACCEPT
-A DOCKER -d 172.17.0.2/32 ! -i docker0 -p tcp -m tcp --dport 80 -j ACCEPT
-A NETAVARK_FORWARD -d 10.89.0.0/24 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A NETAVARK_FORWARD -s 10.89.0.0/24 -j ACCEPT
"""


@pytest.mark.parametrize(
    ("rule", "drops"),
    [
        ("", True),
        ("-A FORWARD -o wg0 -j ACCEPT", True),
        ("-A FORWARD -p icmp -j ACCEPT", True),
        ("-A UNUSED -j ACCEPT", True),
        ("-A DOCKER-USER -o podman+ -m conntrack --ctstate DNAT -j ACCEPT", False),
        ("-A DOCKER-USER -i eth0 -j ACCEPT", False),
        ("-A DOCKER-USER ! -o docker0 -j ACCEPT", False),
        ("-A FORWARD -s 10.7.0.0/24 -j ACCEPT", False),
        ("-A FORWARD -m state --state NEW -j ACCEPT", False),
    ],
)
def test_possibly_accepting_rule_prevents_a_drop_finding(rule: str, drops: bool) -> None:
    assert [each.firewall for each in iptables_blockers(DOCKER + rule, [Traffic.INBOUND])] == [
        "Docker's firewall"
    ] * drops


def test_a_chain_that_accepts_drops_nothing() -> None:
    assert list(iptables_blockers(DOCKER.replace("FORWARD DROP", "FORWARD ACCEPT"), list(Traffic))) == []


@pytest.mark.parametrize("lacking", Traffic)
def test_separate_podman_table_needs_all_three_rules(lacking: Traffic) -> None:
    without_podmans = "".join(each for each in DOCKER.splitlines(keepends=True) if "NETAVARK" not in each)
    others = "".join(f"-A DOCKER-USER {each.value}\n" for each in Traffic if each is not lacking)
    (found,) = iptables_blockers(without_podmans + others, list(Traffic))
    assert found.traffic == {lacking} and lacking.value in found.command
    assert not list(
        iptables_blockers(f"{without_podmans}{others}-A DOCKER-USER {lacking.value}", list(Traffic))
    )


UFW = "-P FORWARD DROP\n-N ufw-user-forward\n-A FORWARD -j ufw-user-forward\n"
LINE = f"-A ufw-after-forward {Traffic.INBOUND.value}"


def verdict(found: Iterable[BlockingRule]) -> str:
    return "".join(
        f"drops {each.by}".strip() if Traffic.INBOUND in each.traffic else "doubtful" for each in found
    )


@pytest.mark.parametrize(
    ("matches", "said"),
    [
        ("-o wg0", "drops"),
        ("-i wg0", "drops eth0"),
        ("-i wg+", "drops eth0"),
        ("-i eth0", "doubtful"),
        ("-i eth+", "doubtful"),
        ("! -i wg0", "doubtful"),
        ("-s 10.7.0.0/24", "doubtful"),
        ("-p tcp -m tcp --dport 80", "doubtful"),
        ("-o podman1", "doubtful"),
        ("-m conntrack ! --ctstate NEW,DNAT", "doubtful"),
        ("-o podman+ -m conntrack --ctstate DNAT", ""),
        ('! -o docker0 -m comment --comment "all -s others"', ""),
        ("-m state --state NEW,ESTABLISHED", ""),
    ],
)
def test_conditional_iptables_accept_is_doubtful(matches: str, said: str) -> None:
    rules = f"{UFW}-A ufw-user-forward {matches} -j ACCEPT"
    found = list(iptables_blockers(rules, [Traffic.INBOUND], ["eth0"], doubts=True))
    assert verdict(found) == said and all(LINE in each.command for each in found)
    assert verdict(iptables_blockers(rules, [Traffic.INBOUND], ["eth0"])) == said.replace("doubtful", "")


@pytest.mark.parametrize(
    ("rules", "said"),
    [
        (["-j REJECT --reject-with icmp-host-prohibited"], "drops"),
        (['-m comment --comment "the -s rest" -j DROP'], "drops"),
        (["-j DROP", "-j ACCEPT"], "drops"),
        (["-p tcp -m tcp --dport 80 -j ACCEPT", "-j DROP"], "doubtful"),
        ([Traffic.INBOUND.value, "-j DROP"], ""),
        (["-s 10.7.0.0/24 -j DROP"], ""),
        (["-m limit --limit 3/min -j REJECT"], ""),
    ],
)
def test_unconditional_drop_counts_as_the_policy(rules: list[str], said: str) -> None:
    listed = "-P FORWARD ACCEPT\n" + "".join(f"-A FORWARD {each}\n" for each in rules)
    assert verdict(iptables_blockers(listed, [Traffic.INBOUND], doubts=True)) == said


def test_reject_before_ufw_is_not_fixed_in_ufw() -> None:
    listed = UFW.replace("-A FORWARD", "-A FORWARD -j REJECT\n-A FORWARD")
    (found,) = iptables_blockers(listed, [Traffic.INBOUND])
    assert f"iptables -I FORWARD {Traffic.INBOUND.value}" in found.command


def test_final_reject_of_firewalld_is_not_reported() -> None:
    listed = "-N FORWARD_direct\n-A INPUT -j REJECT\n-A FORWARD -j REJECT"
    table = {"family": "inet", "table": "firewalld"}
    objects = [{"chain": {**table, "name": each, "hook": each}} for each in ("input", "forward")]
    objects += [{"rule": {**table, "chain": each, "expr": [{"reject": {}}]}} for each in ("input", "forward")]
    ruleset = json.dumps({"nftables": objects})
    assert not [*iptables_blockers(listed, list(Traffic)), *nft_blockers(ruleset)]
    assert not list(firewall.allow_dns_commands(listed, ruleset, is_saved=False))


def meta(key: str, right: object) -> dict[str, object]:
    return {"match": {"op": "==", "left": {"meta": {"key": key}}, "right": right}}


@pytest.mark.parametrize(
    ("matches", "said"),
    [
        ([meta("iifname", "wg0")], "drops eth0"),
        ([meta("iifname", "eth0")], "doubtful"),
        ([meta("iifname", {"set": ["wg0", "eth0"]})], "doubtful"),
        ([meta("oifname", "podman*"), {"counter": {}}], ""),
        ([{"match": {"op": "in", "left": {"ct": {"key": "status"}}, "right": "dnat"}}], ""),
    ],
)
def test_conditional_nftables_accept_is_doubtful(matches: list[object], said: str) -> None:
    table = {"family": "inet", "table": "filter"}
    replies = {"match": {"op": "in", "left": {"ct": {"key": "state"}}, "right": ["established"]}}
    ruleset = [
        {"chain": {**table, "name": "forward", "hook": "forward", "policy": "drop"}},
        *(
            {"rule": {**table, "chain": "forward", "expr": [*each, {"accept": None}]}}
            for each in (matches, [meta("iifname", "podman*")], [replies])
        ),
    ]
    assert verdict(nft_blockers(json.dumps({"nftables": ruleset}), ["eth0"], doubts=True)) == said


def test_default_route_gives_the_inbound_interface() -> None:
    routes = """\
Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT
eth0 00000000 017100CB 0003 0 0 0 00000000 0 0 0
wg0 00000000 00000000 0001 0 0 0 00000080 0 0 0
* 00000000 00000000 0201 0 0 9 00000000 0 0 0
"""
    assert default_interfaces(routes) == ("eth0",)


@pytest.mark.parametrize(
    ("rule", "reach", "state"),
    [("-i wg0", "public", "wrong"), ("-i wg0", "mesh", "doubtful"), ("-i eth0", "public", "doubtful")],
)
def test_doctor_reports_blocking_rules(
    monkeypatch: pytest.MonkeyPatch, rule: str, reach: str, state: str
) -> None:
    rules = f"{UFW}-A ufw-user-forward {rule} -j ACCEPT"
    monkeypatch.setattr(
        firewall, "_stdout_or_empty", lambda program, *_: rules if program == "iptables" else ""
    )
    monkeypatch.setattr(firewall, "default_interfaces", lambda _: ("eth0",))
    web = SimpleNamespace(containers={"web": SimpleNamespace(publish=[SimpleNamespace(reach=reach)])})
    (found,) = check_firewall(SimpleNamespace(declaration=lambda: SimpleNamespace(assignments={"web": web})))
    assert found.verdict == state and LINE in repr(found)


def test_ufw_fix_inserts_its_rule_once(tmp_path: Path) -> None:
    (found,) = iptables_blockers(UFW, [Traffic.INBOUND])
    file, nat = tmp_path / "after.rules", "*nat\nCOMMIT\n"
    file.write_text(f"{nat}*filter\n:ufw-after-forward - [0:0]\nCOMMIT\n{nat}")
    sed = found.command.partition(" && ")[0].removeprefix("sudo ").replace("/etc/ufw", str(tmp_path))
    subprocess.run(["sh", "-ec", f"{sed}; {sed}"], check=True)
    assert file.read_text() == f"{nat}*filter\n:ufw-after-forward - [0:0]\n{LINE}\nCOMMIT\n{nat}"


def test_ufw_is_checked_for_ipv6_only_if_the_node_uses_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rules = {"ip6tables": UFW.replace("ufw-", "ufw6-") + "-A FORWARD -p ipv6-icmp -j ACCEPT\n"}
    monkeypatch.setattr(firewall, "_stdout_or_empty", lambda program, *_: rules.get(program, ""))
    monkeypatch.setattr(firewall, "CONNECT_SCRIPT", tmp_path / "script")
    assert not firewall.blocking_rules()
    (tmp_path / "script").touch()
    (found,) = firewall.blocking_rules()
    line = LINE.replace("ufw-", "ufw6-")
    assert found.traffic == {Traffic.INBOUND} and line in found.command and "after6.rules" in found.command
    rules["ip6tables"] += f"-A FORWARD -j ufw6-after-forward\n{line}"
    assert not firewall.blocking_rules()
