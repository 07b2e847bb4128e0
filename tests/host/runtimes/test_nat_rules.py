"""podman's rules, as iptables and nft list them for each of netavark's drivers."""

from __future__ import annotations

import pytest

from gitmesh.host.runtimes.nat_rules import NatClient, missing_from_listing

IPTABLES = """\
-A POSTROUTING -j NETAVARK-HOSTPORT-MASQ
-A POSTROUTING -s 10.89.0.0/24 -j NETAVARK-1D8721804F16F
-A POSTROUTING -s 10.89.1.0/24 ! -o docker0 -j MASQUERADE
-A NETAVARK-DN-1D8721804F16F -p udp -m udp --dport 51820 -j DNAT --to-destination 10.89.0.22:51820
"""
NFTABLES = """\
ip saddr 10.89.0.0/24 jump nv_2f259bab_10_89_0_0_nm24
ip saddr 10.89.1.0/24 accept
ip daddr 10.77.0.11 udp dport 51820 dnat ip to 10.89.0.22:51820
"""


@pytest.mark.rule("E3")
@pytest.mark.parametrize("listing", [IPTABLES, NFTABLES], ids=["iptables", "nftables"])
def test_missing_masquerade_and_dnat_rules_are_detected(listing: str) -> None:
    whole = {NatClient("10.89.0.22", True), NatClient("10.89.0.3", False)}
    lacking = {NatClient("10.89.0.2", True), NatClient("10.89.1.2", False)}
    assert missing_from_listing(listing, whole | lacking) == lacking
    assert missing_from_listing("", whole) == whole
