"""Match running containers to modules by image, name and mounts."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Container, Mesh, Module


class UnrecognizedContainer(Struct, frozen=True):
    """A container that cannot be adopted, with the reason and any candidate modules."""

    container: RunningContainer
    why: str
    modules: tuple[str, ...] = ()


class Recognition(Struct):
    """Running containers by module and container name, and the unmatched rest."""

    modules: dict[str, dict[str, RunningContainer]] = field(default_factory=dict)
    rest: list[UnrecognizedContainer] = field(default_factory=list)


def recognize(
    mesh: Mesh,
    running: Iterable[RunningContainer],
    matches: Mapping[str, str],
    projects: Mapping[str, str] = {},
) -> Recognition:
    """Match each container that gitmesh did not start to a module.

    `matches` maps container names to modules chosen by the operator. `projects` maps modules to the Compose
    projects that they were imported from.
    """
    found = Recognition()
    foreign = sorted((each for each in running if not each.is_managed), key=lambda each: each.name)
    known = {each.name: name for each in foreign if (name := _imported_module(mesh, each, projects))} | dict(
        matches
    )
    # Match by name first, so that a guess cannot take a known container's slot.
    for each in sorted(
        foreign,
        key=lambda each: (each.name not in matches, each.name not in known, not _has_named_match(mesh, each)),
    ):
        modules = [mesh.modules[known[each.name]]] if each.name in known else _best_modules(mesh, each)
        if len(modules) == 1:
            _record_match(found, modules[0], each, each.name in matches)
        else:
            why = "several modules run this image" if modules else f"no module runs {repository(each.image)}"
            found.rest.append(UnrecognizedContainer(each, why, tuple(module.name for module in modules)))
    return found


def _best_modules(mesh: Mesh, inspected: RunningContainer) -> list[Module]:
    """Return the modules that run the container's image and best match its mounts and name."""
    fits = {
        name: max(_match_score(each, inspected) for each in same)
        for name, module in mesh.defined_modules().items()
        if (same := _containers_with_same_image(module, inspected))
    }
    return [mesh.modules[name] for name, fit in sorted(fits.items()) if fit == max(fits.values())]


def is_same_service(inspected: RunningContainer, module: str, container: str, image: str) -> bool:
    """Return whether the running container's Compose project, service and image match those given."""
    return _normalize_name(inspected.project) == module and is_same_container(inspected, container, image)


def is_same_container(inspected: RunningContainer, container: str, image: str) -> bool:
    return has_service_name(inspected, container) and repository(inspected.image) == repository(image)


def has_service_name(inspected: RunningContainer, container: str) -> bool:
    """Return whether the service's name equals `container`, ignoring case and punctuation."""
    old, new = (
        re.sub("^[^a-z]+|[^a-z0-9]", "", each.lower()) for each in (inspected.service_name, container)
    )
    return old == new


def _has_named_match(mesh: Mesh, inspected: RunningContainer) -> bool:
    """Return whether any module has a container with the running container's image and name."""
    return any(
        has_service_name(inspected, each.name)
        for one in mesh.modules.values()
        for each in _containers_with_same_image(one, inspected)
    )


def _imported_module(mesh: Mesh, inspected: RunningContainer, projects: Mapping[str, str]) -> str:
    """Return the module with this service, imported from or named after its project; empty if none."""
    own = _normalize_name(inspected.project)
    made = sorted(
        (name for name, each in projects.items() if each and each == inspected.project),
        key=lambda name: name != own,
    )
    for name in (each for each in (*made, own) if each in mesh.modules):
        if any(
            has_service_name(inspected, each.name)
            for each in _containers_with_same_image(mesh.modules[name], inspected)
        ):
            return name
    return ""


def _normalize_name(text: str) -> str:
    return text.lower().replace("_", "-")


def _containers_with_same_image(module: Module, inspected: RunningContainer) -> list[Container]:
    """Return the module's containers that use the running image's repository, with any tag."""
    wanted = repository(inspected.image)
    return [each for each in module.containers.values() if repository(each.image) == wanted]


def _match_score(container: Container, inspected: RunningContainer) -> tuple[int, bool]:
    """Return (number of shared mount points, whether the names match), for ranking."""
    return len(container.mounts.keys() & inspected.mounts.keys()), has_service_name(inspected, container.name)


def _record_match(found: Recognition, module: Module, inspected: RunningContainer, is_explicit: bool) -> None:
    """Add the container to `found`. An operator's match (`is_explicit`) overrides image and project."""
    taken = found.modules.get(module.name, {})
    like = _containers_with_same_image(module, inspected) or (
        list(module.containers.values()) if is_explicit else []
    )
    free = [each for each in like if each.name not in taken]
    projects = {each.project for each in taken.values()} - {""}
    if free and (is_explicit or not projects or inspected.project in projects):
        # The name is more reliable than the mounts, whose differences are reported later.
        best = max(
            free,
            key=lambda each: (
                each.name == _normalize_name(inspected.service_name),
                has_service_name(inspected, each.name),
                _match_score(each, inspected),
            ),
        )
        found.modules.setdefault(module.name, {})[best.name] = inspected
        return
    others = ", ".join(sorted(each.name for each in taken.values()))
    why = f"`{module.name}` can run only once per node and is already matched to {others}"
    if is_explicit:
        why += (
            f"; add this container to modules/{module.name}/module.yaml, or, if the module is an undeployed "
            "draft, remove it and its assignment and name all containers in one command"
        )
    found.rest.append(UnrecognizedContainer(inspected, why, () if is_explicit else (module.name,)))
