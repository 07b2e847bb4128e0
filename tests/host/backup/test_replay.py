"""Replays of one history that the real uploader saved, with real PostgreSQL and restic."""

import io
import os
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from gitmesh.app.demo.postgres import find_postgres
from gitmesh.core.model.transfer import LogSelection
from gitmesh.core.model.wal import LogBase, LogSnapshot
from gitmesh.host.backup.restic import BackupCause, BackupError
from gitmesh.host.backup.wal import log_source, replay
from gitmesh.host.backup.wal.replay import ReplayError, replayed_server
from gitmesh.host.data.drivers.postgres_load import Psql
from tests.host.backup.logged_server import logged_server, next_second
from tests.host.backup.replay_containers import replay_containers

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def saved(tmp_path_factory):
    """A history of `shop`, and the last second of each of its stages."""
    with (
        pytest.MonkeyPatch.context() as patch,
        logged_server(tmp_path_factory.mktemp("log"), patch) as logged,
    ):
        logged.sql("ALTER SYSTEM SET max_prepared_transactions = 1")
        logged.sql("ALTER SYSTEM SET lc_monetary = 'POSIX'")  # the only other locale that every machine has
        logged.server.stop()
        logged.server.start()
        logged.sql("CREATE DATABASE shop")
        logged.sql("CREATE TABLE orders AS SELECT 1 AS id", database="shop")
        first = logged.take_base()
        seconds = {"base": next_second()}
        with logged.session("shop") as migration:
            migration.run("INSERT INTO orders VALUES (2)")
            for statement in ("BEGIN", "ALTER TABLE orders ADD paid bool", "UPDATE orders SET id = -id"):
                migration.run(statement)
            migration.run("PREPARE TRANSACTION 'it''s'")  # unlike an open one, it keeps its locks in a replay
            logged.sql("CREATE TABLE other AS SELECT generate_series(1, 40000)")  # several segments
            seconds["migrating"] = next_second()
            migration.run("COMMIT PREPARED 'it''s'")
        seconds["migrated"] = next_second()
        logged.sql("DROP DATABASE shop")
        seconds["dropped"] = next_second()
        history = logged.save_now()
        logged.server.stop()
        with replay_containers(patch, find_postgres()):
            yield SimpleNamespace(repository=logged.repository, first=first, history=history, seconds=seconds)


def query_at(saved, stage, folder, database, query, history=None):
    history, second = history or saved.history, saved.seconds.get(stage)
    try:
        with replayed_server(saved.repository, history, second, folder / "replay", lambda _: None) as server:
            return Psql(server).query(database, "SET lock_timeout = '5s'", query)
    finally:
        assert not (folder / "replay").exists()


@pytest.mark.parametrize(
    ("stage", "ids"),
    [("base", ["1"]), ("migrating", ["1", "2"]), ("migrated", ["-1", "-2"])],
    ids=["before-any-commit", "during-a-migration", "just-before-drop-database"],
)
def test_a_second_has_exactly_its_commits(saved, tmp_path, stage, ids):
    assert query_at(saved, stage, tmp_path, "shop", "SELECT id FROM public.orders ORDER BY abs(id)") == ids


def test_money_is_dumped_in_the_servers_locale(saved, tmp_path):
    assert query_at(saved, "base", tmp_path, "shop", "SHOW lc_monetary", saved.first) == ["POSIX"]


def test_a_second_after_the_last_commit_has_everything(saved, tmp_path):
    query = (
        "SELECT count(*) FROM public.other UNION ALL SELECT count(*) FROM pg_database WHERE datname = 'shop'"
    )
    assert query_at(saved, "dropped", tmp_path, "postgres", query) == ["40000", "0"]


def test_a_history_may_end_with_its_base_or_inside_a_record(saved, tmp_path):
    cut = replace(saved.history, end=saved.history.base.segment_start(saved.history.end) - 8192 + 40)
    for history in (saved.first, cut):
        assert query_at(saved, "the end", tmp_path, "shop", "SELECT min(id) FROM public.orders", history) == [
            "1"
        ]


@pytest.mark.parametrize("damage", [os.unlink, lambda path: os.truncate(path, 8192)], ids=["missing", "cut"])
def test_a_gap_is_refused(saved, tmp_path, damage):
    history, files = saved.history, tmp_path / "files"
    saved.repository.restore(history.id, files)
    damage(next(files.rglob(history.base.segment_name(history.end - history.base.segment_size))))
    damaged = replace(history, id=saved.repository.backup(".", cwd=files).id)
    with pytest.raises(ReplayError):
        query_at(saved, "the end", tmp_path, "postgres", "SELECT 1", damaged)


def test_a_server_that_does_not_fit_is_not_downloaded(saved, tmp_path, monkeypatch):
    monkeypatch.setattr(replay, "spare_bytes", lambda _: saved.history.base.size)
    monkeypatch.setattr(replay, "_download_log", None)
    with pytest.raises(BackupError) as refusal:
        query_at(saved, "base", tmp_path, "postgres", "SELECT 1")
    assert refusal.value.cause is BackupCause.DISK_FULL


def test_the_rest_of_a_long_line_is_not_taken_for_a_record():
    lines = list(replay._line_starts(io.BytesIO(b"a" * 200_000 + b"\nb\n")))
    assert [each[:1] for each in lines] == [b"a", b"b"] and len(lines[0]) < 100_000


def selected_among(times, second):
    base = LogBase(id="base", system="1", timeline=1, segment_size=1, start=0, end=0, time=10)
    snapshots = [
        LogSnapshot(id=name, sequence=number, base=base, start=0, end=0, time=time)
        for number, (name, time) in enumerate(times.items())
    ]
    return getattr(log_source._history_until(snapshots, second), "id", None)


@pytest.mark.parametrize(("second", "id_"), [(9, None), (19, "a"), (20, "b"), (30, "c"), (31, None)])
def test_a_second_needs_a_snapshot_from_after_it_unless_the_span_ends(second, id_):
    assert selected_among({"a": 20, "b": 30, "c": 30}, second) == id_


def test_a_snapshot_from_a_wrong_clock_does_not_hide_later_writes():
    assert selected_among({"wrong": 7200, "b": 30, "c": 40}, 35) == "c"


def search_commits(*times):
    search = replay._CommitSearch(3600)
    for number, time in enumerate(times, 1):
        record = f"tx: 7, lsn: 0/{number}, prev 0/0, desc: COMMIT 1970-01-01 {time}.500000 UTC"
        search.add(f"rmgr: Transaction len (rec/tot): 34/ 34, {record}\n".encode())
    return search.last, search.later


def test_commits_may_overtake_each_other_but_a_clock_that_was_set_back_is_refused():
    assert search_commits("01:00:00", "01:00:01", "01:00:00", "01:00:02") == (b"0/1", b"0/2")
    with pytest.raises(ReplayError):
        search_commits("00:10:00", "02:20:00", "00:30:00")


def test_the_receiving_servers_prefix_is_not_looked_up_on_a_lost_server():
    target = SimpleNamespace(name="new_shop_athens", owner="shop_athens", provider_identity="new")
    assert log_source._saved_name(LogSelection("new"), target) == target.name
    assert log_source._saved_name(LogSelection("lost"), target) == target.owner
