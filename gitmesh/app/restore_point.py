"""Select a restore point of an application, and publish the request to restore it."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.nodes.await_restore import is_running
from gitmesh.app.nodes.mesh_status import collect_status
from gitmesh.app.workspace.arguments import require_assignment
from gitmesh.app.workspace.assignment_draft import open_assignment
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import has_uncommitted
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.app.workspace.publish import push_or_propose
from gitmesh.app.workspace.pull_requests import PushedBranch
from gitmesh.app.workspace.restore_request import next_request, put_restore_request, reset_images, saved_data
from gitmesh.app.workspace.save_edits import write_changes
from gitmesh.core.model.backup import DAY, Point
from gitmesh.core.model.transfer import restore_id
from gitmesh.report.backups import backups_of
from gitmesh.report.wording import in_utc

_POINT_ID = re.compile(r"[0-9a-f]{4,}")
_COMPACT_DATE = re.compile(r"20\d\d[01]\d[0-3]\d")


class PointRestore(Struct, frozen=True):
    """The restore of an assignment's `parts`. `images` lists the files in which images are reset."""

    assignment: str
    point: Point
    parts: Sequence[str]
    images: Sequence[str]


def select_point(name: str, points: Sequence[Point], at: str | None) -> Point:
    """Return the point whose ID starts with `at`, or the last one up to that time. Raises `UsageError`."""
    if at is None:
        return max(points)
    if named := [each for each in points if len(at) >= 4 and each.id.startswith(at)]:
        if len(named) > 1:
            raise UsageError(f"several restore points start with `{at}`", f"gitmesh backup list {name}")
        return named[0]
    if _POINT_ID.fullmatch(at) and not _COMPACT_DATE.fullmatch(at):
        raise UsageError(f"{name} has no restore point with the ID `{at}`", f"gitmesh backup list {name}")
    text = at.removesuffix("UTC").strip()
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        raise UsageError(
            "--at takes at least four characters of an ID, a date or a time, such as '2027-01-31 18:00'",
            f"gitmesh backup list {name}",
        ) from None
    # A date includes its whole day, and a time as listed includes its whole minute.
    precision = DAY if len(text) <= len("2027-01-31") else 1 if text[16:17] == ":" else 60
    end = time.replace(tzinfo=time.tzinfo or UTC).timestamp() + precision
    if not (earlier := [each for each in points if each.time < end]):
        raise UsageError(f"no restore point is that old; the oldest is from {in_utc(min(points).time)}")
    return max(earlier)


def request_restore(
    folder: Path,
    name: str,
    at: str | None,
    confirm: Callable[[PointRestore], None],
    *,
    keep_images: bool,
    credentials: Path | None = None,
) -> tuple[PointRestore, PushedBranch | None]:
    """Commit and push a restore, unless the same one is under way. Return its pull request, if any."""
    clone = OperatorClone(folder)
    if clone.branch() != "main":
        raise CommandError("a restore must start from main", "git switch main")
    id_ = require_assignment(open_mesh(folder), name).id
    clone.fast_forward(title := f"Restore {id_} to ")
    checkout, status = open_mesh(folder, "HEAD"), collect_status(folder, credentials)
    saved = backups_of(status).sets.get(id_)
    if saved is None or not saved.points:
        raise CommandError(
            f"the node of {id_} reports no restore point\nto load a database dump, pass its FILE",
            "gitmesh backup list" if checkout.mesh.backup else "gitmesh backup enable URL",
        )
    point, (draft, module) = select_point(id_, saved.points, at), open_assignment(checkout, id_)
    images = {} if keep_images else reset_images(checkout, module.name, point)
    restore = PointRestore(id_, point, saved_data(checkout, id_, point), list(images))
    title += in_utc(point.time)
    if not _is_under_way(checkout, restore, is_idle=is_running(status, [id_])):
        put_restore_request(draft, point, next_request(checkout, id_), restore.parts)
        changes = {draft.path: draft.blob, **images}
        if has_uncommitted(folder, *changes):
            raise CommandError(f"there are uncommitted changes in {' or '.join(changes)}", "git status")
        for each in checkout.with_files(changes).resolve()[1]:
            raise RefusedError(f"{each.subject}: {each.message}", f"gitmesh explain {each.code}")
        confirm(restore)
        write_changes(open_mesh(folder), changes)
        clone.commit(title, changes)
    return restore, push_or_propose(clone, title)


def _is_under_way(checkout: Checkout, restore: PointRestore, *, is_idle: bool) -> bool:
    """Return whether main has an unfinished request for the point. The record lags behind an idle node."""
    request, record = checkout.mesh.assignments[restore.assignment].restore, checkout.record
    if request is None or request.point != restore.point.id:
        return False
    identity = record.of(restore.assignment).as_
    is_open = restore_id(identity, request.request) in record.transfers and not is_idle
    return is_open or request.request > record.restored.get(identity, 0)
