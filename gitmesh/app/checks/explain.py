"""Explain how an assignment's requirements are satisfied."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from gitmesh.app.checks.plaintext_passwords import plaintext_password_warnings
from gitmesh.app.errors import CommandError, UsageError, did_you_mean, not_found_error
from gitmesh.app.names import select_id
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.container_settings import configured_module, settings_of
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.explanation import Explanation, FieldExplanation, asks_of, explain_requirements


def explain_subject(
    checkout: Checkout, subject: str
) -> tuple[Sequence[Explanation] | None, Sequence[Refusal]]:
    """Return the explanations and the refusals for `NAME[@NODE][.REQUIREMENT[.FIELD]]`.

    If a file cannot be loaded, any value may depend on it, so the result is None and all refusals. Raises
    UsageError for an unknown name, and CommandError if the module itself is invalid.
    """
    resolution, refusals = checkout.resolve()
    assignment, requirement, field = _parse_subject(checkout.mesh, subject, refusals)
    if checkout.mesh.broken:
        return None, refusals
    found = explain_requirements(resolution, checkout.record, assignment, requirement)
    if requirement is not None and field is not None:
        parts = (*found[0].parts, *asks_of(resolution, assignment, requirement))
        found = (_select_field(replace(found[0], parts=parts), field, refusals),)
    found = _mask_passwords(checkout.mesh, assignment, found)
    ids = {assignment, *(each.id for each in found)}
    return found, [each for each in refusals if each.subject in ids]


def _mask_passwords(mesh: Mesh, assignment: str, rows: Iterable[Explanation]) -> tuple[Explanation, ...]:
    """Mask every field that contains a value that `check` reports as a plaintext password."""
    assigned = mesh.assignments[assignment]
    layers = mesh.values.get(assigned.source_module)
    given = [assigned.values, *(values for values, _ in (layers.sections() if layers else ()))]
    warned = {each.subject for each in plaintext_password_warnings(mesh)}
    hidden = {
        text
        for values in given
        for key, value in values.items()
        if warned & {f"{assignment}.{key}", f"{assigned.source_module}.{key}"}
        for text in _scalar_texts(value)
    }

    def mask_part(part: FieldExplanation) -> FieldExplanation:
        leaks = any(each in text for text in _scalar_texts(part.value) for each in hidden)
        return replace(part, value="********") if leaks else part

    return tuple(replace(row, parts=tuple(map(mask_part, row.parts))) for row in rows)


def _scalar_texts(value: Json) -> list[str]:
    if isinstance(value, dict | list | tuple):
        return [
            text
            for each in (value.values() if isinstance(value, dict) else value)
            for text in _scalar_texts(each)
        ]
    return [] if value in (None, "") else [str(value)]


def _parse_subject(
    mesh: Mesh, subject: str, refusals: Collection[Refusal]
) -> tuple[str, str | None, str | None]:
    """Split `subject` into a known assignment, an optional requirement and an optional field."""
    assignment, _, rest = subject.partition(".")
    requirement, _, field = rest.partition(".")
    assignment = select_id(assignment, mesh.assignments, "service", refused=refusals)
    assigned = mesh.assignments[assignment]
    module = mesh.modules.get(assigned.source_module)
    if module is None:
        raise CommandError(f"the module `{assigned.source_module}` cannot be read", "gitmesh check")
    for each in settings_of(mesh, assigned):
        if each.key.text == rest:
            return assignment, each.requirement.name, None
    if requirement and requirement not in configured_module(mesh, assigned).requires:
        hint = did_you_mean(requirement, list(module.requires))
        raise UsageError(
            f"`{assigned.source_module}` has no requirement `{requirement}`{hint}",
            f"gitmesh explain {assignment}",
        )
    return assignment, requirement or None, field or None


def _select_field(row: Explanation, field: str, refusals: Collection[Refusal]) -> Explanation:
    """Return the explanation with only `field`. Raises UsageError if the field is unknown."""
    names = [each.name for each in row.parts]
    if field not in names:
        hint = did_you_mean(field, names) if names else "; the requirement is not resolved"
        raise not_found_error(
            f"`{row.id}` has no field `{field}`{hint}", refusals, f"gitmesh explain {row.id}"
        )
    parts = tuple(each for each in row.parts if each.name == field)
    return replace(row, parts=parts)
