"""The pull's part in backups: maintain dump logins, start due tasks, and describe their state."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from contextlib import suppress

from msgspec.structs import replace

from gitmesh.core.model.backup import BackupReport, backup_purge_id
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.format_versions import awaits_upgrade
from gitmesh.core.model.wal import LogState, LogStatus
from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, RejectedError
from gitmesh.host.backup.job import RESUMABLE_CAUSES, BackupJob
from gitmesh.host.backup.locks import VERIFICATION, held_locks, is_legacy_worker_running, stop_request
from gitmesh.host.backup.logins import reconcile_dump_logins
from gitmesh.host.backup.points import retained_points
from gitmesh.host.backup.restic import BackupCause
from gitmesh.host.backup.state import BackupTask, is_backup_overdue, save_state, upgrade_request
from gitmesh.host.data.joint_cutover import is_starting
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.clock import format_utc
from gitmesh.host.node.home import BACKUPS
from gitmesh.host.node.programs import ContainerError, has_systemd
from gitmesh.host.providers.backends import backend_of
from gitmesh.host.pull.backups.application_backup import ApplicationBackup
from gitmesh.host.pull.backups.backup_worker import BackupWorker, backup_jobs, start_worker, startable_tasks
from gitmesh.host.pull.backups.final_backup import FinalBackup
from gitmesh.host.pull.backups.log_backup import LogBackup
from gitmesh.host.pull.backups.log_status import gap_conditions, log_conditions, log_status, next_look
from gitmesh.host.pull.backups.log_uploaders import maintain_uploaders
from gitmesh.host.pull.backups.removed_backup import RemovedBackup, forget_earlier_removals
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import BackupFindings

_LONG_TASK_SECONDS = 120
"""How long due tasks queue behind a running task before they get another worker."""
_PATIENCE = 5
"""The number of attempts, about ten minutes, after which a wait counts as a failure."""
_UPGRADE_ATTEMPTS = 3
"""How often the dump before an upgrade may fail, since the same deployment can restart its server."""
_RECENT_POINTS = 30
"""How many recent points a report lists besides the retained ones."""
_REPLACED_DATABASE = re.compile(r"([_-]until[_-]\d+|_being_brought_over)$")
_FAILURES = {
    BackupTask.OPEN: (Reason.BACKUP_FAILED, "cannot be backed up"),
    BackupTask.BACKUP: (Reason.BACKUP_FAILED, "could not be backed up"),
    BackupTask.VERIFY: (Reason.BACKUP_UNVERIFIED, "has a backup that failed verification"),
    BackupTask.PRUNE: (Reason.BACKUP_FAILED, "cannot remove its expired backups"),
}


def check_backups(node: LocalNode, bundle: OpenedBundle, healthy: Collection[str] | None) -> BackupFindings:
    """Start due tasks and return the state. `healthy` lists working assignments; None on a paused node."""
    spec, found = bundle.declaration.backup, BackupFindings()
    unmanaged = dict(_maintain_logins(node, bundle, healthy or (), found))
    found.conditions += maintain_uploaders(node.root, bundle, healthy or ())
    held, jobs = held_locks(node.root), backup_jobs(node, bundle)
    wanted = {job.identity for job in jobs if not job.should_stop()}
    for identity in held - wanted - {VERIFICATION}:
        node.root.update(stop_request(identity), b"")
    forget_earlier_removals(node, jobs)
    if spec is None:
        return found
    if not node.root.exists(BACKUPS):
        node.root.make_directory(BACKUPS)  # so that the logins are dropped when backups are disabled
    if is_legacy_worker_running(node.root):
        held.update(job.identity for job in jobs)
    for job in jobs:
        if isinstance(job, ApplicationBackup) and job.identity not in held:
            job.follow_stop(node.now)
            _schedule_last_point(node, job)
    running = [job for job in jobs if job.identity in held]
    next_task = min((at for job in jobs for at in job.allowed_times().values()), default=None)
    found.wake = node.now if running else next_task
    may_end_soon = any(node.now - job.state.last_run < _LONG_TASK_SECONDS for job in running)
    # A moved service's first backup reads all its data, which would slow the start of the others.
    may_start = healthy is None or not is_starting(node.root, healthy, node.now)
    if may_start and not may_end_soon and startable_tasks(jobs, held, node.now):
        if has_systemd(node.root.path):
            try:
                start_worker(len(running))
            except ContainerError as error:
                found.conditions.append(
                    Condition(node.name, Reason.BACKUP_FAILED, f"cannot back up: {error}")
                )
        else:
            BackupWorker(node).run_due()
            jobs = backup_jobs(node, bundle)
    last_runs = [job.state.last_run for job in jobs if job.state.last_run <= node.now]
    busy_until = node.now if running else max(last_runs, default=0)
    sets, final, servers = {}, {}, set[str]()
    logs = {id_: LogStatus(state=LogState.UNCOVERED, message=why) for id_, why in spec.without_log.items()}
    for job in jobs:
        status, is_running = job.state.status, job.identity in held
        if isinstance(job, LogBackup):
            logs |= _report_log(node, job, found, busy_until, is_running=is_running)
            continue
        if may_start or is_running:
            servers |= job.needed_servers(node.now, is_running=is_running)
        if isinstance(job, FinalBackup):
            final[job.application] = job.status
            found.conditions += _job_conditions(node, job, 0, is_running=is_running)
            continue
        if is_running:
            status = replace(status, progress=job.state.progress)
        if not (job.state.opened or status.points or awaits_upgrade(bundle.verified.deploy.formats)):
            status = replace(status, unlisted=True)
        listed = retained_points(status.points, spec.settings.keep).union(status.points[-_RECENT_POINTS:])
        due = (status.due or bundle.verified.approval.issued) * job.scheduled
        sets[job.name] = replace(status, due=due, points=tuple(sorted(listed)))
        unmanaged |= {f"{job.name}.{name}": why for name, why in job.state.omitted.items()}
        found.remarks += (f"{job.name}: {note}" for note in job.state.restore_notes)
        found.conditions += _job_conditions(node, job, due, is_running=is_running)
        if isinstance(job, RemovedBackup) and job.is_purged:
            found.purged.append(backup_purge_id(job.name))
    requests = tuple(sorted(servers)) or None
    found.report = BackupReport(sets, {**spec.uncovered, **unmanaged}, final or None, requests, logs or None)
    return found


def _report_log(
    node: LocalNode, job: LogBackup, found: BackupFindings, busy_until: int, *, is_running: bool
) -> dict[str, LogStatus]:
    """Add the job's conditions to `found`, and return its server's status if it is covered."""
    failed_tasks = _job_conditions(node, job, 0, is_running=is_running)
    found.conditions += (
        replace(each, subject=job.server, message=f"{each.message} (continuous backup)")
        for each in failed_tasks
    )
    if not job.is_covered:
        return {}
    status = log_status(job, node.now, is_running=is_running, busy_until=busy_until)
    look = next_look(job, node.now)
    found.conditions += log_conditions(job.server, status)
    found.conditions += gap_conditions(job, node.now)
    found.wake = look if found.wake is None else min(found.wake, look)
    return {job.server: status}


def _job_conditions(node: LocalNode, job: BackupJob, due: int, *, is_running: bool) -> Iterator[Condition]:
    subject, why = job.name if "@" in job.name else node.name, ""
    progress = job.state.progress if is_running else None
    for task, (reason, phrase) in _FAILURES.items():
        failure = job.state.failures.get(task)
        if failure is None or (is_running and job.state.running == task and failure.count == 1):
            continue
        if progress and progress.task == task and failure.cause in RESUMABLE_CAUSES:
            continue
        is_upgrade_dump = failure.cause == BackupCause.DUMP and node.root.exists(
            upgrade_request(job.identity)
        )
        if task is BackupTask.BACKUP and is_upgrade_dump and failure.count - is_running < _UPGRADE_ATTEMPTS:
            continue  # status shows that the upgrade waits for its backup
        if failure.cause == BackupCause.PENDING and (
            failure.count < _PATIENCE or job.bundle.declaration.transfers
        ):
            why = f": {failure.message}"
        elif isinstance(job, FinalBackup):
            problem = f"cannot take the final restore point of the removed {job.declared.assignment}"
            yield Condition(subject, reason, f"{problem}: {failure.message}")
        elif isinstance(job, RemovedBackup):
            verb = {BackupTask.PRUNE: "purge", BackupTask.VERIFY: "verify"}.get(task, "list")
            yield Condition(subject, reason, f"cannot {verb} the backups of {job.name}: {failure.message}")
        else:
            yield Condition(subject, reason, f"{phrase}: {failure.message}")
    is_first_upload = progress is not None and not job.state.status.points
    if due and not is_first_upload and is_backup_overdue(job.spec.settings.schedule, due, node.now):
        yield Condition(subject, Reason.BACKUP_OVERDUE, f"has missed the backup of {format_utc(due)}{why}")


def _schedule_last_point(node: LocalNode, job: ApplicationBackup) -> None:
    """Make the backup of a service that has just stopped due now, since nothing else has its last writes."""
    applied, status = node.state.applied().assignments.get(job.name), job.state.status
    is_stopped = applied and applied.stopped and job.bundle.declaration.assignments[job.name].stopped
    if is_stopped and job.scheduled and status.due > node.now:
        job.state.status = replace(status, due=node.now)
        save_state(node.root, job.identity, job.state)


def _maintain_logins(
    node: LocalNode, bundle: OpenedBundle, healthy: Collection[str], found: BackupFindings
) -> Iterator[tuple[str, str]]:
    """Reconcile each server's dump logins, and yield the databases and buckets of no application."""
    declaration, secrets = bundle.declaration, bundle.values.secrets
    served = (
        [each for each in declaration.backup.served if each.password in secrets] if declaration.backup else []
    )
    kept = declaration.backup.kept_logins if declaration.backup else ()
    for id_ in sorted(declaration.assignments.keys() & healthy):
        provisions = declaration.assignments[id_].provides.values()
        used = {each.name_of(consumer.as_) for each in provisions for consumer in each.consumers}
        for each in provisions:
            backend = backend_of(
                declaration, id_, each, applying=bundle.applying, enter=None, root=node.root.path
            )
            if each.adapter not in ("postgres", "mariadb", "s3") or backend is None:
                continue
            passwords = {one.name: secrets[one.password].value for one in served if one.port == each.port}
            try:
                with suppress(BackendDownError, BackendTimeoutError):  # the provide step reports these
                    for name in sorted(reconcile_dump_logins(each.adapter, backend, passwords, kept) - used):
                        if not _REPLACED_DATABASE.search(name):
                            kind = "bucket" if each.adapter == "s3" else "database"
                            yield f"{id_}.{name}", f"a {kind} that no application requires"
            except RejectedError as error:
                message = f"cannot create the logins for backups: {error}"
                found.conditions += [Condition(id_, Reason.BACKUP_FAILED, message)] * bool(passwords)
