"""The drivers that export and replace a consumer's bucket, on its provider's node."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from minio import Minio
from minio.datatypes import Object
from msgspec import Struct
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.identity import dns_label
from gitmesh.core.model.transfer import Storage
from gitmesh.host.adapters.base import Backend, BackendDownError, BackendTimeoutError, RejectedError
from gitmesh.host.adapters.s3 import SeaweedFS, bucket_of
from gitmesh.host.data.drivers.base import (
    DUMP,
    NoSpaceError,
    NotYetError,
    PartContext,
    RehearsalError,
    TransferError,
)
from gitmesh.host.data.drivers.bucket_archive import (
    bucket_size,
    check_archive,
    copy_object,
    delete_objects,
    leaves_bucket,
    load_archive,
    make_empty_bucket,
    read_digest,
    segments_of,
    write_archive,
)
from gitmesh.host.data.drivers.bucket_index import INDEX, NEEDED, REPLACED, IndexedObject, read_index
from gitmesh.host.data.drivers.directory import is_mount_point, staging_path
from gitmesh.host.data.drivers.rsync import run_to_end
from gitmesh.host.data.drivers.watch import StoppedError, watch_restore
from gitmesh.host.node.disks import has_free_space
from gitmesh.host.node.programs import last_line, run

_RESERVE_BYTES = 256 << 20
"""The free space below which the bundled SeaweedFS module stops accepting writes."""
_COMPACTION_SECONDS = 360
"""How long SeaweedFS waits for the compaction of one volume file."""
MASTER_SCRIPT = 'printf "lock\\n%s\\nunlock\\n" "$1" | weed shell -master=127.0.0.1:9333'
"""Only the master can start a compaction, and it listens only inside the container."""
CHECKPOINT_BYTES = 256 << 20
"""How much of the previous objects is copied again after an interruption."""


class BucketSource(Struct, frozen=True):
    """A bucket that is exported twice: for a rehearsal, and after its application has stopped."""

    context: PartContext
    backend: Backend

    def observe(self) -> int:
        with _admin_session(self.backend) as client:
            return bucket_size(client, bucket_of(self.backend, self.context.part.source.location))

    def export(self, into: Path, *, final: bool) -> Path:
        bucket = bucket_of(self.backend, self.context.part.source.location)
        self.context.doing(f"exporting the bucket {bucket}")
        with _admin_session(self.backend) as client:
            _export(client, bucket, into / DUMP)
        return into


class _Promotion(Struct, frozen=True):
    """Whether the live bucket may have been changed, and the name under which its contents are `kept`."""

    started: bool = False
    kept: str | None = None
    loaded: int = 0
    """The number of archives whose objects are on the server's disk."""
    copied: int = 0
    """The number of previous objects whose copies are on the server's disk."""
    sizes: tuple[int, ...] = ()
    """The size of each archive, for progress messages."""
    kept_bytes: int = 0


class BucketTarget(Struct, frozen=True):
    """A bucket that receives an archive or a folder of segments.

    Buckets cannot be renamed, so the staged copy is the verified archive. `promote` uploads it while the
    application is stopped, and resumes after the last complete segment. If the restore's leader has compared
    the bucket with the point, only the objects in `REPLACED` are kept and deleted.
    """

    context: PartContext
    backend: Backend
    container: str | None = None

    @property
    def _identity(self) -> str:
        return self.context.part.target.location

    @property
    def _bucket(self) -> str:
        return bucket_of(self.backend, self._identity)

    @property
    def _data_folder(self) -> Path:
        return Path(self.context.root.shown(str(self.backend.location)))

    @property
    def _staging(self) -> str:
        location = str(self.backend.location).rstrip("/")
        name = f"{self.context.transfer.id}-{self.context.part.name}"
        return staging_path(location, name, is_inside=is_mount_point(self.context.root, location))

    @property
    def _dump(self) -> Path:
        archive = self.inbox() / DUMP
        return archive if archive.exists() else self.inbox()

    @property
    def _is_partial(self) -> bool:
        return self.context.replaced_bytes is not None

    @property
    def _index(self) -> str:
        return NEEDED if self._is_partial else INDEX

    @property
    def _shares_disk(self) -> bool:
        return self.inbox().stat().st_dev == self._data_folder.stat().st_dev

    def observe(self, size: int) -> None:
        with _admin_session(self.backend):
            if not SeaweedFS().has_account(self.backend, self._identity):
                raise NotYetError(f"waiting for {self.context.part.target.provider} to create the key")
        received = sum(each.lstat().st_blocks * 512 for each in self.inbox().rglob("*"))
        incoming = max(0, size - received) if self._shares_disk else size
        self._check_space(self._kept_bytes() + incoming)

    def space_needed(self, size: int, files: int) -> dict[Path, int]:
        kept, archive = self._kept_bytes(), size // files if files else 0
        return {self._data_folder: kept + size + archive + _RESERVE_BYTES}

    def compact(self) -> None:
        bucket = self._bucket
        files = self._data_folder.glob(f"{bucket}_*.dat")
        volumes = [each.stem.rpartition("_")[2] for each in files]
        if self.container is None or not volumes:
            return
        self.context.doing(f"freeing the space of deleted objects in {bucket}")
        # Unless the volumes are named, SeaweedFS sleeps for ten seconds between them.
        vacuum = f"volume.vacuum -garbageThreshold=0.05 -volumeId={','.join(volumes)}"
        limit = _COMPACTION_SECONDS * len(volumes)
        done = run("podman", "exec", self.container, "sh", "-c", MASTER_SCRIPT, "sh", vacuum, limit=limit)
        if done.returncode:
            raise TransferError(last_line(done.stderr) or "the compaction was interrupted")

    def inbox(self) -> Path:
        root, folder = self.context.root, self.context.scratch / "inbox"
        # A point's segments wait in the space that their objects will take. 0.3.0 may have filled `folder`.
        if self.context.part.source.kind is Storage.POINT and not folder.exists():
            if not root.exists(self._staging):
                with _admin_session(self.backend):  # the server runs only while its disk is mounted
                    root.make_directory(self._staging, 0o700)
            return Path(root.shown(self._staging))
        fsops.make_directory(folder, 0o700)
        return folder

    def stage(self, *, final: bool) -> None:
        dump = self._dump
        try:
            check_archive(dump, self._index)
        except TransferError as error:
            if self.context.part.source.is_live:
                raise
            raise RehearsalError(str(error)) from None  # only a new attempt downloads it again
        sizes = [file.stat().st_size for file, _ in segments_of(dump, self._index)]
        kept = sum(each.size for each in self._replaced()) if self._is_partial else self._kept_bytes()
        # On a shared disk, each uploaded segment makes room for the next.
        self._check_space(kept + (max(sizes, default=0) if self._shares_disk else sum(sizes)))
        run_to_end("sync", "--file-system", str(self.inbox()))
        self.context.save(_Promotion(sizes=tuple(sizes), kept_bytes=kept))

    def promote(self) -> str | None:
        state, bucket = self.context.load(_Promotion), self._bucket
        with _admin_session(self.backend) as client:
            if not state.started:
                has_previous = client.bucket_exists(bucket) and next(self._previous_objects(client), None)
                kept = self._keep_previous(client, state) if has_previous else None
                state = replace(state, started=True, kept=kept)
                self.context.save(state)
            if not state.loaded:
                self.context.doing(f"deleting the previous objects from {bucket}")
                if self._is_partial:
                    delete_objects(client, bucket, (each.name for each in self._replaced()))
                else:
                    make_empty_bucket(client, bucket)
                self._flush()
            for number, (file, names) in enumerate(segments_of(self._dump, self._index), start=1):
                if number > state.loaded:
                    self._show(f"uploading to {bucket}", sum(state.sizes[: number - 1]), sum(state.sizes))
                    load_archive(client, bucket, file, names)
                    self._flush()
                    self.context.save(replace(state, loaded=number))
                if file != self._dump:
                    fsops.remove(file)
        return state.kept

    def discard(self) -> None:
        self.context.root.remove_tree(self._staging)

    def _replaced(self) -> Iterator[IndexedObject]:
        file = self.inbox() / REPLACED
        for each in read_index(file):
            if file.is_symlink() or leaves_bucket(each.name):  # another node wrote the list
                raise RehearsalError("the list of replaced objects is damaged")
            yield each

    def _previous_objects(self, client: Minio) -> Iterator[tuple[Object, bool]]:
        """Yield each object to keep, and whether the comparison found it unreadable."""
        bucket = self._bucket
        if self._is_partial:
            return ((Object(bucket, each.name, size=each.size), not each.digest) for each in self._replaced())
        return ((each, False) for each in client.list_objects(bucket, recursive=True))

    def _kept_bytes(self) -> int:
        if self.context.replaced_bytes is not None:
            return self.context.replaced_bytes
        bucket = self._bucket
        with _admin_session(self.backend) as client:
            return bucket_size(client, bucket) if client.bucket_exists(bucket) else 0

    def _check_space(self, size: int) -> None:
        """Raise `NoSpaceError` unless the server has room for `size` more bytes."""
        bucket, folder = self._bucket, self._data_folder
        needed = size + _RESERVE_BYTES
        if not has_free_space(folder, needed, 0):
            raise NoSpaceError(f"the bucket {bucket} needs {needed // 10**6:,} MB free in {folder}")

    def _keep_previous(self, client: Minio, state: _Promotion) -> str:
        """Copy the previous objects to a new bucket, continuing from the last checkpoint."""
        kept = f"{self.backend.name_of(self._identity)}_until_{self.context.started}"
        source, target = self._bucket, dns_label(kept)
        if not state.copied:
            make_empty_bucket(client, target)
        total = state.kept_bytes if self._is_partial else bucket_size(client, source)
        done = flushed = 0
        for number, (each, was_unreadable) in enumerate(self._previous_objects(client), start=1):
            done += each.size or 0
            if number <= state.copied:
                continue
            if was_unreadable and not read_digest(client, source, str(each.object_name)):
                # The comparison accepts an unreadable object only if the point has its content.
                self.context.remark([f"{target} lacks unreadable objects, which the restore has repaired"])
                continue
            copy_object(client, each, target)
            self._show(f"copying the previous objects to {target}", done, total)
            if done - flushed >= CHECKPOINT_BYTES:
                self._flush()
                self.context.save(replace(state, copied=number))
                flushed = done
        self._flush()
        return kept

    def _show(self, activity: str, done: int, total: int) -> None:
        self.context.doing(f"{activity}: {done // 10**6:,} MB done, {(total - done) // 10**6:,} MB remaining")

    def _flush(self) -> None:
        run_to_end("sync", "--file-system", str(self._data_folder))  # SeaweedFS does not flush uploads


def _export(client: Minio, bucket: str, file: Path) -> None:
    try:
        with watch_restore(file.parent, disk_alone=True):
            write_archive(client, bucket, file)
    except StoppedError:
        fsops.remove(file)
        raise TransferError(f"the disk of {file.parent} has no room for the bucket {bucket}") from None


@contextmanager
def _admin_session(backend: Backend) -> Iterator[Minio]:
    try:
        with SeaweedFS().admin_session(backend) as client:
            yield client
    except BackendDownError as error:
        raise NotYetError(f"waiting for the bucket's provider: {error}") from None
    except (BackendTimeoutError, RejectedError) as error:
        raise TransferError(str(error)) from None
