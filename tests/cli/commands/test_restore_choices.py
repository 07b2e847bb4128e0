"""Partial restores, other disks and fallback points, on folder nodes with real restic."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.app.backup import reassign
from gitmesh.app.remote.waker import Waker
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.backup import BackupReport, BackupStatus, Point
from gitmesh.core.model.condition import Reason
from tests.cli.commands.backup_setup import APP, DATA, MODULE, deploy, gitmesh, notes  # noqa: F401 - a fixture
from tests.cli.commands.test_restore_point import note, pull, restore, saved  # noqa: F401 - a fixture
from tests.host.data.test_transfers import small_disk
from tests.world import World, git

# ruff: noqa: F811 - fixtures
pytestmark = [pytest.mark.real, pytest.mark.in_process_git]
WITH_CONFIG = MODULE.replace("cache: {host: volume}", "cache: {host: volume}\n  config: {host: directory}")
WITH_CONFIG = WITH_CONFIG.replace("/data: data", "/data: data, /config: config")


def unit(world: World) -> str:
    return (world.root("athens") / f"var/lib/gitmesh/files/{APP}/notes.json").read_text()


@pytest.mark.system
def test_restore_onto_another_disk_spares_foreign_and_replaced_data(saved: World) -> None:
    with small_disk(disk := saved.root("athens") / "mnt/disk"):
        (disk / "photo").write_text("precious")
        restore(saved, "--place=data=/mnt/disk")
        saved.deploy()
        assert Reason.TRANSFER_FAILED in pull(saved) and (disk / "photo").exists()

        restore(saved, "--place=data=/mnt/disk/notes")
        saved.deploy()
        assert not pull(saved) and "/mnt/disk/notes" in unit(saved)
        assert ((disk / "notes/note").read_text(), note(saved).read_text()) == ("first", "second")

        deploy(saved)
        orphans = open_mesh(saved.mesh).record.orphans
        (replaced,) = (id_ for id_, each in orphans.items() if each.where == f"/{DATA}")
        assert gitmesh(saved, "purge", replaced, "--yes").exit_code == 0
        deploy(saved)
        assert not pull(saved) and not note(saved).exists()
        assert (disk / "photo").exists() and (disk / "notes/note").exists()


@pytest.mark.system
def test_partial_restore_replaces_one_that_does_not_fit(
    notes: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    notes.write("modules/notes/module.yaml", WITH_CONFIG)
    deploy(notes)
    notes.pull("athens")
    setting = notes.root("athens") / Path(DATA).with_name("config") / "setting"
    setting.write_text("first")
    note(notes).with_name("large").write_bytes(b"x" * 6_000_000)
    notes.write("modules/notes/module.yaml", WITH_CONFIG.replace("1.0@sha256:a", "2.0@sha256:b"))
    deploy(notes)
    assert not pull(notes) and "notes:2.0" in unit(notes)  # the upgrade took a point
    for path in (setting, note(notes)):
        path.write_text("second")
    monkeypatch.setattr(Waker, "wake", lambda *_: None)
    monkeypatch.setattr(Waker, "wait", lambda *_: (notes.deploy(), notes.pull("athens")))

    with small_disk(notes.root("athens") / "mnt/disk"):
        for request in (1, 2):
            refused = gitmesh(
                notes, "restore", "notes", "--at=latest", "-y", "--wait=1", "--place=data=/mnt/disk/notes"
            )
            assert refused.exit_code == 1 and "--only" in refused.stderr, refused.output
            assert open_mesh(notes.mesh).mesh.assignments[APP].restore.request == request
        assert restore(notes, "--only=config")["skipped"] == ["data"]
        notes.deploy()
        assert not pull(notes)
    assert (setting.read_text(), note(notes).read_text()) == ("first", "second")
    assert "notes:2.0" in unit(notes) and DATA in unit(notes)


def test_nothing_is_requested_without_consent_or_for_unknown_parts(
    notes: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    head = git(notes.mesh, "rev-parse", "HEAD")
    consistent = Point(generation=1, time=1, id="aaaa1111", commit=head)
    points = (consistent, replace(consistent, time=2, id="bbbb2222", fallback=True))
    monkeypatch.setattr(reassign, "backups_of", lambda _: BackupReport({APP: BackupStatus(points=points)}))

    refused = gitmesh(notes, "restore", "notes", "--at=latest", "--yes", "--wait=0")
    assert refused.exit_code == 2 and f"--at {consistent.id}" in refused.output
    for option in ("--only=cache", "--only=", "--place=/mnt", "--place=data=mnt", "--place=key=/mnt"):
        assert (
            gitmesh(
                notes, "restore", "notes", "--at=latest", "-y", "--wait=0", "--allow-fallback", option
            ).exit_code
            == 2
        )
    assert git(notes.mesh, "rev-parse", "HEAD") == head and not git(notes.mesh, "status", "-s")
    assert restore(notes, "--allow-fallback")["point"] == "bbbb2222"


@pytest.mark.system
def test_directory_that_lost_its_marker_is_restored(saved: World) -> None:
    pull(saved)
    note(saved).with_name(".gitmesh").unlink()
    pull(saved)
    restore(saved)
    saved.deploy()
    assert not pull(saved) and note(saved).read_text() == "first"
