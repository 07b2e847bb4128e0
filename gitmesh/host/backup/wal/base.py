"""Stream a base of a PostgreSQL server into its log repository, while its log is still being uploaded."""

from __future__ import annotations

import os
import re
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import IO

from gitmesh.core.model.wal import BASE_FILE, BASE_TAG, LogBase, parse_position
from gitmesh.fsops import RootDir
from gitmesh.host.backup.restic import MEMORY, BackupCause, BackupError, ProgressCallback, Repository, Saved
from gitmesh.host.backup.restic_process import tail_of
from gitmesh.host.backup.wal import server as wal_server
from gitmesh.host.backup.wal.server import SERVER_ERRORS, LogPosition, NotCoveredError
from gitmesh.host.backup.wal.state import LogTarget
from gitmesh.host.backup.wal.upload import uploader_of
from gitmesh.host.node.programs import last_line

_DONE = "done."
_SCRIPT = f'IFS= read -r p; PGPASSWORD=$p "$@" && echo {_DONE} >&2'
"""Reads the password from standard input. `podman exec` exits with 0 even if it is interrupted."""
_OPTIONS = ("--pgdata=-", "--format=tar", "--wal-method=none", "--checkpoint=fast", "--no-manifest")
_END_OF_ARCHIVE = bytes(1024)
_START = re.compile(rb"START WAL LOCATION: ([0-9A-F]+/[0-9A-F]+)")
_REPLAY_SETTINGS = (
    "lc_monetary",  # pg_dump prints `money` in this locale
    "max_connections",
    "max_locks_per_transaction",
    "max_prepared_transactions",
    "max_wal_senders",
    "max_worker_processes",
    "shared_preload_libraries",
)


def take_base(root: RootDir, identity: str, progress: ProgressCallback = lambda _done, _total: None) -> None:
    """Save a base and its first log snapshot. Raises `BackupError` and OSError."""
    try:
        _take_base(root, identity, progress)
    except (NotCoveredError, *SERVER_ERRORS) as error:
        raise BackupError(f"cannot take a base: {error}", BackupCause.DUMP) from None


def _take_base(root: RootDir, identity: str, progress: ProgressCallback) -> None:
    with uploader_of(root, identity) as uploader:
        uploader.try_upload()
        before, target, location = uploader.progress.last, uploader.target, uploader.progress.location
        with wal_server.admin_session(target.backend) as session:
            first = wal_server.running_position(session, target)
            # After a failed upload, the slot may still have the log that continues the history.
            if wal_server.slot_start(session) is None or not (before or uploader.progress.cause):
                wal_server.renew_slot(session, first)
            names = (*_REPLAY_SETTINGS, "port", "unix_socket_directories")
            settings = {name: session.one("SELECT current_setting(:name)", name=name) for name in names}
    command = _client_command(target, first, settings.pop("unix_socket_directories"), settings.pop("port"))
    saved, start = _stream_base(target.repository(root).with_progress(progress), target, command)
    with uploader_of(root, identity) as uploader:
        if uploader.progress.location != location:
            raise BackupError("the storage changed during the base", BackupCause.INTERRUPTED)
        with wal_server.admin_session(uploader.target.backend) as session:
            end = wal_server.running_position(session, target).end
        base = LogBase(
            id=saved.id,
            system=first.system,
            timeline=first.timeline,
            segment_size=first.segment_size,
            start=start,
            end=end,
            time=int(time.time()) + 1,
            size=saved.size,
            image=target.image,
            superuser=target.login,
            settings=settings,
        )
        uploader.progress.unlogged_checked = 0
        uploader.start_history(base, first.run, before)


def _client_command(target: LogTarget, position: LogPosition, sockets: str, port: str) -> list[str]:
    """Return the command for pg_basebackup. The image allows replication only from inside its container."""
    prefix, server = [], (f"--host={target.address}", f"--port={target.port}")
    if target.container:
        files = position.cluster.stat()
        prefix = [
            "podman",
            "exec",
            "--interactive",
            f"--user={files.st_uid}:{files.st_gid}",
            target.container,
        ]
        server = (f"--host={sockets.partition(',')[0].strip() or '127.0.0.1'}", f"--port={port}")
    login = (f"--username={target.login}", "--no-password")
    return [*prefix, "sh", "-c", _SCRIPT, "sh", "pg_basebackup", *server, *login, *_OPTIONS]


def _stream_base(repository: Repository, target: LogTarget, command: list[str]) -> tuple[Saved, int]:
    """Return the snapshot of a complete base, and the position at which its replay starts."""
    reading, writing = os.pipe()
    with (
        tempfile.TemporaryFile(dir=MEMORY) as errors,
        os.fdopen(writing, "wb") as sink,
        os.fdopen(reading, "rb") as source,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors) as client,
        ThreadPoolExecutor(1) as pool,
    ):
        assert client.stdin is not None and client.stdout is not None
        relayed = pool.submit(_relay, client.stdout, sink)
        try:
            with suppress(BrokenPipeError), client.stdin:
                client.stdin.write(target.secrets["admin"].encode() + b"\n")
            options = (f"--tag={BASE_TAG}", "--stdin", f"--stdin-filename={BASE_FILE}")
            saved = repository.backup(*options, stdin=source)
        except BaseException as error:
            # restic fails on empty input, for which the client has the cause.
            has_failed = relayed.done() and not relayed.result()[0] and isinstance(error, BackupError)
            source.close()
            client.kill()
            if not has_failed:
                raise
            saved = Saved()
        head, tail = relayed.result()
        code, output, start = client.wait(), tail_of(errors), _START.search(head)
        if code or last_line(output) != _DONE or tail != _END_OF_ARCHIVE or start is None:
            why = " ".join(output.replace(_DONE, "").split())[:300] or "pg_basebackup was interrupted"
            raise BackupError(f"the base is incomplete: {why}", BackupCause.DUMP)
    return saved, parse_position(start[1].decode())


def _relay(archive: IO[bytes], sink: IO[bytes]) -> tuple[bytes, bytes]:
    """Copy the archive, and return its start, which has the backup label, and its last blocks."""
    head = tail = b""
    with suppress(BrokenPipeError), sink, archive:
        while chunk := archive.read(1 << 20):
            head = head or chunk[:4096]
            tail = (tail + chunk[-len(_END_OF_ARCHIVE) :])[-len(_END_OF_ARCHIVE) :]
            sink.write(chunk)
    return head, tail
