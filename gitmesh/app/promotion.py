"""Select the images that are healthy in one service for another (docs/how-to/staging.md)."""

from __future__ import annotations

from collections.abc import Sequence

from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.image_updates import Lookup, assignment_images
from gitmesh.app.log import warn
from gitmesh.app.nodes.mesh_status import fetch_with_reports, status_of
from gitmesh.app.workspace.arguments import require_assignment, require_module
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.image_versions import repository, tag_of
from gitmesh.core.model.mesh import Assignment
from gitmesh.images.update import ImageLine, copy_image
from gitmesh.report.safe import safe
from gitmesh.report.serving import Serving, serving_versions
from gitmesh.trust.errors import VerificationError


def select_for_promotion(
    checkout: Checkout, name: str, source_name: str, containers: Sequence[str]
) -> tuple[list[ImageLine], Lookup]:
    """Return the images of the assignment `name`, and the lookup that copies the source's.

    Raises CommandError and RepoError.
    """
    target, source = require_assignment(checkout, name), require_assignment(checkout, source_name)
    if target.id == source.id:
        raise UsageError(f"--from must name a service other than {target.id}")
    require_module(checkout.mesh, source.module)
    lines = {each.keys[1]: each for each in assignment_images(checkout, target)}
    if unknown := sorted({*containers} - lines.keys()):
        raise UsageError(f"{target.id} has no image `{unknown[0]}`; available: {', '.join(lines) or 'none'}")
    selected = {each: lines[each] for each in containers or lines}

    running = _healthy_images(checkout, source)
    for container, line in selected.items():
        if container not in running or repository(running[container]) != line.repository:
            raise RefusedError(
                f"{source.id} does not run {line.repository} as `{container}`\n"
                "promote from an instance of the same module, or select common images with --container"
            )
    for each in module_with_images(checkout.mesh, source).runs:
        if each.name in selected and each.image != running[each.name]:
            warn(
                f"warning: this clone gives {source.id} another image ({tag_of(each.image)}), which is not "
                f"deployed; copying the running one ({tag_of(running[each.name])})"
            )
    return list(selected.values()), lambda line, mesh: copy_image(line, mesh, running[line.keys[1]])


def _healthy_images(checkout: Checkout, source: Assignment) -> dict[str, str]:
    """Return the images, by container and job, of the declaration that the source's node reports as serving.

    A report does not name the version to which a node rolled back, so that version cannot be promoted.
    """
    try:
        published = fetch_with_reports(checkout.folder, None)
        status, slice_ = status_of(published, None), published.slice(source.node)
        spec = published.declaration(slice_).assignments.get(source.id) if slice_ else None
    except VerificationError as error:
        raise CommandError(f"the current deploy failed verification: {error}", "gitmesh status") from None
    if spec is None:
        raise RefusedError(f"{source.id} is not deployed, so it has no image to promote", "gitmesh sync")
    node = next(each for each in status.nodes if each.node == source.node)
    if not node.has_accepted(status.seq):
        raise RefusedError(
            f"the health of {source.id} is unknown, because {node.node} has not reported deploy {status.seq}",
            "gitmesh sync",
        )
    if serving_versions(status)[source.id] is not Serving.CURRENT:
        state = safe("; ".join((node.assignments[source.id], *node.why.get(source.id, ()))))
        raise RefusedError(
            f"{source.id} does not report its deployed version as healthy: {state}", "gitmesh status"
        )
    jobs = {name: job.spec.image for name, job in spec.jobs.items()}
    return jobs | {name: each.image for name, each in spec.containers.items()}
