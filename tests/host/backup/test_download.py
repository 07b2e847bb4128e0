"""Resumable downloads with real restic, through a connection that counts bytes and can fail."""

from __future__ import annotations

import multiprocessing
import os
import select
import signal
import socket
import socketserver
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.host.backup import restic_process
from gitmesh.host.backup.batches import Extent, SnapshotEntry, divide, measure
from gitmesh.host.backup.download import download, merge
from gitmesh.host.backup.restic import BackupError, Repository
from gitmesh.trust.secret import Secret
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.storage_servers import ADDRESS, rest_storage
from tests.real import require

OUTAGE_SECONDS = int(os.environ.get("GITMESH_OUTAGE_SECONDS", "0"))
FILE_BYTES = 800_000
"""Large enough that the five packs which restic has in transit are a small share of the data."""
NAMES = ("a", "a b", "a.b", "a[*?\\]", "!-^", "line\nbreak", "caf\udce9", "\udcfe", "日本", ',{"path":')


class Link(socketserver.ThreadingTCPServer):
    """A proxy for the storage at `port`, which drops all connections once it has delivered `limit` bytes."""

    daemon_threads = True

    def __init__(self, port: int) -> None:
        super().__init__((ADDRESS, 0), socketserver.BaseRequestHandler)
        self.port, self.delivered, self.limit = port, 0, float("inf")

    def finish_request(self, request: object, client_address: object) -> None:
        assert isinstance(request, socket.socket)
        with suppress(OSError), socket.create_connection((ADDRESS, self.port)) as storage:
            while True:
                sender = select.select([request, storage], [], [])[0][0]
                chunk = sender.recv(1 << 16)
                if not chunk or self.delivered >= self.limit:
                    return
                if sender is storage:
                    self.delivered += len(chunk)
                (request if sender is storage else storage).sendall(chunk)


@pytest.fixture
def linked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[Repository, Link]]:
    use_cheap_keys(monkeypatch, tmp_path / "storage")
    with rest_storage(tmp_path / "storage") as storage, Link(int(storage.url.rpartition(":")[2])) as link:
        threading.Thread(target=link.serve_forever, daemon=True).start()
        url = f"rest:http://{ADDRESS}:{link.server_address[1]}"
        repository = Repository(replace(storage, url=url, cache=tmp_path / "cache"), "app", Secret("key"))
        repository.ensure()
        yield repository, link
        link.shutdown()


def write_library(folder: Path) -> int:
    """Create files with odd names, a flat folder and links, and return their size."""
    files = [folder / outer / inner for outer in NAMES for inner in NAMES]
    files += (folder / "flat" / str(number) for number in range(100))
    for file in files:
        file.parent.mkdir(0o750, parents=True, exist_ok=True)
        file.write_bytes(os.urandom(FILE_BYTES))
    (folder / "links/empty").mkdir(parents=True)
    for number, file in enumerate(files[::7]):
        (folder / f"links/\udcff{number}").hardlink_to(file)
    (folder / "a/symlink").symlink_to("../flat")
    (folder / "a/nothing").touch()
    return len(files) * FILE_BYTES


def contents(folder: Path) -> dict[Path, object]:
    found: dict[Path, object] = {}
    for path in (folder, *folder.rglob("*")):
        status, content = path.lstat(), path.is_file() and hash(path.read_bytes())
        found[path.relative_to(folder)] = (status.st_mode, status.st_nlink, status.st_mtime_ns, content)
    return found


@pytest.mark.real
@pytest.mark.system
@pytest.mark.usefixtures("each_restic")
def test_download_survives_an_outage_and_a_kill(
    linked: tuple[Repository, Link], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not OUTAGE_SECONDS:
        monkeypatch.setattr(restic_process, "MAX_RETRIES", 1)
    (repository, link), data, work = linked, tmp_path / "da[t]a", tmp_path / "work"
    size = write_library(data)
    sources = [(repository.backup("--pack-size=4", str(data)).id, str(data))]
    link.delivered = 0
    inodes = {each.lstat().st_ino for each in (data, *data.rglob("*"))}
    assert measure(repository, sources) == Extent(size, len(inodes))
    assert link.delivered < FILE_BYTES

    link.limit, end = 0.35 * size, time.monotonic() + OUTAGE_SECONDS
    while link.delivered < link.limit or time.monotonic() < end:
        with pytest.raises(BackupError):
            download(repository, sources, work, size=size)

    def work_until_killed() -> None:
        os.setsid()
        download(repository, sources, work, size=size)

    link.limit = 0.75 * size
    worker = multiprocessing.get_context("fork").Process(target=work_until_killed)
    worker.start()
    while link.delivered < link.limit and worker.is_alive():
        time.sleep(0.01)
    assert worker.pid
    os.killpg(worker.pid, signal.SIGKILL)
    worker.join()

    link.limit = float("inf")
    assert contents(download(repository, sources, work, size=size)) == contents(data)
    print(f"downloaded {link.delivered / size:.2f} times the data")
    assert link.delivered <= 1.3 * size


@pytest.mark.real
@pytest.mark.system
@pytest.mark.usefixtures("each_restic")
def test_shared_folders_keep_their_owners_after_an_interrupted_merge(
    linked: tuple[Repository, Link], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def owners(folder: Path) -> dict[Path, object]:
        found = {each.relative_to(folder): each.stat() for each in (folder, *folder.rglob("*"))}
        return {path: (each.st_uid, each.st_gid, each.st_mode) for path, each in found.items()}

    def interrupt(_: Path) -> None:
        raise KeyboardInterrupt

    require(os.geteuid() == 0, "only root can change owners")
    repository, data, work = linked[0], tmp_path / "data", tmp_path / "work"
    live = data / "shared/live"
    for name in ("a/1", "b/1", "../unmarked"):
        (live / name).parent.mkdir(parents=True, exist_ok=True)
        (live / name).write_bytes(b"content")
    for owner, path in enumerate((data, *data.rglob("*")), start=900):
        os.chown(path, owner, owner)
        path.chmod(0o2750)
    saved = (repository.backup(str(live)), repository.backup(f"--exclude={live}", str(data)))
    sources = [(each.id, str(data)) for each in saved]
    monkeypatch.setattr("gitmesh.host.backup.download._MIN_BATCH_BYTES", 1)
    with monkeypatch.context() as killed, pytest.raises(KeyboardInterrupt):
        killed.setattr(Path, "rmdir", interrupt)
        download(repository, sources, work, size=21)
    assert owners(download(repository, sources, work, size=21)) == owners(data)


def test_too_many_hard_links_stay_in_one_batch() -> None:
    def batches(files: int) -> int:
        names = [f"{number:0200}" for number in range(files)]
        entries = (SnapshotEntry(f"/data/{folder}/{name}", 2, 2, name) for folder in "ab" for name in names)
        return len(divide(entries, "snapshot", "/data", limit=files))

    assert (batches(100), batches(20_000)) == (2, 1)


def test_merge_does_not_follow_a_link_from_another_snapshot(tmp_path: Path) -> None:
    for name in ("first", "second/folder/planted", "outside"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "first/folder").symlink_to(tmp_path / "outside")
    with pytest.raises(NotADirectoryError):
        merge(tmp_path / "second", tmp_path / "first")
    assert not any((tmp_path / "outside").iterdir())
