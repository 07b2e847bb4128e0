"""Backups, restores and moves of stopped services on folder nodes, with real PostgreSQL and restic."""

from __future__ import annotations

import os
import shutil
import time
from contextlib import ExitStack
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from gitmesh import __version__
from gitmesh.app.backup import stopped_server
from gitmesh.app.edits.lost_data import plan_lost_services, restore_services
from gitmesh.app.edits.save_edits import write_changes
from gitmesh.app.remove_node.plan import _move_conflicts
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.waiting.await_restore import is_running
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.backups import backups_of, removed_applications
from gitmesh.core.model.backup import DAY
from gitmesh.core.plan.transfer_plan import transfer_steps
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.backup.job import BackupJob
from gitmesh.host.backup.restic import BackupError
from gitmesh.host.backup.state import BackupTask
from gitmesh.host.node.state import StateStore
from gitmesh.host.pull import node_network
from gitmesh.host.pull.backups import application_backup
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from gitmesh.report.status.backups import backup_summary
from gitmesh.trust.secret import Secret
from tests.cli.commands.backup_setup import APP, DATA, backup, deploy, gitmesh, run_on
from tests.cli.commands.backup_setup import MODULE as NOTES
from tests.cli.commands.test_restore_copy import applied_files, postgres_on, stop_daemons  # noqa: F401 - a fixture
from tests.cli.commands.test_restore_point import restore
from tests.cli.mesh_setup import gitmesh as command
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

    def pull(self, node):
        result = self.world.pull(node)
        self.follow_containers()
        return result

    def settle(self):
        """Deploy main, and pull until no node has a problem or a change."""
        deploy(self.world)
        for _ in range(15):
            self.world.pass_time(70)
            results = []
            for node in self.nodes:
                results.append(self.pull(node))
            reports = [each.backups.report for each in results if each.backups.report]
            sets = [each for one in reports for name, each in one.sets.items() if name != "mesh"]
            is_due = any(0 < each.due <= self.world.now for each in sets)
            is_due = is_due or any(each.requests for each in reports)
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


def stop_without_a_point(site, monkeypatch):
    """Stop both services, and leave the last backup to the next pulls, which find the server stopped."""
    with monkeypatch.context() as postponed:
        postponed.setattr("gitmesh.host.pull.backups.backup_status._schedule_last_point", lambda *_: None)
        site.run("stop", "notes", "postgres")
    site.has_run.clear()


def test_service_and_its_server_stay_stopped_through_a_backup_a_move_and_a_restore(site, monkeypatch):
    def guard_ports(node, runtime, declaration, repair):
        for id_, spec in declaration.assignments.items():
            site.guards.update((id_, each.sources) for each in spec.guards)
            if id_ == f"postgres@{site.server_node}" and spec.stopped and "postgres" in site.has_run:
                assert spec.guards, "it is closed until it has stopped"
        return original(node, runtime, declaration, repair=repair)

    world, original = site.world, node_network._guard_ports
    site.write("last")
    stop_without_a_point(site, monkeypatch)
    monkeypatch.setattr(node_network, "_guard_ports", guard_ports)
    assert not is_listed_as_saved(world) and not site.server_node

    count = len(site.points())
    site.settle()
    assert len(site.points()) == count + 1 and is_listed_as_saved(world) and not site.server_node
    own, reader = ADDRESSES["sparta"], ADDRESSES["athens"]
    assert site.guards == {("postgres@sparta", (reader, own)), ("postgres@sparta", (own,))}
    monkeypatch.setattr(node_network, "_guard_ports", original)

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


def test_stopped_server_runs_only_around_the_tries_of_a_backup(site, monkeypatch):
    def fail(*_):
        raise BackupError("the storage is full")

    world = site.world
    site.write("last")
    stop_without_a_point(site, monkeypatch)
    with monkeypatch.context() as failing:
        failing.setattr(application_backup, "take_point", fail)
        for seconds in (DAY, 300, 300, 300):
            world.pass_time(seconds)
            site.pull("athens")
            site.pull("sparta")
    assert site.has_run == {"postgres"} and not site.server_node and not is_listed_as_saved(world)

    site.run("remove", "notes")
    assert not open_mesh(world.mesh).record.final_points and not site.server_node
    world.round()
    assert [each.has_last_writes for each in removed_applications(collect_status(world.mesh))] == [True]


def test_database_moves_between_stopped_servers(site):
    def pull(node):
        if node in servers:  # both servers have the same container name
            container.write_text(in_postgres(servers[node]))
        result = world.pull(node)
        if node in servers and is_installed(node) != (node in running):
            (servers[node].stop if node in running else servers[node].start)()
            running.symmetric_difference_update({node})
        assert not site.installed_on("notes")
        return result

    def is_installed(node):
        return any(world.root(node).glob("var/lib/gitmesh/files/postgres@*/*.json"))

    world, port = site.world, free_port()
    container = world.folder / "containers" / f"{open_mesh(world.mesh).mesh.name}.postgres.postgres"
    world.write("assignments/delphi/postgres.yaml", f"stopped: true\nplace: {{sql: {port}}}\n")
    world.edit("assignments/athens/notes.yaml", ["pins", "database"], "postgres@sparta")
    site.run("stop", "notes", "postgres@sparta")
    with postgres_on(world, "delphi", ADDRESSES["delphi"], port) as target:
        target.stop()
        servers, running, site.pull = {"sparta": site.server, "delphi": target}, set(), pull
        world.edit("assignments/athens/notes.yaml", ["pins", "database"], "postgres@delphi")
        checkout = open_mesh(world.mesh)
        (step,) = transfer_steps(checkout.record, checkout.resolve()[0])
        assert len(step.why) == 5, "the route, the method and the start of each server"
        site.settle()
        assert not open_mesh(world.mesh).record.transfers and not running

        del site.pull
        site.server, site.server_node = target, None
        site.run("resume", "notes", "postgres@delphi")
        assert site.sql("SELECT note FROM notes") == ["first"]


def test_service_that_never_started_moves_with_an_empty_directory(tmp_path):
    world = World.begin(tmp_path / "world", int(time.time()))
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/sparta", "assignments/delphi/caddy.yaml")
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    deploy(world)
    world.round()
    world.write("modules/notes/module.yaml", NOTES)
    world.write("assignments/athens/notes.yaml", "stopped: true\n")
    site = StoppedSite(world, None)
    site.pull = world.pull
    site.settle()
    for node in ("sparta", "delphi"):
        site.run("move", "notes", node)
        assert not open_mesh(world.mesh).record.transfers and not site.installed_on("notes")
    with RootDir(world.root("delphi")) as root:  # or the start would keep root as the directory's owner
        assert os.geteuid() or not StateStore(root).applied().assignments["notes@delphi"].directories
    site.run("resume", "notes")
    assert site.installed_on("notes") == "delphi"


def test_operators_backup_waits_for_the_stopped_server(site, monkeypatch):
    def await_servers(job, *, manual):
        with monkeypatch.context() as booted:  # where timers start these pulls
            booted.setattr(job, "in_containers", True)
            booted.setattr("gitmesh.host.backup.job.time", SimpleNamespace(monotonic=lambda: 0, sleep=pull))
            original(job, manual=manual)

    def pull(_):
        assert len(pulls) < 3
        pulls.append([site.pull(node) for node in ("athens", "sparta")])

    site.run("stop", "notes", "postgres")
    site.world.pass_time(DAY)
    site.settle()
    original, pulls = BackupJob.await_stopped_servers, []
    monkeypatch.setattr(BackupJob, "await_stopped_servers", await_servers)
    assert run_on(site.world, "athens")["point"]["reason"] == "manual"
    site.settle()
    assert pulls and not site.server_node


def test_dump_is_loaded_into_a_stopped_server(site, monkeypatch, tmp_path):
    dump = tmp_path / "dump.sql"
    dump.write_text(
        "--\n-- PostgreSQL database dump\n--\nCREATE TABLE public.notes (note text);\n"
        "-- Data for Name: notes; Type: TABLE DATA; Schema: public; Owner: -\n"
        "COPY public.notes (note) FROM stdin;\nloaded\n\\.\n"
        "--\n-- PostgreSQL database dump complete\n--\n"
    )
    site.run("stop", "notes", "postgres")
    site.has_run.clear()
    load = ("restore", "notes", dump, "--root", site.world.root("sparta"))
    assert command(*load).exit_code == 1, "nothing starts a pull"

    monkeypatch.setattr(stopped_server, "has_systemd", lambda _: True)
    monkeypatch.setattr(stopped_server, "run", lambda *_: pulls.append(site.pull("sparta")))
    pulls = []
    loaded = command(*load)
    assert loaded.exit_code == 0, loaded.output
    (remark,) = {*pulls[0].remarks} - {*pulls[-1].remarks}
    assert remark.startswith("postgres@sparta: "), "status says why the server runs"
    assert site.has_run == {"postgres"} and not site.server_node
    site.run("resume", "notes", "postgres")
    assert site.sql("SELECT note FROM notes") == ["loaded"]
