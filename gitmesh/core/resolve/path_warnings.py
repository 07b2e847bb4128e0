"""Warn about paths that an operator chose and that put data at risk."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.core.definition.checker import place_fix
from gitmesh.core.definition.containers import named_paths, unconditional_paths
from gitmesh.core.definition.files import mount_targets
from gitmesh.core.definition.variables import container_parts, inline_variables
from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.mesh import Assignment, Container, ProviderKind
from gitmesh.core.model.paths import innermost_folder, normalise_path
from gitmesh.core.model.record import Record
from gitmesh.core.model.reference import Ref, Text, references
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, RelatedPlace
from gitmesh.core.resolve.bindings import Binding, layered_value
from gitmesh.core.resolve.resolver import Resolution


def unmounted_path_warnings(resolution: Resolution) -> Iterator[Refusal]:
    """Warn if an operator's value or a default gives a variable a path outside every mount (A3).

    This is no refusal, because the value may be a path in the image or in a URL.
    """
    mesh, checked = resolution.mesh, set[tuple[str, At]]()
    for binding in resolution.bindings.values():
        consumer, requirement = binding.consumer, binding.requirement
        if requirement.kind is not ProviderKind.OPERATOR or "/" not in str(binding.fields.get("value")):
            continue
        is_set, _, at = layered_value(mesh, consumer, requirement.name)
        at = at if is_set else requirement.at.child("default")
        if (consumer.module, at) in checked:
            continue
        checked.add((consumer.module, at))
        # The path is not shown, because a secret can look like one (C10).
        for variable in sorted(set(_variables_with_unmounted_paths(resolution, binding))):
            yield Refusal(
                Code.HOST_PATH_EXPOSED,
                f"{consumer.id}.{requirement.name}",
                f"`{variable}` gets a path outside the container's mounts, so data written there is lost",
                at.of_value(),
                answers=(
                    Fix("choose a path inside a mount, or add a mount for it to the module"),
                    Fix("if nothing is stored there, list the path under the container's `image-paths`"),
                ),
            )


def _variables_with_unmounted_paths(resolution: Resolution, value: Binding) -> Iterator[str]:
    """Yield each variable with a path that contains the operator's `value` and is in no mount."""
    module = configured_module(resolution.mesh, value.consumer)
    jobs = module.jobs.values()
    runs = [(each, each) for each in module.containers.values()]
    runs += [(job.spec, job.spec) for job in jobs if job.where == "like"]
    runs += [(job.spec, module.containers[job.container or ""]) for job in jobs if job.where == "in"]
    for container, inside in runs:
        known = [
            path for each in (container, inside) for path in _known_paths(resolution, value.consumer, each)
        ]
        for variable, text in _variables_reading(resolution, container, value):
            for path in named_paths(text):
                if innermost_folder(normalise_path(path), known) is None:
                    yield variable


def _known_paths(resolution: Resolution, assignment: Assignment, container: Container) -> Iterator[str]:
    yield from unconditional_paths(container)
    for part in container_parts(container):
        if (assignment.id, part.used) in resolution.bindings:
            yield from mount_targets(part)


def _variables_reading(
    resolution: Resolution, container: Container, value: Binding
) -> Iterator[tuple[str, Text]]:
    """Yield the container's variables that read the operator's `value`, with that value filled in."""
    name, given = value.requirement.name, value.fields["value"]
    if container.env_from == name and isinstance(given, Mapping):
        yield from ((variable, (str(each),)) for variable, each in given.items())
    active: dict[str, Text] = {}
    for part in container_parts(container):
        if part.used is None or (value.consumer.id, part.used) in resolution.bindings:
            active |= {variable: text for variable, text, _ in inline_variables(part)}
    read = Ref(name, "value")
    for variable, text in active.items():
        if read in references(text):
            yield variable, tuple(str(given) if each == read else each for each in text)


def ownership_warnings(resolution: Resolution, deployed: Record) -> Iterator[Refusal]:
    """Warn if a directory is newly placed on another service's `access` path, whose owner it would change."""
    on_host = [
        each
        for each in resolution.bindings.values()
        if each.consumer.place and each.requirement.name in each.consumer.place
    ]
    accessed = {_location(each): each for each in on_host if each.requirement.contract == "access"}
    for directory in on_host:
        consumer, requirement = directory.consumer, directory.requirement
        if requirement.contract != "directory" or "owner" not in requirement.asks:
            continue
        node, path = _location(directory)
        reader = accessed.get((node, path))
        was = deployed.of(consumer.id).places.get(requirement.name)
        if reader is None or reader.consumer.id == consumer.id or (was and normalise_path(was) == path):
            continue
        access = f"`{requirement.name}: {{host: access, allow: write}}`"
        yield Refusal(
            Code.PLACE_HELD,
            f"{consumer.id}.{requirement.name}",
            f"this directory would change the owner and mode of {path}, which {reader.consumer.id} uses",
            consumer.at.child("place", requirement.name).of_value(),
            related=(RelatedPlace(reader.consumer.at.child("place", reader.requirement.name), "used here"),),
            answers=(
                place_fix(consumer, requirement, "choose another path"),
                Fix(
                    f"or, to share the files with their present owner, set {access} in {requirement.at.file}"
                ),
            ),
        )


def _location(binding: Binding) -> tuple[str, str]:
    return binding.consumer.node, normalise_path(str(binding.fields["location"]))
