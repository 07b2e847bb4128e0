"""Saving a real server's log, through outages, crashes and replaced data directories."""

import itertools
import math
import shutil
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh.app.demo.postgres import find_postgres
from gitmesh.app.edits.lost_logs import last_log
from gitmesh.cli.main import cli
from gitmesh.core.model.backup import DAY
from gitmesh.core.model.wal import (
    SLOT,
    SLOT_LIMIT,
    LogBase,
    LogSnapshot,
    log_identity,
    needed_snapshots,
    parse_position,
    restorable_spans,
    select_history,
)
from gitmesh.fsops import RootDir
from gitmesh.host.backup import restic
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository
from gitmesh.host.backup.wal import base as wal_base
from gitmesh.host.backup.wal import server as wal_server
from gitmesh.host.backup.wal import upload as wal
from gitmesh.host.backup.wal.replay import replayed_server
from gitmesh.host.backup.wal.state import progress_folder, save_target
from gitmesh.host.backup.wal.store import expire_logs, list_logs
from gitmesh.host.data.drivers.postgres_load import Psql
from gitmesh.host.node.log_idle import is_log_idle
from gitmesh.host.pull.backups import log_uploaders
from gitmesh.host.runtimes.postgres_upgrade import _UNDUMPED, ClusterServer, settings_left_behind
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.logged_server import IDENTITY, logged_server, next_second
from tests.host.backup.replay_containers import replay_containers

pytestmark = pytest.mark.real
MEBIBYTE = 1 << 20


@pytest.fixture
def logged(tmp_path, monkeypatch):
    """A server with a base, whose table `orders` has the row 1."""
    with logged_server(tmp_path, monkeypatch) as server, replay_containers(monkeypatch, find_postgres()):
        server.sql("CREATE TABLE orders AS SELECT 1 AS id")
        server.take_base()
        yield server


def restored(logged, query="SELECT id FROM public.orders ORDER BY id", second=None):
    """Return the numbers that `query` finds after a replay from the storage alone."""
    history = select_history(logged.snapshots(), second and second + 1)
    folder = logged.root.path / "replay"
    with replayed_server(logged.repository, history, second, folder, lambda _: None) as server:
        return list(map(int, Psql(server).query("postgres", query)))


def order(logged, id_, segments=0):
    """Add a row, and then end that many segments."""
    switch = ["SELECT pg_logical_emit_message(true, '', '')", "SELECT pg_switch_wal()"]
    logged.sql(f"INSERT INTO orders VALUES ({id_})", *switch * segments)


def spans(logged):
    assert list(logged.progress.spans) == restorable_spans(logged.snapshots(), 1)
    return logged.progress.spans


def prune(logged, now, keep):
    with wal.uploader_of(logged.root, IDENTITY) as uploader:
        return uploader.prune(now, keep)


def test_one_upload_catches_up_after_storage_refuses_and_hangs_and_the_server_crashes(logged, monkeypatch):
    order(logged, 2, segments=17)
    assert not logged.tick() and logged.progress.last.is_full
    logged.sql("CHECKPOINT")
    assert not (
        logged.data / "pg_wal" / (base := logged.progress.last.base).segment_name(base.start)
    ).exists()

    order(logged, 3)
    target = logged.target
    save_target(logged.root, replace(target, secrets={**target.secrets, "password": "another"}))
    assert logged.tick() and (since := logged.progress.unsaved_since)
    save_target(logged.root, target)

    with monkeypatch.context() as patch, ThreadPoolExecutor(1) as pool:
        hung, follow = [], restic.ResticOutput.__init__

        def hang(output, process, *arguments, **options):
            follow(output, process, *arguments, **options)
            process.send_signal(signal.SIGSTOP)
            hung.append(process)

        patch.setattr(restic.ResticOutput, "__init__", hang)
        tick = pool.submit(logged.tick)
        while not (hung or tick.done()):
            time.sleep(0.02)
        order(logged, 4, segments=2)
        assert not tick.done() and logged.progress.unsaved_since == since
        patch.setattr("gitmesh.host.backup.restic_process.STALL_SECONDS", 0.5)
        assert tick.result() and logged.progress.cause == BackupCause.TIMEOUT

    logged.crash()
    assert logged.tick()
    logged.server.start()
    order(logged, 5)
    assert not logged.tick() and not logged.progress.unsaved_since
    order(logged, 6)
    assert len(prune(logged, int(time.time()) + DAY, 7 * DAY)) == 2  # one for each batch
    assert len(spans(logged)) == 1 and restored(logged) == [1, 2, 3, 4, 5, 6]


def test_a_long_outage_costs_a_visible_gap_instead_of_the_disk(logged, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(wal_server.shutil, "disk_usage", lambda _: SimpleNamespace(free=32 * MEBIBYTE))
        order(logged, 2)
        assert not logged.tick()
    for _ in range(3):
        order(logged, 3, segments=20)
        logged.sql("CHECKPOINT")
    ((limit,),) = logged.sql(f"SELECT setting::int FROM pg_settings WHERE name = '{SLOT_LIMIT}'")
    assert 0 < limit <= 9 and len(list(logged.data.glob("pg_wal/0*"))) < 45
    assert not logged.tick()
    assert logged.progress.last is None and logged.progress.gap and logged.progress.unsaved_since
    unsaved = next_second() + 1
    logged.take_base()
    assert len(spans(logged)) == 2 and select_history(logged.snapshots(), unsaved) is None
    assert not logged.progress.unsaved_since and restored(logged) == [1, 2, 3, 3, 3]


def test_discarded_log_is_a_gap_even_if_the_slot_is_healthy(logged):
    order(logged, 2, segments=3)
    logged.sql(f"SELECT pg_replication_slot_advance('{SLOT}', pg_current_wal_flush_lsn())", "CHECKPOINT")
    assert logged.tick() and not logged.tick()
    assert logged.progress.last is None and logged.progress.broken and len(logged.snapshots()) == 1


@pytest.mark.system
def test_an_upload_and_a_crash_during_a_large_transaction(logged):
    with logged.session() as large:
        large.run("BEGIN")
        large.run("INSERT INTO orders SELECT generate_series(100, 40000)")
        order(logged, 2)
        # A record of several segments, of which the server has flushed only a part.
        large.run("SELECT pg_logical_emit_message(true, '', repeat('x', 3000000))")
        assert not logged.tick()
        logged.crash()
    assert restored(logged) == [1, 2]
    logged.server.start()
    order(logged, 3)
    assert not logged.tick()
    assert len(spans(logged)) == 1 and restored(logged) == [1, 2, 3]


@pytest.mark.parametrize("with_state", [False, True], ids=["alone", "with-the-uploaders-state"])
@pytest.mark.system(except_for=["alone"])
def test_an_older_data_directory_starts_a_new_history(logged, tmp_path, with_state):
    state = logged.root.path / progress_folder(IDENTITY)
    logged.server.stop()
    older, older_state = logged.copy_data("older"), shutil.copytree(state, tmp_path / "older-state")
    logged.server.start()
    order(logged, 2)
    abandoned = next_second()
    logged.save_now()
    logged.server.stop()
    shutil.rmtree(logged.data)
    older.rename(logged.data)
    if with_state:
        shutil.copytree(older_state, state, dirs_exist_ok=True)
    logged.server.start()
    order(logged, 3, segments=1)  # the position alone no longer shows it
    assert not logged.tick() and logged.progress.last is None
    logged.take_base()
    assert len(spans(logged)) == 2 and restored(logged) == [1, 3]
    assert with_state or restored(logged, second=abandoned) == [1, 2]


def test_unlogged_tables_and_tablespaces_are_reported(logged):
    assert logged.progress.unlogged == ()
    logged.sql("CREATE UNLOGGED TABLE cache AS SELECT 1")
    logged.take_base()
    assert logged.progress.unlogged == ("postgres",)
    assert last_log(IDENTITY, [(1, logged.repository)]).unlogged == ("postgres",)
    assert restored(logged, "SELECT count(*) FROM public.cache") == [0]
    logged.sql("SET allow_in_place_tablespaces = on", "CREATE TABLESPACE fast LOCATION ''")
    assert not logged.tick() and logged.progress.uncovered and logged.progress.last is None
    assert not logged.sql("SELECT FROM pg_replication_slots")


def test_the_log_is_saved_during_a_base_and_the_old_base_expires(logged, monkeypatch):
    stream, first = wal_base._stream_base, logged.progress.last.base

    def stream_while_writing(*arguments):
        result = stream(*arguments)
        order(logged, 3, segments=17)
        assert not logged.tick() and logged.progress.last.is_full
        logged.sql("CHECKPOINT")
        return result

    order(logged, 2, segments=17)
    monkeypatch.setattr(wal_base, "_stream_base", stream_while_writing)
    second = logged.take_base().base
    assert [each.start for each in spans(logged)] == [first.time]
    order(logged, 4)
    assert {each.base.id for each in prune(logged, second.time + 6 * DAY, 7 * DAY)} == {first.id, second.id}
    assert {each.base.id for each in prune(logged, second.time + 8 * DAY, 7 * DAY)} == {second.id}
    assert [each.start for each in spans(logged)] == [second.time] and restored(logged) == [1, 2, 3, 4]

    logged.repository.forget(logged.progress.last.earlier[-1:])
    assert not logged.snapshots()  # a history without one of its batches is not offered


def test_an_older_history_keeps_all_its_batches_until_it_expires():
    base = LogBase(id="base", system="1", timeline=1, segment_size=1, start=0, end=1, time=10)
    first = LogSnapshot(id="first", sequence=1, base=base, start=0, end=2, time=20, is_full=True)
    thinned = replace(first, id="thinned", sequence=2, time=30, earlier=("first",))
    last = replace(thinned, id="last", sequence=3, time=40)
    assert needed_snapshots([first, thinned, last], since=40) == {"base", "first", "last"}
    assert not needed_snapshots([first, thinned, last], since=41)


@pytest.mark.parametrize("script", ['"$@" | head -c 3000001; echo done. >&2', "echo refused >&2"])
def test_an_incomplete_base_never_counts(logged, monkeypatch, script):
    before = logged.progress.last.base
    monkeypatch.setattr(wal_base, "_SCRIPT", f"IFS= read -r p; export PGPASSWORD=$p; {script}")
    with pytest.raises(BackupError) as raised:
        logged.take_base()
    assert raised.value.cause is BackupCause.DUMP
    assert {each.base.id for each in logged.snapshots()} == {before.id}


def test_an_idle_server_costs_no_upload_and_a_stopped_one_is_saved_to_its_end(logged, monkeypatch):
    def is_idle():
        return is_log_idle(logged.root.path, log_identity(IDENTITY))

    monkeypatch.setattr(wal, "_SETTLED_SECONDS", -1)
    with monkeypatch.context() as patch:
        patch.setattr(Repository, "_start", None)
        assert not logged.tick() and is_idle()
    order(logged, 2)
    assert not is_idle()
    logged.server.stop()
    assert not logged.tick() and logged.progress.is_stopped and restored(logged) == [1, 2]
    assert not logged.tick() and is_idle()
    logged.server.start()
    assert not is_idle() and not logged.tick() and len(spans(logged)) == 1


def test_an_idle_server_uploads_once_after_a_database_has_moved_in(logged):
    def uploads_with(ended):
        before = len(logged.snapshots())
        save_target(logged.root, replace(logged.target, arrivals={"shop.db": ended}))
        assert not logged.tick()
        return len(logged.snapshots()) - before, [*logged.target.unsaved_arrivals(logged.progress.last)]

    assert uploads_with(0) == (0, ["shop.db"])
    next_second()
    ended = int(time.time())
    assert [uploads_with(ended), uploads_with(ended)] == [(1, []), (0, [])]


def test_a_snapshot_without_one_of_its_segments_is_never_continued(logged, monkeypatch):
    backup, before = Repository.backup, logged.snapshots()

    def lose_a_segment(repository, *arguments, **options):
        files = Path(arguments[-1].partition("=")[2])
        files.write_text(files.read_text().partition("\n")[2])
        saved = backup(repository, *arguments, **options)
        if cause:
            raise BackupError("failed", cause)
        return saved

    order(logged, 2, segments=17)
    with monkeypatch.context() as patch:
        patch.setattr(Repository, "backup", lose_a_segment)
        for cause in (None, BackupCause.UNREADABLE, BackupCause.INTERRUPTED):
            assert logged.tick() and (logged.snapshots() == before or cause is BackupCause.INTERRUPTED)
    assert not logged.tick() and restored(logged) == [1, 2]


def test_an_unusable_parent_stops_only_one_upload(logged, monkeypatch):
    backup = Repository.backup

    def name_a_missing_parent(repository, *arguments, **options):
        arguments = (f"--parent={'0' * 64}" if each.startswith("--parent") else each for each in arguments)
        return backup(repository, *arguments, **options)

    monkeypatch.setattr(Repository, "backup", name_a_missing_parent)
    order(logged, 2)
    assert logged.tick() and not logged.tick() and len(spans(logged)) == 1


@pytest.mark.parametrize("failures", [2, math.inf], ids=["passing", "lasting"])
@pytest.mark.system(except_for=["lasting"])
def test_failed_uploads_do_not_prevent_a_base(logged, monkeypatch, failures):
    backup, old, attempts = Repository.backup, logged.progress.last.base, itertools.count(1)

    def refuse_the_old_history(repository, *arguments, **options):
        snapshot = LogSnapshot.from_tags("", [each.removeprefix("--tag=") for each in arguments])
        if snapshot and snapshot.base.time == old.time and next(attempts) <= failures:
            raise BackupError("failed")
        return backup(repository, *arguments, **options)

    order(logged, 2, segments=2)
    next_second()
    monkeypatch.setattr(Repository, "backup", refuse_the_old_history)
    assert logged.take_base().base != old
    order(logged, 3)
    assert not logged.tick() and restored(logged) == [1, 2, 3]
    has_gap = failures == math.inf
    assert (len(spans(logged)), bool(logged.progress.broken)) == (1 + has_gap, has_gap)


def test_a_wrong_clock_and_a_failed_listing_lose_no_write(logged, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(time, "time", lambda real=time.time: real() + 3600)
        logged.save_now()
    order(logged, 2)
    second = next_second()
    last = logged.save_now()
    assert select_history(logged.snapshots(), second + 1) == last

    listed = Repository.snapshots
    with monkeypatch.context() as patch:
        patch.setattr(
            Repository,
            "snapshots",
            lambda it: [each for each in listed(it) if each["id"] != last.base.id],
        )
        expire_logs(logged.repository, second, DAY, keeps_newest=True)
    assert expire_logs(logged.repository, second + 9 * DAY, DAY, keeps_newest=True) == [last]

    monkeypatch.setattr(wal_server, "running_position", None)  # an error that nothing expects
    assert logged.tick() and logged.progress.unsaved_since


def test_the_position_includes_a_commit_that_was_acknowledged_before_its_flush(logged):
    with logged.session() as session:
        session.run("SET synchronous_commit = off")
        for _ in range(3):
            session.run("INSERT INTO orders VALUES (2)")
            committed = parse_position(session.one("SELECT pg_current_wal_insert_lsn()::text"))
            assert wal_server.running_position(session, logged.target).end >= committed - 40


def test_an_operators_smaller_limit_stays_and_a_larger_one_returns(logged, monkeypatch):
    def settings():
        query = "SELECT setting FROM pg_file_settings WHERE name LIKE '%slot%' ORDER BY name"
        return [value for (value,) in logged.sql(query)]

    monkeypatch.setattr(wal_server.shutil, "disk_usage", lambda _: SimpleNamespace(free=4000 * MEBIBYTE))
    for own, is_kept in (("100MB", True), ("2GB", False), ("-1", False)):
        logged.sql(f"ALTER SYSTEM SET {SLOT_LIMIT} = '{own}'")
        with logged.session() as session:
            position = wal_server.running_position(session, logged.target)
            limits = {wal_server.limit_slot(session, position, 0) for _ in range(2)}
            assert limits == {(100 if is_kept else 900) * MEBIBYTE}
            assert settings() == ([own] if is_kept else [own, "+900MB"])
            wal_server.release_slot(session)
        assert settings() == [own]


def test_a_major_upgrade_mentions_neither_the_slot_nor_its_limit(logged, tmp_path):
    def notes():
        with RootDir(logged.data.parent) as root:
            return list(settings_left_behind(ClusterServer(root, "", "data"), ClusterServer(root, "", "new")))

    (new := logged.data.with_name("new")).mkdir()
    subprocess.run(["cp", *logged.data.glob("p*_*.conf"), logged.data / "postgresql.conf", new], check=True)
    assert not notes() and not logged.sql(_UNDUMPED)
    logged.sql("ALTER SYSTEM SET work_mem = '5MB'", "SELECT pg_create_physical_replication_slot('own')")
    assert len(notes()) == len(logged.sql(_UNDUMPED)) == 1


@pytest.mark.parametrize("change", ["generation", "url"])
@pytest.mark.system(except_for=["generation"])
def test_another_repository_gets_its_own_base(logged, monkeypatch, tmp_path, change):
    target, old = logged.target, logged.repository
    if change == "url":
        use_cheap_keys(monkeypatch, tmp_path / "new")
        target = replace(target, settings=replace(target.settings, url=str(tmp_path / "new")))
    save_target(logged.root, replace(target, generation=1 + (change == "generation")))
    logged.repository.ensure()
    order(logged, 2)
    assert not logged.tick() and logged.progress.last is None
    logged.take_base()
    assert restored(logged) == [1, 2] and len(list_logs(old)) == 1


def test_the_timers_command_saves_a_server_in_a_container(logged, monkeypatch, tmp_path):
    def systemd(*command):
        commands.append(command)
        return SimpleNamespace(returncode=0)

    commands, mount = [], logged.data.parent
    (tmp_path / "mounted").symlink_to(mount)
    save_target(
        logged.root, replace(logged.target, container="db", mounts={str(mount): f"{tmp_path}/mounted"})
    )
    monkeypatch.setattr(log_uploaders, "has_systemd", lambda _: True)
    monkeypatch.setattr(log_uploaders, "run", systemd)
    monkeypatch.setattr(log_uploaders, "unit_state", lambda _: "active")
    for _ in range(2):
        log_uploaders._schedule(logged.root, IDENTITY)
    (timer,) = (each for each in commands if each[0] == "systemd-run")
    before = logged.progress.last
    order(logged, 2)
    arguments = [*timer[timer.index("gitmesh") + 1 :], f"--root={logged.root.path}"]
    assert CliRunner().invoke(cli, arguments, catch_exceptions=False).output == ""
    assert logged.progress.last.end > before.end

    save_target(logged.root, replace(logged.target, mounts={"/elsewhere": str(mount)}))
    assert not logged.tick() and logged.progress.uncovered
