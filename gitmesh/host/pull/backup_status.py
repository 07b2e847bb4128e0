"""The pull's part in backups: maintain dump logins, start due tasks, and describe their state."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from contextlib import suppress

from msgspec.structs import replace

from gitmesh.core.model.backup import BackupReport
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, RejectedError
from gitmesh.host.backup.job import BackupJob
from gitmesh.host.backup.logins import reconcile_dump_logins
from gitmesh.host.backup.points import retained_points
from gitmesh.host.backup.restic import BackupCause
from gitmesh.host.backup.state import BackupTask, is_backup_overdue
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.clock import format_utc
from gitmesh.host.node.home import BACKUPS
from gitmesh.host.node.programs import ContainerError, has_systemd
from gitmesh.host.providers.backends import backend_of
from gitmesh.host.pull.application_backup import ApplicationBackup
from gitmesh.host.pull.backup_worker import BackupWorker, backup_jobs, is_worker_running, start_worker
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import BackupFindings

_PATIENCE = 5
"""The number of attempts, about ten minutes, after which a wait counts as a failure."""
_RECENT_POINTS = 30
"""How many recent points a report lists besides the retained ones."""
_REPLACED_DATABASE = re.compile(r"_(until_\d+|being_brought_over)$")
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
    if spec is None:
        return found
    if not node.root.exists(BACKUPS):
        node.root.make_directory(BACKUPS)  # so that the logins are dropped when backups are disabled
    is_running, jobs = is_worker_running(node), backup_jobs(node, bundle)
    for job in jobs:
        if isinstance(job, ApplicationBackup) and not is_running:
            job.follow_stop(node.now)
    found.wake = min((at for job in jobs for at in job.due_times().values()), default=None)
    if healthy is not None and found.wake is not None and found.wake <= node.now and not is_running:
        if has_systemd(node.root.path):
            try:
                start_worker()
            except ContainerError as error:
                found.conditions.append(
                    Condition(node.name, Reason.BACKUP_FAILED, f"cannot back up: {error}")
                )
        else:
            BackupWorker(node).run_due()
            jobs = backup_jobs(node, bundle)
    sets = {}
    for job in jobs:
        status = job.state.status
        listed = retained_points(status.points, spec.settings.keep).union(status.points[-_RECENT_POINTS:])
        due = (status.due or bundle.verified.approval.issued) * job.scheduled
        sets[job.name] = replace(status, due=due, points=tuple(sorted(listed)))
        found.conditions += _job_conditions(node, job, due, is_running=is_running)
    found.report = BackupReport(sets, {**spec.uncovered, **unmanaged})
    return found


def _job_conditions(node: LocalNode, job: BackupJob, due: int, *, is_running: bool) -> Iterator[Condition]:
    subject, why = job.name if "@" in job.name else node.name, ""
    for task, (reason, phrase) in _FAILURES.items():
        failure = job.state.failures.get(task)
        if failure is None or (is_running and job.state.running == task and failure.count == 1):
            continue
        if failure.cause == BackupCause.PENDING and (
            failure.count < _PATIENCE or job.bundle.declaration.transfers
        ):
            why = f": {failure.message}"
        else:
            yield Condition(subject, reason, f"{phrase}: {failure.message}")
    if due and is_backup_overdue(job.spec.settings.schedule, due, node.now):
        yield Condition(subject, Reason.BACKUP_OVERDUE, f"has missed the backup of {format_utc(due)}{why}")


def _maintain_logins(
    node: LocalNode, bundle: OpenedBundle, healthy: Collection[str], found: BackupFindings
) -> Iterator[tuple[str, str]]:
    """Reconcile each server's dump logins, and yield the databases and buckets of no application."""
    declaration, secrets = bundle.declaration, bundle.values.secrets
    served = (
        [each for each in declaration.backup.served if each.password in secrets] if declaration.backup else []
    )
    for id_ in sorted(declaration.assignments.keys() & healthy):
        provisions = declaration.assignments[id_].provides.values()
        used = {consumer.as_ for each in provisions for consumer in each.consumers}
        for each in provisions:
            backend = backend_of(
                declaration, id_, each, applying=bundle.applying, enter=None, root=node.root.path
            )
            if each.adapter not in ("postgres", "mariadb", "s3") or backend is None:
                continue
            passwords = {one.name: secrets[one.password].value for one in served if one.port == each.port}
            try:
                with suppress(BackendDownError, BackendTimeoutError):  # the provide step reports these
                    for name in sorted(reconcile_dump_logins(each.adapter, backend, passwords) - used):
                        if not _REPLACED_DATABASE.search(name):
                            kind = "bucket" if each.adapter == "s3" else "database"
                            yield f"{id_}.{name}", f"a {kind} that no application requires"
            except RejectedError as error:
                message = f"cannot create the logins for backups: {error}"
                found.conditions += [Condition(id_, Reason.BACKUP_FAILED, message)] * bool(passwords)
