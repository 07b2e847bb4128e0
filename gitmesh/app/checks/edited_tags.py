"""Find images whose tag was edited although their digest, which selects the image, stayed the same.

Git history shows the tag with which a module first pinned each digest. One image can also have several tags,
so `gitmesh image` lists a later tag under the module's `exceptions` once the registry has confirmed it.
"""

from __future__ import annotations

import re
from pathlib import Path

from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.definition.checker import module_refusal
from gitmesh.core.model.image_overrides import pin_of
from gitmesh.core.model.image_versions import confirmation_key, repository, tag_of
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.repo.git.log import added_lines

_DEFINITIONS = ("modules/*.yaml", "catalogue/*.yaml")
_MODULE_FOLDER = re.compile(r"(?:catalogue/[^/]+/)?modules/([^/]+)/")
_PINNED_IMAGE = re.compile(r"(?<![\w./:-])[\w./:-]+:[\w.-]+@sha256:[0-9a-f]{64}")


class TagHistory:
    """The tags with which each module first pinned its digests, in a clone's history up to `tips`."""

    def __init__(self, clone: Path, *tips: str) -> None:
        self._first: dict[tuple[str, str, str], list[str]] = {}
        self._pinned: set[tuple[str, str]] = set()
        for path, lines in added_lines(clone, tips, _DEFINITIONS, "@sha256:"):
            if folder := _MODULE_FOLDER.match(path):
                added: dict[tuple[str, str, str], list[str]] = {}
                for image in _PINNED_IMAGE.findall("\n".join(lines)):
                    self._pinned.add((folder[1], pin_of(image)))
                    added.setdefault(_digest_key(folder[1], image), []).append(tag_of(image))
                for pin, tags in added.items():
                    self._first.setdefault(pin, tags)

    def has_pinned(self, module: str, image: str) -> bool:
        """Return whether the module ever had the image's tag with its digest."""
        return (module, pin_of(image)) in self._pinned

    def earlier_tag(self, module: str, image: str) -> str | None:
        """Return the tag with which the image's digest was pinned, if the image now has another tag."""
        tags = self._first.get(_digest_key(module, image))
        return tags[0] if tags and tag_of(image) not in tags else None


def _digest_key(module: str, image: str) -> tuple[str, str, str]:
    return module, repository(image), image.partition("@")[2]


def describe_edited_tag(image: str, earlier: str) -> str:
    return (
        f"the tag of {repository(image)} was changed to `{tag_of(image)}`, but the digest still selects "
        f"`{earlier}`"
    )


def edited_tag_warnings(checkout: Checkout) -> list[Refusal]:
    """Return a warning for each edited tag in an assigned module, whether or not the edit is deployed."""
    mesh, history = checkout.mesh, TagHistory(checkout.folder, checkout.commit or "HEAD")
    found = {}
    for name in {each.source_module for each in mesh.assignments.values()}:
        module = mesh.modules[name]
        for container in module.runs:
            earlier = container.image and history.earlier_tag(name, container.image)
            if not earlier or confirmation_key(container.image) in module.exceptions:
                continue
            at = container.place("image").of_value()
            message = describe_edited_tag(container.image, earlier)
            fix = Fix("pin the digest of the new tag", f"gitmesh image pin {name}")
            found[at] = module_refusal(module, Code.IMAGE_DIFFERS, message, at, fix)
    return list(found.values())
