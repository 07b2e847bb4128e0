"""Find a server's log repositories, and list and expire their snapshots."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from functools import partial

from msgspec.structs import replace

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.snapshot_tags import short_id
from gitmesh.core.model.wal import BASE_TAG, LogSnapshot, log_identity, needed_snapshots, select_history
from gitmesh.host.backup.points import all_snapshots, repository_of
from gitmesh.host.backup.restic import BackupStorage, Repository
from gitmesh.host.backup.snapshot_ids import SnapshotIndex
from gitmesh.trust.secret import Secret

_RECENT_SECONDS = 3600
"""How long a superseded snapshot stays, because a restore on another node may have just selected it."""
_REPACK_BYTES, _REPACK_SECONDS = 256 << 20, 20
"""The limits for rewriting data, during which the repository accepts no upload."""


def log_repository(storage: BackupStorage, identity: str, generation: int, password: Secret) -> Repository:
    return repository_of(storage, log_identity(identity), generation, password)


def list_logs(repository: Repository) -> list[LogSnapshot]:
    """Return a repository's log snapshots; none if it was never created. Raises `BackupError`."""
    return _intact_logs(all_snapshots(repository))


def _intact_logs(snapshots: Sequence[Json]) -> list[LogSnapshot]:
    """Omit the histories that have lost a snapshot, so that their time shows as a gap."""
    present = {each["id"] for each in snapshots}
    return [each for each in _parse_logs(snapshots) if present >= {each.base.id, *each.earlier}]


def _parse_logs(snapshots: Sequence[Json]) -> list[LogSnapshot]:
    """Return the log snapshots, oldest first.

    One that is dated after a later one is from before the clock was set back. It counts only for its base's
    time, or it would be selected for writes that it lacks.
    """
    index = SnapshotIndex(snapshots)
    parsed = [_with_full_ids(each, index) for each in map(_parse_log, snapshots) if each]
    logs, limits = [], dict[str, int]()
    for each in sorted(parsed, key=lambda each: -each.sequence):
        limits[each.base.id] = min(each.time, limits.get(each.base.id, each.time))
        logs.append(each if each.time == limits[each.base.id] else replace(each, time=each.base.time))
    return logs[::-1]


def _parse_log(snapshot: Json) -> LogSnapshot | None:
    return LogSnapshot.from_tags(snapshot["id"], snapshot.get("tags") or ())


def _with_full_ids(log: LogSnapshot, index: SnapshotIndex) -> LogSnapshot:
    """Expand the short IDs of 0.6.0. Of two batches with the same one, only one continues the history."""
    earlier: list[str] = []
    following = log.id
    for id_ in reversed(log.earlier):
        following = index.expand(id_, partial(_precedes, index.matching(following)))
        earlier.append(following)
    base = replace(log.base, id=index.expand_earlier(log.base.id, BASE_TAG, log.base.time))
    return replace(log, base=base, earlier=tuple(reversed(earlier)))


def _precedes(following: Iterable[Json], snapshot: Json) -> bool:
    """Return whether `snapshot` ends the batch before one of the `following` snapshots."""
    batch, successors = _parse_log(snapshot), filter(None, map(_parse_log, following))
    if batch is None or not batch.is_full:
        return False
    return any(each.start == batch.next_start and each.sequence > batch.sequence for each in successors)


def list_whole_logs(repository: Repository, recorded: LogSnapshot | None) -> list[LogSnapshot]:
    """Return the log snapshots after deleting the newest if it lacks a segment. Raises `BackupError`.

    restic saves a snapshot even if it cannot read a file. `recorded` is known to be whole.
    """
    logs = list_logs(repository)
    if logs and not (recorded and recorded.id == logs[-1].id):
        newest = logs[-1]
        nodes = map(json.loads, repository.run("ls", "--json", "--no-lock", "--", newest.id).splitlines())
        if sum(each.get("size", 0) for each in nodes) != newest.end - newest.start:
            repository.run("forget", "--", newest.id)
            return logs[:-1]
    return logs


def expire_logs(repository: Repository, now: int, keep: int, *, keeps_newest: bool) -> list[LogSnapshot]:
    """Delete what the last `keep` seconds do not need, and return the rest. Raises `BackupError`.

    No base may be in progress. With `keeps_newest`, the newest history stays however old it is.
    """
    snapshots = all_snapshots(repository)
    logs, since = _intact_logs(snapshots), now - keep
    # restic omits a snapshot that it fails to load, so a broken history may be whole again tomorrow.
    needed = needed_snapshots(logs, since) | needed_snapshots(_parse_logs(snapshots), since)
    if keeps_newest and (newest := select_history(logs)):
        needed.update((newest.base.id, *newest.batches))
    needed.update(each.id for each in logs if each.base.id in needed and each.time > now - _RECENT_SECONDS)
    # A snapshot that shares a needed one's short ID stays too, in case 0.6.0 meant it.
    kept = set(map(short_id, needed))
    if unneeded := sorted(each["id"] for each in snapshots if short_id(each["id"]) not in kept):
        rate = repository.storage.bytes_per_second
        repack = min(_REPACK_BYTES, rate * _REPACK_SECONDS or _REPACK_BYTES)
        repository.run("forget", "--prune", f"--max-repack-size={repack}", "--", *unneeded)
    return _intact_logs([each for each in snapshots if short_id(each["id"]) in kept])
