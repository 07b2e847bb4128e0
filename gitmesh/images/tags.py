"""Which tags of an image are later versions of the same variant. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable

from msgspec import Struct

_TAG = re.compile(r"([^0-9]*)([0-9]+(?:\.[0-9]+)*)([-_].*?)??(?:(-ls|-r)([0-9]+))?")
"""Words, a version, a variant, and the number of the build as LinuxServer and Bitnami count it."""


class TagVersion(Struct, frozen=True, order=True):
    """What a tag says. `variant` is its words: `v1.25.3-rootless` has `v` and `-rootless`."""

    numbers: tuple[int, ...]
    build: int
    variant: tuple[str, ...]


def parse(tag: str) -> TagVersion | None:
    """The version in a tag; None for `latest`, `18beta1` or the id of a commit."""
    found = _TAG.fullmatch(tag)
    if found is None:
        return None
    before, numbers, after, counter, build = found.groups("")
    # After fewer numbers or a word it may be another program's version, as in `17-3` or `3.9.9-temurin-17`.
    if numbers.count(".") > 1 and not counter and re.fullmatch("-[0-9]+", after):
        after, counter, build = "", "-", after[1:]
    return TagVersion(tuple(map(int, numbers.split("."))), int(build or 0), (before, after, counter))


def newest(tag: str, tags: Iterable[str], fixed: int) -> str:
    """The latest of `tags` that is written as `tag` is and has the same first `fixed` numbers; else `tag`."""
    current = parse(tag)
    if current is None:
        return tag
    later = {
        version: each
        for each in tags
        if (version := parse(each))
        and _follows(version, current)
        and version.numbers[:fixed] == current.numbers[:fixed]
    }
    return later[max(later)] if later else tag


def major_numbers(tag: str) -> int:
    """How many numbers of a tag say its major version: before 1.0 the second one may break anything."""
    version = parse(tag)
    return 2 if version is not None and version.numbers[0] == 0 else 1


def _follows(version: TagVersion, current: TagVersion) -> bool:
    alike = version.variant == current.variant and len(version.numbers) == len(current.numbers)
    # Many images have dates among their tags, and `2021.12.16` is no later than `10.9.1`.
    counted_alike = len(str(version.numbers[0])) <= len(str(current.numbers[0])) + 1
    return alike and counted_alike and version > current
