"""Keep the few edits that an old mesh still takes readable for its controller."""

from __future__ import annotations

from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import EMPTY, Record
from gitmesh.repo.conversions.releases import predates


def reads_drop_ins(mesh: Mesh) -> bool:
    """Return whether the controller reads folders such as `rotations.d`. 0.1.0 silently ignores them."""
    return not predates(mesh.gitmesh, "0.2.0")


def reads_empty_sections(mesh: Mesh) -> bool:
    """Return whether the controller accepts a section that has only heading comments."""
    return not predates(mesh.gitmesh, "0.2.0")


def reads_network_settings(mesh: Mesh) -> bool:
    """Return whether the controller knows a node's `ipv6` and `interface-addresses`."""
    return not predates(mesh.gitmesh, "0.4.0")


def reads_host_job_grant(mesh: Mesh, record: Record) -> bool:
    """Return whether the controller knows the grant `host-job`. This release makes any first deployment."""
    return record == EMPTY or not predates(mesh.gitmesh, "0.5.0")
