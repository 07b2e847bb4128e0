"""Add notes about superseded images to the mesh's status."""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.status import MeshStatus
from gitmesh.catalogue.superseded import ServiceImages, superseded_images
from gitmesh.core.model.ids import module_of
from gitmesh.repo.git.run import RepoError
from gitmesh.repo.git.tree import open_working_tree


def with_superseded_images(status: MeshStatus, folder: Path) -> MeshStatus:
    """Compare the deployed images with the modules in the clone `folder`. Previews are left out."""

    @cache
    def pins() -> dict[str, list[str]]:  # rarely needed, and slow in a large mesh
        assignments = open_mesh(folder, quiet=True).mesh.assignments
        return {id_: list(each.images.values()) for id_, each in assignments.items()}

    deployed = [
        ServiceImages(id_, facts.instance_of or module_of(id_), facts.images)
        for id_, facts in status.services.items()
        if id_ not in status.previews and status.lead_of(id_) == id_
    ]
    services = dict(status.services)
    with suppress(CommandError, RepoError):  # an unreadable clone must not hide the mesh's health
        files = open_working_tree(folder, ("assignments", "spreads", "values", "contracts")).files
        for id_, notes in superseded_images(files, deployed, lambda id_: pins().get(id_, ())).items():
            services[id_] = replace(services[id_], superseded=notes)
    return replace(status, services=services)
