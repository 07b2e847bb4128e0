"""When a node's backup jobs refuse to save, delete or report success, on a site with real state."""

import errno
from contextlib import ExitStack
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.core.data.marker import AwaitedContent
from gitmesh.core.model.backup import DAY, BackupProgress, DumpSpec, Point
from gitmesh.core.model.condition import Reason
from gitmesh.host.backup import job as base_job
from gitmesh.host.backup.locks import VERIFICATION, held_locks, lock_now, stop_request
from gitmesh.host.backup.restic import BackupCause, BackupError
from gitmesh.host.backup.state import BackupTask, TaskFailure, upgrade_request
from gitmesh.host.backup.verify import PointVerification
from gitmesh.host.node.data_lock import FENCES
from gitmesh.host.node.home import BusyError
from gitmesh.host.pull.backups import application_backup, backup_status, mesh_backup, point_inputs
from gitmesh.host.pull.backups.backup_worker import startable_tasks
from gitmesh.trust.errors import VerificationError
from tests.app.backup_site import NOTES, WIKI, site  # noqa: F401 - a fixture

# ruff: noqa: F811 - fixtures
pytestmark = [pytest.mark.real, pytest.mark.in_process_git]
BACKUP, VERIFY = BackupTask.BACKUP, BackupTask.VERIFY


@pytest.fixture
def job_of(site):
    """A function that returns a new job with the state that its node has saved."""
    with ExitStack() as stack:

        def load(name):
            worker = stack.enter_context(site.worker("delphi" if name == "mesh" else "athens"))
            return next(each for each in worker.jobs() if each.name == name)

        yield load


@pytest.fixture
def taken(monkeypatch):
    """Replaces `take_point`."""
    made = Mock(side_effect=lambda _root, _repository, request: replace(request.point, id="new"))
    monkeypatch.setattr(application_backup, "take_point", made)
    return made


def test_a_point_has_the_services_keys_and_every_directory(site, job_of, taken):
    for name in (NOTES, WIKI):
        assert job_of(name).run(BACKUP, site.world.now) is None
    notes, wiki = (each.args[2] for each in taken.call_args_list)
    assert notes.keys == {"key": site.secret(f"{NOTES}.key")}
    assert wiki.manifest.directories.keys() == {"data", "uploads"} and wiki.manifest.commit


@pytest.mark.parametrize("obstacle", ["fence", "move", "awaited-data"])
def test_no_point_is_taken_of_data_that_is_being_replaced(site, job_of, taken, monkeypatch, obstacle):
    job = job_of(NOTES)
    if obstacle == "fence":
        job.root.write(f"{FENCES}/{job.identity}", b"")
    elif obstacle == "move":
        job._declared = Mock(moving=True, stopped=False)
    else:
        monkeypatch.setattr(point_inputs, "expected_in", lambda *_: AwaitedContent())
    assert job.run(BACKUP, site.world.now).cause == BackupCause.PENDING and not taken.called


def test_the_pause_is_refused_if_a_deployment_changed_the_service_meanwhile(site, job_of):
    job = job_of(WIKI)
    request = job._request(site.world.now, "schedule")
    with request.pause():
        pass
    with pytest.raises(BusyError), job._pause("another digest"):
        pass


def test_a_clock_that_was_wrong_stops_no_backup_or_verification(site, job_of, taken, monkeypatch):
    now, job = site.world.now, job_of(NOTES)
    newest, future = job.state.status.points[-1], Point(generation=1, time=now + 400 * DAY, id="future")
    job.state.status = replace(job.state.status, points=(newest, future), due=future.time)
    job.state.scanned = job.state.last_run = future.time
    assert job._request(now, "schedule").previous == 0

    monkeypatch.setattr(application_backup, "list_points", lambda *_: [newest, future])
    monkeypatch.setattr(application_backup, "verify_point", lambda *_, **__: PointVerification(False, 9))
    job._verify(now)
    assert (job.state.verified_point, job.state.verify_cursor, job.state.status.read_only) == (
        newest.id,
        9,
        True,
    )

    job.follow_clock(now)
    assert job.due_times() == {BackupTask.OPEN: 0}
    assert job.run(BackupTask.OPEN, now) is None and job.backup_due() <= now + DAY


def test_a_new_generation_is_saved_at_once_and_expires_nothing_before(site, job_of, monkeypatch):
    job = job_of(NOTES)
    old = job.state.status.points
    monkeypatch.setattr(job, "_generation", 2)
    monkeypatch.setattr(job, "repository", Mock())
    monkeypatch.setattr(job, "_list", lambda: old)
    job.state.pruned = False
    assert job.run(BackupTask.OPEN, site.world.now) is None
    assert job.due_times() == {BACKUP: site.world.now} and not job.state.status.verified


def test_a_failure_has_its_cause_and_survives_other_tasks(site, job_of):
    job, now = job_of(NOTES), site.world.now
    errors = {
        OSError(errno.ENOSPC, "full"): BackupCause.DISK_FULL,
        OSError(errno.EIO, "damaged"): BackupCause.OTHER,
        BusyError("busy"): BackupCause.PENDING,
    }
    for number, (error, cause) in enumerate(errors.items(), 1):
        job.perform = Mock(side_effect=error)
        failure = job.run(VERIFY, now)
        assert (failure.cause, failure.count) == (cause, number)
    job.perform = Mock()
    assert job.run(BACKUP, now) is None and job_of(NOTES).state.failures.keys() == {VERIFY}


def test_a_running_task_yields_to_a_deployment_and_to_a_full_disk(site, job_of, monkeypatch):
    job = job_of(NOTES)
    monkeypatch.setattr(base_job, "spare_bytes", lambda _: 0)
    job.perform = lambda *_, **__: job.storage().progress(1, 2)
    assert job.run(VERIFY, site.world.now).cause == BackupCause.DISK_FULL
    assert job.run(BACKUP, site.world.now) is None
    job.perform = lambda *_, **__: (
        job.root.write(stop_request(job.identity), b""),
        job.storage().progress(1, 2),
    )
    assert job.run(BACKUP, site.world.now).cause == BackupCause.PENDING

    job.state.running, job._awaits_transfer = BACKUP, True
    assert job.should_stop()
    job.root.write(upgrade_request(job.identity), b"2.0")
    assert not job.should_stop()


def test_no_set_runs_two_tasks_and_no_node_two_verifications(site, job_of):
    notes, wiki, later = job_of(NOTES), job_of(WIKI), site.world.now + 30 * DAY
    assert (wiki, VERIFY) in startable_tasks([notes, wiki], set(), later)
    with lock_now(notes.root, notes.identity), lock_now(notes.root, VERIFICATION):
        assert startable_tasks([notes, wiki], held_locks(notes.root), later) == [(wiki, BACKUP)]


def test_a_backup_waits_for_its_secrets_and_its_stopped_server(job_of, monkeypatch):
    job = job_of(NOTES)
    with pytest.raises(BackupError):
        job.secret("undelivered")
    job.dumps = [Mock(spec=DumpSpec, provider="postgres@sparta", reader=Mock())]
    monkeypatch.setattr(base_job, "_accepts_connections", lambda _: False)
    with pytest.raises(BusyError):
        job.await_stopped_servers(manual=False)
    job.state.running = BACKUP
    assert job.needed_servers(0, is_running=True) == {"postgres@sparta"}
    assert not job.needed_servers(0, is_running=False)


def test_a_failure_is_excused_only_while_it_may_pass(site, job_of):
    def reasons(cause, count, *, is_running=False, progress=None, due=0):
        job.state.failures = {BACKUP: TaskFailure(cause, "why", count, 0)}
        job.state.running, job.state.progress = BACKUP, progress
        return [
            each.reason for each in backup_status._job_conditions(job._node, job, due, is_running=is_running)
        ]

    job, failed, upload = job_of(NOTES), [Reason.BACKUP_FAILED], BackupProgress(BACKUP, 1, 2)
    assert (reasons("pending", 4), reasons("pending", 5)) == ([], failed)
    assert (reasons("interrupted", 1, is_running=True), reasons("interrupted", 1)) == ([], failed)
    assert reasons("interrupted", 2, is_running=True) == reasons("dump", 1) == failed
    assert reasons("unreachable", 3, is_running=True, progress=upload) == []
    assert reasons("unreachable", 3, progress=upload) == failed
    assert reasons("denied", 3, is_running=True, progress=upload) == failed
    assert reasons("interrupted", 1, is_running=True, progress=upload, due=1) == [Reason.BACKUP_OVERDUE]
    job.root.write(upgrade_request(job.identity), b"2.0")
    assert (reasons("dump", 2), reasons("dump", 3), reasons("denied", 1)) == ([], failed, failed)


def test_the_mesh_counts_as_saved_only_after_its_upload_and_as_verified_only_if_signed(
    site, job_of, monkeypatch
):
    job, now = job_of("mesh"), site.world.now
    assert job.run(BackupTask.OPEN, now) is None
    with monkeypatch.context() as patch:
        patch.setattr("gitmesh.host.backup.restic.Repository.backup", Mock(side_effect=BackupError("denied")))
        assert job.run(BACKUP, now) and job.backup_due() == 0 and not job.state.status.points
    assert job.run(BACKUP, now) is None and job.backup_due() > now

    with monkeypatch.context() as patch:
        forged = VerificationError.__new__(VerificationError)
        forged.message = "not signed"
        patch.setattr(mesh_backup.mesh_archive, "verify_archive", Mock(side_effect=forged))
        assert job.run(VERIFY, now) and not job.state.status.verified
    assert job.run(VERIFY, now) is None and job.state.verified_point == job.state.status.points[-1].id

    site.deploy(f"rotate {NOTES}.token", pull=["delphi"])
    assert job_of("mesh").backup_due() == 0
