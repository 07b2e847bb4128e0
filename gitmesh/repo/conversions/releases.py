"""Recognise the meshes and deployments that need `gitmesh upgrade`."""

from __future__ import annotations

from gitmesh.core.model.format_versions import PREVIOUS_FORMAT, can_read, format_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import EMPTY, Record

FIRST_RELEASE = "0.1.0"
"""The release of a mesh, record or deployment that names none."""


def predates(named: str | None, release: str) -> bool:
    return not can_read(named or FIRST_RELEASE, release)


def is_old_mesh(mesh: Mesh, record: Record) -> bool:
    """Return whether the mesh is deployed, and names a release before the previous one."""
    return names_old_release(mesh) and record != EMPTY


def names_old_release(mesh: Mesh) -> bool:
    return predates(mesh.gitmesh, PREVIOUS_FORMAT) and "mesh.yaml" not in mesh.broken


def is_old_format(formats: str | None) -> bool:
    """Return whether a record or deployment has a format that this release reads, but does not write."""
    return predates(formats, PREVIOUS_FORMAT)


def changes_format(deployed: str | None, mesh: Mesh) -> bool:
    """Return whether the mesh's next deployment has a newer format than the `deployed` one."""
    return predates(deployed, format_of(mesh.gitmesh))
