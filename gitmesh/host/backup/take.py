"""Take one restore point: directories, databases, buckets and keys as they were at one instant.

Directories and buckets are saved while the application runs, and again during a short pause in which the
dumps take their snapshots. Only the last snapshot, which holds the manifest, makes a restore point.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, ExitStack, closing, nullcontext, suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.backup import DumpSpec, Manifest, Point, SavedDump
from gitmesh.core.model.codec import encode_document
from gitmesh.fsops import RootDir
from gitmesh.host.backup.dumps import inspect_source, spare_bytes, start_dump
from gitmesh.host.backup.points import MANIFEST, point_tags, walk
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository, Saved, literal_pattern
from gitmesh.host.backup.state import KEY_SPOOL, SCRATCH
from gitmesh.host.node.programs import run
from gitmesh.trust.secret import Secret

_TRANSFER_FOLDERS = (".gitmesh.staging-*", ".gitmesh.replaced-*")
_TIMESTAMP_SLACK_SECONDS = 2
"""File systems round timestamps down."""


class PointRequest(Struct, frozen=True, kw_only=True):
    """What to save. `manifest` and `point` lack only the results. Mappings are keyed by requirement."""

    manifest: Manifest
    point: Point
    exclude: Mapping[str, tuple[str, ...]]
    databases: Mapping[str, tuple[DumpSpec, Secret]]
    keys: Mapping[str, Secret]
    previous: int
    """When the previous point's backup started, or 0."""
    pause: Callable[[], AbstractContextManager[object]]
    max_pause: int
    in_containers: bool


def take_point(root: RootDir, repository: Repository, request: PointRequest) -> Point:
    """Save and return a restore point. The caller empties `SCRATCH` and `KEY_SPOOL` afterwards.

    Raises `BackupError`, `ContainerError` and `OSError`.
    """
    scratch = Path(root.shown(SCRATCH)).absolute()
    folders = [Path(each) for each in request.manifest.directories.values()]
    databases = {name: each for name, each in request.databases.items() if each[0].engine != "s3"}
    facts = {name: inspect_source(*each) for name, each in databases.items()}
    with ExitStack() as stack:
        buckets = {}
        for name in sorted(request.databases.keys() - databases.keys()):
            from gitmesh.host.backup.buckets import BucketDump  # load the client only if needed

            bucket = BucketDump(*request.databases[name], scratch / f"{name}.zip")
            buckets[name] = stack.enter_context(closing(bucket))
            bucket.update()
        room, started = spare_bytes(scratch) // max(1, len(facts)), time.time()
        files = _save_live_files(repository, request, folders) if folders else Saved()
        for bucket in buckets.values():
            bucket.update()  # catch up, to keep the pause short
        # A single database is consistent by itself.
        with request.pause() if folders or buckets or len(facts) > 1 else nullcontext():
            deadline, dumps = time.monotonic() + request.max_pause, {}
            for name, (spec, password) in databases.items():
                file = scratch / f"{name}.sql"
                dump = start_dump(
                    spec, password, facts[name], file, room=room, in_container=request.in_containers
                )
                dumps[name] = stack.enter_context(dump)
            try:
                if _mark_changed_files(folders, started) or files is None:
                    files = repository.backup(*_file_arguments(request), limit=deadline - time.monotonic())
                archives = {name: bucket.update(deadline) for name, bucket in buckets.items()}
                for each in dumps.values():
                    each.await_snapshot(deadline)
            except BackupError as error:
                if error.cause is not BackupCause.TIMEOUT:
                    raise
                raise BackupError(
                    f"`max-pause` ({request.max_pause}s) is too short: {error}", error.cause
                ) from None
        saved = {}
        for name, each in dumps.items():
            each.finish()
            saved[name] = SavedDump(
                engine=each.spec.engine,
                image=each.spec.image,
                name=each.spec.name,
                path=str(each.file),
                # A migration may have dropped tables meanwhile.
                tables=min(facts[name].tables, inspect_source(*request.databases[name]).tables),
                preload=facts[name].preload,
            )
    request = replace(request, manifest=replace(request.manifest, buckets=archives))
    return _save_manifest(root, repository, request, files, saved)


def _save_live_files(repository: Repository, request: PointRequest, folders: list[Path]) -> Saved | None:
    """Upload the bulk of the files. Return None if some could not be read, as when they are deleted."""
    # After a sync, the next write to a memory-mapped file updates its modification time.
    run("sync", "--file-system", *map(str, folders))
    _mark_changed_files(folders, request.previous)
    try:
        return repository.backup(*_file_arguments(request))
    except BackupError as error:
        if error.cause is not BackupCause.UNREADABLE:
            raise
        return None


def _file_arguments(request: PointRequest) -> list[str]:
    folders = request.manifest.directories
    literal = {name: literal_pattern(path) for name, path in folders.items()}
    patterns = (
        f"{literal[name]}/{each}" for name in folders for each in (*_TRANSFER_FOLDERS, *request.exclude[name])
    )
    return ["--tag=files", *(f"--exclude={each}" for each in patterns), "--", *folders.values()]


def _mark_changed_files(folders: list[Path], since: float) -> bool:
    """Make restic reread the files modified after `since`, and return whether anything changed.

    restic skips a file whose timestamps it knows, but only the first of many writes through a memory mapping
    updates them.
    """
    since -= _TIMESTAMP_SLACK_SECONDS
    changed = any(each.stat().st_ctime >= since for each in folders)
    for entry in walk(folders):
        with suppress(OSError):  # deleted meanwhile, immutable or read-only
            found = entry.stat(follow_symlinks=False)
            changed = changed or found.st_ctime >= since
            if found.st_mtime >= since and entry.is_file(follow_symlinks=False):
                _update_ctime(entry.path)
    return changed


def _update_ctime(path: str) -> None:
    """Change only a file's ctime. Privileged programs are skipped, because they would lose that status."""
    descriptor = os.open(path, os.O_PATH | os.O_NOFOLLOW)
    file = f"/proc/self/fd/{descriptor}"
    try:
        if not os.fstat(descriptor).st_mode & 0o6000 and "security.capability" not in os.listxattr(file):
            os.chown(file, -1, -1)
    finally:
        os.close(descriptor)


def _save_manifest(
    root: RootDir, repository: Repository, request: PointRequest, files: Saved, dumps: Mapping[str, SavedDump]
) -> Point:
    manifest = replace(
        request.manifest, files=files.id, file_count=files.files, databases=dumps, keys=tuple(request.keys)
    )
    root.make_directory(f"{KEY_SPOOL}/keys", 0o700)
    root.write(f"{KEY_SPOOL}/{MANIFEST}", json.dumps(encode_document(manifest), indent=2).encode())
    for name, key in request.keys.items():
        root.write(f"{KEY_SPOOL}/keys/{name}", key.reveal(), 0o600)
    paths = [each.path for each in dumps.values()] + [each.path for each in manifest.buckets.values()]
    point = replace(request.point, files=files.id, size=files.size + sum(map(os.path.getsize, paths)))
    saved = repository.backup(
        "--force", *point_tags(point), MANIFEST, "keys", *paths, cwd=root.path / KEY_SPOOL
    )
    return replace(point, id=saved.id)
