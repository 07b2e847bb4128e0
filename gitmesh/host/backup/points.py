"""Find an application's repositories, and list, fetch and expire their restore points."""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from msgspec import Struct, ValidationError, convert
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.backup import DAY, Manifest, Point, Retention
from gitmesh.core.model.codec import DecodeError, decode_document, encode_document
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.snapshot_tags import short_id, tag_values
from gitmesh.host.backup.restic import BackupCause, BackupError, BackupStorage, Repository
from gitmesh.host.backup.snapshot_ids import SnapshotIndex, start_time
from gitmesh.trust.secret import Secret

MANIFEST = "manifest.json"
PART_TAG = "part"
"""The tag of the snapshots that `Point.needs` names."""


class OpenedPoint(Struct, frozen=True):
    """A restore point's snapshot and manifest, with the full IDs that restic needs."""

    id: str
    manifest: Manifest

    def sources(self, name: str) -> list[tuple[str, str]]:
        """Return the (snapshot, path) pairs of the requirement `name`."""
        return self.manifest.sources(name, self.id)


class FetchedPoint(Struct, frozen=True, kw_only=True):
    """A restore point in a local directory. Mappings are keyed by requirement."""

    manifest: Manifest
    directories: Mapping[str, Path]
    dumps: Mapping[str, Path]
    keys: Mapping[str, Secret]


def repository_of(storage: BackupStorage, identity: str, generation: int, password: Secret) -> Repository:
    """Return one generation's repository.

    The name includes a digest of the random password, so another mesh or a later application with the same
    identity never meets a repository that it cannot open.
    """
    digest = hashlib.sha256(password.reveal()).hexdigest()[:8]
    return Repository(storage, f"{identity}-{generation}-{digest}", password)


def save_point(repository: Repository, point: Point, paths: Iterable[str], cwd: Path) -> Point:
    """Save `paths` as the last snapshot of `point`, whose `files` and `needs` are full IDs.

    Return the point as a listing shows it.
    """
    saved = repository.backup("--force", *point_tags(point), *paths, cwd=cwd)
    return _with_short_ids(replace(point, id=saved.id))


def point_tags(point: Point) -> list[str]:
    """Return the restic options that describe `point`, so that a listing needs no manifests.

    Full IDs have tags of their own. Releases before 0.7.0 would prune a full ID in `files` or `needs`.
    """
    names, short = ("time", "files", "size", "reason", "commit"), _with_short_ids(point)
    tags = ["point", *(f"{name}={getattr(short, name)}" for name in names)]
    tags += (f"needs={each}" for each in short.needs or ())
    tags += (f"uses={each}" for each in (point.files, *(point.needs or ())) if each)
    if point.fallback:
        tags.append("fallback=true")
    return [f"--tag={each}" for each in tags]


def _with_short_ids(point: Point) -> Point:
    needs = tuple(map(short_id, point.needs or ())) or None
    return replace(point, id=short_id(point.id), files=short_id(point.files), needs=needs)


def list_points(repository: Repository, generation: int) -> list[Point]:
    """Return a repository's complete restore points, oldest first; none if it was never created."""
    return sorted(_complete_points(all_snapshots(repository), generation).values())


def all_snapshots(repository: Repository) -> list[Json]:
    try:
        return repository.snapshots()
    except BackupError as error:
        if error.cause is not BackupCause.MISSING:
            raise
        return []


def _complete_points(snapshots: Sequence[Json], generation: int) -> dict[str, Point]:
    """Return the points that have all their snapshots, by full ID."""
    index, points = SnapshotIndex(snapshots), {}
    for each in filter(_is_point, snapshots):
        with suppress(ValidationError, ValueError):
            point = _parse_point(each, generation)
            namesakes = list(filter(_is_point, index.matching(point.id)))
            if all(map(index.matching, _data_ids(each))):
                points[each["id"]] = replace(point, id=each["id"]) if len(namesakes) > 1 else point
    return points


def _is_point(snapshot: Json) -> bool:
    return "point" in (snapshot.get("tags") or ())


def _parse_point(snapshot: Json, generation: int) -> Point:
    fields = dict(tag.partition("=")[::2] for tag in snapshot["tags"])
    needs = tag_values(snapshot["tags"], "needs") or None
    fields.update(id=short_id(snapshot["id"]), generation=generation, needs=needs)
    return convert(fields, Point, strict=False)


def _data_ids(snapshot: Json) -> list[str]:
    """Return the IDs of a point's other snapshots, which are short if it is older than 0.7.0."""
    tags = snapshot.get("tags") or ()
    ids = tag_values(tags, "uses") or [*tag_values(tags, "files"), *tag_values(tags, "needs")]
    return [each for each in ids if each]


def retained_points(points: Iterable[Point], keep: Retention) -> set[Point]:
    """Return the newest point of each recent day, week and month that has one, as `restic forget` does.

    Unscheduled points are also kept for `keep.daily` days, or the same day's next point would replace
    them. Age counts from the newest point, so nothing expires while backups fail. Likewise, a fallback
    point never displaces a consistent one.
    """
    newest_first = sorted(points, reverse=True)
    consistent = [each for each in newest_first if not each.fallback]
    return _select_by_age(newest_first, keep) | _select_by_age(consistent, keep)


def _select_by_age(newest_first: Sequence[Point], keep: Retention) -> set[Point]:
    kept = {
        each
        for each in newest_first
        if newest_first[0].time - each.time < DAY * (1 if each.reason == "schedule" else keep.daily)
    }
    for period, count in (("%F", keep.daily), ("%G-%V", keep.weekly), ("%Y-%m", keep.monthly)):
        by_period: dict[str, Point] = {}
        for each in newest_first:
            by_period.setdefault(datetime.fromtimestamp(each.time, UTC).strftime(period), each)
        kept.update(list(by_period.values())[:count])
    return kept


def expire_points(repository: Repository, generation: int, expired: Collection[Point]) -> None:
    """Delete the `expired` points, and the snapshots of data that no remaining point needs.

    Snapshots after the newest point stay, because the next attempt continues from them.
    """
    snapshots = sorted(all_snapshots(repository), key=start_time)
    gone = {id_ for id_, point in _complete_points(snapshots, generation).items() if point in expired}
    while snapshots and not _is_point(snapshots[-1]):
        snapshots.pop()
    index, data, used = SnapshotIndex(snapshots), set(), set[str]()
    for each in snapshots:
        tags = each.get("tags") or ()
        if tags == ["files"] or PART_TAG in tags:
            data.add(each["id"])
        elif each["id"] not in gone:  # an ambiguous ID keeps every snapshot that it may name
            used.update(match["id"] for id_ in _data_ids(each) for match in index.matching(id_))
    repository.forget(gone | (data - used))


def find_point(index: SnapshotIndex, point: str, time: int | None = None) -> Json:
    """Return the snapshot of the point with this short or full ID and `time`. Raises `BackupError`."""
    matches = index.matching(point)
    if len(matches) > 1:
        matches = list(filter(_is_point, matches))
    if len(matches) > 1 and time is not None:
        matches = [each for each in matches if f"time={time}" in each["tags"]]
    if not matches:
        raise BackupError(f"the storage has no restore point {point}", BackupCause.CORRUPT)
    if len(matches) > 1:
        ids = " or ".join(each["id"] for each in matches)
        raise BackupError(f"two restore points have this ID; set the assignment's `restore.point` to {ids}")
    return matches[0]


def open_point(repository: Repository, point: str, time: int | None = None) -> OpenedPoint:
    """Read the manifest of the point that `find_point` selects. Raises `BackupError`."""
    snapshots = repository.snapshots()
    snapshot = find_point(SnapshotIndex(snapshots), point, time)
    manifest = parse_manifest(repository.dump(snapshot["id"], MANIFEST))
    uses = tag_values(snapshot.get("tags") or (), "uses")
    candidates = SnapshotIndex(each for each in snapshots if each["id"] in uses or not uses)
    expand = partial(candidates.expand_earlier, before=start_time(snapshot))
    return OpenedPoint(snapshot["id"], _with_converted_ids(manifest, expand))


def encode_manifest(manifest: Manifest) -> bytes:
    """Return `MANIFEST`. Its IDs are short, as the published recipe for recovering with restic expects."""
    short = _with_converted_ids(manifest, lambda id_, _tag: short_id(id_))
    return json.dumps(encode_document(short), indent=2).encode()


def _with_converted_ids(manifest: Manifest, convert_id: Callable[[str, str], str]) -> Manifest:
    """Replace each snapshot's ID with the result of `convert_id` for that ID and the snapshot's tag."""
    snapshots, buckets = {}, {}
    for name, ids in manifest.snapshots.items():
        unmarked = (convert_id(each, "files") for each in ids[:-1])
        live = (convert_id(each, PART_TAG) for each in ids[-1:])
        snapshots[name] = (*unmarked, *live)
    for name, bucket in manifest.buckets.items():
        buckets[name] = replace(bucket, snapshot=convert_id(bucket.snapshot, PART_TAG))
    return replace(manifest, files=convert_id(manifest.files, "files"), snapshots=snapshots, buckets=buckets)


def fetch_point(repository: Repository, point: OpenedPoint, folder: Path) -> FetchedPoint:
    """Restore a point into the empty, private `folder` and compare it with its manifest.

    restic authenticates every byte that it restores. Raises `BackupError` and `OSError`.
    """
    repository.restore(point.id, folder / "point")
    manifest, keys = point.manifest, {}
    for name in manifest.keys:
        file = restored_path(folder / "point", f"keys/{name}")
        keys[name] = Secret(file.read_bytes())
        fsops.remove(file)
    if manifest.directories:
        for snapshot in {each for name in manifest.directories for each, _ in point.sources(name)}:
            repository.restore(snapshot, folder / "files")
        found = sum(each.is_file(follow_symlinks=False) for each in walk([folder / "files"]))
        if found != manifest.file_count:
            raise BackupError(f"{found} of {manifest.file_count} files were restored", BackupCause.CORRUPT)
    return FetchedPoint(
        manifest=manifest,
        directories={name: restored_path(folder / "files", at) for name, at in manifest.directories.items()},
        dumps={name: restored_path(folder / "point", each.path) for name, each in manifest.databases.items()},
        keys=keys,
    )


def parse_manifest(blob: bytes) -> Manifest:
    try:
        return decode_document(Manifest, json.loads(blob), MANIFEST)
    except (ValueError, DecodeError) as error:
        raise BackupError(
            f"the restore point has an invalid manifest: {error}", BackupCause.CORRUPT
        ) from None


def restored_path(folder: Path, path: str) -> Path:
    """Return a restored path. A former node may have written the point, so it must stay inside `folder`."""
    found = (folder / path.lstrip("/")).resolve()
    if not found.is_relative_to(folder.resolve()) or not found.exists():
        raise BackupError(f"the restore point lacks {path}", BackupCause.CORRUPT)
    return found


def walk(
    folders: Iterable[Path], skip: Callable[[str], bool] = lambda _: False
) -> Iterable[os.DirEntry[str]]:
    """Yield every entry below `folders` without following links, in memory that grows only with depth."""
    for folder in folders:
        stack = [os.scandir(folder)]
        while stack:
            if (entry := next(stack[-1], None)) is None:
                stack.pop()
                continue
            if skip(entry.path):
                continue
            yield entry
            if entry.is_dir(follow_symlinks=False):
                with suppress(FileNotFoundError, NotADirectoryError):  # the application may be running
                    stack.append(os.scandir(entry))
