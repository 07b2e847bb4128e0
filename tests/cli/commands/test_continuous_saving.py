"""The life of a continuous backup on a folder node, with real PostgreSQL and restic."""

import shutil
import time
from contextlib import ExitStack

import pytest
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.demo.postgres import find_postgres
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.core.model.backup import DAY
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.wal import SLOT, SLOT_LIMIT, UNSAVED_SECONDS, LogState
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.backup.restic import Repository
from gitmesh.host.backup.state import BackupTask
from gitmesh.host.backup.wal.server import release_all_slots
from gitmesh.host.backup.wal.state import uploaded_servers
from gitmesh.host.node.data_lock import FENCES
from gitmesh.host.pull.backups import log_uploaders
from gitmesh.host.pull.backups.log_backup import LogBackup
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from tests.cli.commands.backup_setup import URL, backup, deploy, gitmesh
from tests.cli.commands.database_site import postgres_on, secret
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.servers import ADDRESS, free_port
from tests.real import require
from tests.world import World, git

pytestmark = [pytest.mark.real, pytest.mark.in_process_git]
SERVER = "postgres@athens"


class Site:
    """A mesh whose only service is a covered server. Its storage is a folder, whatever the URL says."""

    def __init__(self, world, server):
        self.world, self.server, self.storage = world, server, world.folder.with_name("storage")

    def sql(self, statement, server=SERVER):
        login = ("postgres", secret(self.world, f"{server}.superuser"), "postgres")
        with PostgresSession(ADDRESS, self.server.port, *login) as session:
            return session.run(statement)

    def pull(self, later=0):
        """Return the server's status, and the reasons of its conditions."""
        result = self.world.pull("athens", self.world.pass_time(later))
        reasons = {each.reason for each in result.conditions if each.subject == SERVER}
        return (result.backups.report.logs or {}).get(SERVER), reasons

    def change(self, *command):
        if command:
            result = gitmesh(self.world, *command)
            assert result.exit_code == 0, result.output
        deploy(self.world)
        self.world.pull("delphi")
        return self.pull()

    def snapshots(self):
        return set(self.storage.glob("postgres_athens-log-*/snapshots/*"))

    def slots_and_limit(self):
        slots = self.sql("SELECT slot_name FROM pg_replication_slots")
        return slots, self.sql(f"SELECT count(*) FROM pg_file_settings WHERE name = '{SLOT_LIMIT}'")[0][0]


@pytest.fixture
def site(tmp_path, monkeypatch):
    require(find_postgres() and shutil.which("restic"), "this needs PostgreSQL and restic")
    connect, due_times, storage = Repository._connection, LogBackup.due_times, tmp_path / "storage"

    def connect_to_folder(repository, log):
        return connect(replace(repository, storage=replace(repository.storage, url=str(storage))), log)

    def without_replay(job):
        return {task: at for task, at in due_times(job).items() if task is not BackupTask.VERIFY}

    use_cheap_keys(monkeypatch, storage)
    monkeypatch.setenv("PATH", str(find_postgres()), prepend=":")
    monkeypatch.setattr(Repository, "_connection", connect_to_folder)
    monkeypatch.setattr(MeshBackup, "due_times", lambda _: {})
    monkeypatch.setattr(LogBackup, "due_times", without_replay)
    monkeypatch.setattr("gitmesh.app.backup.storage_check.probe_storage", lambda _: None)
    world, port = World.begin(tmp_path / "world", int(time.time())), free_port()
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/sparta", "assignments/delphi/caddy.yaml")
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.edit("nodes/athens.yaml", ["address"], ADDRESS)
    world.write("assignments/athens/postgres.yaml", f"place: {{sql: {port}}}\n")
    world.write("modules/idle/module.yaml", "module: idle\n")  # so that athens keeps an assignment
    world.write("assignments/athens/idle.yaml", "{}\n")
    deploy(world)
    world.pull("delphi")
    with ExitStack() as stack:
        site = Site(world, server := stack.enter_context(postgres_on(world, "athens", ADDRESS, port)))
        with server.log.with_name("data").joinpath("pg_hba.conf").open("a") as rules:
            rules.write("host replication all all scram-sha-256\n")
        site.sql("SELECT pg_reload_conf()")
        backup(world, "enable", URL, "--wait=0")
        world.edit("mesh.yaml", ["backup", "continuous"], "7d")
        site.change()
        yield site


def test_the_report_changes_only_with_the_state_and_disabling_leaves_nothing(site, monkeypatch):
    saving, reasons = site.pull()
    assert (saving.state, [each.end for each in saving.spans], reasons) == (LogState.SAVING, [None], set())
    assert site.slots_and_limit() == ([[SLOT]], 1)
    git(site.world.mesh, "fetch", "-q")
    assert [each.backups.logs for each in collect_status(site.world.mesh).nodes].count({SERVER: saving}) == 1

    before = site.snapshots()
    site.sql("CREATE TABLE orders AS SELECT 1")
    assert site.pull() == (saving, set()) and site.snapshots() > before

    away = site.storage.rename(site.storage.with_name("away"))
    site.storage.write_text("not a folder")
    site.sql("INSERT INTO orders VALUES (2)")
    late, reasons = site.pull()
    assert (late.state, reasons) == (LogState.SAVING, set()) and late.unsaved_since
    failing, reasons = site.pull(UNSAVED_SECONDS + 120)
    assert (failing.state, reasons) == (LogState.FAILING, {Reason.BACKUP_FAILED})
    assert failing.unsaved_since and failing.spans[0].end
    site.storage.unlink()
    away.rename(site.storage)
    monkeypatch.setattr(time, "time", lambda real=time.time: real() + UNSAVED_SECONDS + 120)
    assert site.pull() == (saving, set())

    with monkeypatch.context() as patch:  # a timer that has been stopped
        patch.setattr(log_uploaders, "run_uploader", lambda *_: "")
        assert site.pull(UNSAVED_SECONDS + 120)[0].state is LogState.FAILING

    before = site.snapshots()
    site.sql("INSERT INTO orders VALUES (3)")
    site.world.edit("mesh.yaml", ["backup"], {"url": URL})
    assert site.change() == (None, set())
    assert site.snapshots() > before and site.slots_and_limit() == ([], 0)
    site.pull(8 * DAY)
    assert not site.snapshots()


@pytest.mark.system
def test_a_stopped_server_is_saved_and_a_removed_one_expires(site):
    shutil.rmtree(site.world.root("athens") / "run/gitmesh/log")  # a reboot
    assert site.pull()[0].state is LogState.SAVING
    with RootDir(site.world.root("athens")) as root:  # what uninstalling does
        assert not list(release_all_slots(root)) and site.slots_and_limit() == ([], 0)
    restarted, _ = site.pull()
    assert restarted.state is LogState.SAVING and len(restarted.spans) == 2

    password = secret(site.world, f"{SERVER}.superuser")
    site.change("rotate", f"{SERVER}.superuser")
    site.change()
    before = site.snapshots()
    site.sql("CREATE TABLE rotated AS SELECT 1")
    assert site.pull() == (restarted, set()) and site.snapshots() > before
    assert secret(site.world, f"{SERVER}.superuser") != password

    before = site.snapshots()
    site.sql("CREATE TABLE orders AS SELECT 1")
    site.server.stop()
    stopped, reasons = site.change("stop", "postgres")
    assert (stopped.state, reasons) == (LogState.STOPPED, set())
    assert site.snapshots() > before and stopped.spans[-1].end

    assert site.change("remove", "postgres")[0] is None and site.snapshots()
    kept = shutil.copytree(site.storage, site.storage.with_name("kept"))
    site.world.deploy(site.world.pass_time(8 * DAY))
    site.world.pull("delphi")
    assert not site.snapshots()
    shutil.copytree(kept, site.storage, dirs_exist_ok=True)
    site.change("purge", "--backups", "postgres")
    assert not site.snapshots()


def test_a_moving_server_is_saved_until_the_handover(site):
    site.change("move", "postgres", "sparta")
    before = site.snapshots()
    site.sql("CREATE TABLE orders AS SELECT 1", "postgres@sparta")
    site.pull()
    assert site.snapshots() > before

    before = site.snapshots()
    site.sql("INSERT INTO orders VALUES (2)", "postgres@sparta")
    site.server.stop()
    with RootDir(site.world.root("athens")) as root:
        root.write(f"{FENCES}/postgres_athens", b"")
        site.pull()
        assert site.snapshots() > before and not uploaded_servers(root)
