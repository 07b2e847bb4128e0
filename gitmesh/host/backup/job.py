"""Schedule and run the backup tasks of one application, recording each outcome before the next task."""

from __future__ import annotations

import hashlib
import socket
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager

from msgspec.structs import replace

from gitmesh.core.model.backup import DAY, BackupProgress, BackupSpec, DumpSpec
from gitmesh.fsops import RootDir
from gitmesh.host.backup.dumps import remove_helper_containers, spare_bytes
from gitmesh.host.backup.locks import stop_request
from gitmesh.host.backup.points import retained_points
from gitmesh.host.backup.restic import BackupCause, BackupError, BackupStorage, storage_host
from gitmesh.host.backup.state import (
    VERIFY_SECONDS,
    BackupTask,
    SetState,
    TaskFailure,
    key_spool_of,
    load_state,
    save_state,
    scratch_of,
)
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.redact import without_secrets
from gitmesh.host.node.disks import DISK_FULL_ERRNOS
from gitmesh.host.node.home import BACKUP_CACHE, BusyError
from gitmesh.host.node.isolation import may_reach
from gitmesh.host.node.packages import install_package
from gitmesh.host.node.programs import ContainerError, has_systemd
from gitmesh.trust.secret import Secret

_RETRY_SECONDS = (15, 60, 300, 900, 3600, 4 * 3600)
"""The delays after consecutive failures. The last one repeats."""
MAX_EXPIRED_POINTS = 24
"""How many expired points may wait for the weekly verification. Pruning is too costly for every backup."""
_PENDING_SECONDS = 300
_SERVER_START_SECONDS = 600
"""How long an operator's backup waits for a stopped server. Its start takes a pull on each of two nodes."""
_CONNECT_SECONDS = 5
_LONG_ATTEMPT_SECONDS = 3600
_PROGRESS_SECONDS = (60, 1800)
"""The first and the longest interval between saving progress, each of which makes the node push a report."""
RESUMABLE_CAUSES = (
    BackupCause.INTERRUPTED,
    BackupCause.UNREACHABLE,
    BackupCause.TIMEOUT,
    BackupCause.PENDING,
)


class BackupJob(ABC):
    """The tasks of the backup set `name`, whose state is stored under `identity`. `secrets` are the IDs of
    the passwords that it needs."""

    scheduled = True
    is_paused = False
    dumps: Collection[DumpSpec] = ()

    def __init__(
        self, root: RootDir, bundle: OpenedBundle, name: str, identity: str, secrets: tuple[str, ...] = ()
    ) -> None:
        assert bundle.declaration.backup is not None
        self.root, self.bundle, self.name, self.identity = root, bundle, name, identity
        self.spec, self.in_containers = bundle.declaration.backup.for_set(name), has_systemd(root.path)
        self.scratch, self.key_spool = scratch_of(identity), key_spool_of(identity)
        self.state = load_state(root, identity)
        self.on_progress: Callable[[BackupProgress], None] = lambda _: None
        self.on_wait: Callable[[str], None] = lambda _: None
        self._started, self._save_progress_after = 0.0, 0.0
        values = {each: bundle.values.secrets.get(each) for each in (self.spec.credential, *secrets)}
        self.has_secrets = all(values.values())
        settings = (self.spec.settings, {id_: each and each.version for id_, each in values.items()})
        digest = hashlib.sha256(repr(settings).encode()).hexdigest()
        self._has_new_settings = self.state.settings != digest
        if self._has_new_settings:  # new settings may fix a failure
            self.state = replace(self.state, settings=digest, opened=False, failures={})
        if self.state.url != self.spec.settings.url:
            self.state = SetState(settings=digest, url=self.spec.settings.url)

    def follow_clock(self, now: int) -> None:
        """Reschedule everything if the clock was set back, or no task would be due until it catches up."""
        if self.state.last_run > now + DAY:
            self.state = SetState(settings=self.state.settings, url=self.state.url)

    def should_stop(self) -> bool:
        """Return whether a task that started before the current deployment should give way."""
        return self._has_new_settings

    @abstractmethod
    def backup_due(self) -> int | None:
        """Return when the next backup should start, or None if none should."""

    @abstractmethod
    def perform(self, task: BackupTask, now: int, *, manual: bool) -> None:
        """Do the work of `task` and update `state.status`. `scratch` is empty, private and cleaned up."""

    def due_times(self) -> dict[BackupTask, int]:
        """Return the start time of each pending task."""
        state, status = self.state, self.state.status
        if not self.has_secrets:
            return {}
        times: dict[BackupTask, int | None] = {BackupTask.OPEN: 0}
        if state.opened:
            may_prune = not (
                state.pruned or self.spec.settings.append_only or BackupTask.VERIFY in state.failures
            )
            upload = state.failures.get(BackupTask.BACKUP)
            if upload and upload.cause in RESUMABLE_CAUSES and upload.count <= len(_RETRY_SECONDS):
                may_prune = False  # it would delete the data that was uploaded so far
            times = {
                BackupTask.BACKUP: self.backup_due(),
                BackupTask.VERIFY: status.verified + VERIFY_SECONDS if status.points else None,
                BackupTask.PRUNE: 0 if may_prune else None,
            }
        return {
            task: state.failures[task].retry if task in state.failures else at
            for task, at in times.items()
            if at is not None
        }

    def allowed_times(self) -> dict[BackupTask, int]:
        """Return `due_times`, but expire nothing in a pause, whose points may have half-edited data."""
        times = self.due_times().items()
        return {task: at for task, at in times if not (self.is_paused and task is BackupTask.PRUNE)}

    def needed_servers(self, now: int, *, is_running: bool) -> set[str]:
        """Return the stopped servers that must run now. They stop during the longer pauses between tries."""
        next_try = self.due_times().get(BackupTask.BACKUP)
        is_imminent = next_try is not None and next_try <= now + _PENDING_SECONDS
        is_needed = is_imminent or (is_running and self.state.running == BackupTask.BACKUP)
        return {each.provider for each in self.dumps if each.reader and is_needed}

    def await_stopped_servers(self, *, manual: bool) -> None:
        """Raise `BusyError` unless they have started. Only an operator's backup waits for that."""
        # Without systemd, no timer starts the pulls that request and start a server.
        deadline = time.monotonic() + _SERVER_START_SECONDS * (manual and self.in_containers)
        for dump in self.dumps:
            if not dump.reader or _accepts_connections(dump):
                continue
            activity = f"waiting for the stopped {dump.provider} to start"
            self.on_wait(activity)
            while time.monotonic() < deadline and not self.root.exists(stop_request(self.identity)):
                has_started = _accepts_connections(dump)
                time.sleep(_CONNECT_SECONDS)  # a server listens shortly before it accepts logins
                if has_started:
                    break
            else:
                raise BusyError(f"{activity}; the point is then taken automatically")

    def run(self, task: BackupTask, now: int, *, manual: bool = False) -> TaskFailure | None:
        """Run `task` and return its failure, if any. Raises `OSError` if the state cannot be saved."""
        state = self.state
        state.last_run, state.progress = now, None
        self._started, self._save_progress_after = time.monotonic(), _PROGRESS_SECONDS[0]
        count = state.failures[task].count if task in state.failures else 0
        delay = _RETRY_SECONDS[min(count, len(_RETRY_SECONDS) - 1)]
        if task is BackupTask.VERIFY and count > 1:
            delay = DAY  # each attempt downloads everything
        failure = TaskFailure(BackupCause.INTERRUPTED, "the process was interrupted", count + 1, now + delay)
        others = {name: each for name, each in state.failures.items() if name != task}
        with self._empty_scratch():
            # Record the failure first, because a killed process cannot.
            state.failures, state.running = {**others, task: state.failures.get(task, failure)}, task
            state.failures[task] = replace(state.failures[task], count=failure.count, retry=failure.retry)
            save_state(self.root, self.identity, state)
            self.root.remove(stop_request(self.identity))
            try:
                if self.in_containers:
                    install_package("restic")
                self.perform(task, now, manual=manual)
            except (BackupError, ContainerError, BusyError, OSError) as error:
                message = without_secrets(" ".join(str(error).split()), self.bundle)
                failure = replace(failure, cause=cause_of(error), message=message)
                elapsed = int(time.monotonic() - self._started)
                is_cut_off = task is BackupTask.BACKUP and failure.cause == BackupCause.UNREACHABLE
                if failure.cause == BackupCause.PENDING:
                    delay = min(delay, _PENDING_SECONDS)
                elif is_cut_off and elapsed > _LONG_ATTEMPT_SECONDS:  # a new outage, after much progress
                    failure, delay = replace(failure, count=1), _RETRY_SECONDS[0]
                state.failures[task] = replace(failure, retry=now + elapsed + delay)
            else:
                state.failures, state.opened = others, True
                state.pruned = task is BackupTask.PRUNE or (state.pruned and not self._prunes_after(task))
        state.running, state.progress = "", None
        save_state(self.root, self.identity, state)
        return state.failures.get(task)

    def _prunes_after(self, task: BackupTask) -> bool:
        status = self.state.status
        if task is BackupTask.BACKUP and status.verified:
            kept = retained_points(status.points, self.spec.settings.keep)
            return len(status.points) - len(kept) > MAX_EXPIRED_POINTS
        return task is BackupTask.VERIFY

    def secret(self, id_: str) -> Secret:
        if id_ not in self.bundle.values.secrets:
            raise BackupError(f"the vault has not delivered {id_}", BackupCause.PENDING)
        return self.bundle.values.secrets[id_].value

    def storage(self) -> BackupStorage:
        storage = node_storage(self.root, self.spec, self.secret(self.spec.credential))
        return replace(storage, progress=self._follow_transfer) if self._started else storage

    def _follow_transfer(self, done: int, total: int) -> None:
        """Pass on the running task's progress, or raise an error that ends the task."""
        if self.root.exists(stop_request(self.identity)):
            raise BusyError("a deployment interrupted the task")
        if self.state.running == BackupTask.VERIFY and not spare_bytes(self.root.path / self.scratch):
            raise BackupError("the node's disk has no room for the verification", BackupCause.DISK_FULL)
        progress, elapsed = BackupProgress(self.state.running, done, total), time.monotonic() - self._started
        self.on_progress(progress)
        if done and elapsed >= self._save_progress_after:
            self.state.progress = progress
            self._save_progress_after = elapsed + min(elapsed, _PROGRESS_SECONDS[1])
            save_state(self.root, self.identity, self.state)

    @contextmanager
    def _empty_scratch(self) -> Iterator[None]:
        remove_scratch(self.root, self.identity)
        self.root.make_directory(BACKUP_CACHE, 0o700)
        self.root.make_directory(self.scratch, 0o700)
        try:
            yield
        finally:
            remove_scratch(self.root, self.identity)


def _accepts_connections(dump: DumpSpec) -> bool:
    try:
        socket.create_connection((dump.address, dump.port), _CONNECT_SECONDS).close()
    except OSError:
        return False
    return True


def remove_scratch(root: RootDir, identity: str) -> None:
    """Remove a set's temporary files and the helper containers that use them."""
    scratch = root.path.absolute() / scratch_of(identity)
    if scratch.is_file():  # 0.3.0 wrote its dumps directly into the parent directory
        root.remove(scratch_of(identity))
    if has_systemd(root.path) and root.entries(scratch_of(identity)):
        remove_helper_containers(scratch)
    for each in (key_spool_of(identity), scratch_of(identity)):
        root.remove_tree(each)


def node_storage(root: RootDir, spec: BackupSpec, credential: Secret) -> BackupStorage:
    """Return the declared storage with the node's cache. Raises `BackupError`."""
    url = spec.settings.url
    if not may_reach(storage_host(url)):
        raise BackupError("a node in a directory (--root) uses only storage on this machine")
    cache = root.path.absolute() / BACKUP_CACHE / "restic"
    return BackupStorage(
        url,
        credential,
        spec.settings.host_key,
        cache,
        s3_region=spec.settings.s3_region,
        s3_lookup=spec.settings.s3_lookup,
        bytes_per_second=spec.settings.bytes_per_second,
        append_only=spec.settings.append_only,
    )


def cause_of(error: Exception) -> BackupCause:
    if isinstance(error, BackupError):
        return error.cause
    if isinstance(error, OSError) and error.errno in DISK_FULL_ERRNOS:
        return BackupCause.DISK_FULL
    return BackupCause.PENDING if isinstance(error, BusyError) else BackupCause.OTHER
