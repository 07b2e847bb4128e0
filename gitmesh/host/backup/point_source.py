"""The transfer driver that reads one directory, database or bucket from a restore point."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct, json

from gitmesh import fsops
from gitmesh.core.model.backup import BackupSet, Manifest
from gitmesh.core.model.transfer import Storage
from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, ResourceGoneError, SignInError
from gitmesh.host.backup.batches import Extent, RestoreBatch, divide, list_entries, measure
from gitmesh.host.backup.download import RESULT, download, download_batches, merge
from gitmesh.host.backup.job import node_storage
from gitmesh.host.backup.points import OpenedPoint, open_point, repository_of
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository, literal_pattern
from gitmesh.host.backup.saved_logins import find_saved_logins
from gitmesh.host.data.drivers.base import (
    DUMP,
    DownloadError,
    NoSpaceError,
    NotYetError,
    PartContext,
    RehearsalError,
    TransferError,
)
from gitmesh.host.data.drivers.bucket_index import INDEX
from gitmesh.host.data.drivers.database import LOGIN_LIMIT
from gitmesh.host.data.drivers.rsync import run_to_end
from gitmesh.host.data.drivers.watch import StoppedError, watch_restore
from gitmesh.host.data.journal import TRANSFERS, load_state, save_state
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.redact import without_secrets
from gitmesh.host.node.disks import has_free_space, mount_of

if TYPE_CHECKING:
    from gitmesh.host.backup.bucket_difference import BucketDifference

_UNPACKED = ".gitmesh.staging-point"
BATCH_BYTES = 1 << 30
"""How much of a bucket or directory waits here for another node. Each batch costs both nodes a report."""


class PointSource(Struct, frozen=True):
    """A part of a restore point, on its application's node. restic authenticates every byte that it reads."""

    context: PartContext
    bundle: OpenedBundle

    def observe(self) -> int:
        with self._opened() as (repository, point):
            self._check_keys(repository, point)
        return self.extent().size

    def extent(self) -> Extent:
        """Return the space that the part occupies, without downloading its content."""
        root, file = self.context.root, self._state_file("extent")
        extent = load_state(root, file, Extent)
        if extent is None:
            with self._opened() as (repository, point):
                extent = self._recorded_extent(point.manifest) or measure(repository, self._sources(point))
            save_state(root, file, extent)
        return extent

    def export(self, into: Path, *, final: bool) -> Path:
        receipt = self.context.scratch / "downloaded"
        if not (receipt.exists() and any(into.iterdir())):  # a later step may be repeating this one
            fsops.remove(receipt)
            self._download(into)
            self._check_no_logins(into)
            run_to_end("sync", "--file-system", str(into))
            fsops.write(receipt, b"")
        with fsops.RootDir(into) as folder:
            folder.remove_tree(_UNPACKED)
        return into

    def compare_bucket(self) -> int | None:
        """Narrow `extent` and `batches` to what the live bucket lacks, and return the replaced bytes.

        Return None if the whole bucket must be restored.
        """
        root = self.context.root
        for name in ("extent", "batches"):  # an interrupted call may have narrowed them
            root.remove(self._state_file(name))
        with self._opened() as (repository, point), self._difference() as difference:
            bucket = point.manifest.buckets[self._saved_name(point.manifest)]
            try:
                if not bucket.snapshot or not self._read_live(difference):
                    return None
            except (ResourceGoneError, SignInError):  # as on a new server
                return None
            except (BackendDownError, BackendTimeoutError) as error:
                raise NotYetError(f"waiting for the bucket's provider: {error}") from None
            with repository.stream("dump", "--no-lock", bucket.snapshot, f"{bucket.path}/{INDEX}") as index:
                difference.read_saved(index)
            segments = difference.compare(late=False)
            save_state(root, self._state_file("batches"), self._select(segments))
            save_state(root, self._state_file("extent"), difference.needed_extent())
            return difference.replaced_bytes()

    def export_late_changes(self, work: Path) -> None:
        """Like `export_batch`, for the objects that the application changed after `compare_bucket`."""
        with self._difference() as difference:
            if self._read_live(difference) is None:
                raise TransferError(f"the backup key of {self.context.part.name} was withdrawn")
            batches = self._select(difference.compare(late=True))
        with fsops.RootDir(work.parent) as folder:
            folder.remove_tree(work.name)  # an interrupted call may have had other batches
        self._export_batches(batches, work)

    def batches(self) -> tuple[RestoreBatch, ...]:
        """Return the batches of a directory or of a bucket's segments, and none for a single file."""
        root, file = self.context.root, self._state_file("batches")
        batches = load_state(root, file, tuple[RestoreBatch, ...])
        if batches is None:
            with self._opened() as (repository, point):
                manifest, name = point.manifest, self._saved_name(point.manifest)
                has_segments = name in manifest.buckets and manifest.buckets[name].snapshot
                if not has_segments and name not in manifest.directories:
                    return ()
                batches = ()
                for snapshot, path in self._sources(point):
                    entries = list_entries(repository, snapshot, path)
                    batches += tuple(divide(entries, snapshot, path, BATCH_BYTES))
            save_state(root, file, batches)
        return batches

    def largest_download(self) -> int:
        """Return the size of the largest of `batches`, or else of the whole part."""
        return max((each.size for each in self.batches()), default=0) or self.extent().size

    def largest_archive(self) -> int:
        """Return an upper bound for the size of one archive that a bucket's provider receives."""
        if not self.batches():  # format 0.3.0
            return self.extent().size
        with self._opened() as (repository, point):
            [(snapshot, path)] = self._sources(point)
            largest = max(each.size for each in list_entries(repository, snapshot, path))
        return min(largest, self.largest_download(), self.extent().size)

    def export_batch(self, index: int, work: Path) -> None:
        """Download one of `batches` to the folder `RESULT` in `work`."""
        self._export_batch(self.batches(), index, work)
        self._check_no_logins(work / RESULT)

    def _export_batch(self, batches: tuple[RestoreBatch, ...], index: int, work: Path) -> None:
        batch = batches[index]
        before, total = sum(each.size for each in batches[:index]), sum(each.size for each in batches)
        fsops.make_directory(work, 0o700)
        with self._opened() as (repository, _), watch_restore(work, disk_alone=True):
            if batch.patterns:
                download_batches(repository, [batch], work, lambda done: self._show(before + done, total))
            if self.context.replaced_bytes is not None:
                fsops.make_directory(work / RESULT, 0o700)
                with self._difference() as difference:
                    difference.trim_segments(work / RESULT)
                    if index == len(batches) - 1:
                        difference.write_lists(work / RESULT)
        run_to_end("sync", "--file-system", str(work))
        self._show(before + batch.size, total)

    def _export_batches(self, batches: tuple[RestoreBatch, ...], work: Path) -> Path:
        for index in range(len(batches)):
            self._export_batch(batches, index, work / str(index))
            merge(work / str(index) / RESULT, work / RESULT)
        return work / RESULT

    def _difference(self) -> closing[BucketDifference]:
        from gitmesh.host.backup.bucket_difference import BucketDifference  # load the client only if needed

        return closing(BucketDifference(self.context.scratch / "difference.db"))

    def _read_live(self, difference: BucketDifference) -> int | None:
        """Read the live bucket and return the number of objects, or None if this node has no key for it."""
        target, backup = self.context.part.target, self.bundle.declaration.backup
        saved = backup.sets.get(self.context.transfer.assignment) if backup else None
        for spec in saved.databases.values() if saved else ():
            key = self.bundle.values.secrets.get(spec.password)
            if key and (spec.provider, spec.name) == (target.provider, target.location):
                return difference.read_live(spec, key.value, self.context.doing)
        return None

    def _select(self, segments: set[str]) -> tuple[RestoreBatch, ...]:
        """Return the batches that download `segments`, or one without patterns if there are none."""
        with self._opened() as (repository, point):
            [(snapshot, path)] = self._sources(point)
            batches = [RestoreBatch(snapshot, path)]
            for entry in list_entries(repository, snapshot, path) if segments else ():
                if Path(entry.path).name in segments:
                    if batches[-1].size and batches[-1].size + entry.size > BATCH_BYTES:
                        batches.append(RestoreBatch(snapshot, path))
                    batches[-1].size += entry.size
                    batches[-1].patterns += (literal_pattern(entry.path),)
        return tuple(batches)

    def _state_file(self, name: str) -> str:
        return f"{self._parts_folder}/{self.context.part.name}/{name}.json"

    def _show(self, written: int, size: int = 0) -> None:
        name, size = self.context.part.name, size or self.extent().size
        done, total = min(written, size) // 10**6, size // 10**6
        self.context.doing(f"downloaded {done:,} of {total:,} MB of {name}, {total - done:,} MB remaining")

    def _download(self, into: Path) -> None:
        if self.context.replaced_bytes is not None:
            merge(self._export_batches(self.batches(), into / _UNPACKED), into)
            return
        size = self.extent().size
        with self._opened() as (repository, point), watch_restore(into, disk_alone=True):
            restored = download(
                repository, self._sources(point), into / _UNPACKED, size=size, progress=self._show
            )
        if restored.is_dir():
            owner = restored.stat()
            os.chown(into, owner.st_uid, owner.st_gid)
            shutil.copystat(restored, into)
            merge(restored, into)
        elif restored.exists():  # a killed process may have moved it already
            restored.rename(into / DUMP)
        if self.context.part.target.kind is Storage.DATABASE:
            limit = point.manifest.databases[self._saved_name(point.manifest)].connection_limit
            fsops.write(into / LOGIN_LIMIT, b"%d" % limit)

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

    @property
    def _owner(self) -> str:
        """Return the assignment that the point belongs to."""
        return self.context.transfer.copy_of or self.context.transfer.assignment

    def _backup_set(self) -> BackupSet:
        spec, generation = self.bundle.declaration.backup, self.context.part.source.generation
        saved = spec.sets.get(self._owner) if spec else None
        if saved is None or not 0 < generation <= len(saved.passwords):
            raise TransferError(f"{self._owner} has no backups of generation {generation}")
        return saved

    @contextmanager
    def _opened(self) -> Iterator[tuple[Repository, OpenedPoint]]:
        point, spec, saved = self.context.part.source, self.bundle.declaration.backup, self._backup_set()
        assert spec is not None
        identity = self.bundle.declaration.assignments[self._owner].as_
        password, secrets = saved.passwords[point.generation - 1], self.bundle.values.secrets
        if missing := {spec.credential, password, *saved.keys.values()} - secrets.keys():
            raise NotYetError(f"the vault has not delivered {min(missing)}")
        try:
            storage = node_storage(self.context.root, spec, secrets[spec.credential].value)
            repository = repository_of(storage, identity, point.generation, secrets[password].value)
            yield repository, self._open_point(repository)
        except StoppedError as error:
            raise NoSpaceError(str(error)) from None
        except BackupError as error:
            kind = NoSpaceError if error.cause is BackupCause.DISK_FULL else DownloadError
            why = without_secrets(str(error), self.bundle)
            raise kind(f"cannot read the restore point {point.location}: {why}") from None

    def _open_point(self, repository: Repository) -> OpenedPoint:
        """Return the point, whose manifest is downloaded once for all parts."""
        root, file = self.context.root, f"{self._parts_folder}/point.json"
        if not root.exists(file):
            root.write(file, json.encode(open_point(repository, self.context.part.source.location)), 0o600)
        return json.decode(root.read(file), type=OpenedPoint)

    def _sources(self, point: OpenedPoint) -> list[tuple[str, str]]:
        return point.sources(self._saved_name(point.manifest))

    def _saved_name(self, manifest: Manifest) -> str:
        """Return the part's name in the point, because its requirement may have been renamed since."""
        part = self.context.part
        if part.target.kind in (Storage.DATABASE, Storage.BUCKET):
            dumps = manifest.buckets if part.target.kind is Storage.BUCKET else manifest.databases
            saved_as = part.saved_as or part.target.location
            # An application's PostgreSQL and MariaDB databases have the same name.
            candidates = {name for name, dump in dumps.items() if dump.name == saved_as}
            if part.name in candidates:
                return part.name
            if len(candidates) > 1:
                candidates -= {each.name for each in self.context.transfer.parts}
            if len(candidates) == 1:
                return candidates.pop()
        else:
            declared = self.bundle.declaration.assignments[self._owner].directories
            for name in manifest.directories:
                if manifest.was.get(name, name) == (declared[part.name].was or part.name):
                    return name
        raise TransferError(f"the restore point does not contain {part.name}")

    def _check_no_logins(self, folder: Path) -> None:
        """Abort a copy whose settings would let the target write to the source's database or bucket."""
        transfer, part = self.context.transfer, self.context.part
        if not transfer.copy_of or part.target.kind is not Storage.DIRECTORY:
            return
        if logins := find_saved_logins(folder, self.bundle, transfer.copy_of):
            raise RehearsalError(
                f"a file in {part.name} contains the current password of {', '.join(logins)}; revert the "
                f"restore's commit, run `gitmesh rotate {' '.join(logins)} --sync`, and repeat the restore "
                f"with `--at {part.source.location}`"
            )

    def _check_keys(self, repository: Repository, point: OpenedPoint) -> None:
        """Raise `TransferError` if the application would get a key that cannot decrypt the restored data."""
        for name in point.manifest.keys:
            id_ = self._backup_set().keys.get(name, f"{self._owner}.{name}")
            spec, current = self.bundle.declaration.secrets.get(id_), self.bundle.values.secrets.get(id_)
            if spec is None or current is None or spec.takes == "apply":
                continue
            if repository.dump(point.id, f"keys/{name}") != current.value.reveal():
                if spec.assignment != self.context.transfer.assignment:  # its own data needs that value
                    raise TransferError(f"the restore point predates the key {id_}; choose a newer point")
                raise TransferError(
                    f"{id_} was replaced after the restore point; to continue, bring back the old "
                    "value; see `gitmesh help secrets recover-a-key-that-was-replaced-by-mistake`"
                )
