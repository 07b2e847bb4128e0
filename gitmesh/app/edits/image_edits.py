"""Edit the `images` of one assignment."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.edits.save_edits import MeshEdit
from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.arguments import require_assignment, require_module
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.image_overrides import (
    effective_pins,
    image_owners,
    overriding_keys,
    pin_of,
    with_pins,
)
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Assignment, Mesh


def put_images(checkout: Checkout, service: Assignment, pins: Mapping[str, str]) -> dict[str, bytes]:
    """Return the change that gives containers these `TAG@DIGEST` pins. Raises CommandError."""
    if not pins:
        return {}
    draft = AssignmentDraft.of(checkout, service.module, service.node)
    for name, pin in with_pins(checkout.mesh.modules[service.module], service.images, pins).items():
        if name in pins or name not in service.images:
            draft.put(["images", name], pin)
    return {draft.path: draft.blob}


def earlier_pins(mesh: Mesh, service: Assignment, earlier: Mesh, was: Assignment) -> dict[str, str] | None:
    """Return the pins that give `service` the images of `was`, or None if a repository has changed."""
    module, old_module = mesh.modules[service.module], earlier.modules[was.module]
    owners, old_owners = image_owners(module), image_owners(old_module)
    common = [name for name in owners if name in old_owners]
    if any(repository(owners[name].image) != repository(old_owners[name].image) for name in common):
        return None
    now, then = effective_pins(module, service.images), effective_pins(old_module, was.images)
    return {name: then[name] for name in common if then[name] != now[name]}


def missed_update_warnings(before: Mesh, after: Mesh) -> Iterator[str]:
    """Yield a warning for each service whose `images` keep it from its module's new image."""
    for service in after.assignments.values():
        old, new = before.modules.get(service.module), after.modules.get(service.module)
        if not (service.images and old and new) or service.disposable:
            continue
        known, owners = {each.image for each in old.runs}, image_owners(new)
        for name, key in overriding_keys(new, service.images).items():
            if owners[name].image not in known and pin_of(owners[name].image) != service.images[key]:
                yield (
                    f"warning: {service.id} overrides the module's new image, and keeps its version\n"
                    f"  try: gitmesh image set {service.id} --unset"
                )
                break


def unset_images(checkout: Checkout, name: str, containers: Sequence[str]) -> MeshEdit:
    """Return `containers` (default: all) of an assignment to the module's images. Raises CommandError."""
    service = require_assignment(checkout, name)
    if service.disposable:
        raise UsageError(f"{service.id} is a preview, which needs its own image", "gitmesh preview --help")
    owners = image_owners(require_module(checkout.mesh, service.module))
    if unknown := sorted({*containers} - {*owners, *service.images}):
        raise UsageError(
            f"{service.id} has no image `{unknown[0]}`; available: {', '.join(owners) or 'none'}"
        )
    if not service.images:
        return MeshEdit(checkout, {service.at.file: checkout.files[service.at.file]}, [service.id])
    images = {owners[each].image for each in containers if each in owners}
    sharing = [each.name for each in owners.values() if each.image in images]
    draft = AssignmentDraft.of(checkout, service.module, service.node)
    for each in [*containers, *sharing] or service.images:
        draft.drop(["images", each])
    return MeshEdit(checkout, {draft.path: draft.blob}, [service.id])
