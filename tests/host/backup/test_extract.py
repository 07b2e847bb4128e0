"""Reading paths of a restore point with real restic, and writing them into a folder."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from zipfile import ZipFile

import pytest

from gitmesh.app.backup import unpack as unpacking
from gitmesh.app.backup.unpack import Unpacked, Unpacker
from gitmesh.app.errors import CommandError
from gitmesh.core.model.backup import Manifest, Point, SavedBucket, SavedDump
from gitmesh.core.model.codec import encode_document
from gitmesh.host.backup import bucket_reader, subtrees
from gitmesh.host.backup.point_reader import PointReader
from gitmesh.host.backup.restic import BackupError, BackupStorage, Repository
from gitmesh.host.backup.saved_items import Contents, ItemKind, PathMissingError, SavedItem
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.test_buckets import KEY, BucketSite, site  # noqa: F401 - a fixture

ODD = "-a [b]*\n\\é"


def open_point(repository: Repository, folder: Path, *paths: str, **fields: object) -> closing[PointReader]:
    manifest = Manifest(assignment="app@athens", commit="", **fields)
    (folder / "manifest.json").write_text(json.dumps(encode_document(manifest)))
    point = Point(generation=1, time=1, id=repository.backup("manifest.json", *paths, cwd=folder).id)
    return closing(PointReader(repository, point, folder))


def extract(reader: PointReader, typed: str, folder: Path) -> Path:
    size, contents = reader.read(path := reader.normalise(typed))
    unpacker = Unpacker(folder, typed)
    destination = unpacker.unpack(contents, "point", path, size, lambda _: None)
    assert (unpacker.done.size, unpacker.done.skipped) == (size, 0)
    return destination


def assert_resumes(reader: PointReader, path: str, *skips: int) -> None:
    whole = [getattr(each, "path", each) for each in reader.read(path)[1]]
    starts = [index for index, each in enumerate(whole) if isinstance(each, str)]
    for skip in skips:
        assert [getattr(each, "path", each) for each in reader.read(path, skip)[1]] == whole[starts[skip] :]


def files_in(folder: Path) -> dict[str, bytes]:
    return {str(each.relative_to(folder)): each.read_bytes() for each in folder.rglob("*") if each.is_file()}


@pytest.mark.real
@pytest.mark.system
@pytest.mark.usefixtures("each_restic")
def test_directory_in_two_snapshots_and_a_dump(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    data, out, sql = tmp_path / "live", tmp_path / "out", tmp_path / "dump"
    (data / "media/empty").mkdir(parents=True)
    for file in (data / "config", data / "media" / ODD, sql):
        file.write_bytes(os.urandom(1_500_000 if file.name == ODD else 10))
    (data / "config").chmod(0o4750)
    os.utime(data / "config", (1000, 1000))
    os.link(data / "config", data / "same")
    (data / "link").symlink_to("config")
    use_cheap_keys(monkeypatch, tmp_path)
    (repository := Repository(BackupStorage(str(tmp_path), KEY), "app", KEY)).ensure()
    snapshots = (repository.backup("--exclude=media", str(data)).id, repository.backup(f"{data}/media").id)
    dump = SavedDump(engine="postgres", image="", name="app", path=str(sql), tables=0)
    parts = {"directories": {"data": str(data)}, "snapshots": {"data": snapshots}, "databases": {"db": dump}}
    with open_point(repository, tmp_path, str(sql), **parts) as reader:
        assert files_in(extract(reader, "/data/", out)) == files_in(data)
        assert (out / "data/link").is_symlink() and (out / "data/media/empty").is_dir()
        monkeypatch.setattr(subtrees, "_CALL_BYTES", 0)
        assert_resumes(reader, "data", 2, 6)
        config = (out / "data/config").stat()
        assert (config.st_mode & 0o7777, config.st_mtime) == (0o750, 1000)
        assert extract(reader, f"{data}/media/{ODD}", out).read_bytes() == (data / "media" / ODD).read_bytes()
        assert extract(reader, "db", out).read_bytes() == sql.read_bytes()
        assert (out / "db.sql").stat().st_mode & 0o777 == 0o600
        listed = sorted(each.path for each in reader.list_folder("data"))
        assert listed == ["data/config", "data/link", "data/media", "data/same"]
        for typed, nearest in (("data/media/absent", "data/media"), ("keys/key", ""), ("data/../dump", "")):
            with pytest.raises(PathMissingError) as caught:
                extract(reader, typed, out)
            assert caught.value.nearest == nearest
        pack = max(tmp_path.glob("app/data/*/*"), key=os.path.getsize)
        pack.chmod(0o600)
        pack.write_bytes(b"damaged" + pack.read_bytes()[7:])
        with pytest.raises(BackupError):
            extract(reader, "data/media", tmp_path / "damaged")
        assert not list((tmp_path / "damaged").iterdir())


@pytest.mark.real
@pytest.mark.system
def test_objects_of_new_and_old_points(
    site: BucketSite,  # noqa: F811 - a fixture
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with ZipFile(tmp_path / "old.zip", "w") as archive:
        for name, content in {"a/": "", "a/b": "inside", "ab": "beside"}.items():
            archive.writestr(name, content)
    buckets, out = {"new": site.back_up(), "old": SavedBucket("app", "/old.zip", 3)}, tmp_path / "out"
    with open_point(site.repository, tmp_path, "old.zip", buckets=buckets) as reader:
        assert files_in(extract(reader, "new", out)) == {
            name: each[0] for name, each in site.contents().items()
        }
        assert_resumes(reader, "old", 2)
        assert extract(reader, "new/photos/3", out).read_bytes() == site.contents()["photos/3"][0]
        assert files_in(extract(reader, "old/a", out)) == {"b": b"inside"}
        assert [each.path for each in reader.list_folder("old")] == ["old/a", "old/ab"]
        with pytest.raises(PathMissingError):
            list(reader.list_folder("new/photo"))
        monkeypatch.setattr(bucket_reader, "spare_bytes", lambda _: 1)
        with pytest.raises(BackupError):
            reader.read("old")


def some_files(*paths: str) -> Contents:
    for path in paths:
        yield from (SavedItem(path, ItemKind.FILE, 2), b"a", b"b")


def unpack_data(contents: Contents, folder: Path, size: int = 2) -> Unpacked:
    unpacker = Unpacker(folder, "data")
    unpacker.unpack(contents, "point", "data", size, lambda _: None)
    return unpacker.done


def test_names_and_links_stay_inside_the_folder(tmp_path: Path) -> None:
    link = SavedItem("data/up", ItemKind.LINK, target=str(tmp_path))
    bad = ("data/up", "data/up/x", "data/../../x", f"{tmp_path}/x", "data/a", "data/a/b", "data/" + "n" * 300)
    result = unpack_data(iter([link, *some_files("data/a", *bad, "data/z")]), tmp_path / "out")
    assert (result.files, result.skipped) == (2, len(bad))
    (tmp_path / "out/data/up").unlink()
    assert files_in(tmp_path) == {"out/data/a": b"ab", "out/data/z": b"ab"}


def test_missing_content_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(CommandError):
        unpack_data(some_files("data/a"), tmp_path, size=4)
    assert not (tmp_path / "data").exists()


def test_nothing_is_overwritten(tmp_path: Path) -> None:
    (tmp_path / "data").write_text("mine")
    with pytest.raises(CommandError):
        unpack_data(some_files("data"), tmp_path)
    assert files_in(tmp_path) == {"data": b"mine"}


def test_the_disk_is_not_filled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(CommandError):
        unpack_data(some_files("data"), tmp_path, size=1 << 60)
    monkeypatch.setattr(unpacking, "spare_bytes", lambda _: 2 - len(files_in(tmp_path)))
    with pytest.raises(CommandError):
        unpack_data(some_files("data/a", "data/b"), tmp_path)
    assert not list(tmp_path.iterdir())


def test_an_interruption_keeps_whole_files_for_the_next_run(tmp_path: Path) -> None:
    def interrupted() -> Iterator[SavedItem | bytes]:
        yield from list(some_files("data/a", "data/b"))[:-1]
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        unpack_data(interrupted(), tmp_path)
    (partial,) = tmp_path.glob("gitmesh-partial-*")
    assert files_in(partial / "data") == {"a": b"ab"} and not (tmp_path / "data").exists()
    assert Unpacker(tmp_path, "other").done == Unpacked()
    (partial / "data/b").touch()  # as if Ctrl-C came right after its creation
    assert unpack_data(some_files("data/b"), tmp_path, 4) == Unpacked("point", items=2, files=2, size=4)
    assert files_in(tmp_path) == {"data/a": b"ab", "data/b": b"ab"}


@pytest.mark.parametrize(
    ("skip", "expected"),
    [(0, "d"), (3, "d/a/2 d/b d/c"), (6, "d/b d/c"), (9, "d/c"), (10, "")],
    ids=["start", "after-large-file", "after-small-file", "before-link", "end"],
)
def test_finished_parts_are_read_again_only_if_necessary_or_faster(skip: int, expected: str) -> None:
    remaining = subtrees.RemainingSubtrees(skip)
    remaining.add(SavedItem("d", ItemKind.FOLDER))
    for name, size, last in (
        ("a", 1 << 30, ItemKind.FILE),
        ("b", 1, ItemKind.FILE),
        ("c", 1 << 30, ItemKind.LINK),
    ):
        remaining.add(SavedItem(f"d/{name}", ItemKind.FOLDER))
        remaining.add(SavedItem(f"d/{name}/1", ItemKind.FILE, size))
        remaining.add(SavedItem(f"d/{name}/2", last))
    assert [each.item.path for each in remaining.subtrees] == expected.split()
