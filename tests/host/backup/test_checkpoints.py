"""What real restic reads again after a large upload is interrupted."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.host.backup import checkpoints
from gitmesh.host.backup.directories import SourceDirectory
from gitmesh.host.backup.points import expire_points, fetch_point, list_points, open_point
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository, Saved
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.storage_servers import rest_storage
from tests.host.backup.test_live_data import contents, snapshots  # noqa: F401 - a fixture
from tests.host.backup.test_points import created, fails, take

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.usefixtures("each_restic")]
SIZE = 100
NAMES = ("a/ !$x\n", "a/*[\\]^-", "a/z/é", "a/z/\udcff,", "a-/.b", "b/**", "b/c", "b/c ", "b/\udcfe/d")


@pytest.fixture(autouse=True)
def _small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checkpoints, "_MIN_STEP_BYTES", SIZE)
    monkeypatch.setattr(checkpoints, "_MAX_STEPS", 3)


@pytest.fixture
def store(tmp_path: Path, append_only: bool, monkeypatch: pytest.MonkeyPatch) -> Iterator[Repository]:
    use_cheap_keys(monkeypatch, tmp_path / "storage")
    with rest_storage(tmp_path / "storage", f"--append-only={append_only}") as storage:
        yield created(replace(storage, cache=tmp_path / "cache", append_only=append_only))


def fill(folder: Path, *names: str) -> Path:
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("x" * SIZE)
        os.utime(folder / name, (1, 1))
    return folder


def files_read(saved: list[Saved]) -> list[int]:
    return [each.files - each.unmodified for each in saved]


@pytest.mark.parametrize("live", [(), ("a", "a-", "b")])
@pytest.mark.parametrize("append_only", [False])
def test_an_interrupted_first_backup_continues(
    store: Repository,
    snapshots: list[Saved],  # noqa: F811 - a fixture
    tmp_path: Path,
    live: tuple[str, ...],
) -> None:
    def interrupt(done: int, total: int) -> None:
        if any(each.files for each in snapshots):
            assert (done, total) == (3 * SIZE, 9 * SIZE)
            raise BackupError("stopped", BackupCause.INTERRUPTED)

    data = fill(tmp_path / "da[t]a", *NAMES)
    options: dict[str, Any] = {"live": {"data": live}, "previous": 100}
    with fails(BackupCause.INTERRUPTED):
        take(store.with_progress(interrupt), data, **options)
    expire_points(store, 1, ())
    assert list_points(store, 1) == []
    point = take(store, data, **options)
    assert [each for each in files_read(snapshots[:-1]) if each] == [3, 2, 2, 2]
    expire_points(store, 1, ())
    assert {each["short_id"] for each in store.snapshots()} == {point.id, point.files, *(point.needs or ())}
    assert contents(
        fetch_point(store, open_point(store, point.id), tmp_path / "out").directories["data"]
    ) == contents(data)


@pytest.mark.parametrize("append_only", [True])
def test_an_import_rereads_no_saved_file(
    store: Repository,
    snapshots: list[Saved],  # noqa: F811 - a fixture
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    data = fill(tmp_path / "data", "0", "new/b/\udcfe/e", "z", "z.log")
    directory = SourceDirectory("data", str(data), ("*.log",), (".",))
    store.backup(*directory.exclude_options(), str(data))
    fill(data / "new", *NAMES)
    time.sleep(1)  # the time of a backup is recorded in whole seconds
    directory.save_live(store)
    monkeypatch.delattr(Repository, "snapshots")  # an unchanged directory needs no listing
    directory.save_live(store)
    assert files_read(snapshots) == [3, 3, 3, 3, 0]
