"""Select the images that are healthy in one service for another (docs/how-to/staging.md)."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.images.updates import Lookup, assignment_images
from gitmesh.app.log import warn
from gitmesh.app.status.node_status import node_statuses
from gitmesh.app.status.published import PublishedMesh, fetch_with_reports
from gitmesh.app.workspace.arguments import require_assignment, require_module
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.assess.report_summary import read_report
from gitmesh.assess.serving import Serving, serving_version
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.image_versions import repository, tag_of
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.trait import Trait
from gitmesh.images.update import ImageLine, copy_image
from gitmesh.text.safe import safe
from gitmesh.trust.canonical import digest
from gitmesh.trust.declaration_bytes import read_declaration_index
from gitmesh.trust.documents import Report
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

    try:
        running = _healthy_images(fetch_with_reports(checkout.folder, None), source)
    except VerificationError as error:
        raise CommandError(f"the current deploy failed verification: {error}", "gitmesh status") from None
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


def _healthy_images(published: PublishedMesh, source: Assignment) -> dict[str, str]:
    """Return the source's deployed images, by container and job, if its node reports them as serving.

    A report does not name the version to which a node rolled back, so that version cannot be promoted.
    """
    slice_ = published.slice(source.node)
    if slice_ is None or not (images := _declared_images(published.declaration(slice_), source.id)):
        raise RefusedError(f"{source.id} has no deployed image to promote", "gitmesh sync")
    unreported = RefusedError(
        f"the health of {source.id} is unknown, because its node has not reported the deployed version",
        "gitmesh sync",
    )
    report = published.reports([source.node]).get(source.node)
    if report is None or report.applied is None:
        raise unreported
    if report.applied.sha256 != slice_.declaration_sha256:
        # Previews are deployed all day, so a report on an earlier deployment of the same images counts.
        earlier = _earlier_declaration(published, report, report.applied.sha256)
        if earlier is None or _declared_images(earlier, source.id) != images:
            raise unreported
        slice_ = replace(slice_, declaration_sha256=report.applied.sha256)
    node = read_report(report, slice_, [source.id], record=published.record, now=published.now)
    if serving_version(node, source.id) is not Serving.CURRENT:
        state = safe("; ".join((node.assignments[source.id], *node.why.get(source.id, ()))))
        raise RefusedError(
            f"{source.id} does not report its deployed version as healthy: {state}", "gitmesh status"
        )
    _require_answers(published, source.id)
    return images


def _require_answers(published: PublishedMesh, id_: str) -> None:
    """Refuse a version that passes its health check, but is not known to serve visitors and callers."""
    nodes = node_statuses(published, published.outlines())
    conditions = (each for node in nodes for each in node.conditions if each.reason.has(Trait.UNANSWERED))
    for each in conditions:
        if (each.on if each.reason is Reason.AWAITS_CERTIFICATE else each.subject) == id_:
            problem = safe(f"{each.subject} {each.message}")
            raise RefusedError(f"{id_} is not known to work: {problem}", "gitmesh status")


def _earlier_declaration(published: PublishedMesh, report: Report, sha256: str) -> Declaration | None:
    """Return the reporting node's declaration with this digest, if a recent deployment has it."""
    assert published.history is not None
    # The history starts after the reported deployment, which is the one that is needed here.
    for each in published.history(published.head.deploy, replace(report, deploy_seq=report.deploy_seq - 1)):
        if digest(each.declaration) == sha256:
            return read_declaration_index(each.declaration)
    return None


def _declared_images(declaration: Declaration, id_: str) -> dict[str, str]:
    if (spec := declaration.assignments.get(id_)) is None:
        return {}
    jobs = {name: job.spec.image for name, job in spec.jobs.items()}
    return jobs | {name: each.image for name, each in spec.containers.items()}
