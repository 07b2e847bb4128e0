"""Take one restore point of an application's directories, databases, buckets and keys.

A short pause fixes the point's instant: the dumps take their snapshots, and recent changes are saved. Data
marked `backup-live` is read afterwards, so it includes the files that the dumps refer to. Only the last
snapshot, which holds the manifest, makes a restore point.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, ExitStack, closing
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.backup import DumpSpec, Manifest, PartSize, Point, SavedBucket, SavedDump
from gitmesh.fsops import RootDir
from gitmesh.host.backup.directories import SourceDirectory, UnmarkedFiles
from gitmesh.host.backup.dumps import RunningDump, inspect_source, spare_bytes, start_dump
from gitmesh.host.backup.points import MANIFEST, encode_manifest, save_point
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository
from gitmesh.host.backup.state import KEY_SPOOL, SCRATCH
from gitmesh.host.node.data_lock import dump_lock
from gitmesh.trust.secret import Secret

MAX_LAG_SECONDS = 3600
"""If the uploads after the dumps take longer, as the first one may, the point is taken again."""
_MAX_ROUNDS = 3


class PointRequest(Struct, frozen=True, kw_only=True):
    """What to save. `manifest` and `point` lack only the results. Mappings are keyed by requirement."""

    manifest: Manifest
    point: Point
    exclude: Mapping[str, tuple[str, ...]]
    databases: Mapping[str, tuple[DumpSpec, Secret]]
    keys: Mapping[str, Secret]
    previous: int
    """When the unmarked files were last scanned, or 0. `on_scan` receives the next such time."""
    on_scan: Callable[[int], None] = lambda _: None
    pause: Callable[[], AbstractContextManager[object]]
    max_pause: int
    in_containers: bool
    scratch: str = SCRATCH
    key_spool: str = KEY_SPOOL
    live: Mapping[str, tuple[str, ...]] = {}
    may_pause: bool = True
    on_overrun: Callable[[], None] = lambda: None
    """Called as soon as a pause has exceeded `max_pause`."""
    on_uploaded: Callable[[], None] = lambda: None
    """Called once all data is read. An error from it leaves no restore point."""


def take_point(root: RootDir, repository: Repository, request: PointRequest) -> Point:
    """Save and return a restore point. The caller empties `scratch` and `key_spool` afterwards.

    Raises `BackupError`, `ContainerError` and `OSError`.
    """
    started, scratch = time.monotonic(), Path(root.shown(request.scratch)).absolute()
    for number in range(1, _MAX_ROUNDS + 1):
        with ExitStack() as stack:
            current = _Round(repository, request, scratch, stack)
            current.prepare()
            minutes_late = int(time.monotonic() - started) // 60
            with dump_lock(root.path, request.manifest.assignment):
                fallback = not current.capture()
                dumps = current.finish_dumps()
            dumped = time.monotonic()
            manifest = current.upload(dumps, fallback=fallback)
        if time.monotonic() - dumped < MAX_LAG_SECONDS or number == _MAX_ROUNDS:
            break
        request = replace(request, may_pause=not fallback, previous=current.files.scanned)
        root.remove_tree(request.scratch)
        root.make_directory(request.scratch, 0o700)
    request.on_uploaded()
    point = replace(request.point, time=request.point.time + 60 * minutes_late)
    return _save_manifest(root, repository, replace(request, manifest=manifest, point=point))


class _Round:
    """One pass over all data, whose steps are the public methods in order. `stack` owns its resources."""

    def __init__(
        self, repository: Repository, request: PointRequest, scratch: Path, stack: ExitStack
    ) -> None:
        self._repository, self._request, self._scratch, self._stack = repository, request, scratch, stack
        self._directories = [
            SourceDirectory(name, path, request.exclude[name], request.live.get(name, ()))
            for name, path in request.manifest.directories.items()
        ]
        self.files = UnmarkedFiles(repository, self._directories, scratch)
        self._facts = {}
        self._buckets = {}
        for name, (spec, secret) in request.databases.items():
            if spec.engine == "s3":
                from gitmesh.host.backup.buckets import SegmentedBucket  # load the client only if needed

                bucket = SegmentedBucket(spec, secret, scratch / name, repository)
                self._buckets[name] = stack.enter_context(closing(bucket))
            else:
                self._facts[name] = inspect_source(spec, secret)
        self._unmarked_buckets = [each for name, each in self._buckets.items() if name not in request.live]
        self._dumps: dict[str, RunningDump] = {}

    def prepare(self) -> None:
        """Save the bulk of the unmarked data while the application runs."""
        for bucket in self._unmarked_buckets:
            bucket.update()
        self.files.prepare(self._request.previous, self._request.on_scan)
        for bucket in self._unmarked_buckets:
            bucket.update()  # catch up, to keep the pause short

    def capture(self) -> bool:
        """Start the dumps, and return whether all unmarked data was secured at that instant."""
        request = self._request
        # A single database is consistent by itself.
        needs_pause = bool(self.files.directories or self._unmarked_buckets or len(self._facts) > 1)
        if not needs_pause or not request.may_pause:
            self._start_dumps()
            return not needs_pause
        try:
            with request.pause():
                deadline = time.monotonic() + request.max_pause
                self._start_dumps()
                self.files.capture(deadline)
                for bucket in self._unmarked_buckets:
                    bucket.update(deadline)
                for dump in self._dumps.values():
                    dump.await_snapshot(deadline)
        except BackupError as error:
            if error.cause is not BackupCause.TIMEOUT:
                raise
            request.on_overrun()
            return False
        return True

    def finish_dumps(self) -> dict[str, SavedDump]:
        saved = {}
        for name, dump in self._dumps.items():
            dump.finish()
            before, after = self._facts[name], inspect_source(*self._request.databases[name])
            saved[name] = SavedDump(
                engine=dump.spec.engine,
                image=dump.spec.image,
                name=dump.spec.name,
                path=str(dump.file),
                tables=min(before.tables, after.tables),  # a migration may have dropped some meanwhile
                preload=before.preload,
                connection_limit=after.connection_limit,
            )
        return saved

    def upload(self, dumps: Mapping[str, SavedDump], *, fallback: bool) -> Manifest:
        """Save the marked data and whatever the pause left, and return the complete manifest."""
        manifest = self._upload_directories(fallback=fallback)
        parts = [PartSize(name, Path(each.path).stat().st_size) for name, each in dumps.items()]
        buckets: dict[str, SavedBucket] = {}
        for name, bucket in self._buckets.items():
            if fallback or name in self._request.live:
                bucket.update()
            saved = buckets[name] = bucket.finish()
            parts.append(PartSize(name, saved.size, saved.files))
        return replace(
            manifest,
            databases=dumps,
            buckets=buckets,
            keys=tuple(self._request.keys),
            parts=tuple(sorted((*manifest.parts, *parts))),
            fallback=fallback,
        )

    def _start_dumps(self) -> None:
        room = spare_bytes(self._scratch) // max(1, len(self._facts))
        for name, facts in self._facts.items():
            spec, password = self._request.databases[name]
            file = self._scratch / f"{name}.sql"
            dump = start_dump(
                spec, password, facts, file, room=room, in_container=self._request.in_containers
            )
            self._dumps[name] = self._stack.enter_context(dump)

    def _upload_directories(self, *, fallback: bool) -> Manifest:
        unmarked = self.files.finish(fallback=fallback)
        count, parts = unmarked.files, []
        snapshots: dict[str, tuple[str, ...]] = {}
        for each in self._directories:
            part = self.files.sizes.get(each.name, PartSize(each.name, 0))
            if each.live:
                live = each.save_live(self._repository)
                snapshots[each.name] = (unmarked.id, live.id) if each.needs_pause else (live.id,)
                part = PartSize(each.name, part.size + live.size, part.files + live.files)
                count += live.files
            parts.append(part)
        manifest = self._request.manifest
        return replace(manifest, files=unmarked.id, file_count=count, snapshots=snapshots, parts=tuple(parts))


def _save_manifest(root: RootDir, repository: Repository, request: PointRequest) -> Point:
    """Save the completed manifest of `request` with the dumps and keys."""
    manifest, spool = request.manifest, request.key_spool
    size = sum(each.size for each in manifest.parts)
    root.make_directory(f"{spool}/keys", 0o700)
    root.write(f"{spool}/{MANIFEST}", encode_manifest(manifest))
    for name, key in request.keys.items():
        root.write(f"{spool}/keys/{name}", key.reveal(), 0o600)
    paths, needs = [], set()
    for name in (*manifest.directories, *manifest.databases, *manifest.buckets):
        for snapshot, path in manifest.sources(name, point=""):
            if snapshot:
                needs.add(snapshot)
            else:
                paths.append(path)
    point = replace(
        request.point,
        files=manifest.files,
        size=size,
        needs=tuple(sorted(needs - {manifest.files})) or None,
        fallback=manifest.fallback or None,
    )
    return save_point(repository, point, (MANIFEST, "keys", *paths), root.path / spool)
