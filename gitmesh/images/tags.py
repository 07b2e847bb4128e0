"""Find newer image tags of the same variant, without I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Annotated

from msgspec import Meta, Struct, field

from gitmesh.core.model.image_versions import compare_versions, ends_in_commit

_TAG = re.compile(r"([^0-9]*)([0-9]+(?:\.[0-9]+)*)([-_].*?)??(?:(-ls|-r)([0-9]+))?")
"""Prefix, version, variant, and a LinuxServer or Bitnami build number."""
_SECURITY_RELEASE = re.compile(r"-security-([0-9]{1,3})(?=-|$)")
"""Grafana publishes `13.0.1-security-01` between `13.0.1` and `13.0.2`."""
_Version = Annotated[str, Meta(pattern=r"^[0-9]{1,9}(\.[0-9]{1,9})*$")]
_DATE_DIGITS = 6


class TagVersion(Struct, frozen=True, order=True):
    """A parsed tag. The `variant` of `v1.25.3-rootless` holds `v` and `-rootless`."""

    numbers: tuple[int, ...]
    build: int
    variant: tuple[str, ...]


class VersionRange(Struct, frozen=True):
    """A module's `versions`. Each end includes its whole series, so `2` includes 2.9.1."""

    first: _Version = field(name="from")
    last: _Version = field(name="to")

    def __contains__(self, tag: str) -> bool:
        version = parse(tag)
        if version is None:
            return False
        numbers = ".".join(map(str, version.numbers))
        return compare_versions(numbers, self.first) >= 0 >= compare_versions(numbers, self.last)

    def __str__(self) -> str:
        return self.last if self.first == self.last else f"{self.first} to {self.last}"


def parse(tag: str) -> TagVersion | None:
    """Parse a version tag. Return None for tags such as `latest`, `18beta1` or a commit id."""
    found = _TAG.fullmatch(tag)
    if found is None or ends_in_commit(tag[: found.end(2)]):
        return None
    before, numbers, after, counter, build = found.groups("")
    # Otherwise the suffix may be another program's version, as in `17-3` or `3.9.9-temurin-17`.
    if (
        numbers.count(".") > 1
        and not counter
        and re.fullmatch("-[0-9]+", after)
        and not ends_in_commit(after)
    ):
        after, counter, build = "", "-", after[1:]
    if not counter and (security := _SECURITY_RELEASE.match(after)):
        after, build = after[security.end() :], security[1]
    return TagVersion(tuple(map(int, numbers.split("."))), int(build or 0), (before, after, counter))


def newest(tag: str, tags: Iterable[str], fixed: int) -> str:
    """Return the newest tag with the variant and first `fixed` numbers of `tag`, or `tag` itself."""
    current = parse(tag)
    if current is None:
        return tag
    later = {
        version: each
        for each in tags
        if (version := parse(each))
        and _is_newer_of_same_variant(version, current)
        and version.numbers[:fixed] == current.numbers[:fixed]
    }
    return later[max(later)] if later else tag


def major_numbers(tag: str) -> int:
    """Return how many numbers form the major version: two before 1.0, otherwise one."""
    version = parse(tag)
    return 2 if version is not None and version.numbers[0] == 0 else 1


def skips_major(old: str, new: str) -> bool:
    """Return whether a major version lies between two tags."""
    before, after = parse(old), parse(new)
    return before is not None and after is not None and after.numbers[0] > before.numbers[0] + 1


def _is_newer_of_same_variant(version: TagVersion, current: TagVersion) -> bool:
    alike = version.variant == current.variant and len(version.numbers) == len(current.numbers)
    # Many images also have date tags, and `2021.12.16` is not an upgrade from `10.9.1`.
    counted_alike = len(str(version.numbers[0])) <= len(str(current.numbers[0])) + 1
    # Nor is `1.20231001.0` an upgrade from `1.4.8`.
    gains_date = any(
        len(str(new)) >= max(_DATE_DIGITS, len(str(old)) + 3)
        for old, new in zip(current.numbers, version.numbers, strict=False)
    )
    return alike and counted_alike and not gains_date and version > current
