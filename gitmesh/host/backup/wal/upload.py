"""Upload what a PostgreSQL server has added to its write-ahead log (`core.model.wal`).

The log is continued only if the data directory provably has the last saved bytes and all that follow them.
Otherwise the history ends there, and a new base starts another.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.wal import (
    PARTIAL,
    PIECES,
    LogBase,
    LogSnapshot,
    restorable_spans,
    select_history,
    with_history,
)
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import BackendDownError
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.backup.job import cause_of
from gitmesh.host.backup.restic import BackupCause, BackupError
from gitmesh.host.backup.wal import server as wal_server
from gitmesh.host.backup.wal.pieces import is_worth_splitting, write_pieces
from gitmesh.host.backup.wal.server import LogPosition, NotCoveredError
from gitmesh.host.backup.wal.state import (
    LogTarget,
    last_check,
    load_progress,
    load_target,
    progress_folder,
    save_progress,
    target_folder,
    upload_lock,
)
from gitmesh.host.backup.wal.store import expire_logs, list_logs, list_whole_logs
from gitmesh.host.fill.redact import redact_lines
from gitmesh.host.node.data_lock import is_fenced
from gitmesh.host.node.home import BACKUPS
from gitmesh.host.node.log_idle import IDLE_FILE, TARGET_FILE, file_stamps, idle_record
from gitmesh.trust.secret import Secret

UPLOAD_SECONDS = 60
_BATCH_SEGMENTS = 16
_MISSED_SECONDS = 100
"""After this long without a check, the machine may have been reset to an older state of its memory."""
OTHER_CLUSTER = "the server has another data directory"
_UNLOGGED_SECONDS = 3600
_SETTLED_SECONDS = 2
"""The age from which a file's change time is sure to differ after another write."""


class Uploader:
    """One server's uploads. Obtain it from `uploader_of`."""

    def __init__(self, root: RootDir, target: LogTarget) -> None:
        self.root, self.target, self.progress = root, target, load_progress(root, target)
        self._batch_bytes: int | None = None
        """The size of a full batch; 0 without a slot, and None if the server is stopped."""
        self._is_saved = False
        self._idle_file = f"{target_folder(target.identity)}/{IDLE_FILE}"
        if not 0 <= time.time() - last_check(root, target.identity, self.progress) < _MISSED_SECONDS:
            self.progress.listed_for = ""

    def upload(self, *, force: bool = False) -> LogSnapshot | None:
        """Save new writes and return the current history, if there is one. Raises `BackupError`.

        With `force`, the history reaches the present second even if nothing was written.
        """
        progress = self.progress
        with self._recording():
            position = self._examine()
            if position is None:
                progress.unsaved_since = 0
                return None
            self._is_saved = progress.last is not None and progress.last.end == position.end
            if progress.listed_for != _listing_mark(position):
                self._resume(position)
            if progress.last is None:
                return None
            awaited = self.target.unsaved_arrivals(progress.last).values()
            if force or any(awaited) or progress.last.end != position.end:
                self._continue(position, progress.last)
                if any(awaited):
                    self._request_report(position)
            else:
                progress.unsaved_since = 0
                self._mark_idle(position, progress.last.base)
        return progress.last

    def try_upload(self, *, force: bool = False) -> LogSnapshot | None:
        """Upload for a base, which may be the only cure for a failure. Then return None and keep the error.

        Raises `BackupError` if the server is down.
        """
        try:
            return self.upload(force=force)
        except BackupError as error:
            if error.cause is BackupCause.PENDING:
                raise
            return None

    def start_history(self, base: LogBase, run: str, before: LogSnapshot | None) -> None:
        """Save the first log snapshot of `base`. Raises `BackupError`.

        The base began during the server's `run`, when `before` was the last recorded history.
        """
        # The old history must reach the new one's first second, or a gap would show between them.
        time.sleep(min(1, max(0, base.time - time.time())))
        last = self.try_upload(force=True)
        if self.progress.cause:  # a passing failure must not cost a gap
            last = self.try_upload(force=True)
        with self._recording():
            position = self._examine()
            if position is None or position.run != run:
                raise BackupError("the server restarted during the base", BackupCause.INTERRUPTED)
            position = replace(position, time=max(position.time, base.time))
            if last:
                outdated = set(before.earlier if before else ())
                earlier = tuple(each for each in last.earlier if each not in outdated)
                self._continue(position, replace(last, base=base, earlier=earlier))
            else:
                self._start_over(position, base)
            self.progress.gap = ""

    def prune(self, now: int, keep: int) -> list[LogSnapshot]:
        """Thin and expire the log, and return what is left. Raises `BackupError`.

        Pruning locks the repository, so uploads come immediately before and after it.
        """
        with suppress(BackupError):  # the storage may be full until it is pruned
            self.upload()
        try:
            return expire_logs(self.target.repository(self.root), now, keep, keeps_newest=True)
        finally:
            self.progress.listed_for = ""
            with suppress(BackupError):
                self.upload()

    @contextmanager
    def _recording(self) -> Iterator[None]:
        """Record the outcome for the report, and raise every failure as `BackupError`."""
        progress = self.progress
        progress.checked, self._is_saved = int(time.time()), False
        progress.unsaved_since = min(progress.unsaved_since, progress.checked)  # the clock may be set back
        try:
            self.root.remove(self._idle_file)
            yield
            progress.cause = progress.error = ""
        except Exception as error:  # even an unforeseen one must not count as a successful check
            secrets = map(Secret, self.target.secrets.values())
            message = " ".join(redact_lines([" ".join(str(error).split())], secrets))
            cause = BackupCause.PENDING if isinstance(error, BackendDownError) else cause_of(error)
            progress.cause, progress.error, progress.listed_for = cause, message, ""
            if not self._is_saved:
                progress.unsaved_since = progress.unsaved_since or progress.checked
            raise BackupError(message, cause) from None
        finally:
            save_progress(self.root, self.target.identity, progress)

    def _examine(self) -> LogPosition | None:
        """Return the log's position, or None if nothing can be saved. This does not need the storage."""
        progress = self.progress
        with ExitStack() as stack:
            try:
                session = stack.enter_context(wal_server.admin_session(self.target.backend))
            except BackendDownError:
                position = wal_server.stopped_position(Path(progress.cluster)) if progress.cluster else None
                if position is None and not is_fenced(self.root.path, self.target.identity):
                    raise
                progress.is_stopped = True
                return position
            progress.is_stopped = False
            try:
                position = wal_server.running_position(session, self.target)
            except NotCoveredError as error:
                progress.uncovered, progress.last, progress.listed_for = str(error), None, ""
                wal_server.release_slot(session)
                return None
            progress.cluster, progress.uncovered = str(position.cluster), ""
            self._maintain_slot(session, position)
            has_changed = progress.last is None or progress.last.end != position.end
            if has_changed and not 0 <= position.time - progress.unlogged_checked < _UNLOGGED_SECONDS:
                found = wal_server.databases_with_unlogged_tables(session, self.target.backend)
                progress.unlogged, progress.unlogged_checked = tuple(found), position.time
            return position

    def _maintain_slot(self, session: PostgresSession, position: LogPosition) -> None:
        start = wal_server.slot_start(session)
        if start is None:
            self._batch_bytes = 0
            if self.progress.last:
                self.progress.listed_for = ""
            return
        limit = wal_server.limit_slot(session, position, max(0, position.end - start))
        # The slot keeps the whole batch, which must leave most of the limit for an outage.
        self._batch_bytes = max(1, min(_BATCH_SEGMENTS * position.segment_size, limit // 4))

    def _resume(self, position: LogPosition) -> None:
        """Continue from the repository's newest snapshot, if this data directory can."""
        progress = self.progress
        if not self._is_saved:
            self._note_unsaved()
        newest = self._record_listing(list_whole_logs(self.target.repository(self.root), progress.last))
        if newest:
            gap = self._find_gap(position, newest)
        else:
            gap = "the storage has lost the saved log" if progress.last else progress.gap
        if progress.last and gap:
            if position.system == progress.last.base.system:  # a major upgrade ends the log as planned
                progress.broken, progress.broken_by = int(time.time()), gap
            self._request_report(position)
        progress.last, progress.gap = None if gap else newest, gap
        progress.listed_for = _listing_mark(position)
        if gap and not progress.is_stopped:
            self._note_unsaved()
        elif progress.last is None:
            progress.unsaved_since = 0

    def _request_report(self, position: LogPosition) -> None:
        """Make the next pull a full one, which any change in this folder does."""
        self.root.write(f"{BACKUPS}/log-ended", b"%d" % position.time)

    def _record_listing(self, snapshots: list[LogSnapshot]) -> LogSnapshot | None:
        """Adopt the repository's spans and sequence number, and return its newest snapshot."""
        newest = select_history(snapshots)
        self.progress.spans = tuple(restorable_spans(snapshots, self.target.generation))
        self.progress.sequence = max(self.progress.sequence, newest.sequence if newest else 0)
        return newest

    def _find_gap(self, position: LogPosition, last: LogSnapshot) -> str:
        """Return why the server's log does not continue `last`, or an empty string."""
        base = last.base
        if position.system != base.system or position.timeline not in (0, base.timeline):
            return OTHER_CLUSTER
        if self._batch_bytes == 0:
            return "the server discarded unsaved log, or lost its replication slot"
        if position.end >= last.end:
            if not _has_segments(position, base, last.next_start):
                return "the server discarded unsaved log"
            if wal_server.segment_digest(position, base, last.end) == last.digest:
                return ""
        return "the server's data directory was replaced with an older one"

    def _note_unsaved(self) -> None:
        """Record this before using the storage, which may never answer."""
        self.progress.unsaved_since = self.progress.unsaved_since or self.progress.checked
        save_progress(self.root, self.target.identity, self.progress)

    def _continue(self, position: LogPosition, last: LogSnapshot) -> None:
        earlier = last.batches if last.is_full else last.earlier
        parent = None if self.progress.cause else last.id  # it only saves time, and may be the cause
        self._save(position, last.base, last.next_start, earlier, parent)

    def _start_over(self, position: LogPosition, base: LogBase) -> None:
        """Save a history that needs nothing from the last one."""
        progress, abandoned = self.progress, self.progress.last
        if progress.cause:  # the failed upload may have left a snapshot, or not have listed the others
            self._record_listing(list_logs(self.target.repository(self.root)))
        self._save(position, base, base.segment_start(base.start), (), parent=None)
        if abandoned:
            progress.broken, progress.broken_by = int(time.time()), progress.error

    def _later_images(self, base: LogBase) -> tuple[str, ...]:
        last = self.progress.last
        known = last.later_images if last and last.base.id == base.id else ()
        return known if self.target.image in ("", base.image, *known) else (*known, self.target.image)

    def _save(
        self, position: LogPosition, base: LogBase, start: int, earlier: tuple[str, ...], parent: str | None
    ) -> None:
        """Save the log from `start`. If that fills the batch, let the server discard it."""
        progress, repository, end = self.progress, self.target.repository(self.root), position.end
        repository = replace(repository, storage=replace(repository.storage, is_urgent=True))
        if not _has_segments(position, base, start):
            raise BackupError("the server discarded unsaved log")
        snapshot = LogSnapshot(
            sequence=progress.sequence + 1,
            base=base,
            start=start,
            end=end,
            time=position.time,
            earlier=earlier,
            digest=wal_server.segment_digest(position, base, end),
            is_full=bool(self._batch_bytes and end - start >= self._batch_bytes),
            unlogged=progress.unlogged,
            later_images=self._later_images(base),
        )
        progress.listed_for = ""  # a killed process may leave a snapshot that it has not recorded
        self._note_unsaved()
        with self._listing_files(position, snapshot) as files:
            options = (f"--parent={parent}" if parent else "--force", f"--files-from-verbatim={files}")
            try:
                saved = repository.backup(*snapshot.to_tags(), *options, cwd=position.folder, resumes=False)
            except BackupError as error:
                if error.cause is BackupCause.UNREADABLE:
                    list_whole_logs(repository, progress.last)
                raise
        # A server that exceeds the slot's limit renames the oldest segments, and then overwrites them.
        if saved.size != end - start or not _has_segments(position, base, start):
            repository.run("forget", "--", saved.id)
            raise BackupError("the server discarded its log during the upload")
        progress.last, progress.sequence = replace(snapshot, id=saved.id), snapshot.sequence
        progress.spans = with_history(progress.spans, snapshot, self.target.generation)
        progress.listed_for = _listing_mark(position)
        is_behind = not progress.is_stopped and time.time() - position.time > UPLOAD_SECONDS
        progress.unsaved_since = position.time if is_behind else 0
        if snapshot.is_full:
            with suppress(BackendDownError), wal_server.admin_session(self.target.backend) as session:
                wal_server.advance_slot(session, snapshot.next_start)

    @contextmanager
    def _listing_files(self, position: LogPosition, snapshot: LogSnapshot) -> Iterator[Path]:
        """Yield a file that names the snapshot's files. Only the incomplete segment is copied."""
        base, end = snapshot.base, snapshot.end
        scratch = f"{progress_folder(self.target.identity)}/upload"
        self.root.remove_tree(scratch)
        self.root.make_directory(scratch, 0o700)
        folder = self.root.path.absolute() / scratch
        complete = range(snapshot.start, base.segment_start(end), base.segment_size)
        names = [base.segment_name(each) for each in complete]
        try:
            if end % base.segment_size:
                splits = is_worth_splitting(snapshot, self.progress.last)
                partial = folder / (base.segment_name(end) + (PIECES if splits else PARTIAL))
                write = write_pieces if splits else fsops.write_stream
                write(partial, wal_server.segment_head(position, base, end))
                names.append(str(partial))
            fsops.write(folder / "files", "\n".join(names).encode())
            yield folder / "files"
        finally:
            self.root.remove_tree(scratch)

    def _mark_idle(self, position: LogPosition, base: LogBase) -> None:
        """Let later runs end early until one of the files that would show new work changes."""
        target_file = self.root.path.absolute() / target_folder(self.target.identity) / TARGET_FILE
        next_segment = position.folder / base.segment_name(position.end)
        stamps = file_stamps(map(str, (next_segment, position.cluster / "global/pg_control", target_file)))
        is_settled = max(stamps.values()) < (self.progress.checked - _SETTLED_SECONDS) * 10**9
        if position.is_flushed and is_settled:
            self.root.write(self._idle_file, idle_record(stamps, int(time.time())), 0o600)


def _listing_mark(position: LogPosition) -> str:
    """Return the value of `listed_for`.

    It differs from that of 0.6.0, whose base may still be running after an upgrade. Each release therefore
    lists the repository instead of using the other's IDs.
    """
    return f"{position.run} with full IDs"


def _has_segments(position: LogPosition, base: LogBase, start: int) -> bool:
    segments = range(start, position.end, base.segment_size)
    return all((position.folder / base.segment_name(each)).is_file() for each in segments)


@contextmanager
def uploader_of(root: RootDir, identity: str) -> Iterator[Uploader]:
    """Wait for the server's other uploads, and yield its uploader. Raises `BackupError` and OSError."""
    with upload_lock(root, identity):
        if (target := load_target(root, identity)) is None:
            raise BackupError(f"the log of {identity} is not saved on this node", BackupCause.PENDING)
        yield Uploader(root, target)


def save_now(root: RootDir, identity: str) -> LogSnapshot | None:
    """Return a history that reaches the present second, or None without a base. Raises `BackupError`."""
    with uploader_of(root, identity) as uploader:
        return uploader.upload(force=True)


def run_uploader(root: RootDir, identity: str) -> str:
    """Do the timer's work, and return the error if it failed. The next run tries again."""
    try:
        with uploader_of(root, identity) as uploader:
            try:
                uploader.upload()
            finally:
                if uploader.target.is_ending and uploader.target == load_target(root, identity):
                    root.remove(f"{target_folder(identity)}/{TARGET_FILE}")
    except (BackupError, OSError) as error:
        return str(error)
    return ""
