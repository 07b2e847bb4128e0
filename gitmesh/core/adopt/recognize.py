"""Which modules the containers are that run on a machine: by image, and by what they have mounted. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Container, Mesh, Module


class UnrecognizedContainer(Struct, frozen=True):
    """A container that is not taken up: why, and the modules that it could be."""

    container: RunningContainer
    why: str
    modules: tuple[str, ...] = ()


class Recognition(Struct):
    """What runs, by module and by the module's name of the container, and what is nobody's."""

    modules: dict[str, dict[str, RunningContainer]] = field(default_factory=dict)
    rest: list[UnrecognizedContainer] = field(default_factory=list)


def recognize(
    mesh: Mesh,
    running: Iterable[RunningContainer],
    matches: Mapping[str, str],
    projects: Mapping[str, str] = {},
) -> Recognition:
    """Find the module of each container that no mesh started; `matches` is what a person says, by its
    name, and `projects` has by module the compose project that it was made of."""
    found = Recognition()
    foreign = sorted((each for each in running if not each.is_of_gitmesh), key=lambda each: each.name)
    known = {each.name: name for each in foreign if (name := _imported_as(mesh, each, projects))} | dict(
        matches
    )
    # Who is known by name comes first, so that no guess takes its place.
    for each in sorted(
        foreign,
        key=lambda each: (each.name not in matches, each.name not in known, not _is_named(mesh, each)),
    ):
        modules = [mesh.modules[known[each.name]]] if each.name in known else _modules(mesh, each)
        if len(modules) == 1:
            _take(found, modules[0], each, each.name in matches)
        else:
            why = "several modules run this image" if modules else f"no module runs {repository(each.image)}"
            found.rest.append(UnrecognizedContainer(each, why, tuple(module.name for module in modules)))
    return found


def _modules(mesh: Mesh, there: RunningContainer) -> list[Module]:
    """Those that run its image; of several those that mount the most where it has something mounted."""
    fits = {
        name: max(_fit(each, there) for each in same)
        for name, module in mesh.modules.items()
        if (same := _same_image(module, there))
    }
    return [mesh.modules[name] for name, fit in sorted(fits.items()) if fit == max(fits.values())]


def is_same(there: RunningContainer, module: str, container: str, image: str) -> bool:
    """Whether it is the service of a compose project that the module's container was made of."""
    is_named = _as_name(there.project) == module and is_called(there, container)
    return is_named and repository(there.image) == repository(image)


def is_called(there: RunningContainer, container: str) -> bool:
    """Whether its service is called as a module's container, as far as a module can spell that."""
    old, new = (re.sub("^[^a-z]+|[^a-z0-9]", "", each.lower()) for each in (there.part, container))
    return old == new


def _is_named(mesh: Mesh, there: RunningContainer) -> bool:
    return any(
        is_called(there, each.name) for one in mesh.modules.values() for each in _same_image(one, there)
    )


def _imported_as(mesh: Mesh, there: RunningContainer, projects: Mapping[str, str]) -> str:
    """The module that was made of its project, or is called so, and has its service; else empty."""
    own = _as_name(there.project)
    made = sorted(
        (name for name, each in projects.items() if each and each == there.project),
        key=lambda name: name != own,
    )
    for name in (each for each in (*made, own) if each in mesh.modules):
        if any(is_called(there, each.name) for each in _same_image(mesh.modules[name], there)):
            return name
    return ""


def _as_name(text: str) -> str:
    return text.lower().replace("_", "-")


def _same_image(module: Module, there: RunningContainer) -> list[Container]:
    wanted = repository(there.image)
    return [each for each in module.containers.values() if repository(each.image) == wanted]


def _fit(container: Container, there: RunningContainer) -> tuple[int, bool]:
    return len(container.mounts.keys() & there.mounts.keys()), is_called(there, container.name)


def _take(found: Recognition, module: Module, there: RunningContainer, is_said: bool) -> None:
    """Let it be the container of the module that it is most like, and that no other one is."""
    taken = found.modules.get(module.name, {})
    like = _same_image(module, there) or (list(module.containers.values()) if is_said else [])
    free = [each for each in like if each.name not in taken]
    projects = {each.project for each in taken.values()} - {""}
    if free and (is_said or not projects or there.project in projects):
        # Its mounts may be other than the module's, which is told later; its name is sure.
        best = max(
            free,
            key=lambda each: (
                each.name == _as_name(there.part),
                is_called(there, each.name),
                _fit(each, there),
            ),
        )
        found.modules.setdefault(module.name, {})[best.name] = there
        return
    others = ", ".join(sorted(each.name for each in taken.values()))
    why = f"`{module.name}` can run only once per node and is already matched to {others}"
    if is_said:
        why += (
            f"; add this container to modules/{module.name}/module.yaml, or, if the module is an undeployed "
            "draft, remove it and its assignment and name all containers in one command"
        )
    found.rest.append(UnrecognizedContainer(there, why, () if is_said else (module.name,)))
