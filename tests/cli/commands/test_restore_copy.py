"""`gitmesh restore --from` on folder nodes, with real restic, PostgreSQL and SeaweedFS."""

from __future__ import annotations

import os
import time
from contextlib import ExitStack
from io import BytesIO

import pytest

from gitmesh import __version__
from gitmesh.app.errors import CommandError
from gitmesh.app.waiting.await_restore import await_restore
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.identity import dns_label
from gitmesh.core.model.transfer import TransferPhase
from gitmesh.host.adapters.base import RejectedError
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.backup import point_source
from gitmesh.host.backup.job import BackupJob
from gitmesh.host.backup.state import BackupTask
from gitmesh.host.data.journal import TRANSFERS
from gitmesh.host.pull.backups.application_backup import ApplicationBackup
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from tests.cli.commands.backup_setup import APP, backup, declared, deploy, gitmesh, notes, run_on  # noqa: F401 - a fixture
from tests.cli.commands.database_site import postgres_on, secret, settle, stop_daemons  # noqa: F401 - a fixture
from tests.cli.commands.test_bucket_data import FILES, USES, admin, connect, contents
from tests.cli.commands.test_restore_point import note
from tests.cli.commands.test_restore_space import disk_at
from tests.cli.json_output import validated_json
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.storage_servers import rest_storage
from tests.host.restore.test_database_copy import in_postgres, simulated_environment
from tests.host.seaweedfs import seaweedfs_in
from tests.host.servers import ADDRESS, free_port, temporary_server
from tests.world import World, git

pytestmark = [pytest.mark.real, pytest.mark.system, pytest.mark.in_process_git, pytest.mark.rule("G8")]
STAGING, COPY = "module: notes\nenvironment: staging\n", "var/lib/mesh/notes-staging/data"
MODULE = (
    FILES["modules/notes/module.yaml"]
    .replace("requires:", "requires:\n  database: {module: postgres-database}")
    .replace("files: {/key", "files: {/sql: '${database:url}', /key")
)


def restore(world, *options):
    result = gitmesh(
        world, "restore", "notes-staging", "--at=latest", "-y", "--wait=0", "--format=json", *options
    )
    assert result.exit_code == 0, result.output
    return validated_json("shown", result)


def applied_files(world, id_):
    """Return the content and change time of each file from which the service runs."""
    files = world.root(id_.partition("@")[2]).glob(f"**/{id_}/**/*")
    return {each: (each.read_bytes(), each.stat().st_ctime_ns) for each in files if each.is_file()}


def uses_key(world, id_, key):
    return any(key.reveal() in content for content, _ in applied_files(world, id_).values())


@pytest.fixture(params=["athens", "sparta"])
def site(request, tmp_path, monkeypatch):
    """Staging shares production's node and database server, or has its own on sparta."""
    node, world = request.param, World.begin(tmp_path / "world", int(time.time()))
    monkeypatch.setattr(MeshBackup, "due_times", lambda _: {})
    use_cheap_keys(monkeypatch, tmp_path / "storage")
    environment = simulated_environment(world.folder / "containers", {})
    for name in ("PATH", "CONTAINERS"):
        monkeypatch.setenv(name, environment[name])
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/sparta", "assignments/delphi/caddy.yaml")
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    for path, text in {**FILES, "modules/notes/module.yaml": MODULE}.items():
        world.write(path.replace("athens", node), text)
    endpoints = {"athens": ("127.0.0.7", free_port()), node: (ADDRESS, free_port())}
    with ExitStack() as stack:
        objects = stack.enter_context(temporary_server(seaweedfs_in))
        world.write(f"assignments/{node}/seaweedfs.yaml", f"shared: true\nplace: {{s3: {objects.port}}}\n")
        for name, (address, port) in endpoints.items():
            world.edit(f"nodes/{name}.yaml", ["address"], address)
            world.write(f"assignments/{name}/postgres.yaml", f"place: {{sql: {port}}}\n")
        key, value = ("shared", True) if node == "athens" else ("environment", "staging")
        world.edit(f"assignments/{node}/postgres.yaml", [key], value)
        deploy(world)
        world.round()
        connect(world, "seaweedfs", objects, node)
        servers = {name: stack.enter_context(postgres_on(world, name, *at)) for name, at in endpoints.items()}
        container = f"{declared(world, node).name}.postgres.postgres"
        (world.folder / "containers" / container).write_text(in_postgres(servers[node]))
        world.write("assignments/athens/notes.yaml", USES)
        world.write(f"assignments/{node}/notes-staging.yaml", STAGING + USES)
        settle(world)
        backup(world, "enable", stack.enter_context(rest_storage(tmp_path / "storage")).url, "--wait=0")
        settle(world)
        yield world, node, endpoints, stack.enter_context(admin(world, "seaweedfs", objects, node))


def test_copy_has_the_directory_database_and_bucket(site):
    world, node, endpoints, objects = site
    staging, record = f"notes-staging@{node}", open_mesh(world.mesh).record
    identity = record.of(staging).as_

    def sql(id_, database, statement):
        login, at = f"{record.of(id_).as_}_a", endpoints[node if database == identity else "athens"]
        with PostgresSession(*at, login, secret(world, f"{id_}.database"), database) as session:
            return [row[0] for row in session.run(statement) or ()]

    sql(APP, "notes_athens", "CREATE TABLE notes AS SELECT 1 AS n")
    sql(APP, "notes_athens", "GRANT CONNECT ON DATABASE notes_athens TO notes_athens_a")
    objects.put_object("notes-athens", "real", BytesIO(b"1"), 1)
    objects.put_object(dns_label(identity), "test", BytesIO(b"2"), 1)
    note(world).write_text("real")
    point = run_on(world, "athens")["point"]["id"]
    world.pull("athens")
    before = applied_files(world, APP)

    assert restore(world, "--from=notes", f"--at={point}")["from"] == APP
    settle(world)

    assert (world.root(node) / COPY / "note").read_text() == "real"
    assert contents(objects)[dns_label(identity)] == ["real"]
    sql(staging, identity, "ALTER TABLE notes RENAME n TO migrated")
    assert (
        sql(staging, identity, "SELECT migrated FROM notes")
        == sql(APP, "notes_athens", "SELECT n FROM notes")
        == [1]
    )
    rights = sql(staging, identity, "SELECT datacl::text FROM pg_database WHERE datname = current_database()")
    assert "notes_athens" not in rights[0]
    for id_, database in ((APP, identity), (staging, "notes_athens")):
        with pytest.raises(RejectedError):
            sql(id_, database, "SELECT 1")
    assert before and applied_files(world, APP) == before
    assert not uses_key(world, staging, secret(world, f"{APP}.key"))


def test_key_arrives_with_the_data_and_a_revert_takes_it_away(notes, monkeypatch):  # noqa: F811 - a fixture
    world, staging, copy = notes, "notes-staging@sparta", notes.root("sparta") / COPY
    files = {str(number): os.urandom(600_000) for number in range(4)}
    for name, content in files.items():
        note(world).with_name(name).write_bytes(content)
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.write("assignments/sparta/notes-staging.yaml", STAGING)
    settle(world)
    own, production = secret(world, f"{staging}.key"), secret(world, f"{APP}.key")
    assert gitmesh(world, "restore", "notes", "--at=latest", "--from=notes-staging", "-y").exit_code == 3
    assert (
        gitmesh(
            world, "restore", "notes-staging", "--at=latest", "--from=notes", "--with-key=data", "-y"
        ).exit_code
        == 2
    )

    restore(world, "--from=notes", "--with-key=key")
    commit = git(world.mesh, "rev-parse", "HEAD")
    world.deploy()
    world.pull("delphi")
    assert Reason.TRANSFERRING in {each.reason for each in world.pull("sparta").conditions}
    assert uses_key(world, staging, own)
    monkeypatch.setattr(point_source, "BATCH_BYTES", 500_000)
    with disk_at(world.root("athens") / TRANSFERS):  # smaller than the directory
        settle(world)
        world.round()
    assert {name: (copy / name).read_bytes() for name in files} == files
    assert uses_key(world, staging, production)

    git(world.mesh, "revert", "--no-edit", commit)
    settle(world)
    assert uses_key(world, staging, own) and (copy / "note").read_text() == "first"

    monkeypatch.setattr(point_source, "BATCH_BYTES", 1 << 30)
    restore(world, "--from=notes", "--with-key=key")
    settle(world)
    (copy / "note").write_text("changed")
    restore(world)  # staging's own point, taken after the copy
    settle(world)
    assert (copy / "note").read_text() == "first"


def test_saved_login_stops_the_copy_until_it_is_rotated(site, monkeypatch):
    world, node, _, _ = site
    settings = b"password = " + secret(world, f"{APP}.database").reveal()
    note(world).write_bytes(settings)
    point = run_on(world, "athens")["point"]["id"]
    world.pull("athens")
    options = ("--from=notes", f"--at={point}", "--only=data")

    restore(world, *options)
    deploy(world)
    for _ in range(4):
        results = world.round(world.pass_time(20))
    assert [each.phase for each in results[node].transfers.values()] == [TransferPhase.ABORTED]
    assert not list((world.root(node) / COPY).parent.rglob("note"))
    assert not list((world.root("athens") / TRANSFERS).rglob("note"))

    tasks = set()
    with monkeypatch.context() as patch:
        patch.setattr(ApplicationBackup, "perform", lambda job, task, *_, **__: tasks.add((job.name, task)))
        patch.setattr(BackupJob, "due_times", lambda job: {} if tasks else {BackupTask.PRUNE: 0})
        world.pull("athens")
    assert (APP, BackupTask.PRUNE) in tasks

    git(world.mesh, "revert", "--no-edit", git(world.mesh, "log", "-1", "--format=%H", "--", "assignments"))
    assert gitmesh(world, "rotate", f"{APP}.database", "-y").exit_code == 0
    settle(world)
    restore(world, *options)
    settle(world)
    assert (world.root(node) / COPY / "note").read_bytes() == settings
    for planted in (note(world), world.root(node) / COPY / "note"):  # the canary check covers other files
        planted.unlink()


def test_copy_shows_progress_and_fails_without_its_source(notes, monkeypatch):  # noqa: F811 - a fixture
    world = notes
    for number in range(8):
        note(world).with_name(str(number)).write_bytes(os.urandom(1000))
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.write("assignments/sparta/notes-staging.yaml", STAGING)
    settle(world)
    monkeypatch.setattr(point_source, "BATCH_BYTES", 1000)
    restore(world, "--from=notes")
    deploy(world)
    shown = [world.round()["sparta"].conditions[0].message for _ in range(4)]
    assert shown[-1] != shown[-2]

    git(world.mesh, "rm", "-q", "assignments/athens/notes.yaml")
    world.edit("mesh.yaml", ["allow", "drop"], ["athens"])
    for key in ("origin", "mailbox"):
        world.edit("mesh.yaml", [key], world.origin)
    deploy(world)
    for _ in range(2):
        world.round()
    assert not list((world.root("athens") / TRANSFERS).glob("*/parts"))
    with pytest.raises(CommandError):
        await_restore(world.mesh, ["notes-staging@sparta"], 0, print)
