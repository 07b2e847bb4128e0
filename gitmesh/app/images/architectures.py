"""Check that a service's images exist for the architecture of the node that it moves or spreads to."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.app.errors import RefusedError
from gitmesh.app.log import warn
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.mesh import Assignment, Mesh, Node, has_other_architecture


def require_images(before: Checkout, after: Checkout) -> None:
    """Raise RefusedError if the edit puts a service on a node for which one of its images is not built."""
    for id_, why in missing_images(before, after).items():
        raise RefusedError(
            f"{why}\nnothing was written; choose another node, or first set an image for both architectures",
            image_set_command(before, after, id_),
        )


def image_set_command(before: Checkout, after: Checkout, id_: str) -> str:
    """Return the command that changes the image. A service's own image must be set under its present ID."""
    service = after.mesh.assignments[id_]
    same = (e for e in before.mesh.assignments.values() if identity_of(e, None) == identity_of(service, None))
    name = next((each.id for each in same if each.images), service.module)
    return f"gitmesh image set {name} TAG"


def missing_images(before: Checkout, after: Checkout) -> dict[str, str]:
    """Return, by assignment in `after`, why it cannot run on a new node. A failed lookup only warns."""
    arrivals = list(_foreign_arrivals(before.mesh, after.mesh))
    if not arrivals:
        return {}
    # Imported late to keep edits fast.
    from gitmesh.app.images.registry_logins import with_logins
    from gitmesh.images.registry import full_image_name, inspect_images
    from gitmesh.images.update import architecture_mismatch

    wanted = []
    for service, node in arrivals:
        module = module_with_images(after.mesh, service)
        parts = (*module.containers.values(), *(job.spec for job in module.jobs.values()))
        wanted += [(service.id, node, full_image_name(each.image)) for each in parts if each.image]
    seen, errors = inspect_images((image for *_, image in wanted), with_logins(before).registries)
    for image, error in errors.items():
        warn(f"warning: cannot check the architectures of {image.partition('@')[0]}: {error}")
    return {
        id_: why
        for id_, node, image in wanted
        if image in seen and (why := architecture_mismatch(image.partition("@")[0], seen[image], node))
    }


def _foreign_arrivals(before: Mesh, after: Mesh) -> Iterator[tuple[Assignment, Node]]:
    """Yield each service with each new node whose architecture is known to differ from its former lead's."""
    earlier = {identity_of(each, None): each for each in before.assignments.values()}
    for each in after.assignments.values():
        was = earlier.get(identity_of(each, None))
        lead = after.nodes.get((was or each).node)
        added = {each.node, *each.replicas} - {*(was.replicas if was else ())}
        for node in map(after.nodes.get, sorted(added)):
            if (
                lead
                and node
                and each.module in after.modules
                and has_other_architecture(lead, node.machine.get("arch"))
            ):
                yield each, node
