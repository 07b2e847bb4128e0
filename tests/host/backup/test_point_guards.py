"""Which snapshots count as restore points or may be deleted, and which damage a verification must find."""

from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from gitmesh.core.model.backup import Manifest, Point, SavedBucket, SavedDump
from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer
from gitmesh.fsops import RootDir
from gitmesh.host.backup import verify
from gitmesh.host.backup.points import (
    OpenedPoint,
    expire_points,
    fetch_point,
    list_points,
    point_tags,
    restored_path,
)
from gitmesh.host.backup.restic import BackupCause, BackupError, BackupStorage, Repository
from gitmesh.host.backup.saved_logins import find_saved_logins
from gitmesh.host.data.drivers.base import TransferError
from gitmesh.host.data.executor import run_local
from gitmesh.host.data.journal import TransferJournal, begin_journal
from gitmesh.host.node.home import BusyError
from gitmesh.trust.secret import Secret

OLD = Point(generation=1, time=1, id="old", files="old-data", needs=("shared", "old-part"))
NEW = Point(generation=1, time=2, id="new", files="new-data", needs=("shared",), fallback=True)
SNAPSHOTS = ["abandoned", "shared", "old-part", "old-data", "old", "new-data", "new", "unfinished"]


def repository_with(names):
    tags = {each.id: [tag.removeprefix("--tag=") for tag in point_tags(each)] for each in (OLD, NEW)}
    tags |= {"shared": ["part"], "old-part": ["part"]}
    snapshots = [
        {"id": name, "tags": tags.get(name, ["files"]), "time": f"2027-01-01T00:00:{second:02}Z"}
        for second, name in enumerate(names)
    ]
    return Mock(snapshots=lambda: snapshots[::-1])


@pytest.mark.parametrize(
    ("lost", "listed"), [("", [OLD, NEW]), ("old-data", [NEW]), ("old-part", [NEW]), ("shared", [])]
)
def test_point_is_listed_only_with_all_of_its_snapshots(lost, listed):
    assert list_points(repository_with([each for each in SNAPSHOTS if each != lost]), 1) == listed


@pytest.mark.parametrize(
    ("expired", "deleted"), [([], set()), ([OLD], {"old", "old-data", "old-part"})], ids=["none", "old"]
)
def test_expiry_spares_what_other_points_and_the_next_attempt_need(expired, deleted):
    expire_points(repository := repository_with(SNAPSHOTS), 1, expired)
    repository.forget.assert_called_once_with({"abandoned", *deleted})


@pytest.mark.parametrize("cause", [BackupCause.UNREACHABLE, BackupCause.DENIED, BackupCause.CORRUPT])
def test_failure_does_not_pass_for_a_missing_repository(monkeypatch, cause):
    monkeypatch.setattr(Repository, "run", run := Mock(side_effect=BackupError("", cause)))
    repository = Repository(BackupStorage("/storage", Secret("")), "app", Secret(""))
    for operation in (repository.ensure, lambda: list_points(repository, 1)):
        with pytest.raises(BackupError):
            operation()
    assert "init" not in [each.args[0] for each in run.call_args_list]


@pytest.mark.parametrize(
    ("output", "code", "cause"),
    [
        ("", 0, BackupCause.INTERRUPTED),  # no snapshot was reported
        ("error: cannot read /data/file", 3, BackupCause.UNREADABLE),
        ("Fatal: rest:http://user:hunter2@storage/app: dial tcp", 1, BackupCause.UNREACHABLE),
        ("Fatal: rest:http://user:hunter2@storage/app: something new", 1, BackupCause.OTHER),
    ],
)
def test_incomplete_backup_fails_without_quoting_the_login(tmp_path, monkeypatch, output, code, cause):
    (tmp_path / "restic").write_text(f"#!/bin/sh\necho '{output}' >&2\nexit {code}\n")
    (tmp_path / "restic").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(BackupError) as caught:
        Repository(BackupStorage(str(tmp_path), Secret("")), "app", Secret("")).backup("data")
    assert caught.value.cause is cause and "hunter2" not in str(caught.value)


@pytest.mark.parametrize("count", [1, 2])
def test_fetched_point_must_have_every_file(tmp_path, count):
    def restore(snapshot, folder):
        (folder / "data").mkdir(parents=True)
        (folder / "data/note").touch()

    manifest = Manifest(
        assignment="a@b", commit="", files="f", file_count=count, directories={"data": "/data"}
    )
    with nullcontext() if count == 1 else pytest.raises(BackupError):
        fetch_point(Mock(restore=restore), OpenedPoint("point", manifest), tmp_path)


@pytest.mark.parametrize("path", ["../outside", "link", "missing"])
def test_manifest_names_only_files_of_its_point(tmp_path, path):
    (tmp_path / "outside").touch()
    (tmp_path / "point").mkdir()
    (tmp_path / "point/link").symlink_to(tmp_path / "outside")
    with pytest.raises(BackupError):
        restored_path(tmp_path / "point", path)


@pytest.mark.parametrize(
    ("loaded", "is_intact"),
    [(3, True), (4, True), (2, False), (TransferError("failed\nrow: private"), False)],
)
def test_dump_must_load_with_all_tables_and_reports_no_row(tmp_path, monkeypatch, loaded, is_intact):
    for name in ("_start_server", "remove_helper_containers"):
        monkeypatch.setattr(verify, name, Mock())
    monkeypatch.setattr(verify, "_load_dump", Mock(side_effect=[loaded]))
    dump = SavedDump(engine="mariadb", image="", name="app", path="", tables=3)
    with nullcontext() if is_intact else pytest.raises(BackupError) as caught:
        verify._check_dump(dump, Path(), tmp_path / "server")
    assert is_intact or "private" not in str(caught.value)


def test_bucket_must_have_every_object(monkeypatch):
    monkeypatch.setattr("gitmesh.host.data.drivers.bucket_archive.check_archive", lambda _: 2)
    verify._check_bucket(SavedBucket("app", "", objects=2), Path())
    with pytest.raises(BackupError):
        verify._check_bucket(SavedBucket("app", "", objects=3), Path())


def test_only_the_sources_own_logins_are_found_in_its_files(tmp_path):
    owners = {
        "saved": ("shop@a", "postgres@a"),
        "unsaved": ("shop@a", "postgres@a"),
        "own-key": ("shop@a", None),
        "foreign": ("wiki@a", "postgres@a"),
    }
    bundle = Mock()
    bundle.declaration.secrets = {id_: Mock(assignment=of, by=by) for id_, (of, by) in owners.items()}
    bundle.values.secrets = {id_: Mock(value=Secret(f"<{id_}>")) for id_ in owners}
    (tmp_path / "config").mkdir()
    (tmp_path / "config/config.php").write_text("<saved> <own-key> <foreign>")
    assert find_saved_logins(tmp_path, bundle, "shop@a") == ["saved"]


@pytest.mark.parametrize("side", ["source", "target"])
def test_dump_is_not_loaded_into_a_database_that_is_being_transferred(tmp_path, side):
    here, there = (Endpoint(Storage.DATABASE, node, "app", f"postgres@{node}") for node in "ab")
    move = Part("database", here, there) if side == "source" else Part("database", there, here)
    moving = Transfer(id="move", as_="shop", assignment="shop@a", parts=(move,))
    load = Part("database", Endpoint(Storage.FILE, "a", ""), here)
    with RootDir(tmp_path) as root:
        begin_journal(root, TransferJournal(transfer=moving, started=1))
        with pytest.raises(BusyError):
            loading = Transfer(id="file", as_="app", assignment="postgres@a", parts=(load,))
            run_local(root, loading, lambda _: pytest.fail("the load has begun"), 1, print)
