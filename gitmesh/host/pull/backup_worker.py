"""Run a node's backup tasks one at a time, outside the pull."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable

from msgspec.structs import replace

from gitmesh.core.model.backup import BackupStatus
from gitmesh.fsops import exclusive_lock
from gitmesh.host.backup.job import BackupJob
from gitmesh.host.backup.state import RUN, BackupTask, TaskFailure
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.home import BACKUP_UNIT, BusyError, apply_lock
from gitmesh.host.node.programs import ContainerError, last_line, run, unit_state
from gitmesh.host.pull.application_backup import ApplicationBackup, without_pulls
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.mesh_backup import MeshBackup
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.steps.fetch import last_accepted
from gitmesh.host.pull.steps.verify import reopen
from gitmesh.host.runtimes.download import inherited_environment
from gitmesh.trust.root import is_vault

_ACTIVITIES = {
    BackupTask.OPEN: "opening the repository",
    BackupTask.BACKUP: "taking a restore point",
    BackupTask.VERIFY: "verifying the newest restore point",
    BackupTask.PRUNE: "removing expired restore points",
}


def backup_jobs(node: LocalNode, bundle: OpenedBundle | None) -> list[BackupJob]:
    """Return the node's backup jobs with their saved state."""
    if bundle is None or bundle.declaration.backup is None:
        return []
    # The mesh comes first, because its backup holds the passwords of the others.
    mesh = [MeshBackup(node, bundle)] if is_vault(bundle.verified.trusted.root, node.name) else []
    jobs = [*mesh, *(ApplicationBackup(node, bundle, id_) for id_ in bundle.declaration.backup.sets)]
    for each in jobs:
        each.follow_clock(node.now)
    return jobs


def start_worker() -> None:
    """Start the unit that runs the due tasks, unless it is running. Raises `ContainerError`."""
    if unit_state(BACKUP_UNIT) in ("active", "activating"):
        return
    started = run(
        *("systemd-run", "--quiet", "--collect", f"--unit={BACKUP_UNIT}", "--description=gitmesh: backups"),
        *("--property=UMask=0077", "--property=OOMScoreAdjust=500", *inherited_environment()),
        *("--property=SyslogLevel=notice", "--property=LogLevelMax=notice"),  # hides podman's events
        *(sys.executable, "-P", "-m", "gitmesh", "backup", "run", "--due"),
    )
    if started.returncode:
        raise ContainerError(f"systemd-run: {last_line(started.stderr)}")


def is_worker_running(node: LocalNode) -> bool:
    try:
        with apply_lock(node.root.path / RUN):
            return False
    except (BusyError, FileNotFoundError) as error:
        return isinstance(error, BusyError)


class BackupWorker:
    """Runs tasks and passes a line about each to `progress`."""

    def __init__(self, node: LocalNode, progress: Callable[[str], None] = lambda _: None) -> None:
        self._node, self._progress, self._started = node, progress, time.monotonic()
        node.root.make_directory(RUN, 0o700)

    def run_due(self) -> None:
        """Run each due task once, backups before verifications. Deployments may arrive between tasks."""
        tried: set[tuple[str, BackupTask]] = set()
        while True:
            with exclusive_lock(self._node.root.path / RUN):
                times = {job: job.due_times() for job in self.jobs()}
                due = [
                    (job, task)
                    for task in BackupTask
                    for job, at in times.items()
                    if task in at and at[task] <= self._now() and (job.name, task) not in tried
                ]
                if not due:
                    return
                job, task = due[0]
                tried.add((job.name, task))
                self._run(job, task)

    def run_now(self, name: str, *, verify: bool) -> tuple[BackupStatus, TaskFailure | None]:
        """Take a restore point of the set `name`, and return its status and any failure."""
        with exclusive_lock(
            self._node.root.path / RUN, lambda _: self._progress("waiting for another backup")
        ):
            job = next(each for each in self.jobs() if each.name == name)
            # Only an operator's request recreates a repository that has disappeared.
            tasks = [BackupTask.OPEN] * (not job.state.opened or bool(job.state.failures))
            tasks += [BackupTask.BACKUP] + [BackupTask.VERIFY] * verify
            tasks += {BackupTask.PRUNE}.intersection(job.state.failures, job.due_times())
            failure = next(filter(None, (self._run(job, each, manual=True) for each in tasks)), None)
            return job.state.status, failure

    def jobs(self) -> list[BackupJob]:
        with without_pulls(self._node):
            bundle = reopen(self._node, last_accepted(self._node).accepted, Notes(), older_root=True)
            return backup_jobs(replace(self._node, now=self._now()), bundle)

    def _run(self, job: BackupJob, task: BackupTask, *, manual: bool = False) -> TaskFailure | None:
        self._progress(f"{job.name}: {_ACTIVITIES[task]}")
        failure = job.run(task, self._now(), manual=manual)
        if failure and not manual:
            self._progress(f"{job.name}: {failure.message}")
        return failure

    def _now(self) -> int:
        return self._node.now + int(time.monotonic() - self._started)
