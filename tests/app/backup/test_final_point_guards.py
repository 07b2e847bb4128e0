"""A removed application's last writes are saved, and its backups are deleted only on request."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.assess.backups import removed_applications
from gitmesh.core.data.removed_backups import next_removed_backups
from gitmesh.core.model.backup import RemovedState
from gitmesh.core.resolve.final_points import with_final_points
from gitmesh.host.backup.restic import BackupError, Repository
from gitmesh.host.pull.backups import final_backup
from gitmesh.host.pull.steps.fetch import fetch
from gitmesh.host.pull.steps.verify import verify
from tests.app.backup_site import NOTES, PREVIEW, STAGE, WIKI, site  # noqa: F401 - a fixture

# ruff: noqa: F811 - fixtures
pytestmark = [pytest.mark.real, pytest.mark.in_process_git, pytest.mark.rule("G8")]
IDENTITY = "notes_athens"


def removed(site):
    return {each.identity: each for each in removed_applications(site.status())}


def test_restore_waits_for_the_final_point_and_brings_back_the_last_writes(site):
    site.deploy(f"remove {NOTES}", pull=["delphi"])
    before = site.head()
    assert site.run(f"restore {NOTES} --at latest --yes --wait=0").exit_code == 3 and site.head() == before

    site.round("athens")
    site.note(NOTES).write_text("damaged after the removal")
    assert site.json(f"restore {NOTES} --at latest --yes")["result"] == "running"
    assert site.note(NOTES).read_text() == "notes live"


def test_failed_final_point_stays_requested_and_is_reported(site, monkeypatch):
    monkeypatch.setattr(final_backup, "take_point", Mock(side_effect=BackupError("the storage is full")))
    site.deploy(f"remove {NOTES}")
    site.deploy(pull=["delphi"])
    assert IDENTITY in site.checkout().record.final_points and removed(site)[IDENTITY].awaits_final
    assert site.run("status").exit_code == 1


def test_purge_during_the_final_point_leaves_no_partial_point(site, monkeypatch):
    def purge_meanwhile(*arguments):
        (orphan,) = site.checkout().record.orphans
        site.deploy(f"purge {orphan}", pull=[])
        with site.worker("athens") as worker:  # as a pull does while the worker runs
            verify(worker._node, fetch(worker._node, timed=False))
        return take_point(*arguments)

    points, take_point = site.points(NOTES), final_backup.take_point
    monkeypatch.setattr(final_backup, "take_point", purge_meanwhile)
    site.deploy(f"remove {NOTES}", pull=["athens", "delphi"])
    assert removed(site)[IDENTITY].points == points


def test_data_that_may_not_have_arrived_gets_no_final_point(site):
    def requests(transfers=None, **changes):
        entries = {**main.record.assignments, NOTES: replace(main.record.of(NOTES), **changes)}
        before = replace(main.record, assignments=entries, transfers=transfers or {})
        return set(with_final_points(after.mesh, before, after.resolve()[0].record).final_points)

    main = site.checkout()
    after = main.with_files({f"assignments/athens/{name}.yaml": None for name in ("notes", "wiki")})
    assert requests() == {IDENTITY, "wiki_athens"}
    assert requests({"restore": SimpleNamespace(spec=Mock(as_=IDENTITY))}) == {"wiki_athens"}
    for field in ("moving", "data_at", "awaited"):
        assert requests(**{field: {"other": Mock()}}) == {"wiki_athens"}


def test_one_commit_cannot_remove_an_application_and_its_backups(site):
    changes = {"assignments/athens/notes.yaml": None, "purges.yaml": b"[backups.notes-athens]\n"}
    after = site.checkout().with_files(changes)
    resolution, refusals = after.resolve()
    assert [each.code for each in refusals] == ["purge-refused"]
    assert next_removed_backups(after.mesh, after.record, resolution.record) == {IDENTITY: RemovedState.KEPT}


@pytest.mark.rule("I7")
def test_purge_deletes_only_its_backups_and_keeps_the_password_until_it_has(site, monkeypatch):
    site.deploy(f"remove {NOTES}", f"remove {WIKI}")
    others = site.packs(WIKI), site.packs(STAGE)
    with monkeypatch.context() as patch:
        patch.setattr(Repository, "forget", Mock(side_effect=BackupError("the storage denied access")))
        site.deploy(f"purge --backups {IDENTITY}", pull=["delphi"])
        site.deploy(pull=["delphi"])
    assert site.checkout().record.removed_backups[IDENTITY] is RemovedState.PURGING
    assert site.packs(NOTES) and site.secret(f"{NOTES}.mesh-backup-1")

    site.world.pass_time(300)
    site.round("delphi")
    assert not site.packs(NOTES) and (site.packs(WIKI), site.packs(STAGE)) == others


@pytest.mark.rule("G19")
def test_closed_preview_takes_only_its_own_data_and_leaves_no_backup(site):
    assert not site.packs(PREVIEW.replace("-", "_")) and site.packs(STAGE)
    site.deploy("preview stage 1 --close")
    site.deploy()
    record = site.checkout().record
    assert not site.note(PREVIEW).exists() and site.note(STAGE).read_text() == "stage live"
    assert not (record.final_points or record.removed_backups or record.orphans)
