"""A server's log job never passes an outdated history, waits in silence, or prunes under a replay."""

import os
import time
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from gitmesh.core.model.backup import BackupStatus
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.wal import UNSAVED_SECONDS, LogSpan, LogState, log_identity
from gitmesh.fsops import RootDir
from gitmesh.host.backup.locks import lock_now
from gitmesh.host.backup.restic import BackupCause, BackupError
from gitmesh.host.backup.state import BackupTask, SetState, TaskFailure, save_state
from gitmesh.host.backup.wal import base as wal_base
from gitmesh.host.backup.wal import log_source, replay
from gitmesh.host.backup.wal import upload as wal
from gitmesh.host.backup.wal.base import take_base
from gitmesh.host.backup.wal.state import (
    LogProgress,
    progress_folder,
    save_progress,
    target_folder,
    waiting_since,
)
from gitmesh.host.data.drivers.base import NotYetError
from gitmesh.host.node.home import BACKUPS
from gitmesh.host.node.log_idle import late_uploaders
from gitmesh.host.pull.backups import log_backup
from gitmesh.host.pull.backups.log_backup import LogBackup
from gitmesh.host.pull.backups.log_status import log_conditions, log_status, next_look
from tests.host.backup.logged_server import IDENTITY, logged  # noqa: F401 - a fixture
from tests.stubs import stub

NOW = 1_800_000_000


class Job(LogBackup):
    """A job without a declaration, whose server has no base yet."""

    def __init__(self, root, target=None, repository=None):
        self.root, self.target, self.repository = root, target, lambda _: repository
        self.declared = SimpleNamespace(as_=IDENTITY, stopped=False, moving=False)
        self.identity, self.scratch, self.generation = log_identity(IDENTITY), "scratch", 1
        self.state, self.progress = SetState(), LogProgress(checked=2 * NOW)
        self.has_secrets, self.is_covered, self.in_containers = target is not None, True, False
        self.on_progress, self._started, self._save_progress_after = Mock(), time.monotonic(), 3600

    def state_at(self, later):
        return log_status(self, NOW + later, is_running=True).state


@pytest.fixture
def root(tmp_path):
    with RootDir(tmp_path) as root:
        yield root


@pytest.mark.parametrize(("target", "cause"), [(None, BackupCause.PENDING), (Mock(), BackupCause.DUMP)])
def test_a_start_without_secrets_or_with_a_failing_base_becomes_a_failure(root, target, cause):
    job = Job(root, target)
    job.state.failures[BackupTask.BACKUP] = TaskFailure(BackupCause.DUMP, "no", 1, NOW)
    assert job.state_at(0) is job.state_at(UNSAVED_SECONDS - 1) is LogState.STARTING
    assert next_look(job, NOW + 60) == NOW + UNSAVED_SECONDS
    status = log_status(job, NOW + UNSAVED_SECONDS, is_running=False)
    assert (status.state, status.unsaved_since, status.cause) == (LogState.FAILING, NOW, cause)
    assert [each.reason for each in log_conditions("postgres@sparta", status)] == [Reason.BACKUP_FAILED]


@pytest.mark.parametrize(("progress", "delay"), [({"unsaved_since": NOW}, 30), ({}, 120)])
def test_a_hanging_or_dead_uploader_is_reported_before_it_fails(root, progress, delay):
    job, spans = Job(root, Mock()), (LogSpan(start=1, end=NOW - 60),)
    job.progress = LogProgress(checked=NOW, spans=spans, **progress)
    root.make_directory(target_folder(IDENTITY))
    root.make_directory(progress_folder(IDENTITY))
    save_progress(root, IDENTITY, job.progress)
    job.progress.last = Mock()
    for now, saved_until in ((NOW + delay - 1, 0), (NOW + delay, NOW - 60)):
        status = log_status(job, now, is_running=False)
        assert (status.state, status.unsaved_since) == (LogState.SAVING, saved_until)
        assert bool(late_uploaders(root.path, now)) == bool(saved_until)
        assert not list(log_conditions("postgres@sparta", status))


@pytest.mark.parametrize(("due", "verified"), [(0, 0), (NOW, 1)])
def test_a_replay_counts_only_for_the_history_that_it_tested(root, monkeypatch, due, verified):
    job = Job(root, Mock())
    job.backup_due, job.state.status = lambda: due, BackupStatus(verified=1)
    stub(monkeypatch, log_backup, uploader_of=nullcontext(Mock()), take_base=None)
    job.perform(BackupTask.BACKUP, NOW, manual=False)
    assert job.state.status.verified == verified


def test_a_long_base_fails_only_when_it_stalls(root, monkeypatch):
    job = Job(root, Mock())
    assert job.state_at(0) is LogState.STARTING
    for later, done, state in ((400, 1, "starting"), (800, 2, "starting"), (1200, 2, "failing")):
        monkeypatch.setattr(time, "time", Mock(return_value=NOW + later))
        job._follow_base(done, 0)
        assert job.state_at(later + 1) == state


@pytest.mark.parametrize(("has_failed", "state"), [(False, LogState.STARTING), (True, LogState.FAILING)])
def test_the_wait_for_other_backups_does_not_count(root, has_failed, state):
    job, busy_until = Job(root, Mock()), NOW + UNSAVED_SECONDS
    if has_failed:
        job.state.failures[BackupTask.BACKUP] = TaskFailure(BackupCause.DUMP, "no", 1, NOW)
    job.state_at(0)
    for later, expected in ((0, state), (UNSAVED_SECONDS - 1, state), (UNSAVED_SECONDS, LogState.FAILING)):
        assert log_status(job, busy_until + later, is_running=False, busy_until=busy_until).state is expected


def test_the_wait_for_a_servers_data_does_not_count(root):
    job = Job(root, Mock())
    job.state_at(0)
    job.declared.moving = True
    assert job.state_at(3600) is LogState.STARTING
    job.declared.moving = False
    assert job.state_at(3601) is LogState.STARTING


def test_a_replay_waits_for_a_running_prune_but_not_for_a_killed_one(root):
    root.make_directory(BACKUPS)
    save_state(root, log_identity(IDENTITY), SetState(running=BackupTask.PRUNE))
    source = log_source.LogSource(Mock(root=root), Mock(), Mock(server=IDENTITY), Mock())
    with lock_now(root, log_identity(IDENTITY)), pytest.raises(NotYetError):
        source._replay()
    log_source._await_prune(root, IDENTITY)


@pytest.mark.integration
@pytest.mark.real
def test_a_real_base_reports_its_progress(logged, monkeypatch):  # noqa: F811 - a fixture
    relay, deadline = wal_base._relay, time.monotonic() + 60

    def relay_until_reported(archive, sink):
        # restic reports once a second, and a small base can end sooner. An open pipe keeps it running.
        with os.fdopen(os.dup(sink.fileno()), "wb"):
            ends = relay(archive, sink)
            while not waiting_since(logged.root, IDENTITY) and time.monotonic() < deadline:
                time.sleep(0.1)
        return ends

    monkeypatch.setattr(wal_base, "_relay", relay_until_reported)
    assert not waiting_since(logged.root, IDENTITY)
    take_base(logged.root, IDENTITY, Job(logged.root, logged.target, logged.repository)._follow_base)
    assert waiting_since(logged.root, IDENTITY)


@pytest.mark.integration
@pytest.mark.real
def test_a_due_base_is_taken_although_the_newest_snapshot_cannot_be_checked(logged, monkeypatch):  # noqa: F811 - a fixture
    old = logged.take_base()
    logged.root.remove_tree(progress_folder(IDENTITY))
    monkeypatch.setattr(wal, "list_whole_logs", Mock(side_effect=BackupError("", BackupCause.CORRUPT)))
    Job(logged.root, logged.target, logged.repository)._take_base(NOW)
    assert logged.snapshots()[-1] == logged.progress.last and logged.progress.last.sequence > old.sequence
    assert not logged.tick()


@pytest.mark.integration
@pytest.mark.real
def test_an_older_history_does_not_verify_a_newer_one_that_lost_a_snapshot(logged, monkeypatch):  # noqa: F811 - a fixture
    monkeypatch.setattr(replay, "replayed_server", lambda *_: nullcontext())
    job = Job(logged.root, logged.target, logged.repository)
    logged.take_base()
    newest = logged.take_base()
    job._replay(NOW)
    logged.repository.run("forget", "--", newest.base.id)
    with pytest.raises(BackupError) as raised:
        job._replay(NOW + 1)
    assert (raised.value.cause, job.state.status.verified) == (BackupCause.CORRUPT, NOW)
    assert logged.progress.last is None or logged.progress.last.base != newest.base
