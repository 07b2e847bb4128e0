"""Validate the environment variables that an operator supplies through `env-from`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.core.definition.variables import container_parts
from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.file_formats import UnwritableError, write_environment
from gitmesh.core.model.mesh import Assignment, Container, Mesh
from gitmesh.core.model.refusal import At, Code, Refusal, RelatedPlace, drop_fix
from gitmesh.core.resolve.bindings import Binding, layered_value
from gitmesh.core.resolve.fields import scalar_text
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

Bindings = Mapping[tuple[str, str], Binding]


def check_environments(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse `env-from` variables that are invalid or that the module already sets."""
    for assignment in draft.demand.assignments:
        for container in configured_module(draft.mesh, assignment).runs:
            binding = draft.bindings.get((assignment.id, container.env_from or ""))
            if binding is not None:
                yield from _check_env_from_values(draft.mesh, assignment, container, binding, draft.bindings)


def _check_env_from_values(
    mesh: Mesh, assignment: Assignment, container: Container, binding: Binding, bindings: Bindings
) -> Iterator[Refusal]:
    """Refuse the operator's variables that the module already sets or an env line cannot hold."""
    name = binding.requirement.name
    found, _, at = layered_value(mesh, assignment, name)
    at = at if found else binding.requirement.at.child("default")
    defined = _defined_variables(assignment, container, bindings)
    for variable, value in binding.fields["value"].items():
        problem = _env_line_problem(variable, scalar_text(value))
        if variable in defined:
            key = str(defined[variable].keys[-1])
            problem = f"`{variable}` is already set by {'the module' if key == variable else f'`{key}`'}"
        if problem is not None:
            yield Refusal(
                Code.VALUE_TYPE,
                f"{assignment.id}.{name}",
                problem,
                at.child(variable),
                related=(
                    RelatedPlace(
                        defined.get(variable, container.place("env-from")), "defined in the module here"
                    ),
                ),
                answers=(drop_fix(f"remove `{variable}`, or change its name or value"),),
            )


def _defined_variables(assignment: Assignment, container: Container, bindings: Bindings) -> dict[str, At]:
    """Return the location of each variable that the module sets, including active `when` sections."""
    places: dict[str, At] = {}
    for part in container_parts(container):
        if part.used is None or (assignment.id, part.used) in bindings:
            places |= {name: part.place("env", name) for name in part.of.env}
            places |= {name: part.place("env-file", "env", name) for name in part.of.env_file}
    return places


def _env_line_problem(variable: str, value: str) -> str | None:
    try:
        write_environment({variable: value})
    except UnwritableError as fault:
        return str(fault)
    return None
