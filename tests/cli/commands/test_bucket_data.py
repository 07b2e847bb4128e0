"""The life of an application's bucket on folder nodes, with real SeaweedFS servers and restic."""

from __future__ import annotations

import os
import re
import time
from contextlib import suppress
from io import BytesIO

import pytest
from minio import Minio
from minio.commonconfig import Tags

from gitmesh.app.edits.lost_data import plan_lost_services
from gitmesh.app.edits.restore_request import saved_data
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.data.orphans import describe_orphan
from gitmesh.core.model.backup import Point
from gitmesh.core.model.record import Orphan
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.transfer import TransferPhase
from gitmesh.host.adapters.s3_session import s3_session
from gitmesh.host.backup import buckets, point_source, relay, restore_space
from gitmesh.host.data.drivers import rsync
from gitmesh.host.data.drivers.bucket import _RESERVE_BYTES
from gitmesh.host.data.drivers.bucket_archive import list_objects
from gitmesh.host.data.journal import TRANSFERS, VOLATILE
from gitmesh.host.node.programs import run
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from gitmesh.vault.local_reveal import value_in_use
from tests.cli.commands.backup_setup import APP, MODULE, backup, deploy, gitmesh, run_on
from tests.cli.commands.test_restore_point import note, restore
from tests.cli.commands.test_restore_space import disk_at, journal
from tests.core.commit_sequence import MESH, deploy_first, resolve_next
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.storage_servers import rest_storage
from tests.host.seaweedfs import seaweedfs_in
from tests.host.servers import ADDRESS, temporary_server
from tests.template import TEMPLATE, bundled_module
from tests.world import World, git

BUCKET, ASSIGNMENT = "notes-athens", "assignments/athens/notes.yaml"
FILES = {
    **{path: blob.decode() for path, blob in bundled_module("seaweedfs").items()},
    "contracts/bucket.yaml": (TEMPLATE / "contracts/bucket.yaml").read_text(),
    "assignments/athens/seaweedfs.yaml": "{}\n",
    "modules/notes/module.yaml": MODULE.replace(
        "requires:", "requires:\n  objects: {module: bucket, optional: true}"
    )
    + "    when: {objects: {files: {/s3: '${objects:host} ${objects:port} ${objects:region} "
    "${objects:bucket} ${objects:access-key} ${objects:secret-key}'}}}\n",
}
USES, FRESH, MOVED = "uses: [objects]\n", "fresh: [objects]\n", "moved: [objects]\n"


@pytest.mark.parametrize(
    ("history", "is_refused"),
    [
        (["{}", USES], True),
        (["fresh: true", USES + "fresh: true"], True),
        (["{}", USES + FRESH, USES], False),
        ([USES, "{}"], True),
        ([USES + MOVED, MOVED], True),
        ([USES, MOVED, USES], True),
        ([USES, MOVED, "{}", USES + MOVED], False),
    ],
)
def test_switching_storage_needs_a_confirmation(history, is_refused):
    record, codes = deploy_first(MESH, FILES), set()
    for text in history:
        assert not codes
        found, codes = resolve_next(record, MESH, FILES, {ASSIGNMENT: text})
        record = found.record
    assert codes == ({Code.MOVE_UNSAID} if is_refused else set())


def settle(world):
    deploy(world)
    for _ in range(4):
        results = world.round(world.pass_time(61))
    assert not results["athens"].conditions
    deploy(world)


def connect(world, module, server, node):
    """Put the server's socket into the module's directory."""
    socket = world.root(node) / f"var/lib/mesh/{module}/data/admin.sock"
    socket.unlink(missing_ok=True)
    socket.hardlink_to(server.folder / "admin.sock")


def admin(world, module, server, node="athens"):
    files = world.files("refs/gitmesh/node/delphi")
    secret = value_in_use(world.root("delphi"), files, f"{module}@{node}.admin")
    return s3_session((ADDRESS, server.port), "gitmesh-admin", secret)


def contents(client):
    return {each.name: list(list_objects(client, each.name)) for each in client.list_buckets()}


@pytest.fixture
def site(request, tmp_path, monkeypatch):
    """A mesh with backups, and the servers of its providers `seaweedfs` and `spare`."""
    node = getattr(request, "param", "athens")
    monkeypatch.setattr(MeshBackup, "due_times", lambda _: {})
    use_cheap_keys(monkeypatch, tmp_path / "storage")
    world = World.begin(tmp_path / "world", int(time.time()))
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/sparta", "assignments/delphi/caddy.yaml")
    world.edit(f"nodes/{node}.yaml", ["address"], ADDRESS)
    for name, text in FILES.items():
        path = name.replace("athens", node)
        world.write(path, text)
        world.write(path.replace("seaweedfs", "spare"), text.replace("module: seaweedfs", "module: spare"))
    with (
        temporary_server(seaweedfs_in) as first,
        temporary_server(seaweedfs_in) as second,
        rest_storage(tmp_path / "storage") as storage,
    ):
        servers = {"seaweedfs": first, "spare": second}
        for module, server in servers.items():
            world.write(f"assignments/{node}/{module}.yaml", f"place: {{s3: {server.port}}}\n")
        deploy(world)
        world.round()
        for module, server in servers.items():
            connect(world, module, server, node)
        world.write(ASSIGNMENT, USES + f"pins: {{objects: seaweedfs@{node}}}\n")
        settle(world)
        backup(world, "enable", storage.url, "--wait=0")
        settle(world)
        yield world, first, second
    for home in world.folder.glob(f"nodes/*/{VOLATILE}/*/rsync"):
        rsync.stop_daemon(home)


def test_point_from_before_the_bucket_leaves_it_alone(tmp_path):
    # The `world` fixture would make every sign-in fail for the rest of this file.
    world = World.begin(tmp_path / "world")
    for path, text in {**FILES, ASSIGNMENT: "{}\n"}.items():
        world.write(path, text)
    before = world.commit_push()
    assert gitmesh(world, "assign", "notes", "athens", "--use=objects", "--fresh=objects").exit_code == 0
    deploy(world)
    for commit, parts in ((before, ["data"]), (git(world.mesh, "rev-parse", "HEAD"), ["data", "objects"])):
        point = Point(generation=1, time=0, id="", commit=commit)
        assert saved_data(open_mesh(world.mesh), APP, point) == parts


@pytest.mark.real
@pytest.mark.system
@pytest.mark.in_process_git
def test_bucket_is_restored_moved_and_purged(site):
    world, first, second = site
    assert backup(world, "list")["sets"][APP]["verified"]
    with admin(world, "seaweedfs", first) as old, admin(world, "spare", second) as new:
        old.put_object(BUCKET, "first", BytesIO(b"1"), 1)
        note(world).write_text("first")
        point = run_on(world, "athens")["point"]["id"]
        world.pull("athens")
        old.remove_object(BUCKET, "first")
        old.put_object(BUCKET, "second", BytesIO(b"2"), 1)
        note(world).write_text("second")
        restore(world, f"--at={point}")
        settle(world)
        assert note(world).read_text() == "first"
        assert list(contents(old).values()) == [["first"], ["second"]]

        assert gitmesh(world, "pin", APP, "objects", "spare@athens").exit_code == 0
        settle(world)
        settle(world)
        assert contents(new) == {BUCKET: ["first"]} and len(contents(old)) == 2
        assert gitmesh(world, "purge", "--yes", *open_mesh(world.mesh).record.orphans).exit_code == 0
        settle(world)
        assert contents(old) == {}

        new.remove_bucket(BUCKET)
        assert world.pull("athens", world.pass_time(3600)).conditions and contents(new) == {}
        restore(world, f"--at={point}")
        settle(world)
        assert contents(new) == {BUCKET: ["first"]}

    for secret in (f"{APP}.objects", "spare@athens.admin"):
        before = value_in_use(world.root("delphi"), world.files("refs/gitmesh/node/delphi"), secret)
        assert gitmesh(world, "rotate", secret).exit_code == 0
        settle(world)
        after = value_in_use(world.root("delphi"), world.files("refs/gitmesh/node/delphi"), secret)
        assert after.reveal() != before.reveal()

    lost = plan_lost_services(
        open_mesh(world.mesh), "athens", (), lambda _: Point(generation=1, time=0, id=point)
    )
    plans = {each.id: (each.parts, each.fresh) for each in lost}
    assert plans[APP] == (("data", "objects"), ()) and plans["spare@athens"] == ((), ("data",))


@pytest.mark.real
@pytest.mark.system
@pytest.mark.in_process_git
@pytest.mark.parametrize("site", ["athens", "sparta"], indirect=True)
def test_restored_bucket_may_exceed_the_scratch_space(site, request, monkeypatch):
    (world, server, _), provider = site, request.node.callspec.params["site"]
    objects = {str(number): os.urandom(250_000) for number in range(12)}
    monkeypatch.setattr(buckets, "SEGMENT_OBJECTS", 1)
    monkeypatch.setattr(point_source, "BATCH_BYTES", 1_000_000)
    with admin(world, "seaweedfs", server, provider) as client:
        for name, content in objects.items():
            client.put_object(BUCKET, name, BytesIO(content), len(content))
        point = run_on(world, "athens")["point"]["id"]
        world.pull("athens")
        for name in objects:
            client.put_object(BUCKET, name, BytesIO(), 0)
        restore(world, f"--at={point}")
        world.deploy()

        with disk_at(world.root("athens") / TRANSFERS), disk_at(world.root("sparta") / TRANSFERS):
            for number in range(20):
                world.pull("athens")
                state = journal(world)
                if state.settled:
                    break
                if number == 2:  # as after a reboot
                    rsync.stop_daemon(world.root("athens") / VOLATILE / state.transfer.id / "rsync")
                world.pull("sparta")
            world.pull("sparta")

        assert state.progress.phase is TransferPhase.DONE, state.progress
        assert {name: client.get_object(BUCKET, name).read() for name in objects} == objects
        assert not list(world.root(provider).glob("var/lib/mesh/seaweedfs/*.staging-*"))


@pytest.mark.real
@pytest.mark.system
@pytest.mark.in_process_git
@pytest.mark.parametrize("site", ["sparta"], indirect=True)
@pytest.mark.parametrize(("deleted", "limit"), [(1, 250_000), (12, 1_700_000)])
def test_provider_needs_room_for_the_difference_and_one_archive(site, monkeypatch, deleted, limit):
    world, server, _ = site
    size = 100_000
    monkeypatch.setattr(buckets, "SEGMENT_OBJECTS", 4)
    with admin(world, "seaweedfs", server, "sparta") as client:
        for number in range(12):
            client.put_object(BUCKET, str(number), BytesIO(os.urandom(size)), size)
        point = run_on(world, "athens")["point"]["id"]
        world.pull("athens")
        for number in range(deleted):
            client.remove_object(BUCKET, str(number))
    restore(world, f"--at={point}")
    world.deploy()
    world.pull("athens")
    assert limit - size < journal(world).progress.offer.sizes["objects"] < limit


@pytest.mark.real
@pytest.mark.system
@pytest.mark.in_process_git
@pytest.mark.parametrize("site", ["athens", "sparta"], indirect=True)
def test_emptied_bucket_is_restored_into_its_own_space(site, request, monkeypatch):
    (world, server, _), provider = site, request.node.callspec.params["site"]
    objects = {str(number): os.urandom(500_000) for number in range(12)}
    folder, describe_shortage = (
        world.root(provider) / "var/lib/mesh/seaweedfs/data",
        restore_space._describe_shortage,
    )
    master = ".".join(re.findall(r"-master\.port\S*=(\d+)", " ".join(server.command)))

    def run_without_container(*command, limit):
        assert command[:2] == ("podman", "exec") and command[2].endswith(".seaweedfs.seaweedfs")
        time.sleep(2)  # the filer passes deletions on about once a second
        words = (each.replace(":9333", f":{master}") for each in command[3:])
        return run("env", f"PATH={server.environment['PATH']}", *words, limit=limit)

    def shortage_on_small_disk(needs):
        """Simulate a disk with room for the bucket once, but not twice."""
        needed = sum(each.size - _RESERVE_BYTES for each in needs if each.folder == folder)
        return "full" if needed + volume.stat().st_size > 9_000_000 else describe_shortage(needs)

    monkeypatch.setattr(buckets, "SEGMENT_OBJECTS", 2)
    monkeypatch.setattr("gitmesh.host.data.drivers.bucket.run", run_without_container)
    monkeypatch.setattr(restore_space, "_describe_shortage", shortage_on_small_disk)
    with admin(world, "seaweedfs", server, provider) as client:
        for name, content in objects.items():
            client.put_object(BUCKET, name, BytesIO(content), len(content))
        [volume] = server.folder.glob(f"{BUCKET}_*.dat")
        (folder / volume.name).symlink_to(volume)
        point = run_on(world, "athens")["point"]["id"]
        world.pull("athens")
        for name in objects:
            client.remove_object(BUCKET, name)
        restore(world, f"--at={point}")
        world.deploy()
        for _ in range(15):
            for node in sorted({"athens", provider}):
                world.pull(node)
            if journal(world).settled:
                break

        assert journal(world).progress.phase is TransferPhase.DONE, journal(world).progress
        assert {name: client.get_object(BUCKET, name).read() for name in objects} == objects
        assert list(contents(client)) == [BUCKET]


@pytest.mark.parametrize(("contract", "name"), [("bucket", BUCKET), ("postgres-database", "notes_athens")])
def test_orphan_has_the_name_that_its_server_uses(contract, name):
    orphan = Orphan("resource", APP, "objects", "athens", "server@athens", contract, "notes_athens")
    assert name in describe_orphan(orphan)


class Killed(BaseException):
    """Ends a pull without any error handling."""


def damage(server, content):
    """Overwrite an object's bytes in the server's volume."""
    [volume] = (each for each in server.folder.rglob("*.dat") if content in each.read_bytes())
    with volume.open("r+b") as file:
        file.seek(file.read().index(content))
        file.write(bytes(100))


@pytest.mark.real
@pytest.mark.system
@pytest.mark.in_process_git
@pytest.mark.parametrize("site", ["athens", "sparta"], indirect=True)
def test_restore_touches_only_the_difference(site, request, monkeypatch):
    (world, server, _), provider = site, request.node.callspec.params["site"]
    differing = ["changed", "damaged", "deleted", "file", "late", "tagged"]
    saved = {name: os.urandom(5000) for name in (*differing, "folder/same")}
    saved |= {"marker/": b"", "video": os.urandom(6 << 20)}
    monkeypatch.setattr(buckets, "SEGMENT_OBJECTS", 4)
    monkeypatch.setattr(point_source, "BATCH_BYTES", 1)
    put_object, offer_late_changes, check_space = (
        Minio.put_object,
        relay.offer_late_changes,
        restore_space.check_space,
    )
    uploads, needs, kills = [], [], {"tagged", "deleted"}

    def put(name, content):
        put_object(client, BUCKET, name, BytesIO(content), len(content))

    def read(bucket):
        # Soon after a folder is emptied, SeaweedFS deletes whatever has its name. `uploads` covers `file`.
        names = list_objects(client, bucket).keys() - {"file"}
        return {name: client.get_object(bucket, name).read() for name in names}

    def write_before_the_stop(executor):
        if executor.node == "athens":
            client.remove_object(BUCKET, "late")
            put("later", b"new")
        offer_late_changes(executor)

    def upload_or_die(client, bucket, name, *arguments, **options):
        if name in kills:
            kills.remove(name)
            raise Killed
        uploads.append((bucket, name))
        return put_object(client, bucket, name, *arguments, **options)

    def record_needs(transfer, found):
        needs.extend(found)
        check_space(transfer, needs)

    with admin(world, "seaweedfs", server, provider) as client:
        for name, content in saved.items():
            put(name, content)
        point = run_on(world, "athens")["point"]["id"]
        world.pull("athens")
        for name in ("deleted", "file"):
            client.remove_object(BUCKET, name)
        written = {
            "changed": os.urandom(5000),
            "file/a/b": b"1",
            "folder/new": b"2",
            "marker/new": b"3",
            "folder/": b"",
        }
        for name, content in written.items():
            put(name, content)
        (tags := Tags.new_object_tags())["kind"] = "photo"
        client.set_object_tags(BUCKET, "tagged", tags)
        damage(server, saved["damaged"])
        monkeypatch.setattr(relay, "offer_late_changes", write_before_the_stop)
        monkeypatch.setattr(restore_space, "check_space", record_needs)
        monkeypatch.setattr(Minio, "put_object", upload_or_die)

        restore(world, f"--at={point}")
        world.deploy()
        for _ in range(15):
            for node in sorted({"athens", provider}):
                with suppress(Killed):
                    world.pull(node)
            if journal(world).settled:
                break

        assert journal(world).progress.phase is TransferPhase.DONE, journal(world).progress
        assert not kills and {name for bucket, name in uploads if bucket == BUCKET} == set(differing)
        assert max(each.size for each in needs) < _RESERVE_BYTES + 500_000
        del saved["file"]
        assert read(BUCKET) == saved and not client.get_object_tags(BUCKET, "tagged")
        [kept] = contents(client).keys() - {BUCKET}
        assert read(kept) == {**written, "later": b"new", "tagged": saved["tagged"]}
        assert client.get_object_tags(kept, "tagged") == tags
