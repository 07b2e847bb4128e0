"""A mesh on a real Gitea with services in every state, and a record of the data that each must have.

A client writes to the application Gitea, whose database is on the other node. All other applications are
instances of a small module, which stores each word as a file and as a row.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Any

import pytest

from tests.apps.wait import wait_until
from tests.forge.gitea_server import running_gitea
from tests.lab.backup_site import CLIENT, CREDENTIAL, KEYS, SPARES, STORAGE, serve_storage
from tests.lab.enclosure import in_network_of
from tests.lab.lab import Lab
from tests.lab.network import WORLD
from tests.lab.notes_site import ignore_memory_limits
from tests.lab.quick_start import SECOND, SERVER, SITE, password_in, run_on_laptop
from tests.lab.registry import push_image
from tests.lab.snapshots import add_second_node, started_mesh
from tests.lab.software import POSTGRES, images
from tests.lab.workstation import Workstation

# These two have Debian 13, like the node on which the other scenarios run previews.
SUCCESSOR, _, LAST_MACHINE = SPARES
STAGING, PREVIEW = "notes-staging", "notes-staging-pr-1"
ARCHIVE, ARCHIVE_SERVER, DRAFTS = "archive", "postgres-records", "drafts"
STOPPED = (ARCHIVE, DRAFTS)
"""Each node has a stopped application. The database server of the first is stopped too."""
REMOVED = REPLACED_NOTES, LOST_NOTES, RECOVERED_NOTES = ("replaced", "lost", "recovered")
"""The removed applications, named after the stage that their restore follows."""

_INSTANCES = {
    "notes-second": f"--node {SECOND}",
    STAGING: f"--node {SERVER} --environment staging",
    ARCHIVE: f"--node {SERVER} --environment records",
    DRAFTS: f"--node {SECOND}",
    REPLACED_NOTES: f"--node {SERVER}",
    LOST_NOTES: f"--node {SECOND}",
    RECOVERED_NOTES: f"--node {SERVER}",
}
REWIND = " ".join(f"--rewind-database {each}" for each in ("gitea", "notes", *_INSTANCES))
_MODULE = """\
module: notes
requires:
  data: {host: directory, owner: '999:999', mode: '0700'}
  database: {module: postgres-database}
containers:
  notes:
    image: IMAGE
    entrypoint: [sh, /notes, idle]
    user: '999:999'
    keep-capabilities: []
    env:
      PGHOST: '${database:host}'
      PGPORT: '${database:port}'
      PGUSER: '${database:user}'
      PGDATABASE: '${database:database}'
    files:
      /password: '${database:password}'
      /notes: |
        set -e
        export PGPASSWORD="$(cat /password)"
        sql() { psql -qAt -v ON_ERROR_STOP=1 -c 'CREATE TABLE IF NOT EXISTS notes (word text)' -c "$1"; }
        case $1 in
          idle) trap 'exit 0' INT TERM; sleep 86400 & wait ;;
          write) : > "/data/$2"; sql "INSERT INTO notes VALUES ('$2')" ;;
          read) ls /data; sql 'TABLE notes' ;;
        esac
    mounts: {/data: data}
    health: {command: [ls, /data], within: 5m}
"""
_WRITER = f"""\
{CLIENT} write {SITE} | while read -r number; do echo "$number $(date +%s)"; done >> /root/written
"""
_LATE_STAMP_SECONDS = 10
"""How long the client may take to log a write that was acknowledged just before a power cut."""


def await_value(observe: Callable[[], object], expected: object) -> None:
    """Wait for the nodes' timers, and show the last value if it never becomes the expected one."""
    with suppress(AssertionError):
        wait_until(lambda: observe() == expected, within=900)
        return
    found = observe()
    assert found == expected, f"expected {expected}, but found {found}"


class AnyStateMesh(Workstation):
    """The operator's commands, and the checks that follow each of them."""

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab)
        self.image = _publish_image(lab)
        self.machines = {SERVER, SECOND, SUCCESSOR}
        """The machines that are nodes and are switched on."""
        self.words: dict[str, list[str]] = {name: [] for name in ("notes", *_INSTANCES, PREVIEW)}
        self.stopped: set[str] = set()
        self.removed: set[str] = set()
        self.announced_losses: list[range] = []
        """The periods, in Unix time, in which the client's writes may be missing."""

    # --- Operations ---

    def deploy(self, line: str) -> None:
        """Merge the command's pull request. Failures may be temporary, so `assert_healthy` judges them."""
        self.merge(self.run(f"{line} || [ $? = 75 ]"))
        self.run("git pull -q && { gitmesh sync || true; }")

    def remove_node(self, arguments: str) -> str:
        """Repeat `node remove` after each merge, and return the result at which it stops."""
        line = f"gitmesh node remove {arguments} --yes --wait 20"
        while (answer := self.query(line))["result"] == "awaits-merge":
            self.merge(answer["pull_request"])
        return answer["result"]

    def recover(self, machine: str) -> dict[str, Any]:
        """Repeat `recover` without a clone after each of its two merges, and return its result."""
        host = f"root@{self.lab.addresses[machine]}"
        line = (
            f"GITEA_TOKEN=$(cat forge-token) gitmesh recover {STORAGE} {host} "
            f"--storage-key {CREDENTIAL} {KEYS} {REWIND} --yes --wait 20"
        )
        self.laptop.shell("rm -rf ~/example")
        for _ in range(2):
            output = run_on_laptop(self.lab, line, check=False, within=1800).said
            assert "/pulls/" in output, output
            self.merge(output)
        run_on_laptop(self.lab, f"{line} --format json > ~/result || ! cat ~/result", within=1800)
        self.machines.add(machine)
        return json.loads((self.laptop.home / "result").read_text())

    def switch_off(self, machine: str) -> None:
        self.lab[machine].cut_power()
        self.machines.remove(machine)

    def back_up_and_lose(self, machine: str) -> range:
        """Cut the machine's power while the client writes. Return the period since the backup began."""
        began = int(time.time())
        self.run("gitmesh backup run")
        self.acknowledged()
        self.switch_off(machine)
        return range(began, int(time.time()) + _LATE_STAMP_SECONDS)

    def accept_loss(self, point_time: int, since_backup: range) -> None:
        """Expect the client's data to return to an announced point."""
        assert point_time in since_backup, f"the point of {point_time} is not the newest: {since_backup}"
        self.announced_losses.append(range(point_time, since_backup.stop))

    def restore_removed(self, name: str) -> None:
        self.await_final_points()
        self.deploy(f"gitmesh restore {name} --at latest --yes")
        self.removed.remove(name)
        self.assert_healthy()

    # --- Data ---

    @property
    def running(self) -> list[str]:
        return [name for name in self.words if name not in self.stopped | self.removed]

    def write(self, word: str) -> None:
        """Store a word in every running instance."""
        for name in self.running:
            self.run(f"gitmesh exec {name} -- sh /notes write {word}")
            self.words[name].append(word)

    def assert_has_words(self, name: str) -> None:
        self.run(f"gitmesh exec {name} -- sh /notes read > ~/words")
        found, expected = (self.laptop.home / "words").read_text().split(), self.words[name]
        assert sorted(found) == sorted(expected * 2), f"{name} has the files and rows {found}, not {expected}"

    def acknowledged(self) -> dict[str, int]:
        """Wait for two more of the client's writes, and return the time of each one so far."""

        def logged() -> dict[str, int]:
            *lines, _incomplete = (self.laptop.home / "written").read_text().split("\n")
            return {number: int(stamp) for number, stamp in map(str.split, lines)}

        count = len(logged())
        wait_until(lambda: len(logged()) > count + 1)
        return logged()

    def assert_no_write_is_lost(self) -> None:
        acknowledged = self.acknowledged()
        stored = set(self.run(f"{CLIENT} read {SITE}").split())
        lost = {
            number: stamp
            for number, stamp in acknowledged.items()
            if number not in stored and not any(stamp in each for each in self.announced_losses)
        }
        assert not lost, f"these writes are outside of {self.announced_losses}: {lost}"
        for name in self.running:
            self.assert_has_words(name)

    # --- State ---

    def await_final_points(self) -> None:
        def saved() -> set[str]:
            listed = self.query("gitmesh backup list")["removed"].values()
            final = (each for each in listed if any(one["reason"] == "removal" for one in each["points"]))
            return self.removed & {each["assignment"].partition("@")[0] for each in final}

        await_value(saved, self.removed)

    def due_backups(self) -> set[str]:
        """Return the applications that await a backup. A stopped one has no later one scheduled."""
        due = set()
        for id_, each in self.query("gitmesh backup list")["sets"].items():
            name = id_.partition("@")[0]
            if each["due"] and (name in self.stopped or each["due"] <= time.time()):
                due.add(name)
        return due

    def states(self) -> dict[str, str]:
        """Return the state of each application and of the server that stops, as `status` shows it."""
        nodes = self.query("gitmesh status")["nodes"]
        shown = {id_: each["state"] for node in nodes for id_, each in node["assignments"].items()}
        states = {id_.partition("@")[0]: state for id_, state in shown.items()}
        return {name: states[name] for name in ("gitea", ARCHIVE_SERVER, *self.words) if name in states}

    def assert_healthy(self) -> None:
        """Wait until status has no failure and no wait, and the backups after a move or restore are done."""
        watch = "for _ in $(seq 30); do gitmesh status --watch && exit; sleep 10; done; exit 1"
        self.run(watch)
        await_value(self.due_backups, set())
        self.run(watch)
        expected = dict.fromkeys(("gitea", ARCHIVE_SERVER, *self.running), "applied")
        await_value(self.states, expected | dict.fromkeys(self.stopped, "stopped"))

    def services_with_containers(self) -> set[str]:
        command = "podman ps --format '{{.Names}}' 2> /dev/null"
        return {name for each in self.machines for name in _services_in(self.lab[each].shell(command))}

    def assert_stopped_services_stayed_stopped(self, new_machine: str) -> None:
        """Check that none runs, and that the machine that took over has never started an application."""
        events = "podman events --stream=false --filter event=start --format '{{.Name}}' 2> /dev/null"
        started = _services_in(self.lab[new_machine].shell(events))
        assert "notes" in started and started.isdisjoint(STOPPED), started
        await_value(lambda: self.services_with_containers() & (self.stopped | self.removed), set())


def _publish_image(lab: Lab) -> str:
    """Publish the PostgreSQL clients without the name and settings by which gitmesh detects a server."""
    server = images()[POSTGRES]
    path = [each for each in server.changes if each.startswith("ENV PATH=")]
    return push_image(lab.network.enclosure, lab.folder, "example/notes:1", replace(server, changes=path))


def _services_in(container_names: str) -> set[str]:
    return set(re.findall(r"(?m)^example\.([^.]+)\.(?:notes|postgres)$", container_names))


def _prepare_machines(mesh: AnyStateMesh) -> None:
    for name in (SERVER, SECOND, SUCCESSOR, LAST_MACHINE):
        ignore_memory_limits(mesh.lab[name])
    serve_storage(mesh.lab)
    mesh.serve_dns(mesh.lab[SERVER])
    mesh.run(f"gitmesh node add {SUCCESSOR} --on root@{mesh.lab.addresses[SUCCESSOR]} --yes && gitmesh sync")


def _add_services(mesh: AnyStateMesh) -> None:
    password = password_in(mesh.run(f"gitmesh add gitea --node {SECOND} --yes"))
    (mesh.laptop.home / "password").write_text(password)
    mesh.run("mkdir modules/notes")
    (mesh.laptop.home / "example/modules/notes/module.yaml").write_text(_MODULE.replace("IMAGE", mesh.image))
    mesh.run(f"gitmesh add notes --node {SERVER} --yes")
    for name, options in _INSTANCES.items():
        mesh.run(f"gitmesh add notes --instance {name} {options} --yes")
    mesh.run(f"gitmesh preview {STAGING} 1 1 --sync")


def _stop_and_remove_services(mesh: AnyStateMesh) -> None:
    """Give each service one word that its first restore point has, and one that it lacks."""
    mesh.write("first")
    mesh.run(f"gitmesh backup enable {STORAGE} --storage-key {CREDENTIAL} --continuous off --wait 20")
    mesh.write("last")
    mesh.run(f"gitmesh stop {' '.join(STOPPED)}")
    for name in REMOVED:
        mesh.run(f"gitmesh remove {name}")
    mesh.run("gitmesh sync --commit")
    mesh.stopped.update(STOPPED)
    mesh.removed.update(REMOVED)
    mesh.run(f"gitmesh backup run {DRAFTS}")
    mesh.await_final_points()


def _start_client(mesh: AnyStateMesh) -> None:
    (mesh.laptop.home / "writer").write_text(_WRITER)
    mesh.run("touch ~/written && systemd-run -E SSL_CERT_FILE sh /root/writer")
    mesh.acknowledged()


@contextmanager
def any_state_mesh(temporary: pytest.TempPathFactory) -> Iterator[AnyStateMesh]:
    """Boot the mesh. `ARCHIVE_SERVER` still runs, and no backup has the last write of `ARCHIVE`."""
    with started_mesh(temporary, add_second_node, spares=SPARES) as lab:
        mesh = AnyStateMesh(lab)
        _prepare_machines(mesh)
        _add_services(mesh)
        _stop_and_remove_services(mesh)
        with in_network_of(mesh.enclosure.first), running_gitea(f"{WORLD}.1") as forge:
            mesh.move_to_forge(forge)
            _start_client(mesh)
            yield mesh
