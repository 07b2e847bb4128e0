"""Validate an assignment's `images` by the rules for a module's images."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.core.definition.checker import ModuleChecker
from gitmesh.core.definition.containers import check_upgrade
from gitmesh.core.definition.image_changes import image_flaws
from gitmesh.core.model.image_overrides import image_owners, module_with_images
from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.refusal import Code, Fix, Refusal, RelatedPlace
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_image_overrides(draft: ResolutionDraft) -> Iterator[Refusal]:
    for each in draft.demand.assignments:
        if each.images:
            yield from _check_entries(draft.mesh, each)
            yield from _check_module_settings(draft.mesh, each)


def _check_entries(mesh: Mesh, assignment: Assignment) -> Iterator[Refusal]:
    id_, owners = assignment.id, image_owners(mesh.modules[assignment.module])
    for name, pin in assignment.images.items():
        at = assignment.at.child("images", name)
        if name not in owners:
            message = f"`{assignment.source_module}` has no container or job `{name}` with its own `image`"
            fixes = (
                Fix(f"use one of these names: {', '.join(sorted(owners)) or 'none'}"),
                Fix("or run the module's images", f"gitmesh image set {id_} --unset"),
            )
            yield Refusal(Code.SCHEMA, id_, message, at, answers=fixes)
        elif "@" not in pin:
            fix = Fix("fetch the digest from the registry", "gitmesh image pin")
            yield Refusal(Code.SCHEMA, id_, f"the tag `{pin}` has no digest", at.of_value(), answers=(fix,))


def _check_module_settings(mesh: Mesh, assignment: Assignment) -> Iterator[Refusal]:
    """Refuse the settings that suit the module's images but not the assignment's."""
    module = module_with_images(mesh, assignment)
    checker = ModuleChecker(module, mesh.contracts, mesh.seats)
    for container in module.containers.values():
        check_upgrade(checker, container)
    reported = list(image_flaws(mesh.modules[assignment.module]))
    flaws = [each.refusal for each in image_flaws(module) if each.sure and each not in reported]
    cause = RelatedPlace(assignment.at.child("images"), "the assignment selects the image here")
    for each in (*checker.refusals, *flaws):
        yield replace(each, subject=assignment.id, related=(cause,))
