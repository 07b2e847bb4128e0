"""Before 0.8.0, a front page could answer a server error without declaring it."""

from __future__ import annotations

from gitmesh.core.model.mesh import Mesh
from gitmesh.repo.conversions.releases import predates


def tolerated_page_errors(mesh: Mesh) -> bool:
    return predates(mesh.gitmesh, "0.8.0")
