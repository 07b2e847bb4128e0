"""A node refuses a restore that does not fit, and backs off while the storage fails."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from gitmesh.app.waiting import await_restore
from gitmesh.app.waiting.await_deployment import await_deployment
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer, TransferPhase
from gitmesh.fsops import RootDir
from gitmesh.host.backup.batches import Extent
from gitmesh.host.backup.point_source import PointSource
from gitmesh.host.backup.restic import BackupError, Repository
from gitmesh.host.backup.restore_space import SpaceNeed, check_space
from gitmesh.host.data.drivers.base import NoSpaceError, NotYetError, TransferError
from gitmesh.host.data.drivers.directory import DirectoryTarget
from gitmesh.host.data.journal import TRANSFERS, TransferJournal, load_journals
from gitmesh.host.node.data_lock import is_fenced
from gitmesh.host.pull.transfers import worker as transfer_worker
from tests.cli.commands.backup_setup import APP, MODULE, deploy, gitmesh, notes, run_on  # noqa: F401 - a fixture
from tests.cli.commands.test_restore_point import note, pull, restore, saved  # noqa: F401 - a fixture
from tests.real import require
from tests.world import World, git

# ruff: noqa: F811 - fixtures
pytestmark = [pytest.mark.real, pytest.mark.in_process_git]


@contextmanager
def disk_at(folder: Path) -> Iterator[None]:
    folder.mkdir(parents=True)
    mounted = subprocess.run(["mount", "-t", "tmpfs", "-osize=2m,nr_inodes=100", "small", folder])
    require(not mounted.returncode, "cannot mount")
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True)


def journal(world: World) -> TransferJournal:
    with RootDir(world.root("athens")) as root:
        return list(load_journals(root).values())[-1]


@pytest.mark.parametrize(("size", "entries"), [(1_000_000, 1), (0, 60)])
def test_parts_on_one_disk_must_fit_together(tmp_path: Path, size: int, entries: int) -> None:
    part = Part(
        "data", Endpoint(Storage.POINT, "athens", "1"), Endpoint(Storage.DIRECTORY, "athens", "/data")
    )
    transfer = Transfer(id="r1", as_="notes", assignment=APP, parts=(part,))
    first, second, elsewhere = (SpaceNeed(part, tmp_path / at, size, entries) for at in ("a/1", "a/2", "b"))
    with disk_at(tmp_path / "a"):
        check_space(transfer, [first, elsewhere])
        with pytest.raises(NoSpaceError):
            check_space(transfer, [first, second])


@pytest.mark.system
@pytest.mark.usefixtures("each_restic")
def test_refused_restore_reads_no_content_and_backups_continue(notes: World, tmp_path: Path) -> None:
    note(notes).with_name("large").write_bytes(os.urandom(3_000_000))
    notes.pull("athens")
    content = max(tmp_path.glob("storage/notes*/data/*/*"), key=lambda each: each.stat().st_size)
    content.unlink()  # any download would now fail instead of being refused
    with disk_at(disk := notes.root("athens") / "mnt/disk"):
        restore(notes, "--place=data=/mnt/disk/notes")
        notes.deploy()
        pull(notes)
        progress = journal(notes).progress
        assert (progress.phase, progress.attempt) == (TransferPhase.ABORTED, 1)
        assert "3 MB" in progress.error and "--place data=" in progress.error
        assert not any(disk.iterdir()) and not is_fenced(notes.root("athens"), "notes_athens")
        assert "point" in run_on(notes, "athens")


@pytest.mark.system
@pytest.mark.parametrize(
    ("step", "error", "times"),
    [
        ((Repository, "dump"), BackupError, [0, 20, 60, 140]),
        ((DirectoryTarget, "space_needed"), TransferError, list(range(0, 200, 20))),
    ],
)
def test_only_costly_failures_back_off(
    saved: World, monkeypatch: pytest.MonkeyPatch, step: tuple[type, str], error: type, times: list[int]
) -> None:
    def fail(*_: object) -> None:
        attempts.append(saved.now)
        raise error("unreachable")

    attempts: list[int] = []
    restore(saved)
    saved.deploy()
    with monkeypatch.context() as outage, RootDir(saved.root("athens")) as root:
        outage.setattr(*step, fail)
        saved.pull("athens")
        attempts.clear()
        installed, id_ = saved.installed("athens"), journal(saved).transfer.id
        worker = transfer_worker._TransferWorker(installed, root, id_, lambda: saved.now, print)
        for _ in range(10):
            saved.pass_time(int(worker.advance() or 0))
    assert [each - attempts[0] for each in attempts] == times
    assert not pull(saved) and note(saved).read_text() == "first"


@pytest.mark.system
def test_download_shows_progress_until_it_is_reverted(saved: World, monkeypatch: pytest.MonkeyPatch) -> None:
    def download_slowly(repository: Repository, *_: object) -> None:
        repository.storage.progress(1, 0)
        shown.extend(each.message for each in saved.pull("athens").conditions)
        git(saved.mesh, "revert", "--no-commit", "HEAD")
        deploy(saved)
        saved.pull("athens")
        repository.storage.progress(2, 0)
        pytest.fail("the download was not interrupted")

    shown: list[str] = []
    restore(saved)
    saved.deploy()
    with monkeypatch.context() as slow:
        slow.setattr(transfer_worker, "_PROGRESS_SECONDS", -60)
        slow.setattr(Repository, "restore", download_slowly)
        saved.pull("athens")
    assert any("MB remaining" in each for each in shown)
    assert not pull(saved) and note(saved).read_text() == "second"


@pytest.mark.parametrize("folder", [f"{TRANSFERS}/r1", "srv/s3"])
def test_refused_bucket_names_the_remedy_for_the_full_disk(tmp_path: Path, folder: str) -> None:
    target = Endpoint(Storage.BUCKET, "athens", "notes", "s3@athens")
    part = Part("objects", Endpoint(Storage.POINT, "athens", "1"), target)
    transfer = Transfer(id="r1", as_="notes", assignment=APP, parts=(part,))
    with pytest.raises(NoSpaceError) as raised:
        check_space(transfer, [SpaceNeed(part, tmp_path / folder, 1 << 60, 1)])
    is_download, message = TRANSFERS in folder, str(raised.value)
    assert (TRANSFERS in message, "place s3@athens data" in message) == (is_download, not is_download)


def test_restore_that_only_waits_for_its_turn_is_no_longer_stuck(saved, monkeypatch):
    restore(saved)
    saved.deploy()
    for error, reason in (
        (OSError("the server is starting"), Reason.TRANSFER_FAILED),
        (NotYetError("waiting for another replay"), Reason.TRANSFERRING),
    ):
        monkeypatch.setattr(PointSource, "extent", Mock(side_effect=error))
        assert pull(saved) == {reason}


@pytest.mark.system
def test_default_wait_lasts_while_there_is_progress(saved: World, monkeypatch: pytest.MonkeyPatch) -> None:
    def download(*_: object) -> None:
        raise NotYetError(f"downloaded {min(len(waits), 3)} MB")

    def wait_briefly(checkout: Any, expected: Any, minutes: int, *more: Any) -> Any:
        waits.append(minutes)
        pull(saved)
        return await_deployment(checkout, expected, 0, *more)

    waits: list[int] = []
    restore(saved)
    saved.deploy()
    monkeypatch.setattr(PointSource, "extent", download)
    monkeypatch.setattr(await_restore, "await_deployment", wait_briefly)
    for options in (["--wait=5"], []):
        assert gitmesh(saved, "restore", "notes", "--at=latest", "-y", *options).exit_code == 1
    assert waits == [5, 120, 120, 120]


@pytest.mark.system
def test_provider_refuses_before_its_part_is_downloaded(
    saved: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def download(*_: object, final: bool) -> None:
        pytest.fail("the download began")

    fields = " ".join(f"${{rows:{each}}}" for each in ("host", "port", "database", "user", "password"))
    module = MODULE.replace("requires:", "requires:\n  rows: {module: postgres-database}")
    saved.write("modules/notes/module.yaml", module.replace("files: {", f"files: {{/rows: '{fields}', "))
    saved.write("assignments/delphi/postgres.yaml", "holds: [mesh-store]\n")
    deploy(saved)
    restore(saved)
    saved.edit("assignments/athens/notes.yaml", ["restore", "only"], ["rows"])
    deploy(saved)
    monkeypatch.setattr(PointSource, "extent", lambda _: Extent(3_000_000, 1))
    monkeypatch.setattr(PointSource, "batches", lambda _: ())
    monkeypatch.setattr(PointSource, "export", download)
    with disk_at(saved.root("delphi") / "var/lib/gitmesh/transfers"):
        for node in ("athens", "delphi", "athens"):
            saved.pull(node)
    progress = journal(saved).progress
    assert progress.phase is TransferPhase.ABORTED and "rows 3 MB" in progress.error, progress


def test_refusal_does_not_show_a_small_part_as_empty(tmp_path: Path) -> None:
    ends = Endpoint(Storage.POINT, "athens", "1"), Endpoint(Storage.DIRECTORY, "athens", "/data")
    large, small = Part("data", *ends), Part("config", *ends)
    transfer = Transfer(id="r1", as_="notes", assignment=APP, parts=(large, small))
    with pytest.raises(NoSpaceError, match="config 1 MB"):
        check_space(transfer, [SpaceNeed(large, tmp_path, 1 << 60, 1), SpaceNeed(small, tmp_path, 2000, 1)])
