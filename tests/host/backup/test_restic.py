"""Long restic commands: progress, stalls, resumption and the bandwidth limit."""

from __future__ import annotations

import fcntl
import multiprocessing
import os
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.host.backup import restic_process
from gitmesh.host.backup.restic import BackupCause, BackupError, BackupStorage, Repository, restic_version
from gitmesh.trust.secret import Secret
from tests.apps.wait import wait_until
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.storage_servers import ADDRESS, CREDENTIAL, rest_storage
from tests.real import require

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.usefixtures("each_restic")]
MIB = 1 << 20


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Repository]:
    use_cheap_keys(monkeypatch, tmp_path / "storage")
    with rest_storage(tmp_path / "storage", "-vv") as storage:
        made = Repository(replace(storage, cache=tmp_path / "cache"), "app", Secret("password"))
        made.run("init")
        yield made


def limited(repository: Repository, rate: int) -> Repository:
    return replace(repository, storage=replace(repository.storage, bytes_per_second=rate))


def random_files(folder: Path, mebibytes: int) -> str:
    folder.mkdir()
    for number in range(mebibytes):
        (folder / str(number)).write_bytes(os.urandom(MIB))
    return str(folder)


def test_only_idle_commands_time_out(
    repository: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # restic may read a whole pack from the socket, then sleep for four seconds to keep to its limit.
    monkeypatch.setattr(restic_process, "STALL_SECONDS", 6)
    reports: list[tuple[int, int]] = []
    slow = limited(repository, MIB).with_progress(lambda *each: reports.append(each))
    saved = slow.backup("--pack-size=4", random_files(tmp_path / "data", 12))
    assert reports[-1] == (12 * MIB, 12 * MIB)
    # restic 0.18 writes only after it has received a pack, so the packs must arrive one after another.
    slow.restore(saved.id, tmp_path / "out", "--option=rest.connections=1")
    assert reports[-1][0] > MIB and reports[-1][1] == 0

    with socket.create_server((ADDRESS, 0)) as silent, pytest.raises(BackupError) as caught:
        url = f"rest:http://{ADDRESS}:{silent.getsockname()[1]}"
        replace(repository, storage=replace(repository.storage, url=url)).backup(str(tmp_path / "data"))
    assert caught.value.cause is BackupCause.TIMEOUT


def test_interrupted_first_upload_resumes(repository: Repository, tmp_path: Path) -> None:
    def stored() -> int:
        return sum(each.stat().st_size for each in tmp_path.glob("storage/app/data/*/*"))

    def interrupt(_done: int, _total: int) -> None:
        if stored() > 20 * MIB:
            raise KeyboardInterrupt

    arguments = ("--pack-size=4", "--option=rest.connections=2", random_files(tmp_path / "data", 40))
    with pytest.raises(KeyboardInterrupt):
        limited(repository, 4 * MIB).with_progress(interrupt).backup(*arguments)
    assert repository.backup(*arguments).files == 40
    assert stored() < 44 * MIB
    repository.run("check", "--no-lock")


def test_concurrent_uploads_share_the_limit(
    repository: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(restic_process, "_TURN_SECONDS", 1)
    other = replace(repository, name="other")
    other.run("init")
    data, started = random_files(tmp_path / "data", 10), time.monotonic()
    with ThreadPoolExecutor() as pool:
        saved = list(pool.map(lambda each: limited(each, MIB).backup(data), (repository, other)))
    assert sum(each.size for each in saved) / (time.monotonic() - started) < 1.3 * MIB


def has_exited(pid: str) -> bool:
    try:
        return "(zombie)" in Path(f"/proc/{pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return True


def test_a_killed_worker_leaves_no_suspended_restic(repository: Repository, tmp_path: Path) -> None:
    (lock := tmp_path / "cache/upload.lock").mkdir(parents=True)
    fcntl.flock(turn := os.open(lock, os.O_RDONLY), fcntl.LOCK_EX)
    upload, data = limited(repository, 1024).backup, random_files(tmp_path / "data", 1)
    (worker := multiprocessing.get_context("fork").Process(target=upload, args=(data,))).start()
    while not (child := Path(f"/proc/{worker.pid}/task/{worker.pid}/children").read_text().strip()):
        assert worker.is_alive()
        time.sleep(0.1)
    while "(stopped)" not in Path(f"/proc/{child}/status").read_text():
        time.sleep(0.1)
    worker.kill()
    wait_until(lambda: has_exited(child), within=30)
    os.close(turn)


def test_vanished_files_are_accepted(repository: Repository, tmp_path: Path) -> None:
    data = random_files(tmp_path / "data", 60)

    def delete(done: int, _total: int) -> None:
        for each in Path(data).iterdir() if done else ():
            each.unlink()

    slow = limited(repository, 4 * MIB).with_progress(delete)
    saved = slow.backup("--pack-size=4", "--option=rest.connections=2", data, allow_vanished=True)
    assert 0 < saved.files < 60
    with pytest.raises(BackupError) as caught:  # even root cannot read this file
        os.lstat(unreadable := f"/proc/{os.getpid()}/clear_refs")
        repository.backup(data, unreadable, allow_vanished=True)
    assert caught.value.cause is BackupCause.UNREADABLE


def test_restore_keeps_holes_and_needs_few_requests(repository: Repository, tmp_path: Path) -> None:
    for number in range(100):
        (tmp_path / f"data/{number}/empty").mkdir(parents=True)
    with (tmp_path / "data/sparse").open("wb") as file:
        file.truncate(8 * MIB)
    saved = repository.backup("data", cwd=tmp_path)
    replace(repository, storage=replace(repository.storage, cache=None)).restore(saved.id, tmp_path / "out")
    assert 0 < (tmp_path / "storage.log").read_text().count("GET /app/data/") < 10
    restored = (tmp_path / "out/data/sparse").stat()
    assert restored.st_size == 8 * MIB
    assert restored.st_blocks * 512 < MIB or restic_version() == (0, 14)

    with repository.stream("dump", "--no-lock", saved.id, "/data/sparse") as output:
        assert output.read(3) == bytes(3)
    with pytest.raises(BackupError), repository.stream("dump", "--no-lock", saved.id, "/absent") as output:
        output.read()


def test_s3_region_reaches_the_storage() -> None:
    with socket.create_server((ADDRESS, 0)) as server:
        server.settimeout(60)
        url = f"s3:http://{ADDRESS}:{server.getsockname()[1]}/bucket"
        storage = BackupStorage(url, CREDENTIAL, s3_region="hellas-1", s3_lookup="path")
        with (
            Repository(storage, "app", Secret("password")).stream("cat", "config"),
            server.accept()[0] as client,
        ):
            request = client.recv(1 << 16)
    assert b" /bucket/" in request and b"/hellas-1/s3/aws4_request" in request


def test_output_is_read_with_many_open_files(repository: Repository) -> None:
    require(os.sysconf("SC_OPEN_MAX") > 2048, "the limit for open files is too low")
    descriptors = [os.open(os.devnull, os.O_RDONLY) for _ in range(1024)]
    try:
        assert repository.snapshots() == []
    finally:
        for each in descriptors:
            os.close(each)
