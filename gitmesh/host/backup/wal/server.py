"""Read a PostgreSQL server's log position, and maintain the slot that keeps its unsaved log."""

from __future__ import annotations

import hashlib
import re
import shutil
import struct
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath

from msgspec import Struct

from gitmesh.core.model.wal import SLOT, SLOT_LIMIT, LogBase, format_position, parse_position
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import Backend, BackendDownError, BackendTimeoutError, RejectedError
from gitmesh.host.adapters.postgres import Postgres
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.backup.restic import BackupError
from gitmesh.host.backup.wal.state import LogTarget, load_target, uploaded_servers

SERVER_ERRORS = (BackendDownError, BackendTimeoutError, RejectedError)
_MEBIBYTE = 1 << 20
_FIRST_VERSION = 130000
"""Earlier versions cannot limit a slot."""
_CONTROL = struct.Struct("=Q8xi4xqQ")
"""The start of pg_control: the system identifier, the state, its time, and the last checkpoint's position."""
_SHUT_DOWN = 1
_LAYOUT = """SELECT current_setting('data_directory'), current_setting('server_version_num')::int,
EXISTS (SELECT FROM pg_tablespace WHERE spcname NOT IN ('pg_default', 'pg_global'))"""
_POSITION = """SELECT system_identifier::text, pg_postmaster_start_time()::text, flushed::text,
pg_current_wal_lsn() = flushed, left(pg_walfile_name(flushed), 8),
(SELECT setting::bigint FROM pg_settings WHERE name = 'wal_segment_size')
FROM pg_control_system(), pg_current_wal_flush_lsn() flushed"""
_INSERTED = """SELECT pg_current_wal_insert_lsn()::text, setting::int
FROM pg_settings WHERE name = 'wal_writer_delay'"""
_SEGMENT_HEADER = 40
_SLOT_START = (
    "SELECT restart_lsn::text FROM pg_replication_slots WHERE slot_name = :slot AND wal_status <> 'lost'"
)
_DROP_SLOT = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = :slot"
_LIMIT = "SELECT setting::bigint, source FROM pg_settings WHERE name = :name"
_IN_FILES = """SELECT name, setting, sourcefile LIKE '%/postgresql.auto.conf'
FROM pg_file_settings WHERE name IN (:limit, :replaced) ORDER BY seqno"""
_OURS = "+"
"""The sign that tells gitmesh's limit from one that the operator has set with ALTER SYSTEM."""
_REPLACED = "gitmesh.replaced_slot_limit"
"""The setting that keeps the operator's value meanwhile, so that it moves with the data directory."""
_UNITS = {"B": 1, "kB": 1 << 10, "": _MEBIBYTE, "MB": _MEBIBYTE, "GB": 1 << 30, "TB": 1 << 40}
_HAS_UNLOGGED = "SELECT EXISTS (SELECT FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r')"


class NotCoveredError(Exception):
    """Continuous backups do not support this server, for the reason in the message."""


class LogPosition(Struct, frozen=True, kw_only=True):
    """The log in `cluster` is durable up to `end`, and has every write that was acknowledged by `time`.

    `run` changes when the server restarts. A stopped server tells neither its timeline nor its segment size.
    """

    cluster: Path
    system: str
    run: str
    end: int
    time: int
    timeline: int = 0
    segment_size: int = 0
    is_flushed: bool = True
    """Whether the server has written nothing after `end`."""

    @property
    def folder(self) -> Path:
        return self.cluster / "pg_wal"


@contextmanager
def admin_session(backend: Backend) -> Iterator[PostgresSession]:
    with Postgres().admin_session(backend, "postgres") as session:
        yield session


def running_position(session: PostgresSession, target: LogTarget) -> LogPosition:
    """Raises `NotCoveredError` and `SERVER_ERRORS`."""
    ((directory, version, has_tablespaces),) = session.run(_LAYOUT)
    if version < _FIRST_VERSION:
        raise NotCoveredError("older than PostgreSQL 13")
    if has_tablespaces:
        raise NotCoveredError("it has tablespaces")
    cluster, now = _host_path(target, PurePosixPath(directory)), int(time.time())
    if (cluster / "pg_wal").resolve() != cluster / "pg_wal" or not (cluster / "pg_wal").is_dir():
        raise NotCoveredError("its pg_wal is not a plain folder in its data directory")
    _await_flush(session)
    ((system, run, flushed, is_flushed, timeline, segment_size),) = session.run(_POSITION)
    return LogPosition(
        cluster=cluster,
        system=system,
        run=run,
        end=parse_position(flushed),
        time=now,
        timeline=int(timeline, 16),
        segment_size=segment_size,
        is_flushed=is_flushed,
    )


def _await_flush(session: PostgresSession) -> None:
    """Wait for commits that were acknowledged before their flush, as with `synchronous_commit = off`.

    That takes at most three rounds of the log writer. An open transaction's records may stay unflushed.
    """
    ((text, delay),) = session.run(_INSERTED)
    inserted, deadline = parse_position(text), time.monotonic() + 3 * delay / 1000
    if inserted % _MEBIBYTE == _SEGMENT_HEADER:  # the segment is still empty
        inserted -= _SEGMENT_HEADER
    while parse_position(session.one("SELECT pg_current_wal_flush_lsn()::text")) < inserted:
        if time.monotonic() > deadline:
            return
        time.sleep(0.05)


def _host_path(target: LogTarget, directory: PurePosixPath) -> Path:
    if not target.container:
        return Path(directory).resolve()
    around = [each for each in target.mounts if directory.is_relative_to(each)]
    if not around or str(directory / "pg_wal") in target.mounts:
        raise NotCoveredError("its data is not in one directory of the mesh")
    mount = max(around, key=len)
    return Path(target.mounts[mount]).resolve() / directory.relative_to(mount)


def holds_other_cluster(cluster: Path, system: str) -> bool:
    """Return whether the directory now has another cluster than `system`, as after a major upgrade."""
    with suppress(OSError, struct.error), RootDir(cluster) as files:
        return str(_CONTROL.unpack_from(files.read("global/pg_control"))[0]) != system
    return False


def stopped_position(cluster: Path) -> LogPosition | None:
    """Return the position of a server that has shut down cleanly, or else None."""
    try:
        with RootDir(cluster) as files:
            system, state, stopped, checkpoint = _CONTROL.unpack_from(files.read("global/pg_control"))
    except (OSError, struct.error):
        return None
    if state != _SHUT_DOWN:
        return None
    # The shutdown checkpoint is the last record, and changes no data.
    return LogPosition(
        cluster=cluster, system=str(system), run=f"stopped {checkpoint}", end=checkpoint, time=stopped + 1
    )


def segment_head(position: LogPosition, base: LogBase, end: int) -> Iterator[bytes]:
    """Yield the log from the start of its segment up to `end`. Raises OSError."""
    left = end - base.segment_start(end - 1)
    with RootDir(position.folder) as files, files.reader(base.segment_name(end - 1)) as file:
        while left and (chunk := file.read(min(left, _MEBIBYTE))):
            left -= len(chunk)
            yield chunk


def segment_digest(position: LogPosition, base: LogBase, end: int) -> str:
    digest = hashlib.sha256()
    for chunk in segment_head(position, base, end):
        digest.update(chunk)
    return digest.hexdigest()[:32]


def slot_start(session: PostgresSession) -> int | None:
    """Return the position from which the slot keeps the log, or None if it is missing or lost."""
    text = session.one(_SLOT_START, slot=SLOT)
    return parse_position(text) if text else None


def renew_slot(session: PostgresSession, position: LogPosition) -> None:
    """Keep the log from now on. The limit comes first, so that the slot can never fill the disk."""
    session.run(_DROP_SLOT, slot=SLOT)
    limit_slot(session, position, 0)
    session.run("SELECT pg_create_physical_replication_slot(:slot, true)", slot=SLOT)


def advance_slot(session: PostgresSession, position: int) -> None:
    if (start := slot_start(session)) is not None and start < position:
        statement = "SELECT pg_replication_slot_advance(:slot, CAST(:position AS text)::pg_lsn)"
        session.run(statement, slot=SLOT, position=format_position(position))


def limit_slot(session: PostgresSession, position: LogPosition, kept: int) -> int:
    """Limit the slot, which now keeps `kept` bytes, to a quarter of the free space, and return the limit.

    An operator's smaller limit stays.
    """
    wanted = max(1, (shutil.disk_usage(position.folder).free + kept) // 4 // _MEBIBYTE)
    ((current, source),) = session.run(_LIMIT, name=SLOT_LIMIT)
    if source == "command line":  # it overrides ALTER SYSTEM
        if current < 0:
            session.run(_DROP_SLOT, slot=SLOT)
            raise BackupError(f"the server's command disables {SLOT_LIMIT}; remove that option")
        return int(current) * _MEBIBYTE
    limits = _read_limits(session)
    own = _bytes_of(limits.altered or limits.configured)
    if own is not None and own <= wanted * _MEBIBYTE:
        _restore_limit(session, limits)
        return own
    # The margin keeps small changes of the free space from reloading the server.
    current = (_bytes_of(limits.ours) or -1) // _MEBIBYTE
    if not wanted * 3 // 4 <= current <= wanted:
        current = max(1, wanted * 9 // 10)
        if limits.altered != limits.replaced:
            _alter_system(session, _REPLACED, limits.altered)
        _alter_system(session, SLOT_LIMIT, f"{_OURS}{current}MB")
        session.run("SELECT pg_reload_conf()")
    return int(current) * _MEBIBYTE


class _Limits(Struct, frozen=True, kw_only=True):
    """The values of `SLOT_LIMIT` in the server's files, each empty if it is not set."""

    ours: str
    altered: str
    """The operator's value from ALTER SYSTEM, even if ours has replaced it."""
    configured: str
    replaced: str


def _read_limits(session: PostgresSession) -> _Limits:
    rows = session.run(_IN_FILES, limit=SLOT_LIMIT, replaced=_REPLACED)
    values = {(name, is_altered): value for name, value, is_altered in rows}
    altered, replaced = values.get((SLOT_LIMIT, True), ""), values.get((_REPLACED, True), "")
    ours = altered if altered.startswith(_OURS) else ""
    configured = values.get((SLOT_LIMIT, False), "")
    return _Limits(ours=ours, altered=replaced if ours else altered, configured=configured, replaced=replaced)


def _bytes_of(limit: str) -> int | None:
    """Return None for no limit."""
    found = re.fullmatch(r"\s*\+?(\d+(?:\.\d*)?)\s*([kMGT]?B|)\s*", limit)
    return int(float(found[1]) * _UNITS[found[2]]) if found else None


def _alter_system(session: PostgresSession, name: str, value: str) -> None:
    """Set `name`, or remove it if `value` is empty."""
    if name == _REPLACED:  # before PostgreSQL 17, ALTER SYSTEM accepts only names that the session knows
        session.run(f"SET {name} = ''")
    literal = session.one("SELECT quote_literal(CAST(:value AS text))", value=value)
    session.run(f"ALTER SYSTEM SET {name} = {literal}" if value else f"ALTER SYSTEM RESET {name}")


def _restore_limit(session: PostgresSession, limits: _Limits) -> None:
    if limits.ours:
        _alter_system(session, SLOT_LIMIT, limits.altered)
        session.run("SELECT pg_reload_conf()")
    if limits.replaced:
        _alter_system(session, _REPLACED, "")


def release_slot(session: PostgresSession) -> None:
    """Drop the slot, and put the operator's limit back."""
    session.run(_DROP_SLOT, slot=SLOT)
    _restore_limit(session, _read_limits(session))


def release_all_slots(root: RootDir) -> Iterator[str]:
    """Release every server with an uploader, and yield a warning for each that keeps its slot."""
    for target in filter(None, (load_target(root, each) for each in uploaded_servers(root))):
        try:
            with admin_session(target.backend) as session:
                release_slot(session)
        except SERVER_ERRORS as error:
            yield (
                f"{target.identity} keeps a replication slot, and with it a limited amount of log: {error}; "
                f"to drop it, run: SELECT pg_drop_replication_slot('{SLOT}')"
            )


def databases_with_unlogged_tables(session: PostgresSession, backend: Backend) -> Iterator[str]:
    query = "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate ORDER BY 1"
    for (name,) in session.run(query):
        # The database may be dropped or renamed meanwhile.
        with suppress(*SERVER_ERRORS), Postgres().admin_session(backend, name) as inside:
            if inside.one(_HAS_UNLOGGED):
                yield name
