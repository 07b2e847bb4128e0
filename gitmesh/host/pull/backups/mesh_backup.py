"""The backup tasks of the mesh itself, which run on the vault's node after each deployment or new secret."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from gitmesh.core.model.backup import BackupStatus, Point
from gitmesh.core.model.declaration import MESH_MODULE
from gitmesh.host.backup import mesh_repository
from gitmesh.host.backup.job import BackupJob
from gitmesh.host.backup.points import expire_points, list_points, retained_points, save_point
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository
from gitmesh.host.backup.state import BackupTask, next_backup
from gitmesh.host.backup.verify import check_subset
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.home import BACKUP_CACHE, BACKUPS
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.repo.git.transport import RepoError
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import InvalidKeyError, SigningKey, read_key
from gitmesh.vault import mesh_archive
from gitmesh.vault.approved_secrets import store_location
from gitmesh.vault.backup import last_backup_of
from gitmesh.vault.paths import KEYS
from gitmesh.vault.store import Store

_SAVED = f"{BACKUPS}/mesh.saved"
"""Identifies the deployment and the store in the last backup."""


class MeshBackup(BackupJob):
    """The backups of the git refs and the vault's store."""

    def __init__(self, node: LocalNode, bundle: OpenedBundle) -> None:
        self._node, self._trusted = node, bundle.verified.trusted
        # No application's identity has a hyphen. A new trust root may select a new repository.
        super().__init__(node.root, bundle, MESH_MODULE, f"mesh-{self._trusted.root.version}")
        store = store_location(node.root.path, bundle.files)
        self._store_seq = last_backup_of(Store(store, Path(), ())).seq if store else 0
        self._content = f"{bundle.verified.deploy_sha256} {self._store_seq}".encode()
        self._scratch = self.root.path.absolute() / self.scratch

    def backup_due(self) -> int | None:
        return self.state.status.due if self.root.read_if_there(_SAVED) == self._content else 0

    def perform(self, task: BackupTask, now: int, *, manual: bool) -> None:
        try:
            key = read_key(self.root.path / KEYS / "sign", SigningKey)
            password = mesh_repository.derive_password(key, self._trusted.root)
            repository = mesh_repository.open_with(self.storage(), password)
            match task:
                case BackupTask.OPEN:
                    repository.ensure()
                    self._publish_password(repository)
                    self.state.status = BackupStatus(points=tuple(list_points(repository, 1)), due=now)
                case BackupTask.BACKUP:
                    self._back_up(repository, key, now, "manual" if manual else "schedule")
                case BackupTask.VERIFY:
                    self._verify(repository, now)
                case BackupTask.PRUNE:
                    self._prune(repository)
        except (RepoError, VerificationError, InvalidKeyError) as error:
            raise BackupError(error.message) from None

    def _publish_password(self, repository: Repository) -> None:
        key_file = self.root.path / KEYS / "age"
        mesh_repository.publish_password(repository, self._trusted.root, key_file, self._scratch)

    def _back_up(self, repository: Repository, key: SigningKey, now: int, reason: str) -> None:
        node, mirror = self._node.installed, self.root.path / BACKUP_CACHE / "mesh.git"
        refs = mesh_archive.mirror_refs(mirror, node.origin, node.mailbox, node.access())
        seq = mesh_archive.read_store_manifest(mirror, refs, self._trusted).seq
        if seq < self._store_seq:
            raise BackupError("the mailbox lacks the vault's newest secrets", BackupCause.PENDING)
        mesh_archive.write_archive(mirror, self._scratch, self._trusted.root, key, seq=seq, now=now)
        size, commit = (self._scratch / mesh_archive.BUNDLE).stat().st_size, refs.get(mesh_archive.MAIN, "")
        point = Point(generation=1, time=now, id="", size=size, reason=reason, commit=commit)
        files = (mesh_archive.BUNDLE, mesh_archive.MANIFEST)
        saved = save_point(repository, point, files, self._scratch)
        status, due = self.state.status, next_backup(self.spec.settings.schedule, now)
        self.state.status = replace(status, points=(*status.points, saved), due=due)
        self.root.write(_SAVED, self._content)

    def _verify(self, repository: Repository, now: int) -> None:
        self._publish_password(repository)
        point = self.state.status.points[-1]
        mesh_repository.download_archive(repository, point, self._scratch)
        mesh_archive.verify_archive(self._scratch, self._node.installed.root_sha256)
        if len(self.state.status.points) > 1:
            budget = self.spec.settings.verify_bytes
            self.state.verify_cursor = check_subset([repository], budget, self.state.verify_cursor)
        self.state.status = replace(self.state.status, verified=now)
        self.state.verified_point = point.id

    def _prune(self, repository: Repository) -> None:
        points = set(list_points(repository, 1))
        kept = retained_points(points, self.spec.settings.keep)
        kept |= {each for each in points if each.id == self.state.verified_point}
        expire_points(repository, 1, points - kept)
        self.state.status = replace(self.state.status, points=tuple(sorted(kept)))
