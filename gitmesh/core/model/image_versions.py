"""Which data an image reads, by the numbers of its version that tell, and how two of them compare. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator

from gitmesh.core.model.declaration import qualify_image
from gitmesh.core.model.mesh import Upgrade

_VERSION = re.compile(r"v?([0-9]+(?:\.[0-9]+)*)(?=$|[-+_]|alpha|beta|rc)")
"""What a tag begins with where it says a version: `17.6-alpine`, `v2.4`, `18beta1`."""
_POSTGRES = re.compile(r"(?:^|[-_.])pg([0-9]+)(?=$|[-_.])")
"""How images that add to PostgreSQL say its version, behind or without one of their own: `0.8.1-pg18`."""
_BASE = re.compile(r"-(alpine|buster|bullseye|bookworm|trixie|forky)(?=$|[-_.0-9])")
"""The base system of an image where its tag says one, as `17.6-alpine3.22` does. Plain tags are of Debian."""
_SAID = re.compile(r"(?:[0-9]+:)?([0-9]+(?:\.[0-9]+)*)")
"""A version in other words, perhaps behind the epoch of Debian's packages: `1:11.8.3+maria~ubu2404`."""


def tag_of(image: str) -> str:
    """The tag of an image, which every module's has."""
    return image.partition("@")[0].rpartition(":")[2]


def major_of(image: str) -> str | None:
    """The first number of an image's version, where its tag says one."""
    found = _VERSION.match(tag_of(image))
    return None if found is None else found[1].partition(".")[0]


def version_of(image: str, upgrade: Upgrade) -> str | None:
    """The version of data that `image` reads. None where neither its tag nor its module tells."""
    tag = tag_of(image)
    found = (_POSTGRES.search(tag) if upgrade.manual else None) or _VERSION.match(tag)
    version = upgrade.version or (None if found is None else found[1])
    return None if version is None else _shortened(version, upgrade)


def version_in(text: str, upgrade: Upgrade) -> str | None:
    """The same from what a server or an image says of itself."""
    found = _SAID.match(text.strip())
    return None if found is None else _shortened(found[1], upgrade)


def _shortened(version: str, upgrade: Upgrade) -> str:
    return ".".join(version.split(".")[: upgrade.numbers])


def compare(one: str, other: str) -> int:
    """Below, at or above 0 as `one` is older than, the same as or newer than `other`, as far as both tell."""
    pairs = zip(_numbers(one), _numbers(other), strict=False)
    return next((a - b for a, b in pairs if a != b), 0)


def _numbers(version: str) -> Iterator[int]:
    return map(int, version.split("."))


def collation_differs(one: str, other: str) -> bool:
    """Whether the tags of two images tell that their C libraries sort text in another order. Two releases of
    Debian do, where both are said."""
    bases = [None if found is None else found[1] for found in map(_BASE.search, map(tag_of, (one, other)))]
    return bases[0] != bases[1] and ("alpine" in bases or None not in bases)


def can_read_data(data: str, image: str, upgrade: Upgrade) -> bool:
    """Whether an image of the version `image` can go on with data of the version `data` by itself."""
    newer = compare(data, image)
    return newer == 0 or (newer < 0 and not upgrade.manual)


def repository(image: str) -> str:
    """An image without its tag and digest, its registry written out."""
    name = qualify_image(image.partition("@")[0])
    path, colon, tag = name.rpartition(":")
    return path if colon and "/" not in tag else name


def is_downgrade(old: str, new: str) -> bool:
    """Whether the tags tell that `new` is an earlier version of the same image."""
    was, is_ = (_VERSION.match(tag_of(each)) for each in (old, new))
    return bool(was and is_ and repository(old) == repository(new) and compare(is_[1], was[1]) < 0)
