"""Backups, restores and moves of stopped services on folder nodes, with real PostgreSQL and restic."""

from __future__ import annotations

import shutil
import time
from contextlib import ExitStack
from urllib.parse import urlsplit

import pytest

from gitmesh import __version__
from gitmesh.app.edits.save_edits import write_changes
from gitmesh.app.edits.lost_data import plan_lost_services, restore_services
from gitmesh.app.remove_node.plan import _move_conflicts
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.waiting.await_restore import is_running
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.backup import DAY
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.backup.job import BackupJob
from gitmesh.host.backup.state import BackupTask
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from gitmesh.host.pull.steps import apply
from gitmesh.report.backups import backup_summary, backups_of
from gitmesh.trust.secret import Secret
from tests.cli.commands.test_backup import APP, DATA, backup, deploy, gitmesh, run_on
from tests.cli.commands.test_backup import MODULE as NOTES
from tests.cli.commands.test_restore_copy import applied_files, postgres_on, stop_daemons  # noqa: F401 - a fixture
from tests.cli.commands.test_restore_point import restore
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.storage_servers import rest_storage
from tests.host.restore.test_database_copy import in_postgres, simulated_environment
from tests.host.servers import free_port
from tests.world import World, git

pytestmark = [pytest.mark.real, pytest.mark.system, pytest.mark.in_process_git, pytest.mark.rule("G18")]
ADDRESSES = {"athens": "127.0.0.7", "sparta": "127.0.0.8", "delphi": "127.0.0.6"}
MODULE = NOTES.replace("requires:", "requires:\n  database: {module: postgres-database}").replace(
    "files: {/key", "files: {/sql: '${database:url}', /key"
)


class StoppedSite:
    """notes@athens with its database on sparta. PostgreSQL runs only where its container is installed."""

    def __init__(self, world, server):
        self.world, self.server, self.server_node = world, server, "sparta"
        self.nodes, self.has_run, self.guards = ["delphi", "athens", "sparta"], set(), set()

    def installed_on(self, module):
        files = self.world.folder.glob(f"nodes/*/var/lib/gitmesh/files/{module}@*/*.json")
        return next((each.parent.name.partition("@")[2] for each in files), None)

    def follow_containers(self):
        node = self.installed_on("postgres")
        self.has_run.update(each for each in ("notes", "postgres") if self.installed_on(each))
        if node != self.server_node:
            if self.server_node:
                self.server.stop()
            if node:
                self.server.address = ADDRESSES[node]
                self.server.start()
            self.server_node = node
        container = f"{open_mesh(self.world.mesh).mesh.name}.postgres.postgres"
        (self.world.folder / "containers" / container).write_text(in_postgres(self.server))

    def settle(self):
        """Deploy main, and pull until no node has a problem or a change."""
        deploy(self.world)
        for _ in range(15):
            self.world.pass_time(70)
            results = []
            for node in self.nodes:
                results.append(self.world.pull(node))
                self.follow_containers()
            reports = [each.backups.report for each in results if each.backups.report]
            sets = [each for one in reports for name, each in one.sets.items() if name != "mesh"]
            is_due = any(0 < each.due <= self.world.now for each in sets)
            if not (is_due or any(each.conditions or each.new for each in results)):
                return deploy(self.world)
        raise AssertionError([(each.conditions, each.new) for each in results])

    def run(self, *command):
        result = gitmesh(self.world, *command)
        assert result.exit_code == 0, result.output
        self.settle()

    def sql(self, statement):
        """Run a statement with the login in the service's own file."""
        files = applied_files(self.world, f"notes@{self.installed_on('notes')}").values()
        url = urlsplit(next(text for text, _ in files if text.startswith(b"postgres")).decode())
        login = (url.username, Secret(url.password), "notes_athens")
        with PostgresSession(self.server.address, self.server.port, *login) as session:
            return [row[0] for row in session.run(statement) or ()]

    def write(self, text):
        (self.world.root("athens") / DATA / "note").write_text(text)
        self.sql("CREATE TABLE IF NOT EXISTS notes (note text)")
        self.sql(f"INSERT INTO notes VALUES ('{text}')")

    def points(self, id_=APP):
        return backups_of(collect_status(self.world.mesh)).sets[id_].points


@pytest.fixture
def site(tmp_path, monkeypatch):
    world, port = World.begin(tmp_path / "world", int(time.time())), free_port()
    due_times = BackupJob.due_times
    monkeypatch.setattr("time.time", lambda: float(world.now))
    monkeypatch.setattr(MeshBackup, "due_times", lambda _: {})
    monkeypatch.setattr(  # verifications are slow
        BackupJob,
        "due_times",
        lambda job: {k: v for k, v in due_times(job).items() if k != BackupTask.VERIFY},
    )
    use_cheap_keys(monkeypatch, tmp_path / "storage")
    environment = simulated_environment(world.folder / "containers", {})
    for name in ("PATH", "CONTAINERS"):
        monkeypatch.setenv(name, environment[name])
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/delphi/caddy.yaml")
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    for name, address in ADDRESSES.items():
        world.edit(f"nodes/{name}.yaml", ["address"], address)
    world.edit("assignments/sparta/postgres.yaml", ["place", "sql"], port)
    world.write("modules/notes/module.yaml", MODULE)
    deploy(world)
    world.round()
    (world.root("sparta") / "var/lib/mesh/postgres/data/PG_VERSION").write_text("17")
    with ExitStack() as stack:
        found = StoppedSite(
            world, stack.enter_context(postgres_on(world, "sparta", ADDRESSES["sparta"], port))
        )
        world.write("assignments/athens/notes.yaml", "{}\n")
        found.settle()
        found.write("first")
        backup(world, "enable", stack.enter_context(rest_storage(tmp_path / "storage")).url, "--wait=0")
        found.settle()
        yield found


def is_listed_as_saved(world):
    return any(
        each.startswith("backed up") and APP in each for each in backup_summary(collect_status(world.mesh))
    )


def test_service_and_its_server_stay_stopped_through_a_backup_a_move_and_a_restore(site, monkeypatch):
    def guard_ports(node, runtime, declaration):
        for id_, spec in declaration.assignments.items():
            site.guards.update((id_, each.sources) for each in spec.guards)
        return original(node, runtime, declaration)

    world, original = site.world, apply._guard_ports
    monkeypatch.setattr(apply, "_guard_ports", guard_ports)
    site.write("last")
    site.run("stop", "notes", "postgres")
    site.has_run.clear()
    assert not is_listed_as_saved(world) and not site.server_node

    count = len(site.points())
    world.pass_time(DAY)
    site.settle()
    assert len(site.points()) == count + 1 and is_listed_as_saved(world) and not site.server_node
    assert site.guards == {("postgres@sparta", (ADDRESSES["athens"], ADDRESSES["sparta"]))}

    (world.root("athens") / DATA / "note").write_text("damaged")
    restore(world)
    world.deploy()
    world.pull("athens")
    assert not is_running(collect_status(world.mesh), [APP])
    site.settle()
    world.round()  # the last deployment has recorded the receipt
    assert is_running(collect_status(world.mesh), [APP]) and not site.server_node

    for old, new in (("athens", "delphi"), ("sparta", "athens")):
        removal = Removal.of(open_mesh(world.mesh).fetched(), old, new)
        moved = removal.with_services_moved()
        assert not list(_move_conflicts(removal, moved))
        site.run("move", *removal.services, new)
        assert not open_mesh(world.mesh).record.transfers
    assert site.points("notes@delphi")[-1].generation == 2
    assert site.has_run == {"postgres"} and not site.server_node

    site.run("resume", "notes", "postgres")
    assert site.sql("SELECT note FROM notes") == ["first", "last"]
    assert (world.root("delphi") / DATA / "note").read_text() == "last"


def test_stopped_service_is_backed_up_after_its_server_has_moved(site):
    site.run("stop", "notes")
    site.has_run.clear()
    site.run("move", "postgres", "delphi")
    assert "point" in run_on(site.world, "athens")
    site.world.pull("athens")
    assert is_listed_as_saved(site.world) and site.has_run == {"postgres"}

    site.server.stop()
    assert "error" in run_on(site.world, "athens")
    site.world.pull("athens")
    assert not is_listed_as_saved(site.world)
    site.server.start()
    site.settle()
    assert is_listed_as_saved(site.world)


def test_stopped_service_and_server_are_recovered_from_lost_nodes(site):
    world, point, lost = site.world, site.points()[-1], ("athens", "sparta")
    site.run("stop", "notes", "postgres")
    for node in lost:
        world.edit(f"nodes/{node}.yaml", ["state"], "revoked")
        shutil.rmtree(world.root(node))
    deploy(world)
    checkout = open_mesh(world.mesh)
    services = list(plan_lost_services(checkout, "delphi", lost, lambda _: point, is_intact=True))
    write_changes(checkout, restore_services(checkout, services))
    deploy(world)
    world.pull("delphi")

    with postgres_on(world, "delphi", ADDRESSES["delphi"], site.server.port) as empty:
        site.server, site.server_node, site.nodes, site.has_run = empty, "delphi", ["delphi"], set()
        site.follow_containers()
        site.settle()
        assert site.has_run == {"postgres"} and not site.server_node
        site.run("resume", "notes", "postgres")
        assert site.sql("SELECT note FROM notes") == ["first"]
        assert (world.root("delphi") / DATA / "note").read_text() == "first"


def test_stopped_servers_run_until_a_transfer_between_them_is_cancelled(site):
    site.run("stop", "notes", "postgres")
    site.world.write("assignments/delphi/postgres.yaml", "stopped: true\n")
    site.world.edit("assignments/athens/notes.yaml", ["pins", "database"], "postgres@delphi")
    deploy(site.world)
    site.world.round()
    for node in ("sparta", "delphi"):
        assert any(site.world.root(node).glob("var/lib/gitmesh/files/postgres@*/*.json"))
    git(site.world.mesh, "checkout", "HEAD~", "assignments/athens/notes.yaml")
    site.world.edit("assignments/athens/notes.yaml", ["pins", "database"], "postgres@sparta")
    site.settle()
    assert not site.installed_on("postgres")
