"""Judge a past commit as the release that deployed it did, for audits and replays."""

from __future__ import annotations

from gitmesh.core.model.format_versions import FIRST_RELEASE, V0_8, can_read
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.core.resolve.unsafe_places import find_unsafe_places


def past_refusals(resolution: Resolution) -> list[Refusal]:
    """Return the refusals that certainly prevented a deployment. Unsafe places did not before 0.8.0."""
    mesh = resolution.mesh
    if can_read(mesh.gitmesh or FIRST_RELEASE, V0_8) or not resolution.complete:
        return list(resolution.refusals)
    accepted = {(each.code, each.at) for _, _, each in find_unsafe_places(mesh)}
    return [each for each in resolution.refusals if (each.code, each.at) not in accepted]
