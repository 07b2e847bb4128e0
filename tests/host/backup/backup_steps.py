"""Backup operations that store full snapshot IDs, or short ones as 0.6.0 did."""

import re
import time
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import patch

from gitmesh.core.model.backup import DAY, Manifest, Point
from gitmesh.fsops import RootDir
from gitmesh.host.backup.points import expire_points, list_points
from gitmesh.host.backup.restic import BackupStorage, Repository
from gitmesh.host.backup.state import SCRATCH
from gitmesh.host.backup.take import PointRequest, take_point
from gitmesh.host.backup.verify import verify_point
from gitmesh.host.backup.wal import base as wal_base
from gitmesh.host.backup.wal import upload as wal
from gitmesh.trust.secret import Secret
from tests.host.backup.colliding_ids import colliding


def with_full_ids(operation, *arguments, **collisions):
    with colliding(**collisions):
        return str(operation(*arguments))


def with_short_ids(operation, *arguments, **collisions):
    backup = Repository.backup

    def with_earlier_tags(repository, *options, **more):
        kept = (each for each in options if not each.startswith("--tag=uses="))
        short = (re.sub(r"([0-9a-f]{8})[0-9a-f]{56}", r"\1", e) if e.startswith("--tag") else e for e in kept)
        return backup(repository, *short, **more)

    with patch.object(Repository, "backup", with_earlier_tags):
        return with_full_ids(operation, *arguments, **collisions)


def upload(node, identity):
    with RootDir(Path(node)) as root:
        return wal.run_uploader(root, identity)


def take_base(node, identity):
    with RootDir(Path(node)) as root:
        wal_base.take_base(root, identity)


def prune_log(node, identity):
    """Thin the log as on the next day."""
    with RootDir(Path(node)) as root, wal.uploader_of(root, identity) as uploader:
        uploader.prune(int(time.time()) + DAY, 7 * DAY)


def points_repository(folder):
    return Repository(BackupStorage(f"{folder}/storage", Secret("")), "app", Secret("password"))


def take(folder, number):
    """Save a point with this number as its time, in a file, and in a live file."""
    data = Path(folder) / "data"
    (data / "live").mkdir(parents=True, exist_ok=True)
    for name in ("note", "live/note"):
        (data / name).write_text(str(number))
    request = PointRequest(
        manifest=Manifest(assignment="app@athens", commit="c", directories={"data": str(data)}),
        point=Point(generation=1, time=number, id=""),
        exclude={"data": ()},
        databases={},
        keys={"key": Secret("k")},
        previous=0,
        pause=nullcontext,
        max_pause=300,
        in_containers=False,
        live={"data": ("live",)},
    )
    with RootDir(Path(folder)) as root:
        root.make_directory(SCRATCH)
        return take_point(root, points_repository(folder), request)


def keep_and_verify(folder, number):
    """Expire every point but those with this time, and return whether the first of them is restored."""
    repository, scratch = points_repository(folder), Path(folder) / "verified"
    expire_points(repository, 1, [each for each in list_points(repository, 1) if each.time != number])
    scratch.mkdir()
    return verify_point(repository, list_points(repository, 1)[0], scratch, None, budget=1 << 30).restored
