"""Pin the tags that the operator has edited without their digests, before the edit is published."""

from __future__ import annotations

from gitmesh.app.checks.edited_tags import newly_edited_tags
from gitmesh.app.log import warn
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.image_overrides import pin_of
from gitmesh.text.safe import safe


def pin_edited_tags(checkout: Checkout) -> dict[str, bytes]:
    """Return the files with the digests of the new tags. The check refuses a tag whose lookup fails.

    Other images keep their digests, even if their tags have moved. Raises CommandError.
    """
    edited = {(each.owner, pin_of(each.container.image)) for each in newly_edited_tags(checkout)}
    if not edited:
        return {}
    # Imported late, because most deployments ask no registry.
    from gitmesh.app.images.updates import look_up_images, select_images, updated_definitions
    from gitmesh.images.update import pin_image

    images = select_images(checkout, sorted({owner for owner, _ in edited}), writes=True)
    lines = [each for each in images if (each.owner, pin_of(each.image)) in edited]
    found = look_up_images(checkout, lines, pin_image, lambda _: None)
    for line, error in found.errors:
        warn(safe(f"warning: cannot pin {line.repository}:{line.tag}: {error}"))
    for update in found.updates:
        image = f"{update.line.repository}:{update.tag}"
        warn(safe(f"note: the edited tag {image} has the digest {update.digest}"))
        for text in (*update.stale, *update.risks.values()):
            warn(safe(f"warning: {image}: {text}"))
    return updated_definitions(checkout, found)
