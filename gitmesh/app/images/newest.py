"""Select the newest supported images for bundled modules that a mesh starts to use or updates."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from gitmesh.app.errors import CommandError
from gitmesh.app.images.updates import ImageLookups, look_up_images, module_images
from gitmesh.app.log import warn
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.catalogue.bundled import origin_of, releases
from gitmesh.catalogue.bundled_images import bundled_images, offered_image
from gitmesh.images.update import ImageLine, ImageUpdate, TagLister, update_image

_LISTING_SECONDS = 20
"""Short, because the bundled tag is an alternative. Some repositories have hundreds of pages of tags."""


def images_as_bundled(checkout: Checkout, module: str) -> Iterator[ImageLine]:
    """Yield a module's images that are still those of this release, or of the one that it was copied from."""
    for line in module_images(checkout, [module]):
        origin = origin_of(checkout.files, line.file)
        offered = [offered_image(each, line.tag) or each for each in bundled_images(module)]
        copied = bundled_images(module, origin) if origin in releases() else []
        if line.versions and line.image in {each.image for each in (*offered, *copied)}:
            yield line


def look_up_newest(
    checkout: Checkout, lines: Sequence[ImageLine], on_progress: Callable[[str], None]
) -> tuple[ImageLookups, list[str]]:
    """Return what `image update` would select, and a warning for each release that keeps its images."""
    if not lines:
        return ImageLookups(), []
    lookup = partial(update_image, lister=TagLister(lines, _LISTING_SECONDS))
    try:
        found = look_up_images(checkout, lines, lookup, on_progress)
        failure = ""
    except CommandError as error:
        found, failure = ImageLookups(), error.message
    usable, warnings = ImageLookups(), []
    for release in dict.fromkeys(each.release for each in lines):
        updates = [each for each in found.updates if each.line.release == release]
        errors = (str(error) for line, error in found.errors if line.release == release)
        if problem := failure or next(errors, "") or _why_unusable(updates):
            warnings.append(_describe_fallback([each for each in lines if each.release == release], problem))
        else:
            usable.updates += updates
    for note in dict.fromkeys(_describe_selection(usable.updates)):
        warn(note)
    return usable, warnings


def _describe_fallback(lines: Sequence[ImageLine], problem: str) -> str:
    image = f"{lines[0].repository}:{lines[0].tag}"
    kept = "digest" if all(each.digest for each in lines) else "version"
    return (
        f"using the shipped {kept} of {image}, which may lack security fixes: {problem}\n"
        f"to update it later: gitmesh image update {lines[0].module}"
    )


def _why_unusable(updates: Sequence[ImageUpdate]) -> str:
    """Return why one release's updates need an operator's review, or an empty string."""
    problems: list[str] = []
    successors: dict[str, str] = {}
    for each in updates:
        problems += each.risks.values()
        # Images that share a tag, such as a server and its worker, are published one after another.
        if successors.setdefault(each.line.tag, each.tag) != each.tag:
            problems.append("the newest releases of its images do not match")
    return problems[0] if problems else ""


def _describe_selection(updates: Sequence[ImageUpdate]) -> Iterator[str]:
    for each in updates:
        image = f"{each.line.repository}:{each.tag}"
        if each.tag != each.line.tag:
            yield f"using {image}, the newest supported release"
        if each.standing and each.standing.is_in_doubt:
            yield (
                f"warning: {image} may lack security fixes: {each.standing.reason}\n"
                f"to compare it again: gitmesh image outdated {each.line.module}"
            )
