"""The transfer driver that reads one directory, database or bucket from a restore point."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from msgspec import Struct

from gitmesh import fsops
from gitmesh.core.model.backup import Manifest
from gitmesh.core.model.transfer import Storage
from gitmesh.host.backup.batches import Extent, RestoreBatch, divide, list_entries, measure
from gitmesh.host.backup.download import download, download_batches, merge
from gitmesh.host.backup.job import node_storage
from gitmesh.host.backup.points import MANIFEST, parse_manifest, repository_of
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository
from gitmesh.host.data.drivers.base import (
    DUMP,
    DownloadError,
    NoSpaceError,
    NotYetError,
    PartContext,
    TransferError,
)
from gitmesh.host.data.drivers.rsync import run_to_end
from gitmesh.host.data.drivers.watch import StoppedError, watch_restore
from gitmesh.host.data.journal import TRANSFERS, load_state, save_state
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.redact import without_secrets
from gitmesh.host.node.disks import has_free_space, mount_of

_UNPACKED = ".gitmesh.staging-point"
BUCKET_BATCH_BYTES = 1 << 30
"""How much of a bucket waits on this node for its provider. Each batch costs both nodes a report."""


class PointSource(Struct, frozen=True):
    """A part of a restore point, on the application's node. restic authenticates every byte that it reads."""

    context: PartContext
    bundle: OpenedBundle

    def observe(self) -> int:
        with self._opened() as (repository, manifest):
            self._check_keys(repository, manifest)
        return self.extent().size

    def extent(self) -> Extent:
        """Return the space that the part occupies, without downloading its content."""
        root, file = self.context.root, f"{self._parts_folder}/{self.context.part.name}/extent.json"
        extent = load_state(root, file, Extent)
        if extent is None:
            with self._opened() as (repository, manifest):
                extent = self._recorded_extent(manifest) or measure(repository, self._sources(manifest))
            save_state(root, file, extent)
        return extent

    def export(self, into: Path, *, final: bool) -> Path:
        receipt = self.context.scratch / "downloaded"
        if not (receipt.exists() and any(into.iterdir())):  # a later step may be repeating this one
            fsops.remove(receipt)
            self._download(into)
            run_to_end("sync", "--file-system", str(into))
            fsops.write(receipt, b"")
        with fsops.RootDir(into) as folder:
            folder.remove_tree(_UNPACKED)
        return into

    def bucket_batches(self) -> tuple[RestoreBatch, ...]:
        """Return the batches of a bucket that is saved in segments, and none for any other part."""
        root, file = self.context.root, f"{self._parts_folder}/{self.context.part.name}/batches.json"
        batches = load_state(root, file, tuple[RestoreBatch, ...])
        if batches is None:
            with self._opened() as (repository, manifest):
                bucket = manifest.buckets.get(self._saved_name(manifest))
                if bucket is None or not bucket.snapshot:
                    return ()
                entries = list_entries(repository, bucket.snapshot, bucket.path)
                batches = tuple(divide(entries, bucket.snapshot, bucket.path, BUCKET_BATCH_BYTES))
            save_state(root, file, batches)
        return batches

    def largest_download(self) -> int:
        """Return the size of the largest of `bucket_batches`, or else of the whole part."""
        return max((each.size for each in self.bucket_batches()), default=self.extent().size)

    def export_batch(self, index: int, work: Path) -> None:
        """Download one of `bucket_batches` to the folder `RESULT` in `work`."""
        batches = self.bucket_batches()
        before = sum(each.size for each in batches[:index])
        fsops.make_directory(work, 0o700)
        with self._opened() as (repository, _), watch_restore(work, disk_alone=True):
            download_batches(repository, [batches[index]], work, lambda done: self._show(before + done))
        run_to_end("sync", "--file-system", str(work))
        self._show(before + batches[index].size)

    def _show(self, written: int) -> None:
        name, size = self.context.part.name, self.extent().size
        done, total = min(written, size) // 10**6, size // 10**6
        self.context.doing(f"downloaded {done:,} of {total:,} MB of {name}, {total - done:,} MB remaining")

    def _download(self, into: Path) -> None:
        size = self.extent().size
        with self._opened() as (repository, manifest), watch_restore(into, disk_alone=True):
            restored = download(
                repository, self._sources(manifest), into / _UNPACKED, size=size, progress=self._show
            )
        if restored.is_dir():
            owner = restored.stat()
            os.chown(into, owner.st_uid, owner.st_gid)
            shutil.copystat(restored, into)
            merge(restored, into)
        elif restored.exists():  # a killed process may have moved it already
            restored.rename(into / DUMP)

    def _recorded_extent(self, manifest: Manifest) -> Extent | None:
        """Return the extent in the manifest, or None if the part must be measured."""
        name, target = self._saved_name(manifest), self.context.part.target
        part = next((each for each in manifest.parts if each.name == name), None)
        if part is None:  # format 0.3.0
            return None
        if target.kind is not Storage.DIRECTORY:
            return Extent(part.size, manifest.buckets[name].files if name in manifest.buckets else 1)
        # The manifest counts every hard link and no folders, which matters only if space is tight.
        disk = Path(mount_of(Path(self.context.root.shown(target.location))))
        is_ample = has_free_space(
            disk, 2 * sum(each.size for each in manifest.parts), 4 * manifest.file_count
        )
        return Extent(part.size, part.files) if is_ample else None

    @property
    def _parts_folder(self) -> str:
        return f"{TRANSFERS}/{self.context.transfer.id}/parts"

    @contextmanager
    def _opened(self) -> Iterator[tuple[Repository, Manifest]]:
        transfer, point, spec = (
            self.context.transfer,
            self.context.part.source,
            self.bundle.declaration.backup,
        )
        saved = spec.sets.get(transfer.assignment) if spec else None
        if spec is None or saved is None or not 0 < point.generation <= len(saved.passwords):
            raise TransferError(f"{transfer.assignment} has no backups of generation {point.generation}")
        password, secrets = saved.passwords[point.generation - 1], self.bundle.values.secrets
        if missing := {spec.credential, password, *saved.keys.values()} - secrets.keys():
            raise NotYetError(f"the vault has not delivered {min(missing)}")
        try:
            storage = node_storage(self.context.root, spec, secrets[spec.credential].value)
            repository = repository_of(storage, transfer.as_, point.generation, secrets[password].value)
            yield repository, self._manifest(repository)
        except StoppedError as error:
            raise NoSpaceError(str(error)) from None
        except BackupError as error:
            kind = NoSpaceError if error.cause is BackupCause.DISK_FULL else DownloadError
            why = without_secrets(str(error), self.bundle)
            raise kind(f"cannot read the restore point {point.location}: {why}") from None

    def _manifest(self, repository: Repository) -> Manifest:
        """Return the point's manifest, which is downloaded once for all parts."""
        root, file = self.context.root, f"{self._parts_folder}/{MANIFEST}"
        if not root.exists(file):
            root.write(file, repository.dump(self.context.part.source.location, MANIFEST), 0o600)
        return parse_manifest(root.read(file))

    def _sources(self, manifest: Manifest) -> list[tuple[str, str]]:
        return manifest.sources(self._saved_name(manifest), self.context.part.source.location)

    def _saved_name(self, manifest: Manifest) -> str:
        """Return the part's name in the point, because its requirement may have been renamed since."""
        part = self.context.part
        if part.target.kind in (Storage.DATABASE, Storage.BUCKET):
            dumps = manifest.buckets if part.target.kind is Storage.BUCKET else manifest.databases
            # An application's PostgreSQL and MariaDB databases have the same name.
            candidates = {name for name, dump in dumps.items() if dump.name == part.target.location}
            if part.name in candidates:
                return part.name
            if len(candidates) > 1:
                candidates -= {each.name for each in self.context.transfer.parts}
            if len(candidates) == 1:
                return candidates.pop()
        else:
            declared = self.bundle.declaration.assignments[self.context.transfer.assignment].directories
            for name in manifest.directories:
                if manifest.was.get(name, name) == (declared[part.name].was or part.name):
                    return name
        raise TransferError(f"the restore point does not contain {part.name}")

    def _check_keys(self, repository: Repository, manifest: Manifest) -> None:
        """Raise `TransferError` if the application would get a key that cannot decrypt the restored data."""
        for name in manifest.keys:
            id_ = f"{self.context.transfer.assignment}.{name}"
            spec, current = self.bundle.declaration.secrets.get(id_), self.bundle.values.secrets.get(id_)
            if spec is None or current is None or spec.takes == "apply":
                continue
            if repository.dump(self.context.part.source.location, f"keys/{name}") != current.value.reveal():
                raise TransferError(
                    f"{id_} was replaced after the restore point; to continue, bring back the old "
                    "value: docs/how-to/secrets.md#recover-a-key-that-was-replaced-by-mistake"
                )
