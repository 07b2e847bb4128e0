"""The last writes of a removed application, on folder nodes with real restic and PostgreSQL."""

from __future__ import annotations

import json
import time
from contextlib import ExitStack

import jsonschema_rs
import pytest

from gitmesh.app.status.removed_backups import unsaved_on_node, unsaved_orphans
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assets import asset
from gitmesh.core.model.backup import dump_login
from gitmesh.core.model.condition import Reason
from gitmesh.host.adapters.mariadb import MariaDB
from gitmesh.host.adapters.mariadb_session import MariadbSession
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.backup.job import BackupJob
from gitmesh.host.backup.state import BackupTask
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from tests.cli.commands import backup_setup
from tests.cli.commands.backup_setup import APP, DATA, backup, declared, deploy, gitmesh
from tests.cli.commands.test_restore_copy import postgres_on, secret, settle, stop_daemons  # noqa: F401 - a fixture
from tests.cli.commands.test_restore_point import note
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.storage_servers import rest_storage
from tests.host.restore.test_database_copy import in_mariadb, in_postgres, simulated_environment
from tests.host.servers import ADDRESS, free_port, mariadb_backend, mariadb_in, temporary_server
from tests.world import World, git

pytestmark = [pytest.mark.real, pytest.mark.system, pytest.mark.in_process_git]
IDENTITY = "notes_athens"
MODULE = backup_setup.MODULE.replace(
    "requires:", "requires:\n  database: {module: postgres-database}"
).replace("files: {/key", "files: {/sql: '${database:url}', /key")


class Site:
    """A mesh whose application runs on athens, with its database on sparta."""

    engine = "postgres"

    def __init__(self, world, stack):
        self.world, self.stack, self.port = world, stack, free_port()
        self.addresses, self.servers = {"sparta": ADDRESS, "delphi": "127.0.0.7"}, {}

    def start_server(self, node):
        server = self.stack.enter_context(postgres_on(self.world, node, self.addresses[node], self.port))
        container = f"{declared(self.world, node).name}.postgres.postgres"
        (self.world.folder / "containers" / container).write_text(in_postgres(server))
        self.servers[node] = server

    def sql(self, statement, node="sparta", *, role=IDENTITY):
        password = secret(self.world, f"postgres@{node}.superuser")
        with PostgresSession(self.addresses[node], self.port, "postgres", password, IDENTITY) as session:
            session.run(f"SET ROLE {role}")
            return [row[0] for row in session.run(statement) or ()]

    def pull(self, *nodes, after=20):
        self.world.pass_time(after)
        return {each.reason for node in nodes for each in self.world.pull(node).conditions}

    def run(self, *command):
        result = gitmesh(self.world, *command)
        assert result.exit_code == 0, result.output
        return result

    def finish_restore(self, *nodes):
        self.world.deploy()
        for number in range(12):
            if not self.pull(*nodes, after=61) and number:
                return
        raise AssertionError([self.world.pull(each).conditions for each in nodes])


class MariadbSite(Site):
    engine = "mariadb"

    def __init__(self, world, stack):
        super().__init__(world, stack)
        self.server = stack.enter_context(temporary_server(mariadb_in))
        self.port = self.server.port

    def start_server(self, node):
        password, folder = secret(self.world, f"mariadb@{node}.root"), self.world.folder / "containers"
        MariaDB().apply(mariadb_backend(self.server), password)
        (file := self.server.folder / "password").write_bytes(password.reveal())
        default = f"export MYSQL_PWD=${{MYSQL_PWD:-$(cat {file})}}\nexec "
        for client in (folder / "mariadb", folder / "mariadb-dump"):  # they lack the mounted password
            client.write_text(client.read_text().replace("exec ", default))
        container = f"{declared(self.world, node).name}.mariadb.mariadb"
        (folder / container).write_text(in_mariadb(self.server))

    def sql(self, statement):
        password = secret(self.world, "mariadb@sparta.root")
        with MariadbSession(ADDRESS, self.port, "root", password, IDENTITY) as session:
            return [row[0] for row in session.run(statement) or ()]


@pytest.fixture
def site(request, tmp_path, monkeypatch):
    """The note and the table have "first" in the only restore point, and "last" now."""
    world, due_times = World.begin(tmp_path / "world", int(time.time())), BackupJob.due_times
    monkeypatch.setattr(MeshBackup, "due_times", lambda _: {})
    monkeypatch.setattr(  # verification is slow, and has its own tests
        BackupJob,
        "due_times",
        lambda job: {k: at for k, at in due_times(job).items() if k != BackupTask.VERIFY},
    )
    use_cheap_keys(monkeypatch, tmp_path / "storage")
    environment = simulated_environment(world.folder / "containers", {})
    for name in ("PATH", "CONTAINERS"):
        monkeypatch.setenv(name, environment[name])
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/sparta", "assignments/delphi/caddy.yaml")
    with ExitStack() as stack:
        site = getattr(request, "param", Site)(world, stack)
        for node, address in site.addresses.items():
            world.edit(f"nodes/{node}.yaml", ["address"], address)
        world.write("modules/notes/module.yaml", MODULE.replace("postgres", site.engine))
        world.write(f"assignments/sparta/{site.engine}.yaml", f"place: {{sql: {site.port}}}\n")
        deploy(world)
        world.round()
        site.start_server("sparta")
        world.write("assignments/athens/notes.yaml", f"pins: {{database: {site.engine}@sparta}}\n")
        settle(world)
        note(world).write_text("first")
        site.sql("CREATE TABLE notes AS SELECT 'first' AS text")
        backup(world, "enable", stack.enter_context(rest_storage(tmp_path / "storage")).url, "--wait=0")
        settle(world)
        note(world).write_text("last")
        site.sql("UPDATE notes SET text = 'last'")
        yield site


def unsaved(world):
    checkout = open_mesh(world.mesh)
    return {
        checkout.record.orphans[each].requirement
        for each in unsaved_orphans(checkout, checkout.record.orphans)
    }


def validate(schema, document):
    jsonschema_rs.validate(
        json.loads((asset("schemas") / f"{schema}.json").read_text()), json.loads(document)
    )


@pytest.mark.parametrize("server", ["moved", "replaced"])
def test_last_writes_return_after_both_nodes_are_replaced(site, server):
    world, logins = site.world, f"SELECT rolname FROM pg_roles WHERE rolname = '{dump_login(IDENTITY)}'"
    site.run("remove", "notes")
    steps = json.loads(site.run("plan", "--format=json").stdout)["data"]
    assert [len(each["why"]) for each in steps] == [3, 3]
    deploy(world)
    validate("record", world.deployed()["record.json"])
    for node in ("athens", "sparta", "delphi"):
        validate("declaration", world.deployed()[f"nodes/{node}/declaration.json"])
    site.pull("delphi", "sparta")

    site.sql(f'ALTER ROLE "{dump_login(IDENTITY)}" CONNECTION LIMIT 0', role="postgres")
    assert site.pull("athens") == {Reason.BACKUP_FAILED}
    assert not (world.root("athens") / f"var/lib/gitmesh/files/{APP}/notes.json").exists()
    assert gitmesh(world, "status").exit_code == 1 and unsaved(world) == {"data", "database"}
    assert len(list(unsaved_on_node(open_mesh(world.mesh), "athens", moving=()))) == 1
    assert gitmesh(world, "restore", "notes", "--at=latest", "-y", "--wait=0").exit_code == 3
    assert f"postgres@sparta.{IDENTITY}" in backup(world, "list")["uncovered"]
    for address in ("10.9.0.1", "10.9.0.2"):  # later deployments must not displace the passwords
        world.edit("nodes/athens.yaml", ["address"], address)
        deploy(world)
        site.pull("delphi", "athens", after=0)
    site.sql(f'ALTER ROLE "{dump_login(IDENTITY)}" CONNECTION LIMIT -1', role="postgres")
    assert not site.pull("sparta", "athens", after=400) and not unsaved(world)
    points = backup(world, "list", "notes")["removed"][IDENTITY]["points"]
    assert [each["reason"] for each in points] == ["schedule", "removal"]

    assert f"postgres@sparta.{IDENTITY}" not in backup(world, "list")["uncovered"]

    world.deploy()  # publishes the confirmation
    world.edit("nodes/athens.yaml", ["successor"], "delphi")
    world.edit("nodes/athens.yaml", ["state"], "retired")
    assert site.sql(logins)
    deploy(world)
    site.pull("delphi", "sparta")
    assert not site.sql(logins) and not unsaved(world)

    if server == "moved":
        site.run("move", "postgres", "delphi")
    else:
        site.run("assign", "postgres", "delphi")
        world.edit("assignments/delphi/postgres.yaml", ["place", "sql"], site.port)
        deploy(world)
        site.run("remove", "postgres@sparta")
    world.edit("nodes/sparta.yaml", ["successor"], "delphi")
    deploy(world)
    site.pull("delphi")
    site.start_server("delphi")
    site.finish_restore("sparta", "delphi")
    world.deploy()
    git(world.mesh, "fetch", "-q")
    world.edit("nodes/sparta.yaml", ["state"], "retired")
    deploy(world)
    site.pull("delphi")

    site.run("restore", "notes", "--at=latest", "-y", "--wait=0")
    assert open_mesh(world.mesh).mesh.assignments["notes@delphi"].pins == {"database": "postgres@delphi"}
    site.finish_restore("delphi")
    assert (world.root("delphi") / DATA / "note").read_text() == "last"
    assert site.sql("TABLE notes", "delphi") == ["last"]


@pytest.mark.parametrize("site", [MariadbSite], indirect=True)
def test_stopped_application_returns_with_its_mariadb_view(site):
    world = site.world
    site.sql(f"CREATE DEFINER = {IDENTITY}_a VIEW shown AS SELECT text FROM notes")
    site.run("stop", "notes")
    deploy(world)
    site.pull("delphi", "sparta", "athens", "athens")
    note(world).write_text("repaired")
    site.sql("UPDATE notes SET text = 'fixed'")
    site.run("remove", "notes")
    deploy(world)
    site.pull("delphi", "sparta")
    assert not site.pull("athens", "sparta", "delphi") and not unsaved(world)

    note(world).write_text("damaged")
    site.sql("DROP TABLE notes")
    site.run("restore", "notes", "--at=latest", "-y", "--wait=0")
    site.finish_restore("delphi", "athens", "sparta")
    assert (note(world).read_text(), site.sql("SELECT text FROM shown")) == ("repaired", ["fixed"])
    world.deploy()
    world.edit("nodes/athens.yaml", ["address"], "10.9.0.1")  # any commit records the replaced copies
    deploy(world)
    assert unsaved(world) == {"data", "database"}


def test_server_is_removed_only_after_the_point_and_returns_first(site):
    world = site.world
    site.run("remove", "notes")
    refused = gitmesh(world, "remove", "postgres", "--format=json")
    assert json.loads(refused.stdout)["error"]["command"] == "gitmesh stop postgres@sparta"
    assert refused.exit_code == 3 and not git(world.mesh, "status", "--porcelain", "assignments/sparta")
    site.run("stop", "postgres")
    deploy(world)
    for _ in range(3):
        site.pull("delphi", "sparta", "athens")
    points = backup(world, "list", "notes")["removed"][IDENTITY]["points"]
    assert [each["reason"] for each in points] == ["schedule", "removal"]
    world.deploy()
    git(world.mesh, "fetch", "-q")
    refused = gitmesh(world, "restore", "notes", "--at=latest", "-y", "--wait=0", "--format=json")
    assert json.loads(refused.stdout)["error"]["command"] == "gitmesh resume postgres@sparta --sync"
    site.run("remove", "postgres")
    deploy(world)
    site.pull("delphi", "sparta", "sparta", "delphi")
    (point,) = backup(world, "list", "postgres")["removed"]["postgres_sparta"]["points"]
    assert point["reason"] == "removal"

    refused = gitmesh(world, "restore", "notes", "--at=latest", "-y", "--wait=0", "--format=json")
    command = json.loads(refused.stdout)["error"]["command"]
    assert command == "gitmesh restore postgres_sparta --at latest"
    for arguments in (command.split()[1:], ["restore", "notes", "--at=latest"]):
        site.run(*arguments, "-y", "--wait=0")
        site.finish_restore("delphi", "sparta", "athens")
        world.deploy()
        git(world.mesh, "fetch", "-q")
    assert (note(world).read_text(), site.sql("TABLE notes")) == ("last", ["last"])


def fail_to_restore_superuser_objects(site):
    """Return the option that selects the point, and the status afterwards."""
    world = site.world
    site.sql("CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert')", role="postgres")
    at = f"--at={backup_setup.run_on(world, 'athens')['point']['id']}"
    site.pull("athens")
    site.sql("DELETE FROM notes")
    site.run("restore", "notes", "-y", "--wait=0", at)
    world.deploy()
    assert any(Reason.TRANSFER_FAILED in site.pull("athens", "sparta") for _ in range(10))
    site.pull("sparta", "athens", after=120)
    return at, gitmesh(world, "status").stdout


def test_point_with_superuser_objects_needs_consent(site):
    at, status = fail_to_restore_superuser_objects(site)
    assert "--trust-dump" in status and not site.sql("TABLE notes")
    site.run("restore", "notes", "-y", "--wait=0", at, "--trust-dump")
    site.finish_restore("athens", "sparta")
    assert site.sql("SELECT text FROM notes, pg_publication") == ["last"]
    site.run("restore", "notes", "-y", "--wait=0", at)
    request = open_mesh(site.world.mesh).mesh.assignments[APP].restore
    assert (request.request, request.trust_dump) == (3, 0)


def test_dump_before_an_upgrade_is_retried_before_it_alerts(site):
    site.sql(f'ALTER ROLE "{dump_login(IDENTITY)}" CONNECTION LIMIT 0', role="postgres")
    site.world.write("modules/notes/module.yaml", MODULE.replace("1.0@sha256:a", "2.0@sha256:b"))
    deploy(site.world)
    reasons = [site.pull("athens", after=90) for _ in range(3)]
    assert reasons == [{Reason.AWAITS_BACKUP}] * 2 + [{Reason.AWAITS_BACKUP, Reason.BACKUP_FAILED}]
