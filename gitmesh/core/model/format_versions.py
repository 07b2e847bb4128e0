"""Choose document formats according to the release that mesh.yaml names.

A node rejects documents with unknown keys, so `gitmesh upgrade` names a release only once all nodes run it.
Before 0.8.0, nodes could learn from their declaration which release to install. The deploy that first named
such a release therefore still used the old formats. The record stores the release that the last deploy named.
"""

from __future__ import annotations

from functools import lru_cache

from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.model.refusal import Fix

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
    """Return whether a mesh of the release `named` is refused for what releases before `since` accepted.

    The deployed formats do not count, or the commit that raises the release would deploy once and then block
    every later deploy.
    """
    return can_read(named or FIRST_RELEASE, since)


def release_to_record(release: str | None) -> str | None:
    """Return `release` if it is 0.2.0 or later, otherwise None, as older records have no such field."""
    return release if release is not None and can_read(release, V0_2) else None


def formats_of(named: str | None, record: Record) -> str:
    """Return the newest formats that both mesh.yaml's release (`named`) and the record's can read.

    The record does not count for the first deploy, or from 0.8.0, because no node waits for an update.
    """
    before = named if record == EMPTY or is_strict(named, V0_8) else record.gitmesh
    known = [
        each
        for each in FORMAT_RELEASES
        if can_read(named or FIRST_RELEASE, each) and can_read(before or FIRST_RELEASE, each)
    ]
    return known[-1] if known else FIRST_RELEASE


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
