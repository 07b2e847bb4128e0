"""Replace the first server, lose an ordinary node and lose the first node, with services in every state.

A client writes throughout. Each stage takes one command, which is repeated only after a merge or a DNS
change. The tests share state and run in order.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.lab.any_state import (
    ARCHIVE,
    ARCHIVE_SERVER,
    LAST_MACHINE,
    LOST_NOTES,
    PREVIEW,
    RECOVERED_NOTES,
    REPLACED_NOTES,
    REWIND,
    STOPPED,
    SUCCESSOR,
    AnyStateMesh,
    any_state_mesh,
    await_value,
)
from tests.lab.backup_site import CREDENTIAL, KEYS
from tests.lab.quick_start import SECOND, SERVER

pytestmark = [pytest.mark.soak, pytest.mark.real]
ACCEPTING, NO_RESPONSE = 0, 2
"""Exit codes of pg_isready."""


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AnyStateMesh]:
    with any_state_mesh(tmp_path_factory) as made:
        yield made


def assert_intact(mesh: AnyStateMesh, new_machine: str) -> None:
    mesh.assert_healthy()
    mesh.assert_no_write_is_lost()
    mesh.assert_stopped_services_stayed_stopped(new_machine)


def test_stopped_server_is_closed_to_its_consumer_during_a_backup(mesh: AnyStateMesh) -> None:
    node, container = mesh.lab[SERVER], f"example.{ARCHIVE_SERVER}.postgres"
    (address,) = re.findall(r"(?m)^address: (\S+)", mesh.run(f"cat nodes/{SERVER}.yaml"))
    port = re.findall(r":(\d+)", node.shell(f"podman port {container} 2> /dev/null"))[0]
    is_ready = f"podman exec {container} pg_isready -q -h 127.0.0.1 2> /dev/null"

    def connect_as_consumer() -> int:
        """Use the consumer's network under another name, or the backup would pause this container."""
        network = f"example.{ARCHIVE}"
        node.shell(f"podman network exists {network} || gitmesh exec {ARCHIVE} --new -- ls /data < /dev/null")
        client = ("--entrypoint=pg_isready", mesh.image, "-h", address, "-p", port)
        return node.run("podman", "run", "--rm", f"--network={network}", *client, check=False).status

    before_stop = connect_as_consumer()
    mesh.change(f"gitmesh stop {ARCHIVE_SERVER} --sync")
    mesh.stopped.add(ARCHIVE_SERVER)
    await_value(lambda: ARCHIVE_SERVER in mesh.services_with_containers(), False)

    with ThreadPoolExecutor() as pool:
        backup = pool.submit(mesh.run, f"gitmesh backup run {ARCHIVE}")
        node.run("sh", "-c", f"until {is_ready}; do sleep 1; done", within=600)
        during_backup = connect_as_consumer()
        node.shell(is_ready)  # it ran throughout the attempt
        backup.result()
    assert (before_stop, during_backup) == (ACCEPTING, NO_RESPONSE)


def test_mesh_is_healthy_at_the_start(mesh: AnyStateMesh) -> None:
    mesh.assert_healthy()


def test_first_server_is_replaced(mesh: AnyStateMesh) -> None:
    mesh.write("before-replacement")
    arguments = f"{SERVER} --to {SUCCESSOR} {KEYS}"
    assert mesh.remove_node(arguments) == "awaits-dns"
    mesh.point_dns_at(mesh.lab[SUCCESSOR])
    assert mesh.remove_node(f"{arguments} --dns-changed") == "removed"
    mesh.switch_off(SERVER)


def test_replacement_loses_nothing(mesh: AnyStateMesh) -> None:
    assert_intact(mesh, SUCCESSOR)


def test_removed_service_returns_after_the_replacement(mesh: AnyStateMesh) -> None:
    mesh.restore_removed(REPLACED_NOTES)
    mesh.assert_has_words(REPLACED_NOTES)


def test_lost_ordinary_node_is_removed(mesh: AnyStateMesh) -> None:
    mesh.write("before-loss")
    since_backup = mesh.back_up_and_lose(SECOND)
    arguments = f"{SECOND} --to {SUCCESSOR} --lost {REWIND}"
    plan = mesh.query(f"gitmesh node remove {arguments} --dry-run")["plan"]
    losses = {each["assignment"]: each for each in plan["losses"]}
    mesh.accept_loss(losses[f"gitea@{SECOND}"]["time"], since_backup)
    assert mesh.remove_node(arguments) == "removed"
    mesh.deploy(
        f"gitmesh backup enable --storage-key {CREDENTIAL} --wait 0"
    )  # the lost node knows the old file


def test_lost_node_loses_only_the_announced_writes(mesh: AnyStateMesh) -> None:
    assert_intact(mesh, SUCCESSOR)


def test_removed_service_returns_after_the_loss_of_its_node(mesh: AnyStateMesh) -> None:
    mesh.restore_removed(LOST_NOTES)
    mesh.assert_has_words(LOST_NOTES)


def test_lost_first_node_is_recovered(mesh: AnyStateMesh) -> None:
    gitea = f"gitea@{SUCCESSOR}"
    mesh.write("before-recovery")
    since_backup = mesh.back_up_and_lose(SUCCESSOR)
    times = {each["id"]: each["time"] for each in mesh.query("gitmesh backup list")["sets"][gitea]["points"]}
    mesh.point_dns_at(mesh.lab[LAST_MACHINE])
    announced = mesh.recover(LAST_MACHINE)["points"]
    mesh.accept_loss(times[announced[gitea]], since_backup)
    mesh.words[PREVIEW] = []  # previews have no backups


def test_recovery_loses_only_the_announced_writes(mesh: AnyStateMesh) -> None:
    assert_intact(mesh, LAST_MACHINE)


def test_removed_service_returns_after_all_three_stages(mesh: AnyStateMesh) -> None:
    mesh.restore_removed(RECOVERED_NOTES)
    mesh.assert_has_words(RECOVERED_NOTES)


def test_stopped_services_resume_with_their_last_writes(mesh: AnyStateMesh) -> None:
    mesh.deploy(f"gitmesh resume {ARCHIVE_SERVER} {' '.join(STOPPED)} --sync")
    mesh.stopped.clear()
    mesh.assert_healthy()
    for name in STOPPED:
        mesh.assert_has_words(name)
