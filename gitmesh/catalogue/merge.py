"""Merge this release's version of a bundled definition into a mesh's copy, keeping local edits."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct

from gitmesh import __version__
from gitmesh.catalogue.bundled import (
    files_of,
    origin_of,
    release_files,
    releases,
    stamped,
    unstamped,
)
from gitmesh.catalogue.bundled_images import offered_image
from gitmesh.images import tags
from gitmesh.images.update import ImageLine, image_lines, with_image
from gitmesh.repo.conversions.modules import without_omitted_keys
from gitmesh.repo.git.merge import MergeConflictError, merge_file
from gitmesh.repo.yaml.document import read


class MergedDefinition(Struct, frozen=True):
    """The changed files (None removes one), and the paths among them that contain conflict markers."""

    changes: Mapping[str, bytes | None] = {}
    conflicts: Sequence[str] = ()


def is_outdated(files: Mapping[str, bytes], main: str) -> bool:
    """Return whether the definition was copied from an earlier release and has since changed in gitmesh."""
    if origin_of(files, main) not in releases():
        return False
    base, theirs = _bundled_sides(files, main)
    return base != theirs


def _bundled_sides(files: Mapping[str, bytes], main: str) -> tuple[dict[str, bytes], dict[str, bytes]]:
    """Return a definition as it was copied into the mesh, and as it would be copied now."""
    base, theirs = files_of(release_files(origin_of(files, main)), main), files_of(release_files(), main)
    if main in base:
        base[main] = without_omitted_keys(base[main], files[main])
    return base, theirs


def merge_definition(files: Mapping[str, bytes], main: str) -> MergedDefinition:
    """Return the update of a definition in `files`. New images may lack a digest. Raises UneditableError."""
    if not is_outdated(files, main):
        return MergedDefinition()
    origin = origin_of(files, main)
    base, theirs = _bundled_sides(files, main)
    ours = files_of(files, main)
    base[main], ours[main], theirs[main] = _agree_on_images(
        main, [base.get(main, b""), unstamped(ours[main]), theirs[main]]
    )
    labels = ("yours", f"gitmesh {origin}", f"gitmesh {__version__}")
    merged: dict[str, bytes | None] = {}
    conflicts = []
    for path in sorted({*base, *theirs}):
        try:
            merged[path] = merge_file(base.get(path), ours.get(path), theirs.get(path), labels)
        except MergeConflictError as conflict:
            merged[path] = conflict.marked or ours.get(path)
            conflicts.append(path)
    merged |= stamped({main: merged[main] or b""})
    return MergedDefinition(
        {path: blob for path, blob in merged.items() if blob != files.get(path)}, conflicts
    )


def _agree_on_images(main: str, sides: list[bytes]) -> list[bytes]:
    """Write the image to keep into the base, local and new definition, so that images never conflict."""
    lines = [list(image_lines(main, read(main, blob)[0])) for blob in sides]
    for new in lines[2]:
        old, ours = (_counterpart(new, each) for each in lines[:2])
        if ours is None:
            continue
        offered = offered_image(new, ours.tag)
        image = offered.image if old and offered and _should_replace(old, ours, offered) else ours.image
        siblings = {each.keys for each in lines[2]} - {new.keys}
        sides = [
            with_image(blob, line, image) if line and line.keys not in siblings else blob
            for blob, line in zip(sides, (old, ours, new), strict=True)
        ]
    return sides


def _counterpart(line: ImageLine, others: Sequence[ImageLine]) -> ImageLine | None:
    """Return the line of the same container, or for a new or renamed one, a line with the same software."""
    same = [each for each in others if each.keys == line.keys]
    return next(iter(same or [each for each in others if _software(each) == _software(line)]), None)


def _software(line: ImageLine) -> tuple[object, ...]:
    version = tags.parse(line.tag)
    return line.repository, version.variant if version else line.tag


def _has_own_end(old: ImageLine, ours: ImageLine) -> bool:
    """Return whether the operator has changed where `versions` ends, such as to stay in a series."""
    return bool(old.versions and ours.versions and old.versions.last != ours.versions.last)


def _should_replace(old: ImageLine, ours: ImageLine, new: ImageLine) -> bool:
    """Return whether `new` replaces our image. A newer, held-back or different local image is kept."""
    if ours.image.startswith(f"{new.image}@"):
        return False
    if ours.versions and ours.versions.ends_before(new.tag) and _has_own_end(old, ours):
        return False
    is_unedited = old.image in (ours.image, ours.image.partition("@")[0])
    was, has, offered = (tags.parse(each.tag) for each in (old, ours, new))
    if not (was and has and offered):
        return is_unedited
    if is_unedited:
        return ours.repository != new.repository or has.numbers <= offered.numbers
    # `add` or `image update` selected it, and the new module cannot run it, even if its tag scheme changed.
    if (
        _software(ours) == _software(old)
        and was <= has
        and new.versions
        and new.versions.starts_after(ours.tag)
    ):
        return True
    # A shorter tag such as 1.2 may already point to a later build than 1.2.1.
    is_comparable = _software(ours) == _software(new) and len(has.numbers) == len(offered.numbers)
    return is_comparable and was <= has < offered
