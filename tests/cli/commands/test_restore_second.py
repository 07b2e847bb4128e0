"""`gitmesh restore NAME --at TIME` on folder nodes, with three applications on one real PostgreSQL server."""

import shutil
import time
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path

import pytest

from gitmesh import __version__
from gitmesh.app.backup import select_log
from gitmesh.app.demo.postgres import find_postgres
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.condition import Reason, Severity
from gitmesh.core.model.wal import LogSpan, LogState, LogStatus
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.backup.wal import replay
from gitmesh.host.pull.backups import log_uploaders
from gitmesh.host.pull.backups.application_backup import ApplicationBackup
from gitmesh.host.pull.backups.log_backup import LogBackup
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from gitmesh.host.pull.transfers import drivers
from tests.cli.commands.backup_setup import backup, deploy, gitmesh
from tests.cli.commands.database_site import postgres_on, secret, stop_daemons  # noqa: F401 - a fixture
from tests.cli.json_output import validated_json
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.logged_server import next_second
from tests.host.backup.replay_containers import replay_containers
from tests.host.backup.storage_servers import rest_storage
from tests.host.restore.simulated_containers import in_postgres, simulated_environment
from tests.host.servers import ADDRESS, free_port
from tests.real import require
from tests.world import World, git

pytestmark = [pytest.mark.real, pytest.mark.in_process_git]
SERVER = "postgres@sparta"
MODULE = f"""\
module: NAME
requires:
  database: {{module: postgres-database}}
  key: {{module: secret, takes: never}}
  MORE
containers:
  app:
    image: docker.io/library/NAME:1.0@sha256:{"a" * 64}
    files: {{/sql: '${{database:url}}', /key: '${{key:value}}'}}
"""
FILES = "data: {host: directory, owner: '0:0', mode: '0700'}"


class Site:
    """`shop` and `blog` have only a database, and `wiki` has files too. Their server is on another node."""

    def __init__(self, world, server, replays):
        self.world, self.server, self.replays = world, server, replays

    def sql(self, name, *statements):
        login = ("postgres", secret(self.world, f"{SERVER}.superuser"), f"{name}_athens")
        with PostgresSession(ADDRESS, self.server.port, *login) as session:
            return [session.run(each) for each in statements][-1]

    def orders(self, name):
        return [id_ for (id_,) in self.sql(name, "SELECT id FROM orders ORDER BY id")]

    def pull(self, node):
        return self.world.pull(node, self.world.pass_time(1))

    def settle(self):
        """Deploy main, and pull until no node has a condition, or one has failed."""
        deploy(self.world)
        for number in range(12):
            found = [each for node in ("delphi", "sparta", "athens") for each in self.pull(node).conditions]
            failures = [each for each in found if each.reason is Reason.TRANSFER_FAILED]
            if failures or (number and not found):
                deploy(self.world)
                return failures
        raise AssertionError(found)

    def restore(self, name, second, *options):
        at = f"{datetime.fromtimestamp(second, UTC):%F %T}"
        return gitmesh(self.world, "restore", name, f"--at={at}", "-y", "--wait=0", "--format=json", *options)


@pytest.fixture
def site(tmp_path, monkeypatch):
    require(find_postgres() and shutil.which("restic"), "this needs PostgreSQL and restic")
    # Commits have the real time, so the nodes' clock starts early enough to be behind it after the setup.
    world, port = World.begin(tmp_path / "world", int(time.time()) - 200), free_port()
    for job in (MeshBackup, ApplicationBackup):  # a replay needs no restore point
        monkeypatch.setattr(job, "due_times", lambda _: {})
    monkeypatch.setattr(drivers, "await_image", lambda *_: None)
    use_cheap_keys(monkeypatch, tmp_path / "storage")
    environment = simulated_environment(containers := world.folder / "containers", {})
    for name in ("PATH", "CONTAINERS"):
        monkeypatch.setenv(name, environment[name])
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/delphi/caddy.yaml")
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.edit("nodes/sparta.yaml", ["address"], ADDRESS)
    world.edit("assignments/sparta/postgres.yaml", ["place", "sql"], port)
    for name, more in {"shop": "", "blog": "", "wiki": FILES}.items():
        world.write(f"modules/{name}/module.yaml", MODULE.replace("NAME", name).replace("MORE", more))
        world.write(f"assignments/athens/{name}.yaml", "{}\n")
    deploy(world)
    world.pull("delphi")
    with ExitStack() as stack:
        server = stack.enter_context(postgres_on(world, "sparta", ADDRESS, port))
        (containers / f"{open_mesh(world.mesh).mesh.name}.postgres.postgres").write_text(in_postgres(server))
        with server.log.with_name("data").joinpath("pg_hba.conf").open("a") as rules:
            rules.write("host replication all all scram-sha-256\n")
        server.stop()
        server.start()
        site = Site(world, server, stack.enter_context(replay_containers(monkeypatch, find_postgres())))
        backup(world, "enable", stack.enter_context(rest_storage(tmp_path / "storage")).url, "--wait=0")
        world.edit("mesh.yaml", ["backup", "continuous"], "7d")
        assert not site.settle()
        yield site


def test_databases_return_to_a_second_and_their_neighbour_loses_nothing(site, monkeypatch):
    world, login = (
        site.world,
        "SELECT rolpassword, rolconnlimit FROM pg_authid WHERE rolname = 'shop_athens_a'",
    )
    for name in ("shop", "blog", "wiki"):
        site.sql(name, f"SET ROLE {name}_athens", "CREATE TABLE orders AS SELECT 1 AS id")
    before = next_second()
    site.sql("shop", "DELETE FROM orders", "ALTER ROLE shop_athens_a CONNECTION LIMIT 7")
    for name in ("blog", "wiki"):
        site.sql(name, "INSERT INTO orders VALUES (2)")
    world.pass_time(max(1, before + 2 - world.now))
    module = (world.mesh / "modules/shop/module.yaml").read_text()
    world.write("modules/shop/module.yaml", module.replace(":1.0@sha256:a", ":1.1@sha256:b"))
    deploy(world)
    site.pull("athens")
    current_login, head = site.sql("shop", login), git(world.mesh, "rev-parse", "HEAD")

    assert site.restore("shop", before + 3600).exit_code == 2
    assert site.restore("shop", before - 3600, "--keep-images").exit_code == 3
    assert site.restore("wiki", before, "--keep-images").exit_code  # its files need a point
    with monkeypatch.context() as patch:
        spans = (LogSpan(generation=1, start=1, end=before - 1), LogSpan(generation=1, start=before + 1))
        log = LogStatus(state=LogState.SAVING, spans=spans)
        patch.setattr(select_log, "_reported_log", lambda *_: log)
        assert site.restore("shop", before, "--keep-images").exit_code == 3  # a gap
        assert site.restore("shop", before - 3600, "--keep-images").exit_code == 3  # not on this server yet
        log = LogStatus(state=LogState.SAVING, spans=(LogSpan(generation=1, start=1),), unsaved_since=60)
        unsaved = site.restore("shop", before, "--keep-images", "--dry-run")
        assert select_log.describe_second(log.unsaved_since) in unsaved.stderr
        patch.setattr(select_log, "healthy_commit_before", lambda *_: "")
        assert site.restore("shop", before - 1).exit_code == 3
    assert git(world.mesh, "rev-parse", "HEAD") == head

    with monkeypatch.context() as patch:
        log = LogStatus(
            state=LogState.SAVING, spans=(LogSpan(generation=1, start=1),), unlogged=("shop_athens",)
        )
        patch.setattr(select_log, "_reported_log", lambda *_: log)
        at = f"--at={datetime.fromtimestamp(before, UTC):%F %T}"
        unconfirmed = gitmesh(world, "restore", "shop", at)
        assert unconfirmed.exit_code and "unlogged" in unconfirmed.output, unconfirmed.output
    requested = site.restore("shop", before)  # nothing has been uploaded since
    assert requested.exit_code == 0 and "unlogged" not in requested.output, requested.output
    assert validated_json("shown", requested)["logs"]["database"]["server"] == "postgres_sparta"
    assert (world.mesh / "modules/shop/module.yaml").read_text() == module
    assert site.restore("wiki", before, "--only=database", "--keep-images").exit_code == 0
    with monkeypatch.context() as patch:  # only the restore itself may upload
        patch.setattr(log_uploaders, "run_uploader", lambda *_: "")
        assert not site.settle()
    assert [site.orders(name) for name in ("shop", "wiki", "blog")] == [[1], [1], [1, 2]]
    assert site.sql("shop", login) == current_login
    assert len(site.replays.read_text().split()) == 1, "one replay serves both"
    site.pull("sparta")
    assert not list(world.root("sparta").glob("var/lib/gitmesh/transfers/*/parts"))

    world.edit("assignments/athens/shop.yaml", ["fresh"], ["key"])
    deploy(world)
    site.pull("delphi")
    assert site.restore("shop", before, "--keep-images").exit_code == 3


@pytest.mark.system
def test_a_replay_that_cannot_work_changes_nothing_and_is_reported(site, monkeypatch):
    world, due_times = site.world, LogBackup.due_times
    site.sql("shop", "SET ROLE shop_athens", "CREATE TABLE orders AS SELECT 1 AS id")
    before = next_second()
    site.sql("shop", "INSERT INTO orders VALUES (2)")

    def with_containers(job):
        with monkeypatch.context() as patch:
            patch.setattr(job, "in_containers", True)
            return due_times(job)

    with monkeypatch.context() as patch:
        patch.setattr(replay, "spare_bytes", lambda _: 0)
        assert site.restore("shop", before, "--keep-images").exit_code == 0
        assert [each.severity for each in site.settle()] == [Severity.FAILED]
        assert site.orders("shop") == [1, 2]
        monkeypatch.setattr(LogBackup, "due_times", with_containers)
        result = site.pull("sparta")
        assert Reason.BACKUP_UNVERIFIED in {each.reason for each in result.conditions}
        assert not result.backups.report.logs[SERVER].replayed
    world.pass_time(60)
    for _ in range(2):
        assert site.pull("sparta").backups.report.logs[SERVER].replayed
    assert len(site.replays.read_text().split()) == 1


def present_second(world):
    """Return a completed second, after aligning the nodes' clock with the real one."""
    time.sleep(max(0, world.now - time.time()))
    second = next_second()
    world.now = int(time.time())
    return second


def pin(site, server, *names):
    for name in names:
        site.world.write(f"assignments/athens/{name}.yaml", f"pins: {{database: {server}@sparta}}\n")


@pytest.fixture
def other(site):
    """A second server, beside the one on which `shop` has its first order."""
    world, port = site.world, free_port()
    pin(site, "postgres", "shop", "blog", "wiki")
    world.write("assignments/sparta/other.yaml", f"module: postgres\nplace: {{sql: {port}}}\n")
    deploy(world)
    site.pull("delphi")
    with postgres_on(world, "sparta", ADDRESS, port, module="other") as other:
        container = f"{open_mesh(world.mesh).mesh.name}.other.postgres"
        (world.folder / "containers" / container).write_text(in_postgres(other))
        with other.log.with_name("data").joinpath("pg_hba.conf").open("a") as rules:
            rules.write("host replication all all scram-sha-256\n")
        other.stop()
        other.start()
        site.sql("shop", "SET ROLE shop_athens", "CREATE TABLE orders AS SELECT 1 AS id")
        yield other


@pytest.mark.system
def test_second_after_a_handover_is_restored_before_the_record_has_it(site, other):
    def sql(statement):
        login = ("postgres", secret(site.world, "other@sparta.superuser"), "shop_athens")
        with PostgresSession(ADDRESS, other.port, *login) as session:
            return session.run(statement)

    assert not site.settle()
    pin(site, "other", "shop")
    deploy(site.world)
    for _ in range(12):
        if not [each for node in ("delphi", "sparta", "athens") for each in site.pull(node).conditions]:
            break
    sql("INSERT INTO orders VALUES (2)")
    second = present_second(site.world)
    sql("INSERT INTO orders VALUES (3)")
    site.world.pass_time(1)
    assert not site.settle()
    assert site.restore("shop", second, "--keep-images").exit_code == 0
    assert not site.settle() and [id_ for (id_,) in sql("SELECT id FROM orders ORDER BY id")] == [1, 2]


@pytest.mark.usefixtures("other")
@pytest.mark.system
def test_second_during_a_move_back_is_not_read_from_the_outdated_copy(site):
    world = site.world
    pin(site, "other", "shop")
    assert not site.settle()
    away = present_second(world)
    pin(site, "postgres", "shop")
    deploy(world)
    next_second()
    during = present_second(world)
    assert not site.settle()
    site.sql("shop", "INSERT INTO orders VALUES (2)")
    after = present_second(world)
    site.sql("shop", "INSERT INTO orders VALUES (3)")
    assert site.restore("shop", away, "--keep-images", "--dry-run").exit_code == 0  # from the other server
    assert [site.restore("shop", each, "--keep-images").exit_code for each in (during, after)] == [3, 0]
    assert not site.settle() and site.orders("shop") == [1, 2]


@pytest.mark.system
def test_log_is_replayed_with_the_image_that_brought_an_extension(site, monkeypatch, tmp_path):
    """The base's image is a copy of this machine's PostgreSQL without `hstore`."""
    binaries, plain = Path(find_postgres()).resolve(), tmp_path / "plain"
    shared = Path("/usr/share/postgresql", binaries.parent.name)
    require((shared / "extension/hstore.control").exists(), "this needs Debian's PostgreSQL")
    ignored = shutil.ignore_patterns("hstore*", "bitcode", "man")
    for folder in (binaries.parent, shared):
        shutil.copytree(folder, plain / folder.relative_to("/"), symlinks=True, ignore=ignored)
    module = site.world.mesh / "modules/postgres/module.yaml"
    old = next(each for each in module.read_text().split() if each.startswith("docker.io/library/postgres:"))
    new = f"docker.io/pgvector/pgvector:0.8.0-pg18@sha256:{'c' * 64}"
    module.write_text(module.read_text().replace(old, new))
    assert not site.settle()
    table = "CREATE TABLE orders AS SELECT 1 AS id, 'a=>1'::hstore AS tags"
    site.sql("shop", "CREATE EXTENSION hstore", "SET ROLE shop_athens", table)
    second = present_second(site.world)
    site.sql("shop", "DELETE FROM orders")

    start, script = replay._start_container, site.replays.with_name("podman")
    with_extension = script.read_text()
    without = with_extension.replace(f"PATH={find_postgres()}:", f"PATH={plain}{binaries}:")
    assert without != with_extension

    def start_in_image(base, folder):
        script.write_text({old: without, new: with_extension}[base.image])
        return start(base, folder)

    monkeypatch.setattr(replay, "_start_container", start_in_image)
    assert site.restore("shop", second, "--keep-images").exit_code == 0
    assert not site.settle() and site.orders("shop") == [1]
