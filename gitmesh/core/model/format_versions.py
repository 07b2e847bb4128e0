"""Compare releases, and name the only document format that this release writes."""

from __future__ import annotations

from functools import lru_cache

from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Fix

FORMAT = "0.7.0"
"""The oldest release that can read what this one publishes. Nodes reject documents with unknown keys."""

FIRST_RELEASE = "0.1.0"
"""A mesh that names no release uses the formats of this release."""

V0_2 = "0.2.0"
V0_3 = "0.3.0"
V0_4 = "0.4.0"
V0_5 = "0.5.0"
V0_6 = "0.6.0"
V0_7 = "0.7.0"
V0_8 = "0.8.0"

FORMAT_RELEASES = (V0_2, V0_3, V0_4, V0_5, V0_6, V0_7)
"""The releases that changed the published documents, in order."""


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


def is_strict(named: str | None, since: str = V0_5) -> bool:
    return True


def release_to_record(release: str | None) -> str | None:
    return release


def formats_of(named: str | None, record: Record) -> str:
    return FORMAT


def awaits_upgrade(named: str | None) -> bool:
    """Return whether a mesh that names this release may still be served by the previous release's programs.

    They must be able to reproduce its deployments, so new defaults begin with the commit of `upgrade`.
    """
    return named is None or not can_read(named, "0.8.0")


def raise_release_fix(named: str | None, next_step: str, release: str = V0_2) -> Fix:
    """Return a fix that raises mesh.yaml's release from `named` to `release` before `next_step`."""
    setting = f"`gitmesh: '{release}'`"
    if can_read(named or FIRST_RELEASE, release):
        return Fix(
            f"deploy a commit that only sets {setting} in mesh.yaml, then {next_step} "
            "(see `gitmesh help repository`)"
        )
    # Editing mesh.yaml alone would leave the nodes and CI on a release that cannot read the new formats.
    return Fix(
        f"upgrade the mesh to {setting} or later without this change, then {next_step} "
        "(see `gitmesh help upgrade-guide`)",
        "gitmesh upgrade",
    )
