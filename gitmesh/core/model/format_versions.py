"""Compare releases, and name the document format that this release writes."""

from __future__ import annotations

from functools import lru_cache

FORMAT = "0.8.0"
"""The oldest release that can read what this one publishes. Nodes reject documents with unknown keys."""
PREVIOUS_FORMAT = "0.7.0"


@lru_cache
def release_numbers(version: str) -> tuple[int, ...]:
    """Return a version's leading numbers without trailing zeros: `0.1.0.dev2` gives (0, 1)."""
    found: list[int] = []
    for part in version.split("."):
        if not (part.isascii() and part.isdigit()):
            break
        found.append(int(part))
    while found and found[-1] == 0:
        found.pop()
    return tuple(found)


def can_read(release: str, since: str) -> bool:
    """Return whether `release` can read the formats introduced in release `since`."""
    return release_numbers(release) >= release_numbers(since)


def awaits_upgrade(named: str | None) -> bool:
    """Return whether a mesh that names this release may still be served by the previous release's programs.

    They must be able to reproduce its deployments, so new defaults begin with the commit of `upgrade`.
    """
    return named is None or not can_read(named, FORMAT)


def format_of(named: str | None) -> str:
    """Return the format of the deployments of a mesh that names this release."""
    return PREVIOUS_FORMAT if awaits_upgrade(named) else FORMAT
