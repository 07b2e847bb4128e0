"""Data marked `backup-live`, and fallback points, with real restic."""

from __future__ import annotations

import mmap
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any, cast

import pytest

from gitmesh.core.model.backup import DAY, WHOLE, PartSize, Point, Retention
from gitmesh.core.model.request_log import REQUEST_LOG_FOLDER
from gitmesh.host.backup.directories import SourceDirectory, UnmarkedFiles
from gitmesh.host.backup.points import expire_points, fetch_point, list_points, open_point, retained_points
from gitmesh.host.backup.restic import BackupCause, Repository, Saved
from gitmesh.host.node.data_lock import is_being_dumped
from tests.host.backup.test_points import fails, interrupt, repository, take  # noqa: F401 - a fixture

MEDIA: dict[str, Any] = {"live": {"data": ("files/media", "missing")}}


@pytest.fixture
def data(tmp_path: Path) -> Path:
    folder = tmp_path / "da[t]a"
    (folder / "files/media").mkdir(parents=True)
    for name in ("index", "debug.log", "files/media/old", "files/media/debug.log"):
        (folder / name).write_text("old")
    return folder


@pytest.fixture
def store(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue("repository")


@pytest.fixture
def snapshots(monkeypatch: pytest.MonkeyPatch) -> list[Saved]:
    """The result of each `restic backup`."""
    saved, backup = [], Repository.backup

    def record(*arguments: Any, **options: Any) -> Saved:
        saved.append(backup(*arguments, **options))
        return saved[-1]

    monkeypatch.setattr(Repository, "backup", record)
    return saved


def contents(folder: Path) -> dict[str, str]:
    return {str(each.relative_to(folder)): each.read_text() for each in folder.rglob("*") if each.is_file()}


def test_the_walk_skips_marked_and_excluded_data_and_follows_no_link(data: Path) -> None:
    (data / "link").symlink_to(data / "files")
    (data / "cache/inner").mkdir(parents=True)
    (data / REQUEST_LOG_FOLDER).mkdir()
    marked = ("files/media/", "link/media", "cache/inner", "index")
    directory = SourceDirectory("data", str(data), ("**/*.log", "c?che/", "ind"), marked)
    assert directory.live == {f"{data}/files/media"}
    walked = {os.path.relpath(path, data) for path, _ in directory.unmarked_entries()}
    assert walked == {".", "index", "files", "link"}


def copied_files(data: Path) -> UnmarkedFiles:
    """Return prepared files without a repository, so that any use of restic fails."""
    (scratch := data.parent / "scratch").mkdir()
    directory = SourceDirectory("data", str(data), ("**/*.log",), ("files/media",))
    files = UnmarkedFiles(cast(Repository, None), [directory], scratch)
    files.prepare(0, lambda _: None)
    return files


def test_the_pause_copies_only_changes_and_starts_no_restic(data: Path) -> None:
    for name in ("deleted\n\udcff", "renamed/inner/file", "replaced/file", "table"):
        (data / name).parent.mkdir(parents=True, exist_ok=True)
        (data / name).write_text("old")
    os.truncate(data / "table", 65 << 20)
    os.utime(data / "table", (DAY, DAY))
    copy = Path(f"{data.parent}/scratch/files.copy{data}")
    with (data / "index").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped.write(b"a")
        files = copied_files(data)
        mapped.write(b"b")
    table = (copy / "table").stat()
    (data / "deleted\n\udcff").unlink()
    (data / "renamed").rename(data / "new")
    (data / "replaced").rename(data / "moved")
    (data / "replaced").symlink_to("moved")
    files.capture(time.monotonic() + 300)
    assert (copy / "table").stat().st_ctime_ns == table.st_ctime_ns
    assert (copy / "replaced").is_symlink()
    for name in ("table", "replaced"):
        (copy / name).unlink()
    assert contents(copy) == {"index": "abd", "new/inner/file": "old", "moved/file": "old"}


def test_the_copy_observes_the_pause_limit(data: Path) -> None:
    files = copied_files(data)
    with fails(BackupCause.TIMEOUT):
        files.capture(time.monotonic())


def test_fallback_points_expire_no_consistent_point() -> None:
    points = [Point(generation=1, time=day * DAY, id=str(day), fallback=day > 2) for day in range(400)]
    assert {each.id for each in retained_points(points, Retention(2, 0, 0))} == {"1", "2", "398", "399"}


@pytest.mark.system
@pytest.mark.real
@pytest.mark.usefixtures("each_restic")
@pytest.mark.parametrize("is_small", [True, False])
def test_marked_data_is_read_once_after_the_pause(
    store: Repository, data: Path, snapshots: list[Saved], monkeypatch: pytest.MonkeyPatch, is_small: bool
) -> None:
    @contextmanager
    def pause() -> Iterator[None]:
        (data / "index").write_text("paused")
        yield
        assert [each.files for each in snapshots] == ([] if is_small else [1, 1])
        (data / "index").write_text("late")
        (data / "files/media/new").write_text("late")

    if not is_small:
        monkeypatch.setattr("gitmesh.host.backup.directories._COPY_BYTES", 0)
    modes = {".": 0o2750, "index": 0o604, "files": 0o711}
    for name, mode in modes.items():
        (data / name).chmod(mode)
    point = take(store, data, pause=pause, **MEDIA)
    assert len(snapshots) == (3 if is_small else 4)
    expire_points(store, 1, ())
    assert list_points(store, 1) == [point]
    fetched = fetch_point(store, open_point(store, point.id), data.parent / "out")
    assert (fetched.manifest.parts, point.fallback) == ((PartSize("data", 13, 3),), None)
    restored = fetched.directories["data"]
    assert contents(restored) == {"index": "paused", "files/media/old": "old", "files/media/new": "late"}
    assert {name: (restored / name).stat().st_mode & 0o7777 for name in modes} == modes


@pytest.mark.system
@pytest.mark.real
def test_a_marked_directory_needs_no_pause(store: Repository, data: Path) -> None:
    point = take(store, data, live={"data": (WHOLE,)}, pause=lambda: pytest.fail("paused"))
    assert (point.files, point.size, point.fallback) == ("", 6, None)
    store.run("forget", *point.needs)
    assert list_points(store, 1) == []


@pytest.mark.system
@pytest.mark.real
def test_a_long_upload_is_followed_by_a_new_instant(
    store: Repository, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def upload_for_a_day(*arguments: Any) -> Saved:
        monkeypatch.setattr(time, "monotonic", lambda: monotonic() + DAY)
        return save_live(*arguments)

    save_live, monotonic, started = SourceDirectory.save_live, time.monotonic, int(time.time())
    monkeypatch.setattr(SourceDirectory, "save_live", upload_for_a_day)
    rounds = iter(("first", "second"))
    point = take(store, data, pause=lambda: nullcontext((data / "index").write_text(next(rounds))), **MEDIA)
    assert store.dump(point.files, f"{data}/index") == b"second"
    assert point.time >= started + DAY


@pytest.mark.real
def test_a_retry_rereads_nothing_and_falls_back(
    store: Repository, data: Path, snapshots: list[Saved]
) -> None:
    for each in data.rglob("*"):
        os.utime(each, (DAY, DAY))
    scans: list[int] = []
    with fails(BackupCause.INTERRUPTED):
        take(store, data, max_pause=0, on_scan=scans.append, on_overrun=interrupt)
    point = take(store, data, max_pause=0, previous=scans[-1])
    assert [each.unmodified for each in snapshots[:-1]] == [0, 2, 2]
    assert point.fallback and list_points(store, 1) == [point]


@pytest.mark.system
@pytest.mark.real
def test_uploads_do_not_delay_release_jobs(store: Repository, data: Path, monkeypatch) -> None:
    locked, save_live = {}, SourceDirectory.save_live

    def pause():
        locked["pause"] = is_being_dumped(data.parent, "app@athens")
        return nullcontext()

    def upload(*arguments):
        locked["upload"] = is_being_dumped(data.parent, "app@athens")
        return save_live(*arguments)

    monkeypatch.setattr(SourceDirectory, "save_live", upload)
    take(store, data, pause=pause, **MEDIA)
    assert locked == {"pause": True, "upload": False}
