"""Tracks automatic data upgrades, so that one whose image never started can be reverted (G8). Pure.

A deploy confirms that a node is still waiting for the new image. The image can arrive right after that
report, so the node has the last word: the declaration of a revert lists the abandoned images, and the node
refuses it if it has started one of them (`host.apply.started_upgrades`).
"""

from __future__ import annotations

from gitmesh.core.model.image_versions import compare_versions
from gitmesh.core.model.record import AssignmentRecord, UpgradeAttempt


def data_version(entry: AssignmentRecord, container: str) -> str:
    """Return the newest version that may have written the container's data."""
    attempt = entry.upgrades.get(container)
    return attempt.previous if attempt and entry.not_started else entry.versions[container]


def next_attempt(
    before: AssignmentRecord, container: str, image: str, version: str, *, replaced: bool
) -> UpgradeAttempt | None:
    """Return the attempt to record when a container is to run `image`, which reads `version`.

    `replaced` means that this commit declares the data restored or fresh, so earlier attempts are void.
    """
    previous = data_version(before, container)
    last = None if replaced else before.upgrades.get(container)
    if last and last.images.get(image) == version == before.versions[container]:
        return last
    known = {**(last.images if last else {}), image: version}
    images = {name: reads for name, reads in known.items() if compare_versions(reads, previous) > 0}
    return UpgradeAttempt(previous, images) if images else None


def upgrade_images(entry: AssignmentRecord, *, abandoned: bool) -> tuple[str, ...]:
    """Return the images of reverted upgrades if `abandoned`, otherwise those of upgrades that still apply."""
    found = {
        image
        for container, attempt in entry.upgrades.items()
        for image, version in attempt.images.items()
        if (compare_versions(version, entry.versions[container]) > 0) == abandoned
    }
    return tuple(sorted(found))
