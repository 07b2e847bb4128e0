"""The step of `gitmesh start` that pins the newest supported images of the first services."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.edits.save_edits import write_changes
from gitmesh.app.images.bundled import refresh_unused_copy
from gitmesh.app.images.remote_skopeo import through_node
from gitmesh.app.remote.access import Route
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.images.registry import why_unavailable


class PinImagesStep(ShellStep, frozen=True, kw_only=True):
    """A step that runs in this process, because a script's warnings are not shown.

    If this machine has no skopeo, the registries are queried from `host`.
    """

    place: Path
    host: str
    script: str = ""
    purpose: str = "Use the newest supported images of PostgreSQL and Caddy, if the registry is reachable."

    def run(self) -> str:
        checkout = open_mesh(self.place, quiet=True)
        if why_unavailable(checkout.mesh.registries):
            registries = through_node(self.host, Route(self.host), checkout.mesh.registries)
            checkout = replace(checkout, mesh=replace(checkout.mesh, registries=registries))
        for module in ("postgres", "caddy"):
            pinned = refresh_unused_copy(checkout, module, lambda _: None)
            write_changes(checkout, checkout.differing(pinned.changes))
        return ""
