"""Find an application's repositories, and list, fetch and expire their restore points."""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from msgspec import Struct, ValidationError, convert

from gitmesh import fsops
from gitmesh.core.model.backup import DAY, Manifest, Point, Retention
from gitmesh.core.model.codec import DecodeError, decode_document
from gitmesh.core.model.mesh import Json
from gitmesh.host.backup.restic import BackupCause, BackupError, BackupStorage, Repository
from gitmesh.trust.secret import Secret

MANIFEST = "manifest.json"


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


def point_tags(point: Point) -> list[str]:
    """Return the restic options that describe `point`, so that a listing needs no manifests."""
    names = ("time", "files", "size", "reason", "commit")
    return ["--tag=point", *(f"--tag={name}={getattr(point, name)}" for name in names)]


def list_points(repository: Repository, generation: int) -> list[Point]:
    """Return a repository's complete restore points, oldest first; none if it was never created."""
    return _complete_points(_snapshots(repository), generation)


def _snapshots(repository: Repository) -> list[Json]:
    try:
        return repository.snapshots()
    except BackupError as error:
        if error.cause is not BackupCause.MISSING:
            raise
        return []


def _complete_points(snapshots: Sequence[Json], generation: int) -> list[Point]:
    present, points = {"", *(each["short_id"] for each in snapshots)}, []
    for each in snapshots:
        tags = dict(tag.partition("=")[::2] for tag in each.get("tags") or ())
        if "point" in tags and tags.get("files") in present:
            with suppress(ValidationError):
                fields = {**tags, "id": each["short_id"], "generation": generation}
                points.append(convert(fields, Point, strict=False))
    return sorted(points)


def retained_points(points: Iterable[Point], keep: Retention) -> set[Point]:
    """Return the newest point of each recent day, week and month that has one, as `restic forget` does.

    Manual and upgrade points are also kept for `keep.daily` days, or the same day's next point would replace
    them. Age counts from the newest point, so nothing expires while backups fail.
    """
    newest_first = sorted(points, reverse=True)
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
    """Delete the `expired` points, and the file snapshots that belong to no remaining point."""
    snapshots = _snapshots(repository)
    points = _complete_points(snapshots, generation)
    gone = {each.id for each in points if each in expired}
    used = {tag for each in snapshots if each["short_id"] not in gone for tag in each.get("tags") or ()}
    files = (each["short_id"] for each in snapshots if each.get("tags") == ["files"])
    repository.forget(gone.union(each for each in files if f"files={each}" not in used))


def fetch_point(repository: Repository, point: str, folder: Path) -> FetchedPoint:
    """Restore a point into the empty, private `folder` and compare it with its manifest.

    restic authenticates every byte that it restores. Raises `BackupError` and `OSError`.
    """
    repository.restore(point, folder / "point")
    manifest = parse_manifest(restored_path(folder / "point", MANIFEST).read_bytes())
    keys = {}
    for name in manifest.keys:
        file = restored_path(folder / "point", f"keys/{name}")
        keys[name] = Secret(file.read_bytes())
        fsops.remove(file)
    if manifest.files:
        repository.restore(manifest.files, folder / "files")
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


def walk(folders: Iterable[Path]) -> Iterable[os.DirEntry[str]]:
    """Yield every entry below `folders` without following links, in memory that grows only with depth."""
    for folder in folders:
        stack = [os.scandir(folder)]
        while stack:
            if (entry := next(stack[-1], None)) is None:
                stack.pop()
                continue
            yield entry
            if entry.is_dir(follow_symlinks=False):
                with suppress(FileNotFoundError, NotADirectoryError):  # the application may be running
                    stack.append(os.scandir(entry))
