"""The order in which a point is taken, what its manifest records, and what its verification reads."""

import errno
import io
import json
import os
import subprocess
import time
from contextlib import contextmanager, nullcontext
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest
from msgspec.structs import replace

from gitmesh.core.model.backup import DumpSpec, Manifest, PartSize, Point, SavedBucket, SavedDump
from gitmesh.fsops import RootDir
from gitmesh.host.backup import directories, dumps, mesh_repository, pause, restic, take, verify
from gitmesh.host.backup.directories import SourceDirectory, UnmarkedFiles
from gitmesh.host.backup.dumps import DatabaseFacts, RunningDump
from gitmesh.host.backup.points import OpenedPoint, parse_manifest
from gitmesh.host.backup.restic import BackupCause, BackupError, BackupStorage, Repository, Saved
from gitmesh.host.backup.saved_items import read_chunks
from gitmesh.host.backup.scratch_copy import ScratchCopy
from gitmesh.host.data.drivers.base import TransferError
from gitmesh.host.node.data_lock import is_being_dumped
from gitmesh.trust.secret import Secret

POINT = Point(generation=1, time=1000, id="point")
TOO_SLOW = BackupError("too slow", BackupCause.TIMEOUT)


def dump_spec(name, engine="postgres"):
    return DumpSpec(engine=engine, provider="", image="", address="", port=1, name=name, password="")


@contextmanager
def fails_with(cause):
    with pytest.raises(BackupError) as raised:
        yield raised
    assert raised.value.cause is cause


class Application:
    """Takes a point of simulated parts. `steps` has what happened, and `errors` makes a step fail."""

    def __init__(self, folder, monkeypatch):
        self.folder, self.steps, self.errors, self.saved = folder, [], {}, ()
        tables = count(5, -1)
        monkeypatch.setattr(take, "inspect_source", lambda *_: DatabaseFacts(next(tables)))
        monkeypatch.setattr(take, "start_dump", self._start_dump)
        monkeypatch.setattr("gitmesh.host.backup.buckets.SegmentedBucket", self._open_bucket)
        monkeypatch.setattr(UnmarkedFiles, "prepare", lambda *_: None)
        monkeypatch.setattr(UnmarkedFiles, "capture", lambda *_: self._step("files"))
        monkeypatch.setattr(UnmarkedFiles, "finish", self._finish_files)
        monkeypatch.setattr(
            SourceDirectory, "save_live", lambda *_: self._step("live") or Saved("live", 3, 30)
        )

    def _step(self, name):
        self.steps.append(name)
        if name in self.errors:
            raise self.errors[name]

    def _finish_files(self, *, fallback):
        return Saved("fallback" if fallback else "files", 2)

    def _start_dump(self, spec, _password, _facts, file, **_):
        assert is_being_dumped(self.folder, "shop@athens")
        self._step("dump")
        file.write_text("rows")
        steps = {"await_snapshot": lambda _: self._step("snapshot"), "finish": lambda: self._step("finish")}
        return nullcontext(SimpleNamespace(spec=spec, file=file, **steps))

    def _open_bucket(self, *_, **__):
        saved = SavedBucket("shop", "/bucket", 1, snapshot="bucket")
        return Mock(update=lambda *_: self._step("bucket"), finish=lambda: saved)

    @contextmanager
    def _pause(self):
        self._step("pause")
        yield
        self._step("resume")

    def _save(self, *arguments, cwd):
        self.saved, self.manifest = arguments, parse_manifest((cwd / "manifest.json").read_bytes())
        return Saved("point")

    def take(self, *parts, **fields):
        (data := self.folder / "data/media").mkdir(parents=True)
        engines = {"first": "postgres", "second": "mariadb", "bucket": "s3"}
        folders = {"data": str(data.parent)} if "data" in parts else {}
        request = take.PointRequest(
            manifest=Manifest(assignment="shop@athens", commit="", directories=folders),
            point=POINT,
            exclude={"data": ()},
            databases={n: (dump_spec(n, engines[n]), Secret("")) for n in parts if n in engines},
            keys={"key": Secret("value")},
            previous=0,
            pause=self._pause,
            max_pause=30,
            in_containers=False,
            on_overrun=lambda: self._step("overrun"),
        )
        with RootDir(self.folder) as root:
            root.make_directory(request.scratch)
            return take.take_point(root, Mock(backup=self._save), replace(request, **fields))


@pytest.fixture
def application(tmp_path, monkeypatch):
    return Application(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("parts", "live", "steps"),
    [
        ("first", {}, "dump finish"),
        ("first second", {}, "pause dump dump files snapshot snapshot resume finish finish"),
        ("data first", {"data": ("media",)}, "pause dump files snapshot resume finish live"),
        ("data first", {"data": (".",)}, "dump finish live"),
        ("bucket first", {}, "bucket bucket pause dump files bucket snapshot resume finish"),
        ("bucket first", {"bucket": (".",)}, "dump finish bucket"),
    ],
)
def test_unmarked_parts_share_one_instant_and_marked_ones_follow_the_dumps(application, parts, live, steps):
    point = application.take(*parts.split(), live=live)
    assert application.steps == steps.split() and not point.fallback


def test_a_point_names_every_snapshot_and_file_that_it_needs(application):
    point = application.take("data", "first", "bucket", live={"data": ("media",)})
    manifest = application.manifest
    assert (point.files, point.needs, manifest.file_count) == ("files", ("bucket", "live"), 5)
    assert (manifest.snapshots, manifest.keys) == ({"data": ("files", "live")}, ("key",))
    assert manifest.databases["first"].tables == 4  # the lower of the counts before and after the dump
    assert {"--tag=needs=live", "keys", manifest.databases["first"].path} <= {*application.saved}


@pytest.mark.parametrize("slow", ["files", "snapshot"])
def test_a_pause_that_runs_out_gives_a_point_that_is_marked_as_a_fallback(application, slow):
    application.errors[slow] = TOO_SLOW
    point = application.take("data", "first", "bucket")
    assert (point.fallback, point.files, application.manifest.fallback) == (True, "fallback", True)
    assert application.steps[-3:] == ["overrun", "finish", "bucket"]
    assert "--tag=fallback=true" in application.saved


@pytest.mark.parametrize(
    ("step", "error"),
    [
        ("files", BackupError("denied", BackupCause.DENIED)),
        ("resume", BackupError("a container ran")),
        ("finish", BackupError("incomplete", BackupCause.DUMP)),
        ("live", BackupError("unreadable", BackupCause.UNREADABLE)),
    ],
)
def test_any_other_failure_leaves_no_point(application, step, error):
    application.errors[step] = error
    with fails_with(error.cause):
        application.take("data", "first", live={"data": ("media",)})
    assert not application.saved


def test_dumps_are_taken_again_after_long_uploads(application, monkeypatch):
    monkeypatch.setattr(take, "MAX_LAG_SECONDS", 0)
    application.take("first")
    assert application.steps.count("dump") == 3


@pytest.mark.parametrize(
    ("guard_code", "running_afterwards", "is_consistent"),
    [(0, "hellas.shop2.app", True), (0, "hellas.shop.app", False), (1, "", False)],
)
def test_a_pause_counts_only_if_no_container_ran(
    tmp_path, monkeypatch, guard_code, running_afterwards, is_consistent
):
    running = ["hellas.shop.app hellas.shop2.app hellas.shop.worker", running_afterwards]
    monkeypatch.setattr(pause, "podman", Mock(side_effect=running))
    monkeypatch.setattr(pause, "run", run := Mock(return_value=Mock(returncode=guard_code)))
    outcome = nullcontext() if is_consistent else pytest.raises(BackupError)
    with RootDir(tmp_path) as root, outcome, pause.paused_containers(root, "hellas.shop.", 30):
        pass
    *_, guard, last = (" ".join(each.args) for each in run.call_args_list)
    assert " pause hellas.shop.app hellas.shop.worker " in guard and guard.count(" unpause ") == 2
    assert last.startswith("systemctl stop")


@pytest.mark.parametrize("is_copy_current", [True, False])
def test_a_scratch_copy_is_saved_only_if_the_pause_updated_it(tmp_path, monkeypatch, is_copy_current):
    (tmp_path / "data/media").mkdir(parents=True)
    copy = Mock(folder=tmp_path / "copy", update=lambda *_: is_copy_current)
    monkeypatch.setattr(directories, "ScratchCopy", lambda *_: copy)
    monkeypatch.setattr(directories, "run", Mock())
    repository = Mock(backup=lambda *_, cwd=None, **__: Saved("copy" if cwd else "original"))
    files = UnmarkedFiles(
        repository, [SourceDirectory("data", str(tmp_path / "data"), (), ["media"])], tmp_path
    )
    files.prepare(0, lambda _: None)
    files.scanned = time.time() + 60  # nothing changes before the pause
    files.capture(time.monotonic() + 60)
    assert files.finish(fallback=False).id == ("copy" if is_copy_current else "original")


@pytest.mark.parametrize(
    ("code", "is_filled", "is_updated"), [(0, True, True), (24, True, False), (23, False, False)]
)
def test_a_scratch_copy_may_lack_vanished_files_only_before_the_pause(
    tmp_path, monkeypatch, code, is_filled, is_updated
):
    monkeypatch.setattr("gitmesh.host.backup.scratch_copy.run", lambda *_, **__: Mock(returncode=code))
    copy = ScratchCopy(tmp_path, 0)
    assert (copy.fill([]), copy.update([], time.monotonic() + 60)) == (is_filled, is_updated)


def test_a_file_that_was_replaced_with_its_old_time_is_copied_again(tmp_path):
    copy = ScratchCopy(tmp_path, since=1000)
    copy._created -= 60
    (tmp_path / "file").touch()
    os.utime(tmp_path / "file", (1, 1))
    assert copy._is_outdated(str(tmp_path / "file"), is_folder=False)


def test_a_backup_leaves_a_setuid_program_as_it_is(tmp_path):
    (program := tmp_path / "program").touch()
    program.chmod(0o4755)
    directories._update_ctime(str(program))
    assert program.stat().st_mode & 0o4000


def running_dump(folder):
    process = Mock(poll=lambda: None, wait=Mock(side_effect=subprocess.TimeoutExpired("", 1)))
    (folder / "dump.sql").write_text("-- MariaDB dump\n")
    return RunningDump(dump_spec("shop", "mariadb"), folder / "dump.sql", 1 << 20, process, io.BytesIO())


def test_a_dump_without_its_snapshot_makes_the_pause_run_out(tmp_path):
    with fails_with(BackupCause.TIMEOUT):
        running_dump(tmp_path).await_snapshot(0)


@pytest.mark.parametrize(("spare", "cause"), [(0, BackupCause.DISK_FULL), (1, BackupCause.DUMP)])
def test_a_dump_that_fills_the_disk_or_stalls_fails(tmp_path, monkeypatch, spare, cause):
    monkeypatch.setattr(dumps, "spare_bytes", lambda _: spare)
    monkeypatch.setattr(dumps, "time", Mock(monotonic=count(step=1000).__next__))
    with fails_with(cause):
        running_dump(tmp_path).finish()


@pytest.mark.parametrize(("engines", "is_transactional"), [(["InnoDB"], True), (["InnoDB", "Aria"], False)])
def test_mariadb_is_dumped_without_locks_only_if_every_table_has_transactions(
    monkeypatch, engines, is_transactional
):
    session = MagicMock()
    session.__enter__().run.side_effect = [[(each,) for each in engines], []]
    monkeypatch.setattr(dumps, "MariadbSession", lambda *_, **__: session)
    monkeypatch.setattr(dumps, "invalid_views", lambda _: [])
    facts = dumps.inspect_source(spec := dump_spec("shop", "mariadb"), Secret(""))
    assert facts.tables == len(engines)
    assert ("--single-transaction" in dumps._client_command(spec, facts)) == is_transactional


@pytest.mark.parametrize(
    ("spare", "budget", "has_containers", "checked", "is_restored"),
    [
        (10**9, 2000, True, "files dump", True),
        (10**9, 1999, True, "dump", False),
        (10**9, 2000, False, "files", False),
        (1000, 2000, True, "dump", False),
        (399, 2000, True, "", False),
    ],
)
def test_a_point_counts_as_restored_only_if_every_part_was(
    tmp_path, monkeypatch, spare, budget, has_containers, checked, is_restored
):
    dump, steps = SavedDump(engine="postgres", image="", name="shop", path="dump.sql", tables=1), []
    manifest = Manifest(assignment="", commit="", databases={"sql": dump}, parts=(PartSize("sql", 100),))
    repository = Mock()
    monkeypatch.setattr(verify, "open_point", lambda *_: OpenedPoint("point", manifest))
    monkeypatch.setattr(verify, "spare_bytes", lambda _: spare)
    monkeypatch.setattr(verify, "check_subset", subset := Mock())
    monkeypatch.setattr(verify, "restored_path", lambda folder, path: tmp_path / path)
    monkeypatch.setattr(verify, "_check_files", lambda *_: steps.append("files") or {"sql": Path()})
    monkeypatch.setattr(verify, "_check_dump", lambda *_: steps.append("dump") or True)
    fetch = Mock() if has_containers else None
    result = verify.verify_point(
        repository, replace(POINT, size=1100), tmp_path, fetch, budget=budget, cursor=7, others=["older"]
    )
    assert (steps, result.restored) == (checked.split(), is_restored)
    assert result.need_trust == ("shop",) * ("dump" in steps)
    subset.assert_called_once_with([repository, "older"], budget - 1000 * ("files" in steps), 7)


@pytest.mark.parametrize("second", [3, 2, TransferError("damaged")])
def test_a_dump_that_needs_a_superuser_must_still_load_whole(tmp_path, monkeypatch, second):
    for name in ("_start_server", "remove_helper_containers", "Psql"):
        monkeypatch.setattr(verify, name, Mock())
    monkeypatch.setattr(verify, "_load_dump", Mock(side_effect=[TransferError("denied"), second]))
    dump = SavedDump(engine="postgres", image="", name="shop", path="", tables=3)
    with nullcontext() if second == 3 else fails_with(BackupCause.DUMP):
        assert verify._check_dump(dump, Path(), tmp_path / "server") is True


def test_a_damaged_bucket_fails_the_verification(tmp_path, monkeypatch):
    (tmp_path / "bucket").mkdir()
    (tmp_path / "bucket/archive").write_text("no archive")
    buckets = {"media": SavedBucket("shop", "archive", 1, snapshot="bucket")}
    monkeypatch.setattr(verify, "fetch_point", lambda *_: Mock(manifest=Mock(buckets=buckets)))
    with fails_with(BackupCause.DUMP):
        verify._check_files(Mock(), POINT, tmp_path)


@pytest.mark.parametrize("blob", [b"", b"{}", b'{"assignment": 1}'])
def test_an_invalid_manifest_is_damage(blob):
    with fails_with(BackupCause.CORRUPT):
        parse_manifest(blob)


def test_a_file_that_ends_early_is_an_error():
    with pytest.raises(EOFError):
        list(read_chunks(io.BytesIO(b"1234"), 5))


@pytest.mark.parametrize(
    ("file", "reason", "started", "is_error"),
    [
        ("present", os.strerror(errno.EIO), 0, True),
        ("present", "no such file or directory", 0, False),
        ("present", "", 2**40, True),
        ("present", "", 0, False),  # created again during the backup
        ("deleted", "", 2**40, False),
    ],
)
def test_only_a_deleted_file_may_be_missing_from_a_snapshot(tmp_path, file, reason, started, is_error):
    (tmp_path / "present").touch()
    error = {"message_type": "error", "during": "archival"}
    lines = [
        error | {"item": str(tmp_path / "deleted"), "error": {"message": "no such file"}},
        error | {"item": str(tmp_path / file), "error": {"message": reason}},
    ]
    errors = io.BytesIO("".join(f"{json.dumps(each)}\n" for each in lines).encode())
    assert (restic._first_read_error(errors, started) is not None) == is_error


@pytest.mark.parametrize(
    "url", ["sftp:ada@storage.invalid:/a", "s3:storage.invalid/a", "rest:http://a.invalid"]
)
def test_restic_gets_its_secrets_only_in_private_files_that_do_not_outlive_it(url):
    repository = Repository(
        BackupStorage(url, Secret("ada:Tulip0123"), "ssh-ed25519 A"), "a", Secret("Tulip4567")
    )
    with repository._connection("log") as (options, environment):
        shown = " ".join([*options, *environment.values()])
        files = [Path(each) for each in shown.replace("=", " ").split() if "/gitmesh-" in each]
        assert "Tulip" not in shown and {each.stat().st_mode & 0o777 for each in files} == {0o600}
        assert any("Tulip0123" in each.read_text() for each in files)
    assert ("-oStrictHostKeyChecking=yes" in shown) == url.startswith("sftp:")
    assert not any(each.exists() for each in files)


@pytest.mark.parametrize("credential", ["", "id", "id:", "id:a`b", "id:a\nb"])
def test_a_malformed_s3_credential_is_refused(credential):
    repository = Repository(BackupStorage("s3:storage.invalid/a", Secret(credential)), "a", Secret(""))
    with fails_with(BackupCause.DENIED), repository._connection("log"):
        pass


def test_a_live_lock_still_fails_after_the_stale_ones_are_removed(monkeypatch):
    monkeypatch.setattr(Repository, "_start", start := MagicMock())
    command = Mock(side_effect=BackupError("locked", BackupCause.LOCKED))
    with fails_with(BackupCause.LOCKED):
        Repository(BackupStorage("/storage", Secret("")), "a", Secret(""))._past_stale_locks(command)
    assert [each.args for each in start.call_args_list] == [(("unlock",),)] and command.call_count == 2


@pytest.mark.parametrize("cause", [BackupCause.CORRUPT, BackupCause.UNREACHABLE, BackupCause.TIMEOUT])
def test_a_damaged_password_is_skipped_but_an_outage_stops_the_search(monkeypatch, cause):
    opened = [mesh_repository.sops.SopsReadError("other keys"), {"password": "third"}]
    monkeypatch.setattr(mesh_repository.sops, "decrypt", Mock(side_effect=opened))
    sealed = Mock(
        snapshots=lambda: [{"id": ""}] * 3, dump=Mock(side_effect=[BackupError("", cause), b"", b""])
    )
    with nullcontext() if cause is BackupCause.CORRUPT else fails_with(cause):
        assert list(mesh_repository.unseal_passwords(sealed, Path(), problems := [])) == [Secret("third")]
        assert len(problems) == 1


def test_a_replaced_key_cannot_read_the_meshs_later_backups():
    def password(key=b"key", epoch=1, recovery=("age1a", "age1b")):
        root = Mock(recovery=Mock(age=recovery), roles=Mock(vault=Mock(epoch=epoch)))
        return mesh_repository.derive_password(Mock(to_file=lambda: key), root).text()

    assert password() == password(recovery=("age1b", "age1a"))
    assert password() not in (password(key=b"new"), password(epoch=2), password(recovery=("age1a",)))
