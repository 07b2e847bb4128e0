"""Describe a server's continuous backup for the node's report, which must not change with each upload."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.wal import UNSAVED_SECONDS, LogState, LogStatus
from gitmesh.host.backup.restic import BackupCause
from gitmesh.host.backup.state import BackupTask
from gitmesh.host.backup.wal.state import (
    end_wait,
    last_check,
    modified,
    restart_wait,
    waiting_since,
)
from gitmesh.host.node.clock import format_utc
from gitmesh.host.node.data_lock import is_fenced
from gitmesh.host.node.log_idle import TARGET_FILE, is_late
from gitmesh.host.pull.backups.log_backup import LogBackup

_GAP_REPORTED_SECONDS = 3600


def log_status(job: LogBackup, now: int, *, is_running: bool, busy_until: int = 0) -> LogStatus:
    """Return the status of a covered server. `is_running` says whether a worker has its job.

    `busy_until` is when a worker last ran any task. A base that only awaits its turn has not stalled.
    """
    status, identity = _uploader_status(job, now, is_running=is_running), job.declared.as_
    if status.state is not LogState.STARTING or _awaits_server(job):
        end_wait(job.root, identity)
        return status
    since = waiting_since(job.root, identity)
    if not since or since > now + UNSAVED_SECONDS:  # the clock may be set back
        restart_wait(job.root, identity, now)
    elif now - since >= UNSAVED_SECONDS:
        cause, message = _why_no_base(job, is_running=is_running)
        awaits_turn = cause == BackupCause.PENDING and job.has_secrets
        if not awaits_turn or now - busy_until >= UNSAVED_SECONDS:
            return replace(status, state=LogState.FAILING, unsaved_since=since, cause=cause, message=message)
        restart_wait(job.root, identity, busy_until)
    return status


def _awaits_server(job: LogBackup) -> bool:
    """Return whether the server has yet to start here, or to get its data. Its own conditions say so."""
    has_not_started = job.has_secrets and job.target is None
    return has_not_started or bool(job.declared.moving) or is_fenced(job.root.path, job.declared.as_)


def _why_no_base(job: LogBackup, *, is_running: bool) -> tuple[str, str]:
    failure = job.state.failures.get(BackupTask.OPEN) or job.state.failures.get(BackupTask.BACKUP)
    if not job.has_secrets:
        return BackupCause.PENDING, "the vault has not delivered the secrets for its backups"
    if is_running:  # the recorded failure may only anticipate a kill
        return BackupCause.TIMEOUT, "its base makes no progress"
    if failure:
        return failure.cause, failure.message
    return BackupCause.PENDING, "its base has not started"


def _uploader_status(job: LogBackup, now: int, *, is_running: bool) -> LogStatus:
    progress, spans = job.progress, (*job.state.earlier_spans, *job.progress.spans)
    status = LogStatus(
        state=LogState.STARTING,
        spans=spans,
        message=progress.gap,
        replayed=job.state.status.verified,
        unlogged=progress.unlogged,
        lacks=job.lacking or None,
    )
    if progress.uncovered:
        return replace(status, state=LogState.UNCOVERED, message=progress.uncovered)
    if job.declared.stopped and not progress.cluster:
        return replace(status, state=LogState.STOPPED)
    since, cause, message = _unsaved_writes(job, now, is_running=is_running)
    if since and now - since >= UNSAVED_SECONDS:
        return replace(status, state=LogState.FAILING, unsaved_since=since, cause=cause, message=message)
    if progress.is_stopped and not since:
        return replace(status, state=LogState.STOPPED)
    if progress.last is None or not progress.spans:
        return replace(status, unsaved_since=since if progress.gap else 0)
    if since and (progress.error or is_late(progress.unsaved_since, since, now)):
        status = replace(status, unsaved_since=min(since, spans[-1].end or since))
    return replace(status, state=LogState.SAVING, spans=(*spans[:-1], replace(spans[-1], end=None)))


def _unsaved_writes(job: LogBackup, now: int, *, is_running: bool) -> tuple[int, str, str]:
    """Return since when writes may be unsaved, or 0, with the cause and its description."""
    progress, identity, failures = job.progress, job.declared.as_, job.state.failures
    base_failure = failures.get(BackupTask.OPEN) or failures.get(BackupTask.BACKUP)
    if progress.unsaved_since and progress.error:
        return progress.unsaved_since, progress.cause, progress.error
    if progress.unsaved_since and progress.last is None and progress.gap:
        if base_failure and not is_running:
            return progress.unsaved_since, base_failure.cause, f"{progress.gap}; {base_failure.message}"
        return progress.unsaved_since, BackupCause.PENDING, f"{progress.gap}; a new base is not complete yet"
    if progress.unsaved_since:
        return progress.unsaved_since, BackupCause.TIMEOUT, "an upload has not finished"
    # After a boot, the uploader gets the usual time for its first run.
    checked = max(last_check(job.root, identity, progress), modified(job.root, identity, TARGET_FILE))
    if job.target and is_late(0, checked, now):
        return checked, BackupCause.INTERRUPTED, "the uploader does not run"
    return 0, "", ""


def log_conditions(server: str, status: LogStatus) -> Iterator[Condition]:
    if status.state is LogState.FAILING:
        problem = f"has not saved its writes since {format_utc(status.unsaved_since)}"
        yield Condition(server, Reason.BACKUP_FAILED, f"{problem}: {status.message}")


def gap_conditions(job: LogBackup, now: int) -> Iterator[Condition]:
    """Yield a recent gap even if a new base has ended it, because no alert would notice a short one."""
    if 0 <= now - job.progress.broken < _GAP_REPORTED_SECONDS:
        message = f"has a gap in its continuous backup, found at {format_utc(job.progress.broken)}"
        yield Condition(job.server, Reason.BACKUP_GAP, f"{message}: {job.progress.broken_by}")


def next_look(job: LogBackup, now: int) -> int:
    """Return when a pull must look again, so that unsaved writes are reported on time."""
    deadline = (job.progress.unsaved_since or waiting_since(job.root, job.declared.as_)) + UNSAVED_SECONDS
    return deadline if deadline > now else now + UNSAVED_SECONDS
