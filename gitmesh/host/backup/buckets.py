"""Save a bucket with its read-only backup key, downloading only the objects that changed.

New objects are collected in ZIP segments. After a segment is uploaded, a sparse file with the same size and
time takes its place, so restic copies its entry from the parent snapshot. Every snapshot thus holds the whole
bucket, although the node never does.
"""

from __future__ import annotations

import json
import math
import os
import sqlite3
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import chain, islice
from pathlib import Path
from typing import NoReturn
from zipfile import ZipFile

import msgspec
from minio import Minio
from minio.error import S3Error

from gitmesh import fsops
from gitmesh.core.model.backup import DAY, DumpSpec, SavedBucket, dump_login
from gitmesh.core.model.identity import dns_label
from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, RejectedError, SignInError
from gitmesh.host.adapters.s3_session import s3_session
from gitmesh.host.backup.bucket_inventory import BucketInventory, ListedObject
from gitmesh.host.backup.dumps import spare_bytes
from gitmesh.host.backup.points import PART_TAG
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository, Saved
from gitmesh.host.backup.snapshot_ids import SnapshotIndex
from gitmesh.host.data.drivers.bucket_archive import add_object, object_digest, object_metadata
from gitmesh.host.data.drivers.bucket_index import INDEX, segment_name
from gitmesh.host.data.drivers.watch import StoppedError
from gitmesh.trust.secret import Secret

SEGMENT_BYTES = 64 << 20
SEGMENT_OBJECTS = 5000
CHECKPOINT_BYTES = 1 << 30
"""How much is downloaded before it is uploaded. This bounds the scratch space and an interruption's cost."""
METADATA_CHECKS = 10_000
"""How many saved objects a backup checks for new headers and tags, which a listing does not show."""
_UNUSED_INVENTORY_SECONDS = 60 * DAY


class SegmentedBucket:
    """A bucket's next snapshot, using the new path `scratch`. Methods raise `BackupError` and `OSError`."""

    def __init__(self, spec: DumpSpec, secret: Secret, scratch: Path, repository: Repository) -> None:
        self._spec, self._secret, self._repository = spec, secret, repository
        self._bucket, self._folder = dns_label(spec.database), scratch / "bucket"
        self._pending: dict[str, int] = {}  # the size of each segment that is not uploaded yet
        self._downloaded = self._total = 0
        self._is_reviewed = False
        fsops.make_directory(self._folder, 0o700)
        cache = repository.storage.cache
        self._file = _inventory_file(cache.parent / "buckets" if cache else scratch, spec.name)
        snapshots = SnapshotIndex(repository.snapshots())
        with self._inventory_errors():
            self._inventory = BucketInventory(self._file, scratch)
            matches = snapshots.matching(self._inventory.snapshot())  # the ID is short before 0.7.0
            if len(matches) == 1:
                self._inventory.commit(matches[0]["id"])
            else:
                self._inventory.clear()

    def update(self, deadline: float = math.inf) -> None:
        """Download the bucket's changes. With a monotonic `deadline`, uploads are left to `finish`."""
        is_paused = deadline < math.inf
        with self._inventory_errors(), _session(self._spec, self._secret, self._folder) as client:
            self._inventory.compare(_until(deadline, self._list(client)))
            if not (is_paused or self._is_reviewed):
                self._review(client)
            size, unsaved = self._inventory.unsaved()
            self._total = self._downloaded + size
            objects = _until(deadline, unsaved)
            for first in objects:
                self._write_segment(client, chain([first], islice(objects, SEGMENT_OBJECTS - 1)))
                limit = min(CHECKPOINT_BYTES, spare_bytes(self._folder) // 4)
                if not is_paused and sum(self._pending.values()) >= limit:
                    self._upload()

    def finish(self) -> SavedBucket:
        """Save the bucket as the last `update` found it."""
        with self._inventory_errors():
            lines = (msgspec.json.encode(each) + b"\n" for each in self._inventory.index())
            fsops.write_stream(self._folder / INDEX, lines)
            saved, path = self._upload(), f"/{self._folder.name}"
            objects = self._inventory.count()
        return SavedBucket(
            self._spec.name, path, objects, snapshot=saved.id, size=saved.size, files=saved.files
        )

    def close(self) -> None:
        self._inventory.close()

    def _list(self, client: Minio) -> Iterator[ListedObject]:
        for each in client.list_objects(self._bucket, recursive=True):
            version = f"{each.etag} {each.size} {each.last_modified}"
            yield ListedObject(str(each.object_name), version, each.size or 0)

    def _review(self, client: Minio) -> None:
        """Forget the objects that must be saved again although their content is unchanged."""
        for name in self._inventory.least_recently_checked(METADATA_CHECKS):
            metadata = b""
            with suppress(S3Error):  # the download tells a deleted object from an unreadable one
                headers = client.stat_object(self._bucket, name).metadata or {}
                metadata = object_metadata(client, self._bucket, name, headers)
            self._inventory.check_metadata(name, metadata)
        self._inventory.compact()
        self._is_reviewed = True

    def _write_segment(self, client: Minio, objects: Iterator[ListedObject]) -> None:
        """Download `objects` into a new segment until it is full."""
        segment, started = self._inventory.begin_segment(), self._downloaded
        file = self._folder / segment_name(segment)
        archive = ZipFile(file, "w")
        try:
            for each in objects:
                if each.size >= spare_bytes(self._folder):
                    raise StoppedError
                if entry := add_object(archive, client, self._bucket, each.name):
                    with archive.open(entry) as content:
                        digest = object_digest(entry.comment, content)
                    self._inventory.add(segment, each._replace(size=entry.file_size), entry.comment, digest)
                self._downloaded += each.size
                if self._downloaded - started >= SEGMENT_BYTES:
                    break
        finally:  # the backup may continue after a missed deadline
            archive.close()
            self._pending[file.name] = file.stat().st_size
            self._inventory.end_segment(segment, self._pending[file.name])

    def _upload(self) -> Saved:
        """Save a snapshot of all segments, from which an interrupted backup continues, and free the space."""
        placeholders, parent = self._add_placeholders(), self._inventory.snapshot()
        options = ("--ignore-inode", f"--parent={parent}") if placeholders else ("--force",)
        try:
            repository = self._repository.with_progress(self._report_progress)
            saved = repository.backup(
                f"--tag={PART_TAG}", *options, self._folder.name, cwd=self._folder.parent
            )
        except BackupError as error:
            if error.cause is BackupCause.UNREADABLE:
                self._start_over()
            raise
        # If the parent has lost data, restic reads a placeholder's zeros instead.
        if placeholders and not placeholders.isdisjoint(self._changed_files(parent, saved.id)):
            self._start_over()
        self._inventory.commit(saved.id)
        self._pending.clear()
        for file in self._folder.iterdir():
            file.unlink()
        return saved

    def _add_placeholders(self) -> set[str]:
        """Create a sparse file for each uploaded segment, and return their names."""
        names = set()
        for segment, size in self._inventory.segment_sizes().items():
            file = self._folder / segment_name(segment)
            if file.name not in self._pending:
                file.touch()
                os.truncate(file, size)
                names.add(file.name)
            os.utime(file, (0, 0))
        return names

    def _changed_files(self, parent: str, snapshot: str) -> set[str]:
        output = self._repository.run("diff", "--json", "--quiet=false", "--no-lock", parent, snapshot)
        messages = [json.loads(line) for line in output.splitlines() if line.startswith(b"{")]
        changed = {Path(each["path"]).name for each in messages if "path" in each}
        # Output in another format must not pass for unchanged placeholders.
        if not messages or not changed.issuperset(self._pending):
            raise BackupError(f"restic did not list the changes to the bucket {self._bucket}")
        return changed

    def _start_over(self) -> NoReturn:
        self._inventory.clear()
        message = f"the last backup of the bucket {self._bucket} is damaged; the next one saves every object"
        raise BackupError(message, BackupCause.CORRUPT)

    def _report_progress(self, done: int, total: int) -> None:
        """Convert restic's progress in one upload to that of the whole backup."""
        pending = sum(self._pending.values())
        left = min(pending, total - done) if total else pending
        self._repository.storage.progress(max(0, self._downloaded - left), self._total)

    @contextmanager
    def _inventory_errors(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.DatabaseError as error:
            if not isinstance(error, sqlite3.OperationalError):  # it is damaged, and the retry rebuilds it
                fsops.remove(self._file)
            cause = BackupCause.OTHER if spare_bytes(self._file.parent) else BackupCause.DISK_FULL
            raise BackupError(f"cannot use {self._file}: {error}", cause) from None


def _inventory_file(folder: Path, identity: str) -> Path:
    """Return the path of a bucket's inventory, and delete those of buckets that have left the node."""
    fsops.make_directory(folder, 0o700)
    own = folder / f"{identity}.db"
    for other in folder.glob("*.db"):
        with suppress(FileNotFoundError):  # another worker was faster
            if other != own and other.stat().st_mtime < time.time() - _UNUSED_INVENTORY_SECONDS:
                other.unlink()
    return own


def _until(deadline: float, objects: Iterator[ListedObject]) -> Iterator[ListedObject]:
    """Yield `objects`, and raise `TimeoutError` unless all are processed by the monotonic `deadline`."""
    while time.monotonic() <= deadline:
        if (each := next(objects, None)) is None:
            return
        yield each
    raise TimeoutError


@contextmanager
def _session(spec: DumpSpec, secret: Secret, folder: Path) -> Iterator[Minio]:
    """Yield a client for downloading into `folder`, and translate failures to `BackupError`."""
    bucket = f"the bucket {dns_label(spec.database)}"
    try:
        with s3_session((spec.address, spec.port), dump_login(spec.name), secret) as client:
            yield client
    except TimeoutError:
        raise BackupError(f"the changes to {bucket} were not read in time", BackupCause.TIMEOUT) from None
    except StoppedError:
        raise BackupError(
            f"the node's disk has no room for {bucket} in {folder}", BackupCause.DISK_FULL
        ) from None
    except (RejectedError, BackendDownError, BackendTimeoutError) as error:
        # The provider creates the key at its next pull.
        cause = BackupCause.PENDING if isinstance(error, SignInError) else BackupCause.DUMP
        raise BackupError(f"cannot read {bucket} at {spec.provider}: {error}", cause) from None
