"""List, verify and delete the backups of removed applications.

This runs on the vault's node and reads the passwords from its store, so no other node receives them (C3).
"""

from __future__ import annotations

from functools import cached_property

from msgspec.structs import replace

from gitmesh.core.model.backup import DAY, Point, RemovedState
from gitmesh.host.backup.job import BackupJob
from gitmesh.host.backup.points import list_points, repository_of
from gitmesh.host.backup.restic import BackupError, Repository
from gitmesh.host.backup.state import VERIFY_SECONDS, BackupTask
from gitmesh.host.backup.verify import check_subset
from gitmesh.host.backup.wal.store import expire_logs, log_repository
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.home import BACKUPS
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.vault.local_reveal import KeptPasswords, UnknownSecretError, kept_passwords
from gitmesh.vault.sops import SopsEncryptError, SopsReadError

STATE_PREFIX = "removed-"


class RemovedBackup(BackupJob):
    """The backups of a removed application. The job's name is the application's `identity`."""

    scheduled = False

    def __init__(self, node: LocalNode, bundle: OpenedBundle, identity: str) -> None:
        assert bundle.declaration.backup is not None
        declared = bundle.declaration.backup.removed[identity]
        self._is_purging = declared is RemovedState.PURGING
        self._awaits_final = declared is RemovedState.SAVING
        super().__init__(node.root, bundle, identity, f"{STATE_PREFIX}{declared}-{identity}")

    @property
    def is_purged(self) -> bool:
        return self._is_purging and self.state.opened

    def backup_due(self) -> None:
        return None

    def due_times(self) -> dict[BackupTask, int]:
        if self.is_purged or not self.has_secrets:
            return {}
        task = BackupTask.PRUNE if self._is_purging else BackupTask.OPEN
        if failure := self.state.failures.get(task):
            return {task: failure.retry}
        # The former node adds points until it learns of the removal.
        times = {task: self.state.last_run + DAY if self.state.opened else 0}
        if failure := self.state.failures.get(BackupTask.VERIFY):
            times[BackupTask.VERIFY] = failure.retry
        elif self.state.opened and self.state.status.points:
            times[BackupTask.VERIFY] = self.state.status.verified + VERIFY_SECONDS
        return times

    def perform(self, task: BackupTask, now: int, *, manual: bool) -> None:
        if self._is_purging:
            self._delete()
            return
        self.refresh()
        if task is BackupTask.VERIFY:
            self._verify(now)
        elif keep := self.spec.settings.continuous_seconds:
            for repository in self._log_repositories():
                expire_logs(repository, now, keep, keeps_newest=False)

    def refresh(self) -> None:
        """List the points into `state`. Raises `BackupError`."""
        self.state.status = replace(
            self.state.status, removed=self._kept.assignment, awaits_final=self._awaits_final or None
        )
        points: list[Point] = []
        for generation in sorted(self._kept.passwords):
            points += list_points(self.repository(generation), generation)
        self.state.status = replace(self.state.status, points=tuple(points))

    def repository(self, generation: int) -> Repository:
        if generation not in self._kept.passwords:
            raise BackupError(f"the vault has no password for generation {generation} of {self.name}")
        return repository_of(self.storage(), self.name, generation, self._kept.passwords[generation])

    def _log_repositories(self) -> list[Repository]:
        """Return where the log of a removed server would be."""
        return [log_repository(self.storage(), self.name, *each) for each in self._kept.passwords.items()]

    @cached_property
    def _kept(self) -> KeptPasswords:
        try:
            return kept_passwords(self.root.path, self.bundle.files, self.name)
        except (UnknownSecretError, SopsReadError, SopsEncryptError) as error:
            raise BackupError(str(error)) from None

    def _verify(self, now: int) -> None:
        """Read the next part of the data. Nothing is restored, because the points no longer change."""
        state, budget = self.state, self.spec.settings.verify_bytes
        generations = sorted({each.generation for each in state.status.points})
        repositories = [self.repository(each) for each in generations]
        state.verify_cursor = check_subset(repositories, budget, state.verify_cursor)
        state.status = replace(state.status, verified=now, read_only=True)

    def _delete(self) -> None:
        """Empty the repositories, which restic cannot remove. Append-only storage is left as it is."""
        if self.spec.settings.append_only:
            return
        for repository in (*map(self.repository, self._kept.passwords), *self._log_repositories()):
            if not repository.exists():
                continue
            if snapshots := [each["id"] for each in repository.snapshots()]:
                repository.forget(snapshots)
            else:  # an interrupted backup or deletion leaves data without snapshots
                repository.run("prune")


def forget_earlier_removals(node: LocalNode, jobs: list[BackupJob]) -> None:
    """Delete the state of ended jobs, which would be wrong if their application were removed again."""
    current = {f"{each.identity}.json" for each in jobs}
    for name in node.root.entries(BACKUPS):
        if name.startswith(STATE_PREFIX) and name.endswith(".json") and name not in current:
            node.root.remove(f"{BACKUPS}/{name}")
