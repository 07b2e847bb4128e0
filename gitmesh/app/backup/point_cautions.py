"""Keep a restore from bringing back the damage that it is meant to undo."""

from __future__ import annotations

from collections.abc import Sequence

from gitmesh.app.edits.restore_request import earlier_assignment, mesh_at
from gitmesh.app.errors import RefusedError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.backup import AT_STOP, BEFORE_RELEASE, Point
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.schedule import RELEASE
from gitmesh.text.wording import in_utc

_AFTER_DAMAGE = {"manual": "`gitmesh backup run` took this point", AT_STOP: "this point was taken at a stop"}
"""The reasons of points that an operator may cause while responding to damage."""


def latest_point_notes(points: Sequence[Point], chosen: Point) -> list[str]:
    """Return a warning if the newest point, `chosen`, may have been taken after the damage."""
    earlier = [each for each in points if each < chosen]
    if chosen.reason not in _AFTER_DAMAGE or not earlier:
        return []
    other = max([each for each in earlier if each.reason not in _AFTER_DAMAGE] or earlier)
    return [
        f"warning: {_AFTER_DAMAGE[chosen.reason]}, so it has any damage that was done before then; "
        f"for the point of {in_utc(other.time)}, pass --at {other.id}"
    ]


def require_earlier_jobs(after: Checkout, id_: str, point: Point, *, is_partial: bool) -> None:
    """Raise `RefusedError` if the release that `point` preceded could migrate the restored data again.

    `after` has the images that the restore will use. A restore resets no command or script.
    """
    service = after.mesh.assignments[id_]
    earlier = mesh_at(after, point) if point.reason == BEFORE_RELEASE else None
    if earlier is None or (was := earlier_assignment(earlier, service)) is None:
        return
    old, new = _release_jobs(earlier, was), _release_jobs(after.mesh, service)
    if changed := sorted(name for name in new if new[name] != old.get(name)):
        fix = "omit --only, or roll the release back first" if is_partial else "revert the job's change first"
        raise RefusedError(
            f"the release job {changed[0]} has changed since this point, and would run on the restored data\n"
            f"{fix}; to run the current job on that data, pass --keep-images",
            f"gitmesh history {id_}",
        )


def _release_jobs(mesh: Mesh, service: Assignment) -> dict[str, object]:
    """Return what each release job executes, without the locations in the module's file."""
    module = module_with_images(mesh, service)
    jobs: dict[str, object] = {}
    for name, job in module.jobs.items():
        if job.schedule == RELEASE:
            scripts = {
                path: (file.text, [module.sources.get(each) for each in file.source_files.values()])
                for path, file in job.spec.files.items()
            }
            jobs[name] = (job.spec.image, job.spec.entrypoint, job.spec.command, scripts)
    return jobs
