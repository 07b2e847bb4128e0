"""Find the services that run an older image than their module or this release provides for, offline."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import cache, partial

from msgspec import Struct

from gitmesh import __version__
from gitmesh.catalogue.bundled import module_path, origin_of, releases
from gitmesh.catalogue.bundled_images import bundled_images, offered_image, with_bundled_range
from gitmesh.core.model.image_overrides import pin_of
from gitmesh.core.model.image_versions import repository, tag_of
from gitmesh.images import tags
from gitmesh.images.update import ImageLine, image_lines
from gitmesh.repo.load.override import OVERRIDE, merge_patch
from gitmesh.repo.yaml.document import read


class ServiceImages(Struct, frozen=True):
    """An assignment, the module that defines it, and its images by container."""

    id: str
    module: str
    images: Mapping[str, str]


def superseded_images(
    files: Mapping[str, bytes], services: Iterable[ServiceImages], pins_of: Callable[[str], Collection[str]]
) -> dict[str, tuple[str, ...]]:
    """Return notes with their fixes, by assignment. `pins_of` returns the values of one's `images`."""
    module_of = cache(partial(_read_module, files))
    notes = {}
    for service in services:
        found = _service_notes(service, module_of(service.module), pins_of)
        notes[service.id] = tuple(dict.fromkeys(found))
    return notes


class _ModuleImages(Struct, frozen=True):
    """A module's images by container. For a bundled module, `shipped` has the images of each release."""

    lines: Mapping[str, ImageLine]
    origin: str | None
    shipped: Mapping[str, list[ImageLine]]

    def shipped_like(self, line: ImageLine, release: str | None) -> list[ImageLine]:
        return [each for each in self.shipped.get(release or "", ()) if each.repository == line.repository]

    def offered_for(self, line: ImageLine, tag: str) -> list[ImageLine]:
        """Return this release's images like `line`, in the series to which the data of `tag` is bound."""
        return [offered_image(each, tag) or each for each in self.shipped_like(line, __version__)]


def _read_module(files: Mapping[str, bytes], name: str) -> _ModuleImages:
    main, override = module_path(name), f"modules/{name}/{OVERRIDE}"
    vendored = (path for path in files if path.startswith("catalogue/") and path.endswith(f"/{main}"))
    file = main if main in files else next(vendored, main)
    document = read(file, files.get(file, b""))[0]
    if override in files:
        document = merge_patch(document, read(override, files[override])[0] or {})
    origin = origin_of(files, main)
    return _ModuleImages(
        {
            line.keys[1]: with_bundled_range(files, line)
            for line in image_lines(main, document)
            if line.keys[0] == "containers"
        },
        origin,
        {release: bundled_images(name, release) for release in releases()} if origin in releases() else {},
    )


def _service_notes(
    service: ServiceImages, module: _ModuleImages, pins_of: Callable[[str], Collection[str]]
) -> Iterator[str]:
    for container, image in service.images.items():
        line, tag = module.lines.get(container), tag_of(image)
        if line is None or repository(image) != line.repository:
            continue
        if tags.is_older(tag, line.tag) and pin_of(image) in pins_of(service.id):
            yield (
                f"{service.id} overrides its module's {line.repository}:{line.tag} with the older {tag}; "
                f"to follow the module: gitmesh image set {service.id} --unset"
            )
        elif problem := _describe_problem(module, line, tag):
            if tag == line.tag:
                fix = _update_command(module, line)
            else:
                is_override = pin_of(image) in pins_of(service.id)
                fix = f"gitmesh image update {service.id}" if is_override else "gitmesh sync"
            yield f"{line.repository}:{tag} {problem}; to replace it: {fix}"


def _describe_problem(module: _ModuleImages, line: ImageLine, tag: str) -> str:
    """Return why `tag` should be replaced, or an empty string."""
    if line.versions and line.versions.starts_after(tag):
        return f"is below the versions that the {line.module} module supports ({line.versions})"
    newest = module.offered_for(line, tag)
    if any(not tags.is_older(tag, each.tag) for each in newest):
        return ""
    was_shipped = any(
        each.tag == tag for release in module.shipped for each in module.shipped_like(line, release)
    )
    ranges = [each.versions for each in newest if each.versions]
    # A range that starts at a later patch release of a maintained series excludes flaws, and not the series.
    if series := line.maintained_series(tag):
        ranges = [each for each in ranges if tags.in_series(each.first, series)]
    if was_shipped or any(each.starts_after(tag) for each in ranges):
        return "is outdated and may have known vulnerabilities"
    return ""


def _update_command(module: _ModuleImages, line: ImageLine) -> str:
    """Return the command that replaces a module's own image. A merge keeps one that was held back."""
    copied = module.shipped_like(line, module.origin)
    if module.origin != __version__ and any(not tags.is_older(line.tag, each.tag) for each in copied):
        return f"gitmesh catalogue update {line.module}"
    wanted = [each.tag for each in module.offered_for(line, line.tag)]
    if line.versions and line.versions.starts_after(line.tag):
        wanted = [line.versions.first]
    majors = {each.numbers[: line.major_numbers] for each in map(tags.parse, (line.tag, *wanted)) if each}
    return f"gitmesh image update {line.module}{' --major' if len(majors) > 1 else ''}"
