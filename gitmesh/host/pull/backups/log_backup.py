"""The long tasks of a server's continuous backup: its daily base, and thinning and expiring its log."""

from __future__ import annotations

import time
from pathlib import Path

from msgspec.structs import replace

from gitmesh.core.model.backup import DAY
from gitmesh.core.model.transfer import Storage
from gitmesh.core.model.wal import (
    UNSAVED_SECONDS,
    LogSnapshot,
    log_identity,
    restorable_spans,
    select_history,
)
from gitmesh.host.backup.job import RESUMABLE_CAUSES, BackupJob
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository
from gitmesh.host.backup.state import VERIFY_SECONDS, BackupTask, state_file
from gitmesh.host.backup.wal.base import take_base
from gitmesh.host.backup.wal.server import holds_other_cluster
from gitmesh.host.backup.wal.state import LogProgress, load_progress, load_target, restart_wait
from gitmesh.host.backup.wal.store import expire_logs, list_logs, log_repository
from gitmesh.host.backup.wal.upload import OTHER_CLUSTER, uploader_of
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.data_lock import is_fenced
from gitmesh.host.node.home import BusyError
from gitmesh.host.pull.backups.point_inputs import await_image
from gitmesh.host.pull.local_node import LocalNode


class LogBackup(BackupJob):
    """The log repositories of the assignment `server`. If it is no longer covered, they only expire."""

    scheduled = False
    lacking: tuple[str, ...] = ()
    """The value of `LogStatus.lacks`."""
    _base_bytes = 0

    def __init__(self, node: LocalNode, bundle: OpenedBundle, server: str) -> None:
        backup = bundle.declaration.backup
        assert backup is not None
        self._node, self.server, self.declared = node, server, bundle.declaration.assignments[server]
        self.is_covered, self._passwords = server in backup.logs, backup.sets[server].passwords
        self.generation = len(self._passwords)
        super().__init__(node.root, bundle, f"{server}.log", log_identity(self.declared.as_), self._passwords)
        self.target = load_target(node.root, self.declared.as_) if self.is_covered else None
        self.progress = (
            _noticing_replacement(load_progress(node.root, self.target)) if self.target else LogProgress()
        )
        if self.target:
            self.lacking = tuple(sorted(self.target.unsaved_arrivals(self.progress.last)))
        if self.is_covered:
            self.state.log_seconds = backup.settings.continuous_seconds

    def repository(self, generation: int) -> Repository:
        password = self.secret(self._passwords[generation - 1])
        return log_repository(self.storage(), self.declared.as_, generation, password)

    def backup_due(self) -> int | None:
        progress = self.progress
        if self.target is None or self.declared.stopped or progress.is_stopped or progress.uncovered:
            return None
        if progress.last is None or progress.last.base.time > self._node.now + DAY:  # from a wrong clock
            return 0
        return progress.last.base.time + DAY

    def due_times(self) -> dict[BackupTask, int]:
        state = self.state
        if not self.has_secrets:
            return {}
        times: dict[BackupTask, int | None] = {BackupTask.OPEN: 0}
        if state.opened:
            times = {BackupTask.BACKUP: self.backup_due(), BackupTask.PRUNE: state.log_expired + DAY}
            if self.in_containers and self.progress.last:
                times[BackupTask.VERIFY] = state.status.verified + VERIFY_SECONDS
        for task in map(BackupTask, state.failures):
            failure = state.failures[task]
            # Without a history every write is unprotected, so the end of an outage must be noticed soon.
            is_urgent = task is not BackupTask.VERIFY and self.progress.last is None
            is_outage = failure.cause in RESUMABLE_CAUSES and failure.cause != BackupCause.INTERRUPTED
            soon = state.last_run + UNSAVED_SECONDS
            times[task] = min(failure.retry, soon) if is_urgent and is_outage else failure.retry
        # A restore may be reading a snapshot that a later one has superseded.
        if any(each.has_source(Storage.POINT) for each in self.bundle.declaration.transfers.values()):
            times[BackupTask.PRUNE] = None
        return {task: at for task, at in times.items() if at is not None}

    def perform(self, task: BackupTask, now: int, *, manual: bool) -> None:
        if task is BackupTask.OPEN:
            self._open(now)
        elif task is BackupTask.BACKUP:
            self._take_base(now)
        elif task is BackupTask.VERIFY:
            self._replay(now)
        else:
            self._prune(now)

    def _open(self, now: int) -> None:
        if self.is_covered:
            self.repository(self.generation).ensure()
        self._record_spans({each: list_logs(self.repository(each)) for each in self._earlier_generations()})
        self.state.log_expired = self.state.log_expired or now

    def _earlier_generations(self) -> range:
        return range(1, self.generation)

    def _record_spans(self, logs: dict[int, list[LogSnapshot]]) -> None:
        spans = (restorable_spans(logs[each], each) for each in sorted(logs))
        self.state.earlier_spans = tuple(span for each in spans for span in each)

    def _take_base(self, now: int) -> None:
        if self.backup_due() is None:
            return
        if is_fenced(self.root.path, self.declared.as_) or self.declared.moving:
            raise BusyError("its data is being moved or restored")
        with uploader_of(self.root, self.declared.as_) as uploader:
            uploader.try_upload()  # it may find a history that it can continue
            self.progress = uploader.progress
        if (due := self.backup_due()) is not None and due <= now:
            take_base(self.root, self.declared.as_, self._follow_base)
            self.state.log_expired = 0
            if due == 0:  # the last replay says nothing about a new history, as after a major upgrade
                self.state.status = replace(self.state.status, verified=0)

    def _follow_base(self, done: int, total: int) -> None:
        self._follow_transfer(done, total)
        if done != self._base_bytes:
            self._base_bytes = done
            restart_wait(self.root, self.declared.as_, int(time.time()))

    def _replay(self, now: int) -> None:
        """Prove that the newest history is whole, and that a server starts from it."""
        from gitmesh.host.backup.wal.replay import replayed_server  # most pulls replay nothing

        if self.target is None or (last := load_progress(self.root, self.target).last) is None:
            return  # the server's status shows why
        repository = self.repository(self.generation)
        history = select_history(list_logs(repository))
        if history is None or history.sequence < last.sequence:
            with uploader_of(self.root, self.declared.as_) as uploader:
                uploader.progress.listed_for = ""  # or it would keep extending the broken history
                uploader.upload()
            raise BackupError("the storage has lost a part of the newest history", BackupCause.CORRUPT)
        if self.in_containers:
            await_image(self._node, self.bundle, history.base.image)
        folder, follow = self.root.path.absolute() / self.scratch / "server", repository.storage.progress
        with replayed_server(repository, history, None, folder, lambda _: follow(0, 0)):
            self.state.status = replace(self.state.status, verified=now)

    def _prune(self, now: int) -> None:
        keep, newest = self.state.log_seconds, self.repository(self.generation)
        if self.spec.settings.append_only:
            own: list[LogSnapshot] = []
        elif self.target is None:
            own = expire_logs(newest, now, keep, keeps_newest=self.is_covered)
        else:
            with uploader_of(self.root, self.declared.as_) as uploader:
                own = uploader.prune(now, keep)
        # Until this generation has a history, an earlier one has the only copy.
        is_only_copy, earlier = self.is_covered and not own, {}
        for each in self._earlier_generations() if not self.spec.settings.append_only else ():
            earlier[each] = expire_logs(self.repository(each), now, keep, keeps_newest=is_only_copy)
        self._record_spans(earlier)
        self.state.log_expired = now
        if not (self.is_covered or own or any(earlier.values())):
            self.state.log_seconds = 0


def _noticing_replacement(progress: LogProgress) -> LogProgress:
    """End the history of a replaced cluster now, because its uploader may look only in a minute."""
    last = progress.last
    if not (last and progress.cluster and holds_other_cluster(Path(progress.cluster), last.base.system)):
        return progress
    return replace(progress, last=None, gap=OTHER_CLUSTER, is_stopped=False)


def log_jobs(node: LocalNode, bundle: OpenedBundle) -> list[LogBackup]:
    """Return a job for each covered server, and for each former one whose log has not expired yet."""
    backup, assignments = bundle.declaration.backup, bundle.declaration.assignments
    assert backup is not None
    known = (
        id_
        for id_ in backup.sets
        if id_ in backup.logs or node.root.exists(state_file(log_identity(assignments[id_].as_)))
    )
    jobs = (LogBackup(node, bundle, id_) for id_ in known)
    return [each for each in jobs if each.state.log_seconds]
