"""Select the newest supported images for a bundled module that a mesh starts to use."""

from __future__ import annotations

from collections.abc import Callable

from gitmesh.app.errors import CommandError
from gitmesh.app.images.updates import ImageLookups, bundled_images, look_up_images, module_images
from gitmesh.app.log import warn
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.images.update import pin_newest_supported


def look_up_newest(
    checkout: Checkout, module: str, on_progress: Callable[[str], None]
) -> tuple[ImageLookups, str]:
    """Return updates for the images that are still as bundled, or no updates and a warning."""
    bundled = {each.image for each in bundled_images(module)}
    lines = [each for each in module_images(checkout, [module]) if each.versions and each.image in bundled]
    if not lines:
        return ImageLookups(), ""
    try:
        found = look_up_images(checkout, lines, pin_newest_supported, on_progress)
        problem = _why_unusable(found)
    except CommandError as error:
        problem = error.message
    if problem:
        kept = "digest" if all(each.digest for each in lines) else "version"
        return ImageLookups(), (
            f"using the shipped {kept} of {module}, which may lack security fixes: {problem}\n"
            f"to update it later: gitmesh image update {module}"
        )
    for each in found.updates:
        if each.tag != each.line.tag:
            warn(f"using {each.line.repository}:{each.tag}, the newest supported release")
    return found, ""


def _why_unusable(found: ImageLookups) -> str:
    """Return why the updates need an operator's review, or an empty string."""
    problems = [str(error) for _, error in found.errors]
    successors: dict[str, str] = {}
    for each in found.updates:
        problems += each.risks.values()
        # Images that share a tag, such as a server and its worker, are published one after another.
        if successors.setdefault(each.line.tag, each.tag) != each.tag:
            problems.append("the newest releases of its images do not match")
    return problems[0] if problems else ""
