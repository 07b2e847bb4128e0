"""Run a node's backup tasks outside the pull. A worker runs one task at a time, and so does a set."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack, nullcontext
from functools import partial

from msgspec.structs import replace

from gitmesh.core.model.backup import BackupProgress, BackupStatus
from gitmesh.core.model.health import AssignmentHealth
from gitmesh.host.backup.job import BackupJob, remove_scratch
from gitmesh.host.backup.locks import VERIFICATION, held_locks, lock_now, wait_for_lock
from gitmesh.host.backup.state import RUN, SCRATCH, BackupTask, TaskFailure
from gitmesh.host.data.joint_cutover import is_starting
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.home import BACKUP_UNITS, BusyError
from gitmesh.host.node.pause import active_pause, paused_assignments
from gitmesh.host.node.programs import ContainerError, last_line, run, runs_release_job, unit_state
from gitmesh.host.pull.backups.application_backup import ApplicationBackup, without_pulls
from gitmesh.host.pull.backups.final_backup import FinalBackup
from gitmesh.host.pull.backups.log_backup import LogBackup, log_jobs
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from gitmesh.host.pull.backups.removed_backup import RemovedBackup
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.steps.fetch import last_accepted
from gitmesh.host.pull.steps.verify import reopen
from gitmesh.host.runtimes.podman.download import inherited_environment
from gitmesh.trust.root import is_vault

_PROGRESS_SECONDS = (5, 60)
"""The first and the longest interval between progress lines."""
_ACTIVITIES = {
    BackupTask.OPEN: "opening the repository",
    BackupTask.BACKUP: "taking a restore point",
    BackupTask.VERIFY: "verifying the newest restore point",
    BackupTask.PRUNE: "removing expired restore points",
}
_LOG_ACTIVITIES = _ACTIVITIES | {
    BackupTask.BACKUP: "taking a base",
    BackupTask.VERIFY: "replaying the log",
    BackupTask.PRUNE: "removing expired log",
}


def backup_jobs(node: LocalNode, bundle: OpenedBundle | None) -> list[BackupJob]:
    """Return the node's backup jobs with their saved state."""
    if bundle is None or bundle.declaration.backup is None:
        return []
    # The mesh comes first, because its backup holds the passwords of the others.
    mesh = [MeshBackup(node, bundle)] if is_vault(bundle.verified.trusted.root, node.name) else []
    jobs = [*mesh, *(ApplicationBackup(node, bundle, id_) for id_ in bundle.declaration.backup.sets)]
    jobs += log_jobs(node, bundle)
    jobs += (FinalBackup(node, bundle, identity) for identity in bundle.declaration.backup.final)
    jobs += (RemovedBackup(node, bundle, identity) for identity in bundle.declaration.backup.removed)
    is_node_paused = active_pause(node.root, None, node.now) is not None
    paused = paused_assignments(node.root, node.now)
    for each in jobs:
        each.follow_clock(node.now)
        each.is_paused = is_node_paused or each.name in paused
    return jobs


def startable_tasks(
    jobs: Sequence[BackupJob], held: Collection[str], now: int
) -> list[tuple[BackupJob, BackupTask]]:
    """Return the due tasks that need none of the `held` locks, backups before verifications."""
    times = {job: job.allowed_times() for job in jobs if job.identity not in held}
    tasks = [each for each in BackupTask if each is not BackupTask.VERIFY or VERIFICATION not in held]
    return [(job, task) for task in tasks for job, at in times.items() if task in at and at[task] <= now]


def start_worker(running_tasks: int) -> None:
    """Start a unit that runs due tasks, unless one is idle or all are in use. Raises `ContainerError`."""
    free = [each for each in BACKUP_UNITS if unit_state(each) not in ("active", "activating")]
    if not free or len(BACKUP_UNITS) - len(free) > running_tasks:
        return
    started = run(
        *("systemd-run", "--quiet", "--collect", f"--unit={free[0]}", "--description=gitmesh: backups"),
        *("--property=UMask=0077", "--property=OOMScoreAdjust=500", *inherited_environment()),
        *("--property=SyslogLevel=notice", "--property=LogLevelMax=notice"),  # hides podman's events
        *(sys.executable, "-P", "-m", "gitmesh", "backup", "run", "--due"),
    )
    if started.returncode:
        raise ContainerError(f"systemd-run: {last_line(started.stderr)}")


class BackupWorker:
    """Runs tasks, and passes a line about each to `progress` and the bytes of a set to `on_bytes`."""

    def __init__(
        self,
        node: LocalNode,
        progress: Callable[[str], None] = lambda _: None,
        on_bytes: Callable[[str, BackupProgress], None] = lambda _name, _progress: None,
    ) -> None:
        self._node, self._progress, self._started = node, progress, time.monotonic()
        self._on_bytes, self._next_line = on_bytes, self._started + _PROGRESS_SECONDS[0]
        node.root.make_directory(RUN, 0o700)

    def run_due(self) -> None:
        """Run each due task once, unless another worker has its set. Deployments may arrive between tasks."""
        root = self._node.root
        tried: set[tuple[str, BackupTask]] = set()
        while True:
            with ExitStack() as locks:
                with without_pulls(self._node):
                    if self._is_group_starting():
                        return  # a later pull starts another worker
                    # In this order, no task can finish after the state of a free set was read.
                    held, jobs = held_locks(root), self._load_jobs()
                    for former in set(root.entries(SCRATCH)) - held - {each.identity for each in jobs}:
                        remove_scratch(root, former)
                    startable = startable_tasks(jobs, held, self._now())
                    due = [(job, task) for job, task in startable if (job.name, task) not in tried]
                    if not due:
                        return
                    job, task = due[0]
                    tried.add((job.name, task))
                    try:
                        locks.enter_context(lock_now(root, job.identity))
                    except BusyError:  # `gitmesh backup run` was faster
                        continue
                self._run(job, task)

    def _is_group_starting(self) -> bool:
        histories = self._node.state.run_histories()
        healthy = [id_ for id_, each in histories.items() if each.stands.state is AssignmentHealth.WORKS]
        return is_starting(self._node.root, healthy, self._now())

    def run_now(self, name: str, *, verify: bool) -> tuple[BackupStatus, TaskFailure | None]:
        """Take a restore point of the set `name`, and return its status and any failure."""
        identity = next(each.identity for each in self.jobs() if each.name == name)
        self._await_release_job(name)
        with wait_for_lock(self._node.root, identity, lambda: self._progress("waiting for another backup")):
            job = next(each for each in self.jobs() if each.name == name)
            # Only an operator's request recreates a repository that has disappeared.
            tasks = [BackupTask.OPEN] * (not job.state.opened or bool(job.state.failures))
            tasks += [BackupTask.BACKUP] + [BackupTask.VERIFY] * verify
            tasks += {BackupTask.PRUNE}.intersection(job.state.failures, job.allowed_times())
            failure = next(filter(None, (self._run(job, each, manual=True) for each in tasks)), None)
            return job.state.status, failure

    def _await_release_job(self, name: str) -> None:
        """Wait until the job ends, at the latest at its `within` limit. Raises `ContainerError`."""
        if runs_release_job(self._node.root.path, name):
            self._progress(f"{name}: waiting for its release job")
            while runs_release_job(self._node.root.path, name):
                time.sleep(1)

    def jobs(self) -> list[BackupJob]:
        with without_pulls(self._node):
            return self._load_jobs()

    def _load_jobs(self) -> list[BackupJob]:
        bundle = reopen(self._node, last_accepted(self._node).accepted, Notes(), older_root=True)
        return backup_jobs(replace(self._node, now=self._now()), bundle)

    def _run(self, job: BackupJob, task: BackupTask, *, manual: bool = False) -> TaskFailure | None:
        job.on_progress = partial(self._show_bytes, job.name)
        job.on_wait = lambda activity: self._progress(f"{job.name}: {activity}")
        on_wait = partial(self._progress, "waiting for another verification")
        with wait_for_lock(job.root, VERIFICATION, on_wait) if task is BackupTask.VERIFY else nullcontext():
            activities = _LOG_ACTIVITIES if isinstance(job, LogBackup) else _ACTIVITIES
            self._progress(f"{job.name}: {activities[task]}")
            failure = job.run(task, self._now(), manual=manual)
        if failure and not manual:
            self._progress(f"{job.name}: {failure.message}")
        return failure

    def _show_bytes(self, name: str, progress: BackupProgress) -> None:
        if (now := time.monotonic()) >= self._next_line:
            self._next_line = now + min(now - self._started, _PROGRESS_SECONDS[1])
            self._on_bytes(name, progress)

    def _now(self) -> int:
        return self._node.now + int(time.monotonic() - self._started)
