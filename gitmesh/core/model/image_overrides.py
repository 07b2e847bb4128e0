"""Apply an assignment's `images`, which replace the tags and digests in its module."""

from __future__ import annotations

import re
from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.core.model.image_versions import ends_in_commit, repository, tag_of
from gitmesh.core.model.mesh import Assignment, Container, Mesh, Module
from gitmesh.core.model.refusal import At

_NUMBERS = re.compile(r"([0-9]+(?:\.[0-9]+)*)")


def pin_of(image: str) -> str:
    """Return the image's `TAG[@DIGEST]`, as written under `images`."""
    _, separator, digest = image.partition("@")
    return f"{tag_of(image)}{separator}{digest}"


def image_owners(module: Module) -> dict[str, Container]:
    """Return the containers and jobs that have an `image` key, by name. The others inherit their image."""
    jobs = [job.spec for job in module.jobs.values() if job.where == "like"]
    return {
        each.name: each
        for each in (*jobs, *module.containers.values())
        if each.place("image") == each.at.child("image")
    }


def overriding_keys(module: Module, images: Mapping[str, str]) -> dict[str, str]:
    """Map each overridden image owner to its key in `images`: its own, or one with the same image."""
    owners = image_owners(module)
    by_image = {owners[name].image: name for name in sorted(images, reverse=True) if name in owners}
    return {
        name: name if name in images else by_image[each.image]
        for name, each in owners.items()
        if each.image in by_image
    }


def effective_pins(module: Module, images: Mapping[str, str]) -> dict[str, str]:
    """Return the `TAG[@DIGEST]` that each image owner runs."""
    pins = {name: pin_of(each.image) for name, each in image_owners(module).items()}
    return pins | {name: images[key] for name, key in overriding_keys(module, images).items()}


def with_pins(module: Module, images: Mapping[str, str], pins: Mapping[str, str]) -> dict[str, str]:
    """Return `images` with `pins`, and with entries that keep every other container on its image."""
    owners, current = image_owners(module), effective_pins(module, images)
    replaced = {owners[name].image for name in pins}
    kept = {name: current[name] for name, each in owners.items() if each.image in replaced}
    return {**images, **kept, **pins}


def module_with_images(mesh: Mesh, assignment: Assignment) -> Module:
    """Return the assignment's module with the images that the assignment runs."""
    module = mesh.modules[assignment.module]
    if not assignment.images:
        return module
    owners = image_owners(module)
    keys = {
        owners[name].place("image"): key for name, key in overriding_keys(module, assignment.images).items()
    }

    def override(container: Container, source: Container) -> Container:
        if key := keys.get(source.place("image")):
            return _with_pin(container, assignment.images[key], assignment.at.child("images", key))
        return container

    jobs = {}
    for name, job in module.jobs.items():
        source = module.containers.get(job.container or "", job.spec) if job.where == "in" else job.spec
        jobs[name] = replace(job, spec=override(job.spec, source))
    containers = {name: override(each, each) for name, each in module.containers.items()}
    return replace(module, containers=containers, jobs=jobs)


def _with_pin(container: Container, pin: str, at: At) -> Container:
    image, upgrade = container.image.removesuffix(pin_of(container.image)) + pin, container.upgrade
    if upgrade and upgrade.version:
        upgrade = replace(upgrade, version=_carry_version(upgrade.version, container.image, image))
    return replace(container, image=image, upgrade=upgrade, written={**container.written, ("image",): at})


def _carry_version(version: str, old: str, new: str) -> str:
    """Return the number that `new` has where the tag of `old` has `version`, or else `version`."""
    before, after = (_NUMBERS.split(tag_of(each)) for each in (old, new))
    for index in range(1, min(len(before), len(after)), 2):
        if before[index - 1] != after[index - 1] or ends_in_commit(after[index]):
            break
        if f"{before[index]}.".startswith(f"{version}."):
            return ".".join(after[index].split(".")[: version.count(".") + 1])
    return version


def serving_image(module: Module) -> str | None:
    return next((each.image for each in module.containers.values() if each.publish), None)


def preview_images(module: Module, wanted: str | None) -> list[str]:
    """Return the images to which a preview's tag may apply, in the order in which to try them.

    The serving image comes first, then one named like the module. A `wanted` repository selects one image.
    """
    serving = serving_image(module)
    if serving is None:
        return []
    images = dict.fromkeys((serving, *(each.image for each in image_owners(module).values())))
    if wanted:
        return [each for each in images if repository(each).lower() == wanted][:1]
    return [each for each in images if each == serving or repository(each).endswith(f"/{module.source_name}")]
