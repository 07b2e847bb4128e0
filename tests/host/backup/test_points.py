"""Restore points with real restic, storage servers and databases."""

from __future__ import annotations

import mmap
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.core.model.backup import DAY, DumpSpec, Manifest, Point, Retention
from gitmesh.fsops import RootDir
from gitmesh.host.adapters import adapter
from gitmesh.host.adapters.base import Consumer, Credential
from gitmesh.host.adapters.mariadb_session import MariadbSession
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.backup import restic_process
from gitmesh.host.backup.dumps import inspect_source, start_dump
from gitmesh.host.backup.logins import reconcile_dump_logins
from gitmesh.host.backup.points import expire_points, fetch_point, list_points, open_point, retained_points
from gitmesh.host.backup.restic import BackupCause, BackupError, BackupStorage, Repository
from gitmesh.host.backup.state import SCRATCH, next_backup
from gitmesh.host.backup.take import PointRequest, take_point
from gitmesh.host.backup.verify import verify_point
from gitmesh.trust.secret import Secret
from tests.host import servers as real
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.storage_servers import PASSWORD, rest_storage, s3_storage, sftp_storage
from tests.real import require

KEY = Secret("repository-password")


def slow(test: Callable[..., None]) -> Any:
    return pytest.mark.system(pytest.mark.real(test))


@pytest.fixture(autouse=True)
def _few_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restic_process, "MAX_RETRIES", 3)


@pytest.fixture
def data(tmp_path: Path) -> Path:
    (folder := tmp_path / "da[t]a").mkdir()
    (folder / "file").write_bytes(os.urandom(300_000))
    return folder


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Repository]:
    use_cheap_keys(monkeypatch, tmp_path / "storage")
    with rest_storage(tmp_path / "storage") as storage:
        yield created(replace(storage, cache=tmp_path / "cache"))


def created(storage: BackupStorage) -> Repository:
    (made := Repository(storage, "app", KEY)).ensure()
    return made


def interrupt() -> None:
    raise BackupError("killed", BackupCause.INTERRUPTED)


def take(repository: Repository, data: Path, **changes: Any) -> Point:
    request = PointRequest(
        manifest=Manifest(assignment="app@athens", commit="c", directories={"data": str(data)}),
        point=Point(generation=1, time=int(time.time()), id=""),
        exclude={"data": ("**/*.log",)},
        databases={},
        keys={"key": Secret("k")},
        previous=0,
        pause=nullcontext,
        max_pause=300,
        in_containers=False,
    )
    with RootDir(data.parent) as root:
        root.make_directory(SCRATCH)
        return take_point(root, repository, replace(request, **changes))


@contextmanager
def fails(cause: BackupCause) -> Iterator[None]:
    with pytest.raises(BackupError) as caught:
        yield
    assert caught.value.cause is cause, caught.value
    assert PASSWORD not in str(caught.value) and "p%40ss" not in str(caught.value)


@contextmanager
def small_disk(folder: Path) -> Iterator[Path]:
    folder.mkdir(parents=True)
    require(
        not subprocess.run(["mount", "-t", "tmpfs", "-osize=200k", "small", folder]).returncode,
        "cannot mount",
    )
    try:
        yield folder
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True)


def test_retention_keeps_periods_and_recent_upgrade_points() -> None:
    nightly = [Point(generation=1, time=day * DAY + 60, id=str(day)) for day in range(70)]
    upgrades = [Point(generation=1, time=day * DAY, id=f"u{day}", reason="upgrade") for day in (60, 68)]
    kept = retained_points([*nightly, *upgrades], Retention(2, 2, 3))
    assert {each.id for each in kept} == {"69", "68", "u68", "66", "58", "30"}


@pytest.mark.real
def test_schedules_use_their_time_zone() -> None:
    require(Path("/usr/bin/systemd-analyze").exists(), "systemd is not installed")
    assert next_backup("02:00 Europe/Berlin", 10 * DAY) == 10 * DAY + 3600
    assert next_backup("every 6h", 5) == 5 + 6 * 3600


@slow
@pytest.mark.parametrize("serve", [s3_storage, sftp_storage, rest_storage])
def test_round_trip_then_wrong_credential_then_outage(serve: Any, data: Path, tmp_path: Path) -> None:
    (data / "debug.log").touch()
    (data / "link").symlink_to("file")
    os.link(data / "file", data / "same")
    with serve(tmp_path / "storage") as storage:
        repository = created(storage)
        point = take(repository, data)
        assert list_points(repository, 1) == [point]
        assert list_points(replace(repository, name="other"), 1) == []
        fetched = fetch_point(repository, open_point(repository, point.id), tmp_path / "out")
        assert sorted(each.name for each in fetched.directories["data"].iterdir()) == ["file", "link", "same"]
        assert (fetched.directories["data"] / "link").read_bytes() == (data / "file").read_bytes()
        assert fetched.keys == {"key": Secret("k")}
        with fails(BackupCause.DENIED):
            created(replace(storage, credential=Secret("backup:wrong")))
        if storage.host_key:
            with fails(BackupCause.DENIED):
                created(replace(storage, host_key=(tmp_path / "storage/client.pub").read_text()))
    with fails(BackupCause.UNREACHABLE):
        take(repository, data, pause=lambda: pytest.fail("paused without storage"))


@slow
def test_writes_through_a_memory_mapping_are_saved(
    repository: Repository, data: Path, tmp_path: Path
) -> None:
    with (data / "file").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped.write(b"a")
        point = take(repository, data, pause=lambda: nullcontext(mapped.write(b"b")))
    restored = fetch_point(repository, open_point(repository, point.id), tmp_path / "out").directories["data"]
    assert (restored / "file").read_bytes()[:2] == b"ab"


@slow
def test_expiry_removes_old_points_and_abandoned_attempts(repository: Repository, data: Path) -> None:
    with fails(BackupCause.INTERRUPTED):
        take(repository, data, max_pause=0, on_overrun=interrupt)
    old, new = take(repository, data), take(repository, data)
    expire_points(repository, 1, {old})
    assert {each["short_id"] for each in repository.snapshots()} == {new.id, new.files}


@slow
def test_append_only_storage_accepts_points_and_refuses_expiry(
    data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    use_cheap_keys(monkeypatch, tmp_path / "storage")
    with rest_storage(tmp_path / "storage", "--append-only") as storage:
        point = take(repository := created(storage), data)
        with fails(BackupCause.DENIED):
            expire_points(repository, 1, {point})
        assert verify_point(repository, point, tmp_path / SCRATCH, None, budget=1 << 30).restored


@slow
@pytest.mark.parametrize("serve", [sftp_storage, rest_storage])
def test_full_storage_leaves_no_point(serve: Any, data: Path, tmp_path: Path) -> None:
    with small_disk(tmp_path / "storage") as disk, serve(disk) as storage:
        repository = created(storage)
        with fails(BackupCause.FULL):
            take(repository, data)
        assert list_points(repository, 1) == []


@slow
def test_a_live_lock_is_respected_and_a_dead_one_removed(
    repository: Repository, data: Path, tmp_path: Path
) -> None:
    folder = tmp_path / "storage/app"
    command = ["restic", "--no-cache", f"--repo={folder}", "check"]
    with subprocess.Popen(command, env={**os.environ, "RESTIC_PASSWORD": KEY.text()}) as other:
        while not any(len(each.name) == 64 for each in folder.glob("locks/*")):
            assert other.poll() is None
            time.sleep(0.005)
        other.send_signal(signal.SIGSTOP)
        try:
            with fails(BackupCause.LOCKED):
                take(repository, data)
        finally:
            other.kill()
    assert take(repository, data).id


@slow
def test_verification_finds_damage_with_and_without_room(
    repository: Repository, data: Path, tmp_path: Path
) -> None:
    point = take(repository, data)
    with small_disk(tmp_path / "small") as small:
        assert not verify_point(repository, point, small, None, budget=1 << 30).restored
        pack = max(tmp_path.glob("storage/app/data/*/*"), key=os.path.getsize)
        pack.write_bytes(b"damaged" + pack.read_bytes()[7:])
        for scratch in (small, tmp_path / SCRATCH):
            with fails(BackupCause.CORRUPT):
                verify_point(repository, point, scratch, None, budget=1 << 30)


_SETUP = {
    "postgres": (
        "CREATE TABLE a AS SELECT repeat('x', 100) t FROM generate_series(1, 200000)",
        "CREATE TABLE z AS SELECT 'early' t",
        "CREATE TABLE hidden AS SELECT 'needs-dump-login' t",
        "ALTER TABLE hidden ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
    ),
    "mariadb": (
        "CREATE TABLE a AS SELECT repeat('x', 100) t FROM seq_1_to_200000",
        "CREATE TABLE z (t text) AS SELECT 'early' t",
        "CREATE PROCEDURE p() SELECT 'needs-dump-login'",
    ),
}


@pytest.mark.real
@pytest.mark.parametrize(
    "kind", ["postgres", *(pytest.param(each, marks=pytest.mark.system) for each in ("mariadb", "aria"))]
)
def test_dumps_are_consistent_or_fail(kind: str, servers: real.Servers, tmp_path: Path) -> None:
    engine, name = "mariadb" if kind == "aria" else kind, f"app_{kind}"
    backend = getattr(real, f"{engine}_backend")(servers.shared(getattr(real, f"{engine}_in")))
    consumer, credential = Consumer("app@athens.db", name), Credential("a", f"{name}_a", KEY)
    adapter(engine).ensure(backend, consumer, credential)
    spec = DumpSpec(
        engine=engine,
        provider="db@sparta",
        image="",
        address=backend.address,
        port=backend.port,
        name=name,
        password="",
    )
    for password in (Secret("old"), KEY):
        assert name in reconcile_dump_logins(engine, backend, {name: password})
    adapter(engine).confirm(backend, consumer, credential)
    login = (spec.address, spec.port, credential.login, KEY, name)

    def dump(file: str, room: int = 1 << 30) -> Any:
        return start_dump(
            spec, KEY, inspect_source(spec, KEY), tmp_path / file, room=room, in_container=False
        )

    with (
        PostgresSession(*login, tls="disable", limit=120)
        if engine == "postgres"
        else MariadbSession(*login, limit=120) as session
    ):
        for statement in (*_SETUP[engine], *["ALTER TABLE z ENGINE=Aria"] * (kind == "aria")):
            session.run(statement)
        with dump("whole") as running:
            running.await_snapshot(time.monotonic() + 120)
            session.run("UPDATE z SET t = 'too-late'")
            running.finish()
    text = (tmp_path / "whole").read_text()
    assert [each in text for each in ("early", "needs-dump-login", "too-late")] == [True, True, False]
    with fails(BackupCause.DUMP), dump("half") as running:
        running.await_snapshot(time.monotonic() + 120)
        running.process.kill()
        running.finish()
    with fails(BackupCause.DISK_FULL), dump("large", room=100_000) as running:
        running.finish()
    reconcile_dump_logins(engine, backend, {})
    with fails(BackupCause.PENDING):
        inspect_source(spec, KEY)
