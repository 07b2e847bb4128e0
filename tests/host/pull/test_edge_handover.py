"""The port guards and the relay on each node while the edge moves."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock, create_autospec

import pytest
from msgspec.structs import replace

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.declaration import Declaration, GuardSpec
from gitmesh.core.model.relay import RELAY_PORT, RelaySpec
from gitmesh.core.model.transfer import TransferPhase, TransferProgress
from gitmesh.fsops import RootDir
from gitmesh.host.data.journal import TransferJournal, begin_journal, remove_journal
from gitmesh.host.pull.guarded_specs import guarded_specs
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.next_glance import watched_files
from gitmesh.host.pull.node_network import _relay_ports
from gitmesh.host.runtimes.guard.script import guard_script
from gitmesh.host.runtimes.nat_rules import GUARD_SCRIPT
from gitmesh.host.runtimes.relay_unit import RELAY_SERVICE, install_relay, installed_relays, relay_command
from gitmesh.host.runtimes.units import ETC_UNITS
from tests.core.resolve.test_edge_move import EDGE, MOVE, NEW, OLD, edge_move, enrolled, ssh_move
from tests.core.resolve.test_routes import assignment, resolved


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Any]:
    with RootDir(tmp_path) as root:
        yield create_autospec(LocalNode, root=root)


def declarations(name: str) -> list[Declaration]:
    protected = {"assignments/athens/app.yaml": assignment({"allow": ["192.0.2.0/24"]})}
    return [build_declarations(each)[name] for each in edge_move(protected)]


def test_protected_service_admits_the_old_edge_until_the_handover(node: Any) -> None:
    node.applied_declaration.return_value, after = declarations("athens")
    node.applied_ids.return_value = ("app@athens",)
    node.root.write(GUARD_SCRIPT, b"")
    (transfer,) = after.transfers.values()
    begin_journal(node.root, TransferJournal(transfer=transfer, started=0))
    assert guarded_specs(node, after)["app@athens"].guards[0].sources == (NEW, OLD)
    remove_journal(node.root, transfer.id)
    assert guarded_specs(node, after)["app@athens"].guards[0].sources == (NEW,)


def test_containers_of_the_old_node_cannot_use_the_relay_port(node: Any) -> None:
    _, after = declarations("delphi")
    script = guard_script(replace(after, assignments=guarded_specs(node, after)))
    closed, admitted = f"{NEW} . {RELAY_PORT},", f'{NEW} . {RELAY_PORT} . "<{after.name}.mesh>",'
    assert {each.strip() for each in script.splitlines() if f"{NEW} . {RELAY_PORT}" in each} == {
        closed,
        admitted,
    }


def test_relay_runs_only_while_the_edge_is_away(node: Any) -> None:
    before, after = declarations("delphi")
    node.applied_declaration.return_value = before
    for applied, declared, relays in (
        ({"caddy@delphi": Mock()}, after, False),
        ({}, after, True),
        ({}, before, False),
    ):
        node.state.applied.return_value.assignments = applied
        assert not _relay_ports(node, Mock(), declared)
        assert node.root.exists(f"{ETC_UNITS}/{RELAY_SERVICE}") == relays


def test_relay_port_stays_closed_until_the_edge_has_returned(node: Any) -> None:
    returning, away = declarations("delphi")
    for relays in (away.relays, ()):
        install_relay(node.root, relays)
        guards = [each for spec in guarded_specs(node, returning).values() for each in spec.guards]
        assert (GuardSpec(NEW, RELAY_PORT) in guards) == bool(relays)


def test_relay_follows_a_second_move_only_at_its_handover(node: Any) -> None:
    files = enrolled() | {"assignments/athens/app.yaml": ""}  # a site would involve the vault's node anyway
    record = resolved({}, files | MOVE).record
    edge = replace(record.of("caddy@athens"), forwarded_by=("delphi",))
    record = replace(record, assignments={**record.assignments, "caddy@athens": edge})
    again = {EDGE: "", "assignments/sparta/caddy.yaml": MOVE["assignments/athens/caddy.yaml"]}
    after = build_declarations(resolved({}, files | again, record))["delphi"]
    (transfer,) = after.transfers.values()
    install_relay(node.root, declarations("delphi")[1].relays)
    for phase, target in ((TransferPhase.READY, NEW), (TransferPhase.DONE, transfer.nodes["sparta"].address)):
        progress = TransferProgress(phase=phase)
        begin_journal(node.root, TransferJournal(transfer=transfer, started=0, progress=progress))
        assert not _relay_ports(node, Mock(), after)
        assert {each.target for each in installed_relays(node.root)} == {target}
        guards = [each for spec in guarded_specs(node, after).values() for each in spec.guards]
        assert GuardSpec(target, RELAY_PORT) in guards


def test_relay_is_started_only_once_it_listens(node: Any) -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as other,
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager,
    ):
        manager.bind("")
        environment = {"NOTIFY_SOCKET": f"@{manager.getsockname()[1:].decode()}"}
        relays = [RelaySpec("127.0.0.1", other.getsockname()[1], NEW, RELAY_PORT)]
        install_relay(node.root, relays)
        assert b"Type=notify" in node.root.read(f"{ETC_UNITS}/{RELAY_SERVICE}")
        command = relay_command(node.root, relays)
        assert subprocess.run(command, env=environment, check=False, timeout=30).returncode
        with pytest.raises(BlockingIOError):
            manager.recv(64, socket.MSG_DONTWAIT)
        other.close()
        manager.settimeout(30)
        with subprocess.Popen(command, env=environment) as relay:
            try:
                assert manager.recv(64) == b"READY=1"
            finally:
                relay.terminate()


def test_glance_notices_a_relay_that_has_stopped(node: Any) -> None:
    node.state.applied.return_value.assignments = {}
    directory = node.root.path / "run/gitmesh-relay"
    directory.mkdir(parents=True)
    running = watched_files(node)
    directory.rmdir()
    assert watched_files(node) != running


def test_ssh_port_is_forwarded_only_once_its_service_has_left(node: Any) -> None:
    node.applied_declaration.return_value, after = (build_declarations(each)["athens"] for each in ssh_move())
    for applied, count in (({"app@athens": Mock()}, 0), ({}, 1)):
        node.state.applied.return_value.assignments = applied
        assert not _relay_ports(node, Mock(), after)
        assert len(installed_relays(node.root)) == count
