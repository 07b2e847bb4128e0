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
from gitmesh.host.backup.job import node_storage
from gitmesh.host.backup.points import MANIFEST, parse_manifest, repository_of, restored_path
from gitmesh.host.backup.restic import BackupError, Repository, literal_pattern
from gitmesh.host.data.drivers.base import DUMP, NotYetError, PartContext, TransferError
from gitmesh.host.data.drivers.rsync import run_to_end
from gitmesh.host.data.drivers.watch import StoppedError, watch_restore
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.redact import without_secrets

_UNPACKED = ".gitmesh.staging-point"


class PointSource(Struct, frozen=True):
    """A part of a restore point, on the application's node. restic authenticates every byte that it reads."""

    context: PartContext
    bundle: OpenedBundle

    def observe(self) -> int:
        """Return 0, because restic measures only whole snapshots. The disk is watched instead."""
        with self._opened() as (repository, manifest):
            self._check_keys(repository, manifest)
            self._locate(manifest)
        return 0

    def export(self, into: Path, *, final: bool) -> Path:
        if self._receipt.exists() and any(into.iterdir()):  # another part failed, and is being retried
            return into
        fsops.remove(self._receipt)
        self.context.doing(f"downloading {self.context.part.name} from the backup")
        with self._opened() as (repository, manifest), fsops.RootDir(into) as folder:
            for entry in list(os.scandir(into)):  # restic 0.14 is not safe over a killed run's files
                (folder.remove_tree if entry.is_dir(follow_symlinks=False) else folder.remove)(entry.name)
            snapshot, path = self._locate(manifest)
            try:
                folder.make_directory(_UNPACKED, 0o700)
                with watch_restore(into, disk_alone=True):
                    repository.restore(snapshot, into / _UNPACKED, f"--include={literal_pattern(path)}")
                _move_up(restored_path(into / _UNPACKED, path), into)
            finally:
                folder.remove_tree(_UNPACKED)
        run_to_end("sync", "--file-system", str(into))
        fsops.write(self._receipt, b"")
        return into

    @property
    def _receipt(self) -> Path:
        return self.context.scratch / "downloaded"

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
            yield repository, parse_manifest(repository.dump(point.location, MANIFEST))
        except (BackupError, StoppedError) as error:
            why = without_secrets(str(error), self.bundle)
            raise TransferError(f"cannot read the restore point {point.location}: {why}") from None

    def _locate(self, manifest: Manifest) -> tuple[str, str]:
        """Return the snapshot and path of the part, whose requirement may have been renamed since."""
        part = self.context.part
        if part.target.kind in (Storage.DATABASE, Storage.BUCKET):
            dumps = manifest.buckets if part.target.kind is Storage.BUCKET else manifest.databases
            for dump in dumps.values():
                if dump.name == part.target.location:
                    return part.source.location, dump.path
        else:
            declared = self.bundle.declaration.assignments[self.context.transfer.assignment].directories
            for name, path in manifest.directories.items():
                if manifest.was.get(name, name) == (declared[part.name].was or part.name):
                    return manifest.files, path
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


def _move_up(restored: Path, into: Path) -> None:
    """Make a restored file the dump in `into`, or a restored directory `into` itself."""
    if not restored.is_dir():
        restored.rename(into / DUMP)
        return
    for entry in restored.iterdir():
        entry.rename(into / entry.name)
    owner = restored.stat()
    os.chown(into, owner.st_uid, owner.st_gid)
    shutil.copystat(restored, into)
