"""Find images whose tag was edited although their digest, which selects the image, stayed the same.

Git history shows the tag with which a module or an assignment first pinned each digest. One image can also
have several tags, so `gitmesh image` lists a later tag under the module's `exceptions` once the registry has
confirmed it.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from functools import cache
from pathlib import Path

from msgspec import Struct

from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.local_git import git_output
from gitmesh.core.definition.checker import module_refusal
from gitmesh.core.model.image_overrides import module_with_images, pin_of
from gitmesh.core.model.image_versions import confirmation_key, repository, tag_of
from gitmesh.core.model.mesh import Assignment, Container, Module
from gitmesh.core.model.refusal import Code, Fix, Refusal, sort_refusals
from gitmesh.repo.git.log import added_lines
from gitmesh.repo.load.override import OVERRIDE

_DEFINITIONS = ("modules/*.yaml", "catalogue/*.yaml", "assignments/*.yaml")
_MODULE_FOLDER = re.compile(r"(?:catalogue/[^/]+/)?modules/([^/]+)/")
_PINNED_IMAGE = re.compile(r"(?<![\w./:-])[\w./:-]+:[\w.-]+@sha256:[0-9a-f]{64}")
_PIN = re.compile(r"(?<![\w.-])([\w.-]+)@(sha256:[0-9a-f]{64})")


class EditedTag(Struct, frozen=True):
    """A container whose digest still selects the image of the `earlier` tag."""

    module: Module
    container: Container
    earlier: str
    owner: str
    """The name of the module, or the ID of the assignment whose `images` has the tag."""


class TagHistory:
    """The tags with which each module first pinned its digests, in a clone's history up to `tips`."""

    def __init__(self, clone: Path, *tips: str) -> None:
        self._first: dict[tuple[str, str, str], list[str]] = {}
        self._pinned: set[tuple[str, str]] = set()
        self._first_override: dict[tuple[str, str], str] = {}
        self.pins: set[str] = set()
        """Each `TAG@DIGEST` that a module or an assignment has had."""
        for path, lines in added_lines(clone, tips, _DEFINITIONS, "@sha256:"):
            for tag, digest in _PIN.findall("\n".join(lines)):
                self.pins.add(f"{tag}@{digest}")
                self._first_override.setdefault((path, digest), tag)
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

    def earlier_override(self, service: Assignment, image: str) -> str | None:
        """Like `earlier_tag`, for an image in the service's `images`, which may have its module's digest."""
        first = self._first_override.get((service.at.file, image.partition("@")[2]))
        if first and first != tag_of(image):
            return first
        return self.earlier_tag(service.source_module, image)


def _digest_key(module: str, image: str) -> tuple[str, str, str]:
    return module, repository(image), image.partition("@")[2]


def describe_edited_tag(image: str, earlier: str) -> str:
    return (
        f"the tag of {repository(image)} was changed to `{tag_of(image)}`, but the digest still selects "
        f"`{earlier}`"
    )


def edited_tag_warnings(checkout: Checkout) -> list[Refusal]:
    """Return a warning for each edited tag in an assigned module, whether or not the edit is deployed."""
    return _as_refusals(_edited_tags(checkout, _assigned_images(checkout)))


def edited_tag_refusals(checkout: Checkout) -> tuple[Refusal, ...]:
    return sort_refusals(_as_refusals(newly_edited_tags(checkout)))


def newly_edited_tags(checkout: Checkout) -> list[EditedTag]:
    """Return the edited tags of the mesh's own modules and assignments that no deployment has had.

    The others must not block an upgrade, an unrelated change or a rollback.
    """
    folder = checkout.folder
    base = checkout.deployed_commit() or "origin/main"
    if not git_output(folder, "rev-parse", "--verify", f"{base}^{{commit}}"):
        base = "HEAD"
    # Most changes have no new image, and need not wait for a search of the history.
    search = ("grep", "--no-color", "-h", "-F", "@sha256:", base, "--", "modules", "assignments")
    deployed = {"@".join(each) for each in _PIN.findall(git_output(folder, *search) or "")}
    own = (each for each in _assigned_images(checkout) if _is_own_image(checkout, *each))
    edited = _edited_tags(checkout, [each for each in own if pin_of(each[1].image) not in deployed])
    edited += _edited_overrides(checkout, deployed)
    if not edited:
        return []
    pins = TagHistory(folder, base).pins
    return [each for each in edited if pin_of(each.container.image) not in pins]


def _edited_overrides(checkout: Checkout, deployed: Collection[str]) -> list[EditedTag]:
    """Return the edited tags in `images` that are not `deployed`. Only commands write those of previews."""
    mesh, edited = checkout.mesh, list[EditedTag]()
    history = cache(lambda: TagHistory(checkout.folder, checkout.commit or "HEAD"))
    for service in mesh.assignments.values():
        new = {pin for pin in service.images.values() if pin not in deployed}
        if service.disposable or not new or service.module not in mesh.modules:
            continue
        module = module_with_images(mesh, service)
        for each in module.runs:
            is_unconfirmed = (
                pin_of(each.image) in new and confirmation_key(each.image) not in module.exceptions
            )
            if is_unconfirmed and (earlier := history().earlier_override(service, each.image)):
                edited.append(EditedTag(module, each, earlier, service.id))
    return edited


def _is_own_image(checkout: Checkout, module: Module, container: Container) -> bool:
    """Return whether the mesh selects the image. `image pin` cannot change a catalogue's files."""
    override = checkout.files.get(f"modules/{module.name}/{OVERRIDE}", b"")
    return module.at.file.startswith("modules/") or pin_of(container.image).encode() in override


def _assigned_images(checkout: Checkout) -> list[tuple[Module, Container]]:
    mesh = checkout.mesh
    names = sorted({each.source_module for each in mesh.assignments.values()} & mesh.modules.keys())
    return [(mesh.modules[name], each) for name in names for each in mesh.modules[name].runs if each.image]


def _edited_tags(checkout: Checkout, images: Sequence[tuple[Module, Container]]) -> list[EditedTag]:
    if not images:
        return []
    history = TagHistory(checkout.folder, checkout.commit or "HEAD")
    return [
        EditedTag(module, container, earlier, module.name)
        for module, container in images
        if (earlier := history.earlier_tag(module.name, container.image))
        and confirmation_key(container.image) not in module.exceptions
    ]


def _as_refusals(edited: Sequence[EditedTag]) -> list[Refusal]:
    """Return one refusal for each edited line, whose image several containers may inherit."""
    found = {}
    for each in edited:
        at = each.container.place("image").of_value()
        message = describe_edited_tag(each.container.image, each.earlier)
        fix = Fix("pin the digest of the new tag", f"gitmesh image pin {each.owner}")
        found[at] = module_refusal(each.module, Code.IMAGE_DIFFERS, message, at, fix)
    return list(found.values())
