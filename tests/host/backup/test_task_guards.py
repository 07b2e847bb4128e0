"""What keeps a node's backup tasks from saving the wrong data, deleting good points or hiding a failure."""

import json
import shutil
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.core.model.backup import DAY, Point, Retention
from gitmesh.core.model.condition import Reason
from gitmesh.fsops import RootDir
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository
from gitmesh.host.backup.state import BackupTask, TaskFailure, has_upgrade_point
from gitmesh.host.node.pause import pause_assignment, pause_here
from gitmesh.host.pull.backups import application_backup, mesh_backup
from gitmesh.host.pull.backups.backup_worker import startable_tasks
from gitmesh.trust.documents import ReportedPause
from tests.app.backup_site import NOTES, STORAGE_PASSWORD, WIKI, site  # noqa: F401 - a fixture
from tests.host.backup import colliding_ids

# ruff: noqa: F811 - fixtures
pytestmark = [pytest.mark.real, pytest.mark.in_process_git]


def job_of(worker, name):
    return next(each for each in worker.jobs() if each.name == name)


def back_up(site, options=""):
    return site.run(f"backup run notes --root={site.world.root('athens')} {options}")


def problems(site):
    return {(each.subject, each.reason) for each in site.world.pull("athens").conditions}


@pytest.mark.parametrize("problem", ["unmounted", "missing", "restoring"])
def test_no_point_is_taken_without_the_current_data(site, problem):
    packs, data = site.packs(NOTES), site.note(NOTES).parent
    if problem == "restoring":
        site.damage_backups(NOTES)
        assert site.run(f"restore {NOTES} --at latest --yes --wait=0").exit_code == 0
        site.round("athens")
    else:
        shutil.rmtree(data)
        if problem == "unmounted":
            data.mkdir()
    with site.worker("athens") as worker:
        failure = job_of(worker, NOTES).run(BackupTask.BACKUP, site.world.now)
    assert failure.cause == (BackupCause.PENDING if problem == "restoring" else BackupCause.OTHER)
    assert site.packs(NOTES) == packs


def test_failure_is_reported_without_secrets_until_a_backup_succeeds(site, monkeypatch):
    key = site.secret(f"{NOTES}.key").text()
    with monkeypatch.context() as patch:
        patch.setattr(Repository, "backup", Mock(side_effect=BackupError(f"backup:{STORAGE_PASSWORD} {key}")))
        failed = back_up(site)
        assert problems(site) == {(NOTES, Reason.BACKUP_FAILED)}
        status = site.run("status")
        assert failed.exit_code == status.exit_code == 1
        assert not any(each in failed.output + status.output for each in (STORAGE_PASSWORD, key))
        site.world.pass_time(2 * DAY)
        assert (NOTES, Reason.BACKUP_OVERDUE) in problems(site)
    assert back_up(site).exit_code == 0 and NOTES not in dict(problems(site))


def test_a_paused_node_makes_backups_and_fails_status_without_them(site, monkeypatch):
    def failures():
        causes = json.loads(site.run("status --format=json").stdout)["causes"]
        return {(each["subject"], each["reason"]) for each in causes if each["severity"] == "failed"}

    def pull_after(seconds):
        monkeypatch.setattr("time.time", lambda: site.world.now)
        return site.world.pull("athens", site.world.pass_time(seconds))

    site.deploy("node pause athens --reason=freeze --until=2099-01-01", pull=["athens"])
    before = max(site.points(NOTES))
    assert pull_after(DAY).paused and max(site.points(NOTES)) > before
    assert not {each for each in failures() if each[0] == NOTES}
    site.world.pass_time(2 * DAY)  # it is switched off
    assert (NOTES, Reason.BACKUP_OVERDUE) in failures()
    monkeypatch.setattr(Repository, "backup", Mock(side_effect=BackupError("offline")))
    assert pull_after(60).paused and (NOTES, Reason.BACKUP_OVERDUE) in failures()


@pytest.mark.parametrize("paused", ["node", "service"])
def test_nothing_expires_during_a_pause(site, paused):
    def tasks(now):
        job = job_of(worker, NOTES)
        job.state.pruned = False
        return {task for _, task in startable_tasks([job], (), now)}

    later = site.world.now + 2 * DAY
    with site.worker("athens") as worker, RootDir(site.world.root("athens")) as root:
        assert {BackupTask.BACKUP, BackupTask.PRUNE} <= tasks(later)
        if paused == "node":
            pause_here(root, "repair", later)
        else:
            pause_assignment(root, NOTES, ReportedPause("repair", later), site.world.now)
        assert BackupTask.BACKUP in tasks(later) and BackupTask.PRUNE not in tasks(later)


def test_a_new_point_with_an_older_ones_short_id_can_be_told_from_it(site, monkeypatch):
    monkeypatch.setattr(colliding_ids, "_folder", lambda each: site.world.folder / "storage" / each.name)
    with site.worker("athens") as worker:
        job = job_of(worker, NOTES)
        first, second = job.state.status.points
        with colliding_ids.colliding(point="point", at_once=True):
            assert not job.run(BackupTask.BACKUP, site.world.now + 60)
        # The twin stands for the first point, whose ID the node knew before it saved the new one.
        saved = job.state.status.points[-1]
        job.state.status = replace(job.state.status, points=(replace(first, id=saved.id), second))
        with monkeypatch.context() as patch:
            patch.setattr(application_backup, "take_point", lambda *_: saved)
            assert not job.run(BackupTask.BACKUP, site.world.pass_time(60))
    site.deploy(pull=["athens"])
    *older, new = (each.id for each in site.points(NOTES))
    [twin] = (each for each in older if each[:8] == new[:8])
    assert twin != new and {len(twin), len(new)} == {64}

    site.write_notes("later")
    assert site.run(f"restore {NOTES} --at={new[:8]} --yes").exit_code == 2
    assert site.run(f"restore {NOTES} --at={new} --yes").exit_code == 0
    assert site.note(NOTES).read_text() == "notes live"


def test_killed_backup_counts_as_failed(site, monkeypatch):
    monkeypatch.setattr(Repository, "backup", Mock(side_effect=KeyboardInterrupt))
    with site.worker("athens") as worker, pytest.raises(KeyboardInterrupt):
        worker.run_now(NOTES, verify=False)
    assert problems(site) == {(NOTES, Reason.BACKUP_FAILED)}


def test_damage_fails_the_verification_of_current_and_removed_applications(site):
    site.deploy(f"remove {WIKI}", pull=["athens", "delphi", "delphi"])
    for id_ in (NOTES, WIKI):
        site.damage_backups(id_)
    site.world.pass_time(8 * DAY)
    with site.worker("athens") as athens, site.worker("delphi") as delphi:
        for job in (job_of(athens, NOTES), job_of(delphi, "wiki_athens")):
            assert job.due_times()[BackupTask.VERIFY] <= site.world.now
            assert job.run(BackupTask.VERIFY, site.world.now) and job.state.status.verified < site.world.now


def test_pruning_waits_while_it_could_delete_needed_data(site):
    def is_due(failures=(), *, in_transfer=False, **settings):
        job = job_of(worker, NOTES)
        job.spec = replace(job.spec, settings=replace(job.spec.settings, **settings))
        job.state.pruned, job._in_transfer = False, in_transfer
        job.state.failures = {task: TaskFailure(cause, "", 1, 0) for task, cause in failures}
        return BackupTask.PRUNE in job.due_times()

    with site.worker("athens") as worker:
        assert is_due()
        assert not is_due([(BackupTask.VERIFY, BackupCause.CORRUPT)])
        assert not is_due([(BackupTask.BACKUP, BackupCause.INTERRUPTED)])
        assert not is_due(append_only=True)
        assert not is_due(in_transfer=True)


@pytest.mark.parametrize("name", [NOTES, "mesh"])
def test_pruning_keeps_the_verified_point_and_the_recent_ones(site, monkeypatch, name):
    now, node = site.world.now, "athens" if name == NOTES else "delphi"
    ages = {"verified": 90, "expired": 60, "recent": 0} | ({"wrong-clock": -400} if name == NOTES else {})
    points = tuple(Point(generation=1, time=now - days * DAY, id=id_) for id_, days in ages.items())
    for module in (application_backup, mesh_backup):
        monkeypatch.setattr(module, "list_points", lambda *_: points)
    monkeypatch.setattr(
        application_backup if name == NOTES else mesh_backup, "expire_points", expire := Mock()
    )
    with site.worker(node) as worker:
        job = job_of(worker, name)
        job.spec = replace(job.spec, settings=replace(job.spec.settings, keep=Retention(1, 1, 1)))
        job.state.status, job.state.verified_point = replace(job.state.status, points=points), "verified"
        assert job.run(BackupTask.PRUNE, now) is None
    assert [each.id for each in expire.call_args.args[2]] == ["expired"]


def test_only_a_consistent_point_permits_its_upgrade(site):
    def is_permitted(upgrade):
        return has_upgrade_point(job.root, job.bundle.declaration, WIKI, upgrade)

    with site.worker("athens") as worker:
        job = job_of(worker, WIKI)
        assert not is_permitted("2.0")
        job.state.next_pause = site.world.now + DAY  # as after a pause that took too long
        assert job.run(BackupTask.BACKUP, site.world.now) is None
        assert job.state.status.points[-1].fallback and not is_permitted("2.0")
        assert job.run(BackupTask.BACKUP, site.world.now, manual=True) is None
        assert is_permitted("2.0") and not is_permitted("3.0")
        site.world.pass_time(DAY)
        assert not is_permitted("2.0")


def test_mesh_backup_waits_for_the_vaults_newest_secrets(site):
    with site.worker("delphi") as worker:
        job = job_of(worker, "mesh")
        assert job.run(BackupTask.OPEN, site.world.now) is None
        job._store_seq += 1
        assert job.run(BackupTask.BACKUP, site.world.now).cause == BackupCause.PENDING
        assert not job.state.status.points and job.backup_due() == 0
