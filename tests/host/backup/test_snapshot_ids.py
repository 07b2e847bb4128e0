"""Snapshots with the same short ID, also in the repositories of 0.6.0, which stored only short IDs."""

import re
import shutil
from contextlib import closing
from unittest.mock import Mock

import pytest

from gitmesh.app.demo.postgres import find_postgres
from gitmesh.core.model.transfer import LogSelection
from gitmesh.core.model.wal import restorable_spans, select_history
from gitmesh.fsops import RootDir
from gitmesh.host.backup.mesh_repository import download_archive
from gitmesh.host.backup.point_reader import PointReader
from gitmesh.host.backup.point_source import PointSource
from gitmesh.host.backup.points import list_points, open_point
from gitmesh.host.backup.restic import BackupError, Repository
from gitmesh.host.backup.wal.log_source import LogSource
from gitmesh.host.backup.wal.replay import replayed_server
from gitmesh.host.data.drivers.postgres_load import Psql
from gitmesh.vault.mesh_archive import BUNDLE, MANIFEST
from tests.host.backup import backup_steps as steps
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.colliding_ids import colliding, reveal_twins, shared_short_ids
from tests.host.backup.logged_server import IDENTITY, logged, next_second  # noqa: F401 - a fixture
from tests.host.backup.replay_containers import replay_containers
from tests.real import require

pytestmark = [pytest.mark.real, pytest.mark.in_process_git]
now, earlier = steps.with_full_ids, steps.with_short_ids


@pytest.fixture(params=["0.6.0", "current"])
def writer(request):
    return now if request.param == "current" else earlier


@pytest.fixture
def server(logged, monkeypatch):  # noqa: F811 - a fixture
    logged.sql("CREATE TABLE orders (id int)")
    with replay_containers(monkeypatch, find_postgres()):
        yield logged


@pytest.fixture
def repository(tmp_path, monkeypatch):
    require(shutil.which("restic"), "this needs restic")
    use_cheap_keys(monkeypatch, tmp_path / "storage")
    steps.points_repository(tmp_path).ensure()
    return steps.points_repository(tmp_path)


def order(server, id_, *, fills_batch=False):
    switch = ["SELECT pg_logical_emit_message(true, '', '')", "SELECT pg_switch_wal()"]
    server.sql(f"INSERT INTO orders VALUES ({id_})", *switch * 17 * fills_batch)


def restored(server, second=None):
    history = select_history(server.snapshots(), second and second + 1)
    folder = server.root.path / "replay"
    with replayed_server(server.repository, history, second, folder, lambda _: None) as replayed:
        return list(map(int, Psql(replayed).query("postgres", "SELECT id FROM public.orders ORDER BY id")))


def saved_notes(repository, point, scratch):
    with closing(PointReader(repository, point, scratch)) as reader:
        return [int(list(reader.read(each)[1])[1]) for each in ("data/note", "data/live/note")]


def test_a_history_of_0_6_0_that_ends_in_a_twin_continues_without_a_gap(server):
    node = (server.root.path, IDENTITY)
    earlier(steps.take_base, *node)
    order(server, 1)
    assert not earlier(steps.upload, *node, log="log", at_once=True)
    order(server, 2)
    stuck = next_second()
    order(server, 3)

    requested = LogSelection(IDENTITY, snapshot=server.progress.last.id[:8])  # as after a lost node
    assert LogSource(Mock(), Mock(), requested, Mock())._select(server.repository).sequence == 2
    assert restored(server) == [1]
    assert not server.tick()
    now(steps.prune_log, *node)
    assert len(restorable_spans(server.snapshots())) == 1 and not server.progress.broken
    assert restored(server, stuck) == [1, 2] and restored(server) == [1, 2, 3]


@pytest.mark.system(except_for=["current"])
def test_a_base_and_a_batch_with_twins_outlast_a_prune(server, writer):
    node = (server.root.path, IDENTITY)
    writer(steps.take_base, *node)
    writer(steps.take_base, *node, base="base")
    for id_, collisions in ((1, {}), (2, {"log": "log", "model": -1}), (3, {})):
        order(server, id_, fills_batch=id_ < 3)
        assert not writer(steps.upload, *node, **collisions)
    reveal_twins(server.repository)
    assert len(shared_short_ids(server.repository)) == 2

    order(server, 4)
    assert not now(steps.upload, *node, log="log", at_once=True)
    order(server, 5)
    now(steps.prune_log, *node)
    last = server.progress.last
    assert not server.progress.error and {len(each) for each in (last.base.id, *last.batches)} == {64}
    assert restored(server) == [1, 2, 3, 4, 5]


@pytest.mark.system
def test_a_base_after_a_failed_upload_is_restored_and_frees_the_earlier_batches(server, monkeypatch):
    server.take_base()
    order(server, 1, fills_batch=True)
    assert not server.tick()
    order(server, 2)
    assert not server.tick() and server.progress.last.earlier
    order(server, 3)
    with monkeypatch.context() as patch:
        backup = Repository.backup

        def fail_once(*_, **__):
            patch.setattr(Repository, "backup", backup)
            raise BackupError("failed")

        patch.setattr(Repository, "backup", fail_once)
        assert not server.take_base().earlier
    assert len(restorable_spans(server.snapshots())) == 1 and restored(server) == [1, 2, 3]


@pytest.mark.system
def test_a_point_is_restored_and_expired_although_all_its_snapshots_have_twins(repository, writer, tmp_path):
    writer(steps.take, tmp_path, 1)
    writer(steps.take, tmp_path, 2, files="files", part="part", point="files")
    now(steps.take, tmp_path, 3)
    reveal_twins(repository)
    _, point, _ = list_points(repository, 1)
    assert shared_short_ids(repository) >= {point.id, point.files, *point.needs}
    assert saved_notes(repository, point, tmp_path) == [2, 2]

    with RootDir(tmp_path) as root:
        context = Mock(root=root, scratch=tmp_path / "parts/data/scratch", **{"transfer.id": "restore"})
        context.part.source.location = point.id
        source = PointSource(context, Mock())
        root.make_directory(source._parts_folder)
        manifest = source._open_point(repository).manifest
    assert repository.dump(manifest.files, f"{tmp_path}/data/note") == b"2"

    assert now(steps.keep_and_verify, tmp_path, 2) == "True"
    assert list_points(repository, 1) == [point] and saved_notes(repository, point, tmp_path) == [2, 2]
    assert len(repository.snapshots()) == (3 if writer is now else 5)


def test_two_points_with_the_same_short_id_are_never_confused(repository, tmp_path):
    first = steps.take(tmp_path, 1)
    with colliding(point="point", at_once=True):
        second = steps.take(tmp_path, 2)
    assert saved_notes(repository, second, tmp_path) == [2, 2]
    twins = [each for each in list_points(repository, 1) if each != first]
    assert [saved_notes(repository, each, tmp_path) for each in twins] == [[1, 1], [2, 2]]
    assert len({each.id for each in twins}) == 2

    with pytest.raises(BackupError):
        open_point(repository, second.id)


def test_a_point_with_full_ids_shows_short_ones(repository, tmp_path):
    old, new = (steps.take(tmp_path, number) for number in (1, 2))
    assert list_points(repository, 1) == [old, new]
    assert {len(each) for each in (new.id, new.files, *new.needs)} == {8}
    manifest = repository.dump(new.id, MANIFEST).decode()  # as the recipe for plain restic reads it
    assert set(re.findall(r'(?m)"([0-9a-f]{8})",?$', manifest)) == {new.files, *new.needs}
    assert now(steps.keep_and_verify, tmp_path, 2) == "True"
    assert len(repository.snapshots()) == 3 and saved_notes(repository, new, tmp_path) == [2, 2]


@pytest.mark.system
def test_the_meshs_backup_is_downloaded_although_it_has_a_twin(repository, tmp_path):
    for name in (MANIFEST, BUNDLE):
        (tmp_path / name).write_text("old")
    repository.backup("--tag=point,time=1", MANIFEST, BUNDLE, cwd=tmp_path)
    (tmp_path / BUNDLE).write_text("new")
    with colliding(point="point", at_once=True):
        saved = repository.backup("--tag=point,time=2", MANIFEST, BUNDLE, cwd=tmp_path)
    (tmp_path / "out").mkdir()
    download_archive(repository, Mock(id=saved.id[:8], time=2), tmp_path / "out")
    assert (tmp_path / "out" / BUNDLE).read_text() == "new"
