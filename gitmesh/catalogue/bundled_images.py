"""What the bundled modules state about their images, applied to a mesh's copies."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache

from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.catalogue.bundled import definitions, module_path, origin_of, release_files, releases
from gitmesh.core.model.database_images import database_from_image
from gitmesh.images import tags
from gitmesh.images.update import ImageLine, image_lines
from gitmesh.repo.yaml.document import read


def bundled_images(module: str, release: str = __version__) -> list[ImageLine]:
    """Return the images of a release's module of that name, if it has one."""
    main = module_path(module)
    return list(image_lines(main, read(main, release_files(release).get(main, b""))[0]))


def offered_image(line: ImageLine, tag: str) -> ImageLine | None:
    """Return what this release's `line` offers to a copy that has `tag`.

    If the data does not follow a new series automatically, only the operator may leave the series of `tag`.
    The offer is then the last image that any release shipped in that series, or None.
    """
    version = tags.parse(tag)
    if version is None or _upgrades_data_itself(line):
        return line
    series = ".".join(map(str, version.numbers[: line.major_numbers]))
    if tags.in_series(line.tag, series):
        return line
    shipped = (each for release in reversed(releases()) for each in bundled_images(line.module, release))
    alike = (each for each in shipped if each.repository == line.repository)
    return next((each for each in alike if tags.in_series(each.tag, series)), None)


def _upgrades_data_itself(line: ImageLine) -> bool:
    if not line.upgrade:
        return database_from_image(line.image) is None
    return not any(each in ("manual", "confirmed") for each in line.upgrade.values())


def with_maintained_series(line: ImageLine) -> ImageLine:
    """Add what any bundled module declares as `maintained` for this repository. The line's dates prevail."""
    return replace(line, maintained={**_maintained_series().get(line.repository, {}), **line.maintained})


@cache
def _maintained_series() -> dict[str, Mapping[str, str]]:
    files = release_files()
    declaring = (name for main, name in definitions(files).items() if b"maintained:" in files[main])
    lines = (line for name in declaring for line in bundled_images(name))
    return {line.repository: line.maintained for line in lines if line.maintained}


def with_bundled_range(files: Mapping[str, bytes], line: ImageLine) -> ImageLine:
    """Restore the `versions` that a module lost when an earlier release copied it into an old mesh."""
    origin = None if line.versions else origin_of(files, module_path(line.module))
    if origin in releases():
        for bundled in bundled_images(line.module, origin):
            if bundled.repository == line.repository and (bundled.versions or bundled.is_sidecar):
                return replace(line, versions=bundled.versions, is_sidecar=bundled.is_sidecar)
    return line
