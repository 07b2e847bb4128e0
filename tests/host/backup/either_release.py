"""Backup operations that this release and 0.6.0 can both run, on the same files."""

import os
import subprocess
import sys
import time
from contextlib import nullcontext
from pathlib import Path

from gitmesh.core.model.backup import DAY, Manifest, Point
from gitmesh.fsops import RootDir
from gitmesh.host.backup.points import expire_points, list_points
from gitmesh.host.backup.restic import BackupStorage, Repository
from gitmesh.host.backup.state import SCRATCH
from gitmesh.host.backup.take import PointRequest, take_point
from gitmesh.host.backup.verify import verify_point
from gitmesh.trust.secret import Secret
from tests.host.backup.colliding_ids import colliding

try:
    from gitmesh.host.backup.wal import base as wal_base
    from gitmesh.host.backup.wal import upload as wal
except ImportError:  # 0.6.0 has no such package
    from gitmesh.host.backup import wal, wal_base


def in_release(program, operation, *arguments, **collisions):
    """Call one of this module's functions with a `ReleasedProgram`'s code, and return its result as text."""
    arguments = [str(each) if isinstance(each, Path) else each for each in arguments]
    script = (
        f"import {__name__} as it\nassert it.wal.__file__.startswith({str(program.folder)!r})\n"
        f"with it.colliding(**{collisions}): print(it.{operation.__name__}(*{arguments}))"
    )
    environment = {**os.environ, "PYTHONPATH": f"{program.folder}:{Path(__file__).parents[3]}"}
    return subprocess.check_output([sys.executable, "-P", "-c", script], env=environment, text=True).strip()


def in_this_release(operation, *arguments, **collisions):
    with colliding(**collisions):
        return str(operation(*arguments))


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
        extended=True,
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
