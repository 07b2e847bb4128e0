"""A pull never exposes secrets to other users of the machine, even briefly."""

from __future__ import annotations

import ctypes
import os
import shutil
import stat
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from gitmesh import fsops
from tests.canary import encodings
from tests.host.settled_mesh import copy_of
from tests.real import require
from tests.test_fsops import AT_FDCWD, RENAME_EXCHANGE, allow_traversal, become_nobody
from tests.world import World

SEEN, UNSEEN, READ_NOTHING = 3, 0, 4


@pytest.fixture
def world(settled: World, tmp_path: Path) -> World:
    """Return a mesh in which athens has lost /run and /var, so that a pull rewrites every file."""
    world = copy_of(settled, tmp_path / "world")
    for name in ("run", "var"):
        shutil.rmtree(world.root("athens") / name)
    return world


# --- files, at every instant ---------------------------------------------------------------------------


@contextmanager
def umask(value: int) -> Iterator[None]:
    before = os.umask(value)
    try:
        yield
    finally:
        os.umask(before)


def read_by_nobody(folder: Path, stop: int) -> int:
    """Scan `folder` for secrets as uid 65534 until `stop` is closed, and return an exit status."""
    become_nobody()
    os.set_blocking(stop, False)
    unseen = READ_NOTHING
    while True:
        for where, _, names in os.walk(folder):
            for name in names:
                with suppress(OSError):
                    if encodings(Path(where, name).read_bytes()):
                        return SEEN
                    unseen = UNSEEN
        with suppress(BlockingIOError):
            if os.read(stop, 1) == b"":
                return unseen


@contextmanager
def reader(folder: Path) -> Iterator[Callable[[], int]]:
    """Start a process that scans for secrets. Yield a function that stops it and returns its status."""
    stop, hold = os.pipe()
    child = os.fork()
    if child == 0:
        os.close(hold)
        os._exit(read_by_nobody(folder, stop))
    os.close(stop)

    def ended() -> int:
        os.close(hold)
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

    yield ended


@pytest.mark.rule("C10", "S55")
@pytest.mark.parametrize("mask", [0o000, 0o077])
@pytest.mark.real
def test_row_55_another_user_reads_no_secret_during_a_pull(world: World, mask: int) -> None:
    require(os.geteuid() == 0, "reading as another user needs root")
    athens = world.root("athens")
    allow_traversal(athens / "run")
    (athens / "open").write_text("to be read")
    with umask(mask), reader(athens) as ended:
        for _ in range(3):
            assert world.pull("athens").stale == ""
            shutil.rmtree(athens / "run")
        assert world.pull("athens").stale == ""
        assert ended() == UNSEEN
    assert any(encodings(path.read_bytes()) for path in athens.rglob("run/**/*") if path.is_file())


@pytest.mark.rule("S55")
@pytest.mark.real
def test_row_55_reader_detects_an_exposed_secret(tmp_path: Path) -> None:
    """Positive control for the test above."""
    require(os.geteuid() == 0, "reading as another user needs root")
    allow_traversal(tmp_path / "x")
    tmp_path.chmod(0o755)
    with reader(tmp_path) as ended:
        (tmp_path / "open").write_bytes(b"GM" + b"CANARY")
        (tmp_path / "open").chmod(0o644)
        threading.Event().wait(0.2)
        assert ended() == SEEN
    (tmp_path / "open").unlink()


@pytest.mark.integration
@pytest.mark.rule("C10", "S55")
@pytest.mark.parametrize("mask", [0o000, 0o077])
def test_row_55_secret_files_are_never_world_accessible(
    world: World, monkeypatch: pytest.MonkeyPatch, mask: int
) -> None:
    athens = world.root("athens")
    held: set[str] = set()
    exposed: list[tuple[str, str]] = []

    def look(operation: str, path: str) -> None:
        for file in (athens / "run").rglob("*"):
            about = file.lstat()
            if stat.S_ISREG(about.st_mode) and encodings(file.read_bytes()):
                held.add(file.name)
                if about.st_mode & 0o007:
                    exposed.append((operation, str(file)))

    monkeypatch.setattr(fsops, "fault", look)
    with umask(mask):
        assert world.pull("athens").stale == ""
    assert any(name.startswith(fsops.STAGED) for name in held), "also while it is staged"
    assert exposed == []
    assert stat.S_IMODE((athens / "run/gitmesh/secrets").stat().st_mode) == 0o700


# --- a file that is replaced between the check and the read ----------------------------------------------


@pytest.mark.rule("S57")
def test_row_57_private_file_check_and_read_are_atomic(tmp_path: Path) -> None:
    """A private and an exposed file are swapped continuously. The exposed one must never be read."""
    key, other = tmp_path / "key", tmp_path / "other"
    fsops.write(key, b"private", 0o600)
    fsops.write(other, b"exposed", 0o644)
    rename, done = ctypes.CDLL(None).renameat2, threading.Event()

    def swap() -> None:
        while not done.is_set():
            assert rename(AT_FDCWD, os.fsencode(key), AT_FDCWD, os.fsencode(other), RENAME_EXCHANGE) == 0

    racer = threading.Thread(target=swap)
    racer.start()
    read, refused = set(), 0
    try:
        for _ in range(20_000):
            try:
                read.add(fsops.read_private(key))
            except fsops.ExposedFileError:
                refused += 1
    finally:
        done.set()
        racer.join()
    assert read == {b"private"} and refused


# --- arguments and environments ------------------------------------------------------------------------


def children() -> Iterator[tuple[str, bytes, bytes]]:
    """Yield the name, arguments and environment of each child process."""
    # Scanning all of /proc would be slow enough to miss short-lived processes.
    for thread in Path("/proc", str(os.getpid()), "task").iterdir():
        with suppress(OSError):
            for number in (thread / "children").read_text().split():
                of = Path("/proc", number)
                with suppress(OSError):
                    yield (
                        (of / "comm").read_text(),
                        (of / "cmdline").read_bytes(),
                        (of / "environ").read_bytes(),
                    )


@pytest.mark.integration
@pytest.mark.rule("C10", "S58")
def test_row_58_no_program_that_a_pull_starts_shows_a_secret(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PYTEST_CURRENT_TEST")
    done, seen = threading.Event(), set()
    shown: list[str] = []

    def sample() -> None:
        while not done.is_set():
            for name, *texts in children():
                seen.add(name)
                shown.extend(name for text in texts if encodings(text) or b"AGE-SECRET-KEY" in text)

    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        # Without its state, the vault decrypts and re-encrypts its stored secrets.
        for store in world.store().glob("*/_state.json"):
            store.unlink()
        for node in ("athens", "delphi"):
            world.pull(node)
    finally:
        done.set()
        sampler.join()
    assert any("git" in name for name in seen), seen
    assert shown == []
