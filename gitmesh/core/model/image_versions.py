"""Extract and compare the versions of images and of the data that they can read."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from gitmesh.core.model.declaration import ContainerSpec, qualify_image
from gitmesh.core.model.mesh import Upgrade

_VERSION = re.compile(r"v?([0-9]+(?:\.[0-9]+)*)(?=$|[-+_]|alpha|beta|rc)")
"""A version at the start of a tag: `17.6-alpine`, `v2.4`, `18beta1`."""
_AFTER_VARIANT = re.compile(rf"[a-z]+-(?=v){_VERSION.pattern}")
"""A version that follows the name of a variant: `postgresql-v2.20.2`."""
_POSTGRES = re.compile(r"(?:^|[-_.])pg([0-9]+)(?=$|[-_.])")
"""The PostgreSQL version in a derived image's tag: `pg18`, `0.8.1-pg18`."""
_BASE = re.compile(r"-(alpine|buster|bullseye|bookworm|trixie|forky)(?=$|[-_.0-9])")
"""The base distribution in a tag, as in `17.6-alpine3.22`. Plain tags are Debian."""
_REPORTED_VERSION = re.compile(r"(?:[0-9]+:)?([0-9]+(?:\.[0-9]+)*)")
"""A version with an optional Debian epoch: `1:11.8.3+maria~ubu2404`."""
_COUNTER = re.compile(r"v[0-9]+")
_COMMIT = re.compile(r"(?:sha|git|commit)[-_.]?[0-9a-f]+|g?[0-9a-f]{7,}")
_DATE = re.compile(r"20[0-9]{2}(?:0[1-9]|1[0-2])(?:0[1-9]|[12][0-9]|3[01])[0-9]{0,6}")


def ends_in_commit(text: str) -> bool:
    """Return whether a part of a tag ends in a commit hash, which has no order even if it is all digits."""
    words = re.split("[-_]", text)
    labelled = words[1:] and _COMMIT.fullmatch("-".join(words[-2:]))
    return bool(labelled or (_COMMIT.fullmatch(words[-1]) and not _DATE.fullmatch(words[-1])))


def is_release_tag(tag: str) -> bool:
    """Return whether the tag has the form that `gitmesh release` gives to its builds."""
    return re.fullmatch(r"(?:local|git-[0-9a-f]+(?:-dirty)?)-[0-9a-f]{8,}", tag) is not None


def _leading_version(image: str) -> re.Match[str] | None:
    found = _VERSION.match(tag_of(image))
    return None if found is None or ends_in_commit(found[0]) else found


def distinct_tags(images: Iterable[str]) -> tuple[str, ...]:
    """Return the images' tags without repetitions. Together, they are a service's version."""
    return tuple(dict.fromkeys(map(tag_of, images)))


def version_tags(containers: Iterable[ContainerSpec]) -> tuple[str, ...]:
    """Return a service's version: the tags of its containers with a port, then those of its sidecars."""
    return distinct_tags(each.image for each in sorted(containers, key=lambda each: not each.publish))


def tag_of(image: str) -> str:
    """Return the tag of `image`, which must have one."""
    return image.partition("@")[0].rpartition(":")[2]


def confirmation_key(image: str) -> str:
    """Return the key under `exceptions` which states that the image's tag has its digest."""
    return f"{tag_of(image)}@{image.partition('@sha256:')[2][:12]}"


def major_of(image: str) -> str | None:
    """Return the major version in the image's tag, or None."""
    found = _leading_version(image)
    return None if found is None else found[1].partition(".")[0]


def has_counter_tag(image: str) -> bool:
    """Return whether the tag only numbers an application's releases, as `v42` does.

    A number without the `v`, and any tag of an official image, usually names a major version.
    """
    return bool(_COUNTER.fullmatch(tag_of(image))) and not repository(image).startswith("docker.io/library/")


def version_of(image: str, upgrade: Upgrade) -> str | None:
    """Return the data version that `image` reads, from `upgrade` or the tag; None if unknown."""
    tag = tag_of(image)
    found = (_POSTGRES.search(tag) if upgrade.manual else None) or _VERSION.match(tag)
    found = found or _AFTER_VARIANT.match(tag)
    version = upgrade.version or (None if found is None else found[1])
    return None if version is None else _significant_version(version, upgrade)


def version_in(text: str, upgrade: Upgrade) -> str | None:
    """Return the data version in a version string reported by a server or image, or None."""
    found = _REPORTED_VERSION.match(text.strip())
    return None if found is None else _significant_version(found[1], upgrade)


def _significant_version(version: str, upgrade: Upgrade) -> str:
    return ".".join(version.split(".")[: upgrade.numbers])


def compare_versions(one: str, other: str) -> int:
    """Return <0, 0 or >0 if `one` is older, equal or newer. Only shared components are compared."""
    pairs = zip(_version_numbers(one), _version_numbers(other), strict=False)
    return next((a - b for a, b in pairs if a != b), 0)


def _version_numbers(version: str) -> Iterator[int]:
    return map(int, version.split("."))


def collation_differs(one: str, other: str) -> bool:
    """Return whether image tags imply different text sorting: Alpine and Debian, or two named Debians."""
    bases = [None if found is None else found[1] for found in map(_BASE.search, map(tag_of, (one, other)))]
    return bases[0] != bases[1] and ("alpine" in bases or None not in bases)


def can_read_data(data: str, image: str, upgrade: Upgrade) -> bool:
    """Return whether an image of version `image` can use data of version `data` without manual work."""
    newer = compare_versions(data, image)
    return newer == 0 or (newer < 0 and not upgrade.manual)


UNPUSHED_DIGEST = f"sha256:{'f0' * 32}"
"""Stands in for an image's digest in a draft, because only the push reveals the real one."""


def shown_image(image: str) -> str:
    return image.removesuffix(f"@{UNPUSHED_DIGEST}")


def repository(image: str) -> str:
    """Return the fully qualified image name without its tag and digest."""
    name = qualify_image(image.partition("@")[0])
    path, colon, tag = name.rpartition(":")
    return path if colon and "/" not in tag else name


def is_downgrade(old: str, new: str) -> bool:
    """Return whether the tags show that `new` is an earlier version of the image `old`."""
    old_match, new_match = map(_leading_version, (old, new))
    return bool(
        old_match
        and new_match
        and repository(old) == repository(new)
        and compare_versions(new_match[1], old_match[1]) < 0
    )
