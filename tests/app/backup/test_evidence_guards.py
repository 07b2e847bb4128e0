"""Data counts as backed up, and storage as working, only on evidence."""

import io
from contextlib import closing, nullcontext
from unittest.mock import Mock
from zipfile import ZipFile

import pytest

from gitmesh.app.backup import probe
from gitmesh.app.errors import CommandError
from gitmesh.app.status import removed_backups, saved_orphans
from gitmesh.assess.backups import RemovedApplication
from gitmesh.core.model.backup import REMOVAL, Point, SavedBucket
from gitmesh.host.backup.bucket_reader import BucketReader
from gitmesh.host.backup.restic import BackupError, BackupStorage
from gitmesh.trust.secret import Secret
from tests.stubs import stub

NIGHTLY, FINAL = Point(generation=1, time=1, id="a"), Point(generation=1, time=2, id="b", reason=REMOVAL)
SAVED = {"is_latest": True, "is_backed_up": True, "removed_owner": "shop"}


def checkout():
    orphans = {name: Mock(kind="directory", node=name, where=f"/{name}") for name in ("athens", "sparta")}
    return Mock(record=Mock(orphans=orphans))


def removed(*points, identity="shop"):
    return RemovedApplication(identity, "shop@athens", "delphi", points)


@pytest.mark.parametrize(
    ("listed", "facts", "is_warned"),
    [
        (removed(NIGHTLY, FINAL), {}, False),
        (removed(NIGHTLY), {}, True),
        (removed(FINAL, identity="wiki"), {}, True),
        (removed(FINAL), {"is_backed_up": False}, True),
        (removed(FINAL), {"may_be_replaced_by_restore": True}, True),
    ],
)
def test_an_orphan_is_lost_without_a_warning_only_if_a_final_point_has_it(
    monkeypatch, listed, facts, is_warned
):
    facts = SAVED | {"may_be_replaced_by_restore": False} | facts
    stub(monkeypatch, removed_backups, _fetch_removed={listed.identity: listed}, describe_orphan="", **facts)
    assert len(list(removed_backups.unsaved_on_node(checkout(), "athens", moving=()))) == is_warned


def test_an_unreadable_status_lists_no_backup(monkeypatch):
    monkeypatch.setattr(removed_backups, "collect_status", Mock(side_effect=CommandError("offline")))
    stub(monkeypatch, removed_backups, may_be_replaced_by_restore=False, **SAVED)
    assert removed_backups.unsaved_orphans(checkout(), ["athens"]).keys() == {"athens"}


@pytest.mark.parametrize(
    ("point", "facts", "is_saved"),
    [
        (FINAL, {}, True),
        (NIGHTLY, {}, False),
        (FINAL, {"is_latest": False}, False),
        (FINAL, {"is_backed_up": False}, False),
        (FINAL, {"removed_owner": "wiki"}, False),
    ],
)
def test_a_final_point_covers_only_its_services_latest_saved_data(monkeypatch, point, facts, is_saved):
    stub(monkeypatch, saved_orphans, **SAVED | facts)
    assert bool(saved_orphans.saved_orphans([removed(point)], Mock(), checkout().record)) == is_saved


def test_a_server_that_accepts_everything_is_no_rest_storage():
    pool = Mock(request=lambda *_, **__: Mock(status=200, data=b"<html>"))
    with pytest.raises(BackupError):
        probe._probe_rest(BackupStorage("rest:http://storage.invalid", Secret("a:b")), pool, "file", b"test")


@pytest.mark.parametrize(
    ("listed", "content", "works"), [([True], b"test", True), ([], b"test", False), ([True], b"", False)]
)
def test_s3_must_list_and_return_the_test_file_which_is_then_removed(monkeypatch, listed, content, works):
    client = Mock(list_objects=lambda *_, **__: listed, get_object=lambda *_: Mock(data=content))
    calls = stub(monkeypatch, probe, Minio=client)
    with nullcontext() if works else pytest.raises(BackupError):
        probe._probe_s3(BackupStorage("s3:storage.invalid/bucket", Secret("a:b")), Mock(), "file", b"test")
    assert client.remove_object.called and calls.Minio.call_args.kwargs["secure"]


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_buckets_folder_is_extracted_without_its_neighbours_or_not_at_all(tmp_path, is_damaged):
    with ZipFile(blob := io.BytesIO(), "w") as archive:
        for name in ("a/first", "a/second", "ab/other"):
            archive.writestr(name, f"<{name}>")
    saved = blob.getvalue().replace(b"<a/second>", b"<a/s3cond>") if is_damaged else blob.getvalue()
    repository = Mock(stream=lambda *_: nullcontext(io.BytesIO(saved)))
    reader = BucketReader(repository, SavedBucket("shop", "/archive", 3), "point", "media/a", tmp_path)
    with closing(reader), pytest.raises(BackupError) if is_damaged else nullcontext():
        assert [each for each in reader.contents(skip=1) if isinstance(each, bytes)] == [b"<a/second>"]
