"""Refuse features that nodes of an older release cannot read (A13)."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.core.definition.provides import edge_api_locations
from gitmesh.core.model.format_versions import V0_2, V0_3, can_read, release_needed
from gitmesh.core.model.mesh import ProviderKind
from gitmesh.core.model.refusal import At, Fix, Refusal
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_newer_keys(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse settings that the mesh's formats cannot express."""
    mesh = draft.mesh
    if mesh.backup and not can_read(draft.formats, V0_3):
        at = At("mesh.yaml", ("backup",))
        yield release_needed("mesh.yaml", "the mesh uses `backup`", at, mesh.gitmesh, V0_3)
    if mesh.rollout and mesh.rollout.labels[1:] and not can_read(draft.formats, V0_3):
        at = At("mesh.yaml", ("rollout", "then"))
        yield release_needed("mesh.yaml", "the mesh uses `rollout.then`", at, mesh.gitmesh, V0_3)
    if not can_read(draft.formats, V0_3):
        yield from _refuse_workdirs(draft)
    if can_read(draft.formats, V0_2):
        return
    if node := next((each for each in mesh.nodes.values() if each.wireguard), None):
        at = node.at.child("wireguard")
        yield release_needed(f"node {node.name}", "the node uses WireGuard", at, mesh.gitmesh)
    set_owner = Fix("or set both, such as `owner: '1000:1000', mode: '0750'`")
    for module in sorted({each.module for each in draft.demand.assignments}):
        for name, each in mesh.modules[module].requires.items():
            if each.kind is ProviderKind.HOST and each.contract == "directory" and "owner" not in each.asks:
                message = f"`{name}` leaves its owner and mode to the image"
                refusal = release_needed(f"{module}.{name}", message, each.at, mesh.gitmesh)
                yield replace(refusal, answers=(*refusal.answers, set_owner))
        for at in edge_api_locations(mesh.modules[module], "directory"):
            message = "the adapter `edge` uses a socket in a directory"
            yield release_needed(f"module {module}", message, at, mesh.gitmesh)
        for name, container in mesh.modules[module].containers.items():
            if container.plain.get("tty"):
                at = container.at.child("tty")
                yield release_needed(f"{module}.{name}", f"`{name}` sets `tty`", at, mesh.gitmesh)
        for name, job in mesh.modules[module].jobs.items():
            if job.where == "like" and job.container is None:
                message = f"the job `{name}` has its own image"
                yield release_needed(f"{module}.jobs.{name}", message, job.at.child("image"), mesh.gitmesh)
            elif "after" in job.spec.plain:
                message = f"the job `{name}` starts after a container"
                yield release_needed(f"{module}.jobs.{name}", message, job.at.child("after"), mesh.gitmesh)


def _refuse_workdirs(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse `workdir`, which older nodes would silently ignore."""
    for module in sorted({each.module for each in draft.demand.assignments}):
        for each in draft.mesh.modules[module].runs:
            if "workdir" in each.plain:
                subject, message = f"{module}.{each.name}", f"`{each.name}` sets `workdir`"
                yield release_needed(subject, message, each.place("workdir"), draft.mesh.gitmesh, V0_3)
