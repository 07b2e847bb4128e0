"""When enrolment sets a node's `ipv6`, what that changes, and the advice about AAAA records."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from gitmesh.app.keys.node_token import NodeFile
from gitmesh.app.nodes.remote_enrol import with_network_settings
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.host.node.firewall import SAVED_RULES, Traffic
from tests.cli.commands.test_start import HOST, Laptop, laptop
from tests.formats import CURRENT_RELEASE

__all__ = ["laptop"]
pytestmark = pytest.mark.integration
ADDRESS, OTHER = "2001:db8::7", "2001:db8::8"
KEYS = f"keys: {{sign: 'ed25519:{'A' * 43}=', seal: 'x25519:{'A' * 43}=', epoch: 1}}\n"
NODE = "nodes/delphi.yaml"


def mesh_with(laptop: Laptop, release: str, node_lines: str) -> Checkout:
    laptop.init()
    checkout = open_mesh(Path("example"))
    settings = re.sub(r"(?m)^gitmesh: .*", f"gitmesh: '{release}'", checkout.files["mesh.yaml"].decode())
    settings = settings.replace("request-log: true", "")
    settings = settings.replace("ask-to-deploy: true", "").replace("error-excerpts: true", "")
    return checkout.with_files(
        {"mesh.yaml": settings.encode(), NODE: checkout.files[NODE] + node_lines.encode()}
    )


@pytest.mark.parametrize(
    ("release", "lines", "has_ipv6", "setting"),
    [
        pytest.param(CURRENT_RELEASE, "", True, True, id="new node"),
        pytest.param(CURRENT_RELEASE, "", False, None, id="new node without IPv6"),
        pytest.param("0.3.0", "", True, None, id="old controller"),
        pytest.param(CURRENT_RELEASE, "ipv6: false\n", True, False, id="declined"),
        pytest.param(CURRENT_RELEASE, KEYS, True, None, id="replacement opens nothing"),
        pytest.param(CURRENT_RELEASE, f"{KEYS}ipv6: true\n", True, True, id="replacement with IPv6"),
        pytest.param(CURRENT_RELEASE, f"{KEYS}ipv6: true\n", False, False, id="replacement without IPv6"),
    ],
)
def test_enrolment_follows_the_machine(
    laptop: Laptop, release: str, lines: str, has_ipv6: bool, setting: bool | None
) -> None:
    checkout = mesh_with(laptop, release, f"public: 203.0.113.7\n{lines}")
    (laptop.ssh / "says").write_text(f"Welcome\nipv6 {ADDRESS}\n" if has_ipv6 else "Welcome\n")
    file = with_network_settings(checkout, NodeFile("delphi", checkout.files[NODE]), HOST)
    assert file.check(checkout).mesh.nodes["delphi"].ipv6 is setting


@pytest.mark.parametrize(
    ("address", "records", "mentioned"),
    [
        (ADDRESS, [], {ADDRESS}),
        (ADDRESS, [ADDRESS], set()),
        (ADDRESS, [OTHER], {ADDRESS, OTHER}),
        ("", [OTHER], {OTHER}),
    ],
)
def test_start_compares_aaaa_records(
    laptop: Laptop, address: str, records: list[str], mentioned: set[str]
) -> None:
    laptop.names.update(records)
    done = laptop.start("--dry-run", ipv6=address)
    assert done.exit_code == 0, done.output
    assert set(re.findall(r"2001:db8::\d", done.output)) == mentioned


@pytest.mark.parametrize(
    ("public", "facts"),
    [
        ("192.168.1.7", ""),
        ("203.0.113.7", "ipv6-rule -P FORWARD DROP"),
        ("203.0.113.7", "ipv6-rule -A FORWARD -j REJECT --reject-with icmp6-adm-prohibited"),
    ],
)
def test_hidden_machine_needs_an_aaaa_record(laptop: Laptop, public: str, facts: str) -> None:
    checkout = mesh_with(laptop, CURRENT_RELEASE, f"public: {public}\n")
    (laptop.ssh / "says").write_text(f"ipv6 {ADDRESS}\n{facts}\n")
    file = NodeFile("delphi", checkout.files[NODE])
    assert with_network_settings(checkout, file, HOST) == file
    laptop.names.add(ADDRESS)
    assert with_network_settings(checkout, file, HOST).check(checkout).mesh.nodes["delphi"].ipv6


@pytest.mark.parametrize(
    ("release", "lines", "recorded"),
    [
        (CURRENT_RELEASE, "", (ADDRESS,)),
        (CURRENT_RELEASE, f"{KEYS}interface-addresses: ['{OTHER}']\n", (ADDRESS,)),
        ("0.3.0", "", None),
    ],
)
def test_enrolment_records_the_addresses(
    laptop: Laptop, release: str, lines: str, recorded: tuple[str] | None
) -> None:
    checkout = mesh_with(laptop, release, lines)
    (laptop.ssh / "says").write_text(f"Welcome\n2: eth0    inet6 {ADDRESS}/64 scope global\n")
    file = with_network_settings(checkout, NodeFile("delphi", checkout.files[NODE]), HOST)
    assert file.check(checkout).mesh.nodes["delphi"].interface_addresses == recorded


def test_start_and_node_add_print_the_fix_for_a_final_reject(
    laptop: Laptop, caplog: pytest.LogCaptureFixture
) -> None:
    facts = {"ipv4-rule": "-A FORWARD -j REJECT", "saved-rules": "there"}
    done = laptop.start("--dry-run", **facts)
    assert done.exit_code == 0 and Traffic.INBOUND.value in done.output and str(SAVED_RULES) in done.output
    checkout = mesh_with(laptop, CURRENT_RELEASE, "")
    (laptop.ssh / "says").write_text("ipv4-rule -A FORWARD -j REJECT\n")
    with_network_settings(checkout, NodeFile("delphi", checkout.files[NODE]), HOST)
    assert Traffic.INBOUND.value in caplog.text
