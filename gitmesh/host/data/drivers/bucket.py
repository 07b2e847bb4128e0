"""The drivers that export and replace a consumer's bucket, on its provider's node."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from minio import Minio
from msgspec import Struct

from gitmesh import fsops
from gitmesh.core.model.identity import dns_label
from gitmesh.host.adapters.base import Backend, BackendDownError, BackendTimeoutError, RejectedError
from gitmesh.host.adapters.s3 import SeaweedFS
from gitmesh.host.data.drivers.base import DUMP, NotYetError, PartContext, TransferError
from gitmesh.host.data.drivers.bucket_archive import ArchiveWriter, bucket_size, check_archive, load_archive
from gitmesh.host.data.drivers.rsync import run_to_end
from gitmesh.host.data.drivers.watch import StoppedError, watch_restore
from gitmesh.host.node.disks import has_free_space

_RESERVE_BYTES = 256 << 20
"""The free space below which the bundled SeaweedFS module stops accepting writes."""


class BucketSource(Struct, frozen=True):
    """A bucket that is exported twice: for a rehearsal, and after its application has stopped."""

    context: PartContext
    backend: Backend

    def observe(self) -> int:
        with _admin_session(self.backend) as client:
            return bucket_size(client, dns_label(self.context.part.source.location))

    def export(self, into: Path, *, final: bool) -> Path:
        bucket = dns_label(self.context.part.source.location)
        self.context.doing(f"exporting the bucket {bucket}")
        with _admin_session(self.backend) as client:
            _export(client, bucket, into / DUMP)
        return into


class _Promotion(Struct, frozen=True):
    """Whether the live bucket may have been changed, and the name under which its contents are `kept`."""

    started: bool = False
    kept: str | None = None


class BucketTarget(Struct, frozen=True):
    """A bucket that receives an archive.

    Buckets cannot be renamed, so the staged copy is the verified archive. `promote` uploads it while the
    application is stopped, and is repeated until it succeeds.
    """

    context: PartContext
    backend: Backend

    @property
    def _identity(self) -> str:
        return self.context.part.target.location

    @property
    def _data_folder(self) -> Path:
        return Path(self.context.root.shown(str(self.backend.location)))

    def observe(self, size: int) -> None:
        with _admin_session(self.backend):
            if not SeaweedFS().has_account(self.backend, self._identity):
                raise NotYetError(f"waiting for {self.context.part.target.provider} to create the key")

    def inbox(self) -> Path:
        fsops.make_directory(folder := self.context.scratch / "inbox", 0o700)
        return folder

    def stage(self, *, final: bool) -> None:
        file, bucket = self.inbox() / DUMP, dns_label(self._identity)
        check_archive(file)
        with _admin_session(self.backend) as client:
            live = bucket_size(client, bucket) if client.bucket_exists(bucket) else 0
        # The temporary archive of the live objects may share the server's disk, but not with the new objects.
        needs = {file.parent: live, self._data_folder: live + max(live, file.stat().st_size) + _RESERVE_BYTES}
        for folder, size in needs.items():
            if not has_free_space(folder, size, 0):
                raise TransferError(f"the bucket {bucket} needs {size // 10**6:,} MB free in {folder}")
        run_to_end("sync", "--file-system", str(file))
        self.context.save(_Promotion())

    def promote(self) -> str | None:
        state, bucket = self.context.load(_Promotion), dns_label(self._identity)
        with _admin_session(self.backend) as client:
            if not state.started:
                state = _Promotion(
                    True, self._keep_previous(client) if client.bucket_exists(bucket) else None
                )
                self.context.save(state)
            self.context.doing(f"uploading the objects of the bucket {bucket}")
            self._load(client, bucket, self.inbox() / DUMP)
        return state.kept

    def discard(self) -> None:
        """Do nothing: the archive is deleted with the scratch folder."""

    def _keep_previous(self, client: Minio) -> str:
        kept, file = f"{self._identity}_until_{self.context.started}", self.context.scratch / "previous"
        self.context.doing(f"copying the previous objects to the bucket {dns_label(kept)}")
        _export(client, dns_label(self._identity), file)
        self._load(client, dns_label(kept), file)
        fsops.remove(file)
        return kept

    def _load(self, client: Minio, bucket: str, file: Path) -> None:
        load_archive(client, bucket, file)
        run_to_end("sync", "--file-system", str(self._data_folder))  # SeaweedFS does not flush uploads


def _export(client: Minio, bucket: str, file: Path) -> None:
    try:
        with closing(ArchiveWriter(file, bucket)) as writer, watch_restore(file.parent, disk_alone=True):
            writer.update(client)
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
