"""Replay a saved history of a PostgreSQL server in a throwaway server without a network.

PostgreSQL's own recovery takes a missing segment for the end of the log, and reports success. `pg_waldump`
therefore reads the log first, and recovery gets a position that it must reach.
"""

from __future__ import annotations

import hashlib
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import IO

from gitmesh import fsops
from gitmesh.core.data.copy_commands import DatabaseServer
from gitmesh.core.model.wal import BASE_FILE, PARTIAL, LogBase, LogSnapshot, format_position, parse_position
from gitmesh.host.backup.dumps import helper_container, remove_helper_containers, spare_bytes
from gitmesh.host.backup.points import walk
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository
from gitmesh.host.backup.wal.pieces import join_pieces
from gitmesh.host.data.drivers.database import (
    RestoreError,
    container_process,
    run_in_container,
    without_row_data,
)
from gitmesh.host.data.drivers.postgres_load import Psql
from gitmesh.host.data.drivers.watch import StoppedError, watch_restore
from gitmesh.host.node.programs import podman

_SEGMENT = re.compile(r"[0-9A-F]{24}")
_COMMIT = re.compile(
    rb"rmgr: Transaction [^\n]*?lsn: (\w+/\w+), prev \S+ desc: COMMIT(?:_PREPARED \d+:)? (.{19})"
)
_DISORDER = timedelta(seconds=30)
"""How much older than the previous one a commit may be on a stalled server with a correct clock."""
_DONE = b"all done\n"
"""Proves that a script ended, because `podman exec` exits with 0 even if it is interrupted."""
_IDLE = 'while [ -d "$0/wal" ]; do sleep 5; done'
"""The container's main process, which also ends if a killed restore's folder is deleted."""
_READ_LOG = 'TZ=UTC LC_ALL=C pg_waldump --path="$0/wal" --rmgr=Transaction "$@"'
_UNPACK = (
    'cd "$0" && mkdir -m 700 data && tar -xf - -C data && cat >/dev/null && cd data && '
    "rm -rf pg_wal postgresql.auto.conf standby.signal && ln -s ../wal pg_wal && touch recovery.signal && "
    "echo 'local all all trust' >pg_hba.conf && : >pg_ident.conf"
)
_START = (
    'cat >"$0/data/postgresql.conf" && '
    '{ pg_ctl start -D "$0/data" -l "$0/server.log" -o "-k $PGHOST" -t 3600 >/dev/null 2>&1 </dev/null; :; }'
)
_STATE = 'if pg_ctl status -D "$0/data" >/dev/null; then sed -n 8p "$0/data/postmaster.pid"; fi; :'
_PREPARED = "SELECT database, format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts"
_SETTINGS = {
    "listen_addresses": "",
    "fsync": "off",
    "full_page_writes": "off",
    "autovacuum": "off",
    "lc_messages": "C",
    "log_min_messages": "fatal",
    "max_worker_processes": "0",  # an extension's scheduled jobs would change the data before the dump
    "hot_standby": "off",  # so the server is ready only after its promotion
    "restore_command": "false",  # the segments are already in place
    "recovery_target_timeline": "current",
    "recovery_target_action": "promote",
}


class ReplayError(BackupError):
    """The history is incomplete or does not replay, so another try would fail too."""

    def __init__(self, message: str) -> None:
        super().__init__(message, BackupCause.CORRUPT)


def check_room(history: LogSnapshot, folder: Path) -> None:
    """Raise `BackupError` unless the whole server and its log fit in the existing `folder`."""
    needed, spare = _size_of(history), spare_bytes(folder)
    if spare < needed:
        raise BackupError(
            f"a replay needs {needed // 10**6:,} MB for the whole server and its log, but {folder} has "
            f"{spare // 10**6:,} MB to spare",
            BackupCause.DISK_FULL,
        )


@contextmanager
def replayed_server(
    repository: Repository,
    history: LogSnapshot,
    second: int | None,
    folder: Path,
    doing: Callable[[str], None],
) -> Iterator[DatabaseServer]:
    """Yield a server with the commits up to the end of `second`, or with all of `history`.

    The node must have the base's image. `folder` is created in a private parent, and deleted afterwards.
    `doing` receives progress, and may raise an error to stop. Raises `BackupError` and `ContainerError`.
    """
    _remove(folder)  # after a kill
    check_room(history, folder.parent)
    fsops.make_directory(folder, 0o777)  # for the image's user
    try:
        with watch_restore(folder, disk_alone=True):
            _download_log(repository, history, folder, doing)
            server = _start_container(history.base, folder)
            target = _find_target(server, history, second, folder, doing)
            _unpack_base(server, repository, history.base, folder, doing)
            _recover(server, {**history.base.settings, **_SETTINGS, **target}.items(), folder, doing)
            _roll_back_prepared(server, history.base)
            yield server
    except StoppedError as error:
        raise BackupError(str(error), BackupCause.DISK_FULL) from None
    finally:
        _remove(folder)


def _size_of(history: LogSnapshot) -> int:
    base = history.base
    return base.size + base.segment_start(history.end) - base.segment_start(base.start) + base.segment_size


def _remove(folder: Path) -> None:
    remove_helper_containers(folder)  # it keeps its name even if an aborted attempt deleted the folder
    with fsops.RootDir(folder.parent) as parent:
        parent.remove_tree(folder.name)


def _download_log(
    repository: Repository, history: LogSnapshot, folder: Path, doing: Callable[[str], None]
) -> None:
    """Collect the segments in `wal`. Nothing is flushed, because an interrupted replay starts again."""
    wal, download = folder / "wal", folder / "download"
    fsops.make_directory(wal, 0o777)
    for number, batch in enumerate(history.batches, 1):
        activity = f"downloading part {number} of {len(history.batches)} of the log"
        doing(activity)
        repository.with_progress(partial(_repeat, doing, activity)).restore(batch, download)
        join_pieces(download)
        files = [Path(each.path) for each in walk([download]) if each.is_file(follow_symlinks=False)]
        for file in sorted(files, key=lambda each: each.suffix != PARTIAL):  # a complete one counts
            if _SEGMENT.fullmatch(name := file.name.removesuffix(PARTIAL)):
                file.chmod(0o666)
                os.truncate(file, history.base.segment_size)
                file.rename(wal / name)
        with fsops.RootDir(folder) as root:
            root.remove_tree(download.name)


def _repeat(doing: Callable[[str], None], activity: str, _done: int, _total: int) -> None:
    doing(activity)


def _start_container(base: LogBase, folder: Path) -> DatabaseServer:
    name = f"gitmesh-replay-{hashlib.sha256(bytes(folder)).hexdigest()[:8]}"
    options = ("--detach", f"--name={name}", "--network=none", "--user=postgres", "--log-driver=none")
    # The folder's own path may be too long for a socket.
    _, *command = helper_container(base.image, folder, *options, "--env=PGHOST=/tmp", "--shm-size=256m")
    podman(*command, "-c", _IDLE, str(folder))
    return DatabaseServer("postgres", "", name, base.superuser, "")


def _find_target(
    server: DatabaseServer,
    history: LogSnapshot,
    second: int | None,
    folder: Path,
    doing: Callable[[str], None],
) -> dict[str, str]:
    """Prove that the log is whole up to `second`, and return the settings that stop recovery there.

    A time as the target fails after the last commit, and would replay the start of a `DROP DATABASE`.
    """
    base = history.base
    doing("checking the log")
    last, later = _scan_log(server, history, second, folder, doing)
    if later is not None and later < base.end:
        raise ReplayError("the base has commits after that time, so the server's clock was set back")
    if last >= base.end:
        return {"recovery_target_lsn": format_position(last)}
    if later is not None:
        return {"recovery_target_lsn": format_position(base.end), "recovery_target_inclusive": "off"}
    return {}  # nothing was committed after the base


class _CommitSearch:
    """Finds the `last` commit before the first one that is `later` than `second`.

    Concurrent commits may be logged out of order, but none after `later` was acknowledged by that second.
    """

    def __init__(self, second: int | None) -> None:
        self._limit = b"9" if second is None else f"{datetime.fromtimestamp(second, UTC):%F %T}".encode()
        self.last, self.later, self._later_time = b"0/0", b"", b""

    def add(self, line: bytes) -> None:
        """Read the next line of pg_waldump's output. Raises `ReplayError`."""
        if (commit := _COMMIT.match(line)) is None:
            if b"desc: COMMIT" in line[:160]:
                raise ReplayError("this version of pg_waldump prints commits in an unknown form")
        elif commit[2] > self._limit:
            if not self.later:
                self.later, self._later_time = commit.groups()
        elif not self.later:
            self.last = commit[1]
        elif _parse_time(self._later_time) - _parse_time(commit[2]) > _DISORDER:
            raise ReplayError(
                f"the server's clock was set back from {self._later_time.decode()} UTC or later, so the log "
                "does not show which commits came before that time"
            )


def _parse_time(text: bytes) -> datetime:
    return datetime.fromisoformat(text.decode())


def _scan_log(
    server: DatabaseServer,
    history: LogSnapshot,
    second: int | None,
    folder: Path,
    doing: Callable[[str], None],
) -> tuple[int, int | None]:
    """Return the positions of the last commit up to `second`, or 0, and of the following one, if any."""
    base, search, is_done = history.base, _CommitSearch(second), False
    span = (f"--start={format_position(base.start)}", f"--end={format_position(history.end)}")
    command = _script(_READ_LOG, folder, f"--timeline={base.timeline}", *span)
    try:
        with container_process(server, command, subprocess.PIPE) as process:
            assert process.stdin is not None and process.stdout is not None
            with process.stdin, process.stdout:
                for count, line in enumerate(_line_starts(process.stdout), 1):
                    is_done = line == _DONE
                    search.add(line)
                    if count % 100_000 == 0:
                        doing(f"checked {count:,} transactions in the log")
    except RestoreError as error:
        if not search.later:  # later damage does not matter
            raise ReplayError(f"the log has a gap or is damaged: {' '.join(str(error).split())}") from None
    if not (search.later or is_done):
        raise BackupError("the check of the log was interrupted", BackupCause.INTERRUPTED)
    later = parse_position(search.later.decode()) if search.later else None
    return parse_position(search.last.decode()), later


def _line_starts(stream: IO[bytes]) -> Iterator[bytes]:
    """Yield the start of each line. A commit's line lists all its subtransactions, and has no size limit."""
    is_start = True
    for chunk in iter(partial(stream.readline, 1 << 16), b""):
        if is_start:
            yield chunk
        is_start = chunk.endswith(b"\n")


def _unpack_base(
    server: DatabaseServer, repository: Repository, base: LogBase, folder: Path, doing: Callable[[str], None]
) -> None:
    """Stream the base into the container, whose user then owns the files."""

    def chunks(archive: IO[bytes]) -> Iterator[bytes]:
        for count, chunk in enumerate(iter(partial(archive.read, 10**6), b"")):
            if count % 50 == 0:
                doing(f"downloaded {count:,} of {base.size // 10**6:,} MB of the server's base")
            yield chunk

    with repository.stream("dump", "--no-lock", "--", base.id, f"/{BASE_FILE}") as archive:
        _run(server, _UNPACK, folder, chunks(archive))


def _recover(
    server: DatabaseServer, settings: Iterable[tuple[str, str]], folder: Path, doing: Callable[[str], None]
) -> None:
    """Start the server with only `settings`, because its own may name files and programs. Wait for it."""
    escapes = str.maketrans({"'": "''", "\\": "\\\\", "\n": "\\n"})
    _run(
        server,
        _START,
        folder,
        (f"{key} = '{value.translate(escapes)}'\n".encode() for key, value in settings),
    )
    started = time.monotonic()
    while (state := _run(server, _STATE, folder).strip()) != b"ready":
        if not state:
            raise ReplayError(f"the log does not replay: {_fatal_error(folder / 'server.log')}")
        elapsed = time.monotonic() - started
        doing(f"replaying the log for {int(elapsed) // 60} min")
        time.sleep(min(0.1 + elapsed / 10, 5))


def _roll_back_prepared(server: DatabaseServer, base: LogBase) -> None:
    """End the prepared transactions, which outlive a promotion. A dump would wait forever for their locks."""
    if base.settings.get("max_prepared_transactions", "0") == "0":
        return
    psql = Psql(server)
    try:
        found = iter(psql.query("postgres", _PREPARED))
        for database, statement in zip(found, found, strict=True):
            psql.query(database, statement)
    except RestoreError as error:
        raise ReplayError(f"a prepared transaction remains: {without_row_data(str(error))}") from None


def _fatal_error(log: Path) -> str:
    """Return the server's first error without its details, which may quote rows."""
    with log.open("rb") as file:
        found = re.search(rb"(?:FATAL|PANIC): +(.{1,300})", file.read(1 << 20))
    return found[1].decode(errors="replace") if found else "the server was killed"


def _script(text: str, folder: Path, *arguments: str) -> tuple[str, ...]:
    return ("sh", "-c", f"{text} && echo '{_DONE.decode().strip()}'", str(folder), *arguments)


def _run(server: DatabaseServer, script: str, folder: Path, feed: Iterable[bytes] = ()) -> bytes:
    try:
        output = run_in_container(server, *_script(script, folder), feed=feed)
    except RestoreError as error:
        raise BackupError(f"the replay's container failed: {' '.join(str(error).split())}") from None
    if not output.endswith(_DONE):
        raise BackupError("the replay was interrupted", BackupCause.INTERRUPTED)
    return output.removesuffix(_DONE)
