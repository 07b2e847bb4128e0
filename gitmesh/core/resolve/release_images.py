"""Record the order of a service's releases, so that a node that takes it over recognises a rollback."""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.schedule import RELEASE

_MAX_IMAGES = 20


def with_release_images(mesh: Mesh, before: Record, after: Record) -> Record:
    """Return `after` with each assignment's new release job images appended to the earlier ones."""
    entries = dict(after.assignments)
    for id_ in entries.keys() & mesh.assignments.keys():
        assignment = mesh.assignments[id_]
        jobs = module_with_images(mesh, assignment).jobs.values() if assignment.module in mesh.modules else ()
        current = sorted(job.spec.image.rpartition("@")[2] for job in jobs if job.schedule == RELEASE)
        if current:
            images = tuple(dict.fromkeys((*before.of(id_).release_images, *current)))
            kept = {*images[-_MAX_IMAGES:], *current}
            entries[id_] = replace(
                entries[id_], release_images=tuple(each for each in images if each in kept)
            )
    return replace(after, assignments=entries)
