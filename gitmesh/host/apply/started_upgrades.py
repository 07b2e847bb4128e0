"""Keeps an older image away from data that a reverted upgrade may have migrated (G8).

The resolver accepts a revert based on this node's last report, which may be out of date by then.
"""

from __future__ import annotations

from gitmesh.host.fill.result import FilledAssignment, assign_command
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import StateStore


def record_upgrade(state: StateStore, filled: FilledAssignment) -> None:
    """Record the images that are about to migrate data. Call it before they start: the run may be killed."""
    spec = filled.spec
    if images := {each.image for each in spec.runs}.intersection(spec.upgrade_images):
        started = state.started_upgrades()
        started[spec.as_] = started.get(spec.as_, frozenset()) | images
        state.save_started_upgrades(started)


def check_revert(state: StateStore, filled: FilledAssignment) -> None:
    """Raise `ContainerError` if the declaration reverts an upgrade that has started on this node."""
    spec = filled.spec
    for image in spec.abandoned_images:
        if image in state.started_upgrades().get(spec.as_, ()):
            confirm = assign_command(filled.id, f"--moved {min(spec.directories, default='REQUIREMENT')}")
            raise ContainerError(
                f"{image.partition('@')[0]} started before it was reverted and may have migrated the data; "
                f"deploy that image again, or restore a backup and run: {confirm}"
            )
