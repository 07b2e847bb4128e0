"""Incremental bucket backups and their restores, with real SeaweedFS and restic."""

from __future__ import annotations

import gzip
import os
import sqlite3
from contextlib import closing
from io import BytesIO
from pathlib import Path
from tempfile import mkdtemp
from zipfile import ZipFile

import pytest
from minio import Minio
from minio.commonconfig import Tags
from minio.error import ServerError
from msgspec.structs import replace

from gitmesh.core.model.backup import DumpSpec
from gitmesh.core.model.identity import dns_label
from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer
from gitmesh.fsops import RootDir
from gitmesh.host.backup import bucket_inventory, buckets
from gitmesh.host.backup.bucket_difference import BucketDifference
from gitmesh.host.backup.restic import BackupCause, BackupError, BackupStorage, Repository
from gitmesh.host.data.drivers.base import PartContext, TransferError
from gitmesh.host.data.drivers.bucket import BucketTarget
from gitmesh.host.data.drivers.bucket_archive import check_archive, list_objects
from gitmesh.host.data.drivers.bucket_index import INDEX
from gitmesh.trust.secret import Secret
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.colliding_ids import colliding, reveal_twins
from tests.host.seaweedfs import S3Bench
from tests.host.servers import ADDRESS

pytestmark = pytest.mark.real
KEY, SIZE = Secret("GMCANARY"), 100_000
NAMES = [f"photos/{number}" for number in range(10)]


class BucketSite:
    """A bucket with the objects `NAMES`, and its repository. `downloads` lists what the last backup read."""

    def __init__(self, bench, client, root, folder):
        self.bench, self.client, self.root, self.folder = bench, client, root, folder
        identity = bench.provision().as_
        bench.adapter.reconcile_dump_keys(bench.backend, {identity: KEY})
        self.spec = DumpSpec(
            engine="s3",
            provider="s3",
            image="",
            address=ADDRESS,
            port=bench.server.port,
            name=identity,
            password="",
        )
        self.bucket, self.downloads = dns_label(identity), []
        self.repository = Repository(
            BackupStorage(str(folder), KEY, cache=folder / "cache/restic"), "app", KEY
        )
        self.repository.ensure()
        self.put(*NAMES)

    def put(self, *names):
        for name in names:
            self.client.put_object(self.bucket, name, BytesIO(os.urandom(SIZE)), SIZE)

    def open(self):
        self.downloads.clear()
        scratch = Path(mkdtemp(dir=self.folder))
        return closing(buckets.SegmentedBucket(self.spec, KEY, scratch, self.repository))

    def back_up(self):
        with self.open() as bucket:
            bucket.update()
            return bucket.finish()

    def contents(self, bucket=None):
        found, bucket = {}, bucket or self.bucket
        for name in list_objects(self.client, bucket):
            response = self.client.get_object(bucket, name)
            headers = [response.headers.get(each) for each in ("Content-Encoding", "x-amz-meta-owner")]
            tags = None if name.endswith("/") else self.client.get_object_tags(bucket, name)
            found[name] = (response.read(decode_content=False), headers, tags)
        return found

    def received(self, saved):
        """Return a driver that has received `saved` for the bucket."""
        scratch, end = Path(mkdtemp(dir=self.folder)), Endpoint(Storage.BUCKET, "athens", self.spec.name)
        self.repository.restore(saved.snapshot, scratch)
        (scratch / saved.path.lstrip("/")).rename(scratch / "inbox")
        part = Part("objects", end, end)
        transfer = Transfer(id="t1", as_="app", assignment="app@athens", parts=(part,))
        context = PartContext(
            root=self.root, transfer=transfer, part=part, scratch=scratch, started=10**9, doing=print
        )
        return BucketTarget(context, self.bench.backend)


@pytest.fixture
def site(request, tmp_path, monkeypatch):
    use_cheap_keys(monkeypatch, tmp_path)
    bench, add_object = S3Bench(request), buckets.add_object
    with bench.adapter.admin_session(bench.backend) as client, RootDir(Path("/")) as root:
        site = BucketSite(bench, client, root, tmp_path)
        monkeypatch.setattr(
            buckets, "add_object", lambda *args: site.downloads.append(args[-1]) or add_object(*args)
        )
        yield site


@pytest.mark.usefixtures("each_restic")
@pytest.mark.system(except_for=["debian"])
def test_only_changes_are_downloaded_and_everything_is_restored(site):
    client, blob = site.client, gzip.compress(os.urandom(6 << 20), 1)
    (tags := Tags.new_object_tags())["kind"] = "photo"
    headers = {"Content-Encoding": "gzip", "x-amz-meta-owner": "ada"}
    client.put_object(site.bucket, "large", BytesIO(blob), len(blob), "image/png", headers, tags=tags)
    for name in ("empty", "folder/", 'a b+c%20?#é"/日本', "deep/" * 60 + "x", "007", "7"):
        client.put_object(site.bucket, name, BytesIO(), 0)
    first = site.back_up()

    client.remove_object(site.bucket, NAMES[0])
    client.set_object_tags(site.bucket, NAMES[1], tags)
    site.put(NAMES[2])
    with site.open() as bucket:
        bucket.update()
        site.put(NAMES[2], "late")
        with pytest.raises(BackupError) as caught:
            bucket.update(deadline=0)
        assert caught.value.cause is BackupCause.TIMEOUT
        bucket.update()
        expected = site.contents()
        site.put("too/late")
        second = bucket.finish()
    assert site.downloads == [NAMES[1], NAMES[2], "late", NAMES[2]]

    site.repository.forget([first.snapshot])
    target, replaced = site.received(second), site.contents()
    assert check_archive(target.inbox()) == second.objects == len(expected)
    target.stage(final=True)
    assert site.contents(dns_label(target.promote())) == replaced
    assert site.contents() == expected


@pytest.mark.system
def test_bucket_with_a_served_name_is_saved_and_restored(site):
    default, site.bucket, identity = site.bucket, f"x-{site.bucket}", site.spec.name
    untouched, site.spec = site.contents(default), replace(site.spec, resource=site.bucket)
    backend = replace(site.bench.backend, names={identity: site.bucket})
    site.client.make_bucket(site.bucket)
    assert site.bucket in site.bench.adapter.reconcile_dump_keys(backend, {identity: KEY})
    site.put("saved")
    saved, expected = site.back_up(), site.contents()
    site.put("later")
    target = replace(site.received(saved), backend=backend)
    target.stage(final=True)
    assert target.promote() == f"{site.bucket}_until_1000000000"
    assert (site.contents(), site.contents(default)) == (expected, untouched)


def test_interrupted_backup_resumes_in_bounded_space(site, monkeypatch):
    monkeypatch.setattr(buckets, "SEGMENT_BYTES", 2 * SIZE)
    monkeypatch.setattr(buckets, "CHECKPOINT_BYTES", 4 * SIZE)
    used, backup = [], Repository.backup

    def fail_second_upload(*arguments, cwd):
        used.append(sum(each.stat().st_blocks * 512 for each in cwd.rglob("*")))
        if len(used) == 2:
            raise BackupError("outage", BackupCause.UNREACHABLE)
        return backup(*arguments, cwd=cwd)

    monkeypatch.setattr(Repository, "backup", fail_second_upload)
    with pytest.raises(BackupError):
        site.back_up()
    saved = site.back_up()
    assert site.downloads == NAMES[4:] and max(used) < 5 * SIZE
    assert check_archive(site.received(saved).inbox()) == len(NAMES)


def test_unreadable_object_does_not_pass_as_deleted(site, monkeypatch):
    def get_or_fail(client, bucket, name):
        return get_object(client, bucket, "missing" if name == NAMES[3] else name)

    get_object = Minio.get_object
    monkeypatch.setattr(Minio, "get_object", get_or_fail)
    with pytest.raises(BackupError):
        site.back_up()


def test_damaged_segment_is_not_staged(site):
    target = site.received(site.back_up())
    segment = target.inbox() / "1.zip"
    intact = segment.read_bytes()
    with ZipFile(segment, "a") as archive:
        archive.writestr("../other-bucket/file", "")
    for damaged in (segment.read_bytes(), intact[:1000] + bytes(100) + intact[1100:]):
        segment.write_bytes(damaged)
        with pytest.raises(TransferError):
            target.stage(final=True)


def test_wasteful_segments_are_replaced(site, monkeypatch):
    monkeypatch.setattr(buckets, "SEGMENT_OBJECTS", 5)
    site.back_up()
    for name in NAMES[:3]:
        site.client.remove_object(site.bucket, name)
    assert site.back_up().size < 8 * SIZE and site.downloads == NAMES[3:5]
    monkeypatch.setattr(buckets, "SEGMENT_OBJECTS", 100)
    monkeypatch.setattr(bucket_inventory, "MAX_SMALL_SEGMENTS", 1)
    assert len(list(site.received(site.back_up()).inbox().glob("*.zip"))) == 1


@pytest.mark.usefixtures("each_restic")
@pytest.mark.system(except_for=["debian"])
def test_lost_data_is_downloaded_again(site):
    site.back_up()
    max(site.folder.glob("app/data/*/*"), key=os.path.getsize).unlink()
    site.repository.run("rebuild-index")
    with pytest.raises(BackupError) as caught:
        site.back_up()
    assert caught.value.cause is BackupCause.CORRUPT
    assert check_archive(site.received(site.back_up()).inbox()) == len(NAMES)


@pytest.mark.usefixtures("each_restic")
def test_placeholder_is_never_saved_as_content(site, monkeypatch):
    site.back_up()
    utime = os.utime
    monkeypatch.setattr(os, "utime", lambda path, *_: utime(path))  # restic rereads it without an error
    with pytest.raises(BackupError) as caught:
        site.back_up()
    assert caught.value.cause is BackupCause.CORRUPT


def test_backup_starts_over_without_its_snapshot_or_inventory(site):
    site.repository.forget([site.back_up().snapshot])
    site.back_up()
    assert site.downloads == NAMES
    next(site.folder.glob("cache/buckets/*.db")).write_bytes(b"damaged" * 1000)
    with pytest.raises(BackupError):
        site.back_up()
    site.back_up()
    assert site.downloads == NAMES


@pytest.mark.parametrize("has_twin", [False, True])
def test_an_inventory_with_a_short_id_is_continued_unless_that_is_ambiguous(site, tmp_path, has_twin):
    site.back_up()
    site.put(NAMES[0])
    with colliding(part="part"):
        saved = site.back_up()
    with closing(
        bucket_inventory.BucketInventory(next(site.folder.glob("cache/buckets/*.db")), tmp_path)
    ) as old:
        old.commit(saved.snapshot[:8])  # as 0.6.0 left it
    if has_twin:
        reveal_twins(site.repository)
    with site.open() as bucket:
        if not has_twin:
            reveal_twins(site.repository)  # too late for the listing, but not for restic
        bucket.update()
        saved = bucket.finish()
    assert site.downloads == (NAMES if has_twin else [])
    assert check_archive(site.received(saved).inbox()) == len(NAMES)


def test_restore_checks_first_and_resumes_after_the_last_segment(site, monkeypatch):
    monkeypatch.setattr(buckets, "SEGMENT_OBJECTS", 4)
    target, expected = site.received(site.back_up()), site.contents()
    with pytest.raises(TransferError):
        target.observe(1 << 60)
    segment = target.inbox() / "2.zip"
    aside = segment.rename(site.folder / "aside")
    with pytest.raises(TransferError):
        target.stage(final=True)
    aside.rename(segment)
    target.stage(final=True)

    put_object = Minio.put_object
    allowed = [put_object] * (len(NAMES) + 5)
    monkeypatch.setattr(Minio, "put_object", lambda *args, **options: allowed.pop()(*args, **options))
    with pytest.raises(IndexError):
        target.promote()
    allowed += [put_object] * 6
    assert target.promote() == target.promote()
    assert site.contents() == expected and not list(target.inbox().glob("*.zip"))


def test_copy_of_the_previous_objects_resumes(site, monkeypatch):
    monkeypatch.setattr("gitmesh.host.data.drivers.bucket.CHECKPOINT_BYTES", 2 * SIZE)
    target, expected = site.received(site.back_up()), site.contents()
    target.stage(final=True)

    put_object = Minio.put_object
    allowed = [put_object] * 5
    monkeypatch.setattr(Minio, "put_object", lambda *args, **options: allowed.pop()(*args, **options))
    with pytest.raises(IndexError):
        target.promote()
    allowed += [put_object] * (2 * len(NAMES) - 4)
    assert site.contents(dns_label(target.promote())) == site.contents() == expected


def test_placeholders_are_not_trusted_without_a_comparison(site, monkeypatch):
    site.back_up()
    run = Repository.run
    monkeypatch.setattr(Repository, "run", lambda *args: b"" if "diff" in args else run(*args))
    with pytest.raises(BackupError):
        site.back_up()


def test_inventory_with_another_schema_is_rebuilt(site):
    site.back_up()
    with closing(sqlite3.connect(next(site.folder.glob("cache/buckets/*.db")))) as database:
        database.executescript("ALTER TABLE objects DROP COLUMN digest; PRAGMA user_version = 0")
    assert site.back_up().objects == len(NAMES) and site.downloads == NAMES


@pytest.fixture
def difference(site):
    saved = site.back_up()
    with closing(BucketDifference(site.folder / "difference.db")) as difference:
        difference.read_saved(site.repository.dump(saved.snapshot, f"{saved.path}/{INDEX}").splitlines())
        yield difference


def test_comparison_gives_up_no_object_after_a_server_error(site, difference, monkeypatch):
    unchanged, overwritten = NAMES[:2]
    site.put(overwritten, "new", "temporary")
    failing, get_object = {unchanged, overwritten, "new"}, Minio.get_object

    def get_or_fail(client, bucket, name):
        site.client.remove_object(bucket, "temporary")  # after the listing
        if name in failing:
            raise ServerError("unavailable", 503)
        return get_object(client, bucket, name)

    monkeypatch.setattr(Minio, "get_object", get_or_fail)
    for late in (False, True):
        difference.read_live(site.spec, KEY, print)
        with pytest.raises(TransferError):
            difference.compare(late=late)
        assert (site.folder / "unreadable.txt").read_text().splitlines() == ["new", overwritten]
    failing = {unchanged}
    difference.read_live(site.spec, KEY, print)
    assert difference.compare(late=False) == {"1.zip"} and difference.replaced_bytes() == 3 * SIZE


def test_comparison_does_not_pass_for_a_whole_bucket(site, difference):
    difference.read_live(site.spec, KEY, print)
    assert not difference.compare(late=False)
    difference.write_lists(site.folder)
    with pytest.raises(TransferError):
        check_archive(site.folder)


def test_comparison_stages_only_the_needed_objects(site, difference):
    inbox = site.received(site.back_up()).inbox()
    site.put(NAMES[0])
    difference.read_live(site.spec, KEY, print)
    difference.compare(late=False)
    difference.trim_segments(inbox)
    assert check_archive(inbox / "1.zip") == 1


def test_restore_of_a_difference_keeps_every_object_that_it_replaces(site, difference):
    target, expected = site.received(site.back_up()), site.contents()
    site.put(NAMES[0], "new")
    site.client.remove_object(site.bucket, NAMES[1])
    live = site.contents()
    difference.read_live(site.spec, KEY, print)
    difference.compare(late=False)
    difference.write_lists(target.inbox())
    target = replace(target, context=replace(target.context, replaced_bytes=difference.replaced_bytes()))
    target.stage(final=True)
    assert site.contents(dns_label(target.promote())) == {name: live[name] for name in (NAMES[0], "new")}
    assert site.contents() == expected


def test_comparison_resumes_after_a_kill(site, monkeypatch):
    monkeypatch.setattr("gitmesh.host.backup.bucket_difference._CHECKPOINT_SECONDS", 0)
    file, get_object = site.folder / "difference.db", Minio.get_object
    allowed = [get_object] * 4
    monkeypatch.setattr(Minio, "get_object", lambda *args: allowed.pop()(*args))
    with closing(BucketDifference(file)) as difference, pytest.raises(IndexError):
        difference.read_live(site.spec, KEY, print)
    site.client.remove_object(site.bucket, NAMES[0])
    site.put(NAMES[1])
    allowed += [get_object] * 7
    with closing(BucketDifference(file)) as difference:
        difference.read_live(site.spec, KEY, print)
        assert not allowed and difference.replaced_bytes() == 9 * SIZE
