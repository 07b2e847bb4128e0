"""Which data a restore reads, whether it fits, and when a removed service's points are taken or deleted."""

import json
from contextlib import nullcontext
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.core.model.backup import BackupSet, BackupStatus, FinalSpec, Manifest, Point, SavedDump
from gitmesh.core.model.codec import encode_document
from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer
from gitmesh.host.backup import point_source, restore_space
from gitmesh.host.backup.point_reader import PointReader
from gitmesh.host.backup.point_source import PointSource
from gitmesh.host.backup.points import OpenedPoint
from gitmesh.host.backup.restic import BackupError
from gitmesh.host.backup.restore_space import SpaceNeed, check_space
from gitmesh.host.backup.saved_items import PathMissingError
from gitmesh.host.backup.state import SetState
from gitmesh.host.data.drivers.base import NoSpaceError, NotYetError, RehearsalError, TransferError
from gitmesh.host.node.home import BusyError
from gitmesh.host.pull.backups import final_backup
from gitmesh.host.pull.backups.final_backup import FinalBackup
from gitmesh.host.pull.backups.removed_backup import RemovedBackup
from gitmesh.trust.secret import Secret
from tests.stubs import stub

SHOP, STAGE = "shop@athens", "stage@athens"
EMPTY = Manifest(assignment=SHOP, commit="")


def part(name, kind=Storage.DIRECTORY, generation=1):
    source = Endpoint(Storage.POINT, "athens", "point", generation=generation)
    return Part(name, source, Endpoint(kind, "athens", "shop"))


def transfer(*parts, **fields):
    return Transfer(id="restore", as_="shop", assignment=SHOP, parts=parts, **fields)


def source(*parts, was="", secrets=("storage", "password", "key"), key=None, **fields):
    """Return the source of the first of `parts`. The current value of each secret is its ID."""
    bundle = Mock()
    saved = BackupSet(passwords=("password",), keys={"key": "key"})
    bundle.declaration.backup = Mock(credential="storage", sets=dict.fromkeys((SHOP, STAGE), saved))
    bundle.declaration.assignments = {SHOP: Mock(directories={parts[0].name: Mock(was=was)})}
    bundle.declaration.secrets = {"key": key}
    bundle.values.secrets = {each: Mock(value=Secret(each)) for each in secrets}
    return PointSource(Mock(part=parts[0], transfer=transfer(*parts, **fields)), bundle)


def expecting(error):
    return pytest.raises(error) if error else nullcontext()


@pytest.mark.parametrize(
    ("wanted", "saved", "found"),
    [
        ("sql", {"other": "shop", "sql": "shop"}, "sql"),
        ("renamed", {"foreign": "wiki", "sql": "shop"}, "sql"),
        ("renamed other", {"other": "shop", "sql": "shop"}, "sql"),
        ("renamed", {"other": "shop", "sql": "shop"}, None),
        ("sql", {"sql": "wiki"}, None),
    ],
)
def test_a_database_gets_only_the_dump_that_is_certainly_its_own(wanted, saved, found):
    dumps = {key: SavedDump(engine="", image="", name=name, path="", tables=1) for key, name in saved.items()}
    reader = source(*(part(each, Storage.DATABASE) for each in wanted.split()))
    with expecting(found is None and TransferError):
        assert reader._saved_name(replace(EMPTY, databases=dumps)) == found


@pytest.mark.parametrize(
    ("name", "was", "found"),
    [("media", "data", "data"), ("data", "", "data"), ("photos", "uploads", "files"), ("files", "", None)],
)
def test_a_directory_is_found_under_its_original_name(name, was, found):
    manifest = replace(EMPTY, directories={"files": "/a", "data": "/b"}, was={"files": "uploads"})
    with expecting(found is None and TransferError):
        assert source(part(name), was=was)._saved_name(manifest) == found


@pytest.mark.parametrize("generation", [0, 2])
def test_a_point_of_an_unknown_generation_is_refused(generation):
    with pytest.raises(TransferError):
        source(part("data", generation=generation))._backup_set()


@pytest.mark.parametrize("missing", ["storage", "password", "key"])
def test_a_restore_waits_for_each_secret(missing):
    with pytest.raises(NotYetError, match=missing):
        source(part("data"), secrets={"storage", "password", "key"} - {missing}).observe()


@pytest.mark.parametrize(
    ("saved", "takes", "owner", "is_accepted"),
    [
        (b"key", "never", SHOP, True),
        (b"old", "apply", SHOP, True),
        (b"old", "never", SHOP, False),
        (b"old", "never", STAGE, False),
    ],
)
def test_data_is_restored_only_with_a_key_that_opens_it(saved, takes, owner, is_accepted):
    reader = source(part("data"), key=Mock(takes=takes, assignment=owner))
    point = OpenedPoint("point", replace(EMPTY, keys=("dropped", "key")))
    with expecting(not is_accepted and TransferError):
        reader._check_keys(Mock(dump=lambda *_: saved), point)


def test_a_copy_to_another_node_stops_at_a_saved_login(tmp_path, monkeypatch):
    monkeypatch.setattr(PointSource, "batches", Mock())
    monkeypatch.setattr(PointSource, "_export_batch", Mock())
    monkeypatch.setattr(
        point_source, "find_saved_logins", lambda _folder, _bundle, id_: ["sql"] * (id_ == STAGE)
    )
    with pytest.raises(RehearsalError):
        source(part("data"), copy_of=STAGE).export_batch(0, tmp_path)


def test_a_buckets_late_changes_are_not_skipped_if_it_cannot_be_read(tmp_path, monkeypatch):
    monkeypatch.setattr(PointSource, "_difference", lambda _: nullcontext())
    with pytest.raises(TransferError):
        source(part("media", Storage.BUCKET)).export_late_changes(tmp_path / "work")


@pytest.mark.parametrize(
    ("free", "inodes", "fits"), [(2525, 20, True), (2524, 20, False), (2525, 19, False), (2525, None, True)]
)
def test_the_parts_on_one_disk_must_fit_together_with_a_reserve(tmp_path, monkeypatch, free, inodes, fits):
    disk = Mock(f_frsize=1, f_bavail=free, f_files=100 if inodes else 0, f_favail=inodes or 0)
    monkeypatch.setattr(restore_space, "os", Mock(statvfs=lambda _: disk))
    parts = part("data"), part("uploads")
    with expecting(not fits and NoSpaceError):
        check_space(transfer(*parts), [SpaceNeed(each, tmp_path / each.name, 1000, 10) for each in parts])


@pytest.mark.parametrize(("shortages", "is_checked"), [(1, True), (2, False)])
def test_space_is_checked_again_after_compacting(monkeypatch, shortages, is_checked):
    monkeypatch.setattr(
        restore_space, "check_space", Mock(side_effect=[NoSpaceError("")] * shortages + [None])
    )
    executor = Mock(incoming=(), outgoing=(), root=Mock(exists=lambda _: False))
    with expecting(not is_checked and NoSpaceError):
        restore_space.check_restore(executor, None)
    assert executor.root.write.called == is_checked


def test_space_is_not_checked_before_the_readers_offer():
    remote = part("data")
    executor = Mock(incoming=(remote,), outgoing=(), node="sparta", root=Mock(exists=lambda _: False))
    restore_space.check_restore(executor, Mock(offer=None))
    assert not executor.root.write.called


@pytest.mark.parametrize(
    ("path", "listing", "error"),
    [
        ("data/../../keys", [b"{}"], PathMissingError),
        ("keys/key", [b"{}"], PathMissingError),
        ("data/missing", [b"{}"], PathMissingError),
        ("data/file", [], BackupError),
    ],
)
def test_only_the_points_own_data_can_be_extracted(tmp_path, path, listing, error):
    manifest = json.dumps(encode_document(replace(EMPTY, directories={"data": "/data"}, keys=("key",))))
    repository = Mock(dump=lambda *_: manifest, stream=Mock(return_value=nullcontext(listing)))
    repository.snapshots.return_value = [{"id": "point", "time": "2027-01-01T00:00:00Z"}]
    reader = PointReader(repository, Point(generation=1, time=1, id="point"), tmp_path)
    with pytest.raises(error):
        reader.read(reader.normalise(path))
    assert repository.stream.called == ("keys" not in path)


def job(kind, **attributes):
    """Return a job that has only the given attributes."""
    made = object.__new__(kind)
    vars(made).update(attributes)
    return made


def final_job(**attributes):
    state = Mock(status=Mock(points=()), failures={})
    defaults = {
        "declared": FinalSpec(SHOP, "request"),
        "application": "shop",
        "_node": Mock(),
        "_source": Mock(),
    }
    return job(FinalBackup, state=state, has_secrets=True, **(defaults | attributes))


@pytest.mark.parametrize(("has_run", "is_applied"), [(True, True), (False, False)])
def test_the_final_point_is_taken_only_after_the_service_ran_and_stopped(monkeypatch, has_run, is_applied):
    monkeypatch.setattr(final_backup, "applied_as", lambda *_: is_applied)
    final = final_job(_source=Mock() if has_run else None)
    assert not final.due_times() and final.status.pending == has_run
    with pytest.raises(BusyError):
        final.perform(final_backup.BackupTask.BACKUP, 1, manual=True)


@pytest.mark.parametrize(("current", "error"), [("request", None), ("later", BusyError), (None, BusyError)])
def test_the_final_point_is_discarded_unless_its_own_request_stands(monkeypatch, current, error):
    declaration = Mock(backup=Mock(final={"shop": FinalSpec(SHOP, current)} if current else {}))
    monkeypatch.setattr(final_backup, "load_accepted_declaration", lambda *_: declaration)
    with expecting(error):
        final_job()._check_still_requested()


@pytest.mark.parametrize(("servers", "secrets"), [((), ("login",)), (("sql",), ())])
def test_the_final_point_never_omits_a_database(servers, secrets):
    final = final_job(declared=FinalSpec(SHOP, "request", dict.fromkeys(servers, Mock())))
    earlier = Mock(values=Mock(secrets=dict.fromkeys(secrets, Mock())))
    with pytest.raises(BackupError, match="gitmesh purge request"):
        final._databases(Mock(databases={"sql": Mock(password="login")}), earlier)


@pytest.mark.parametrize("opened", [None, Mock(declaration=Mock(backup=None))])
def test_the_final_point_fails_without_a_verified_deployment_that_had_backups(monkeypatch, opened):
    monkeypatch.setattr(final_backup, "replace", Mock())
    monkeypatch.setattr(final_backup, "reopen", lambda *_, **__: opened)
    with pytest.raises(BackupError, match="gitmesh purge request"):
        final_job()._take(Mock(assignment=SHOP), 1)


@pytest.mark.parametrize("is_append_only", [False, True])
def test_a_purge_empties_every_generation_unless_the_storage_is_append_only(is_append_only):
    absent, saved = (
        Mock(exists=lambda: False),
        Mock(exists=lambda: True, snapshots=lambda: [{"id": "a"}, {"id": "b"}]),
    )
    interrupted = Mock(exists=lambda: True, snapshots=list)
    repositories = {1: absent, 2: saved, 3: interrupted}
    spec = Mock(settings=Mock(append_only=is_append_only))
    log = Mock(exists=lambda: True, snapshots=lambda: [{"id": "c"}])
    found = {"repository": repositories.get, "_log_repositories": lambda: [log]}
    job(RemovedBackup, spec=spec, _kept=Mock(passwords=repositories), **found)._delete()
    deletions = [tuple(call)[:2] for each in (*repositories.values(), log) for call in each.method_calls]
    expected = [("forget", (["a", "b"],)), ("run", ("prune",)), ("forget", (["c"],))]
    assert deletions == ([] if is_append_only else expected)


def test_the_final_point_sorts_after_every_point_from_a_plausible_clock(tmp_path, monkeypatch):
    points = tuple(Point(generation=1, time=each, id="") for each in (90, 150, 10**9))
    regular = SetState(opened=True, status=BackupStatus(points=points))
    calls = stub(monkeypatch, final_backup, applied_as=False, load_state=regular, save_state=None)
    final = final_job(
        root=Mock(path=tmp_path), in_containers=False, _take=lambda _, now: replace(points[0], time=now)
    )
    final.state.status = BackupStatus()
    final.perform(final_backup.BackupTask.BACKUP, 100, manual=False)
    assert (final.status.point.time, final.status.pending) == (151, False)
    assert not calls.save_state.call_args.args[2].opened
