"""Decide which images a registry in the mesh must keep, and pass them to its `mesh: registry` requirement."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from msgspec.structs import asdict, replace

from gitmesh.core.data.removed_backups import has_backups
from gitmesh.core.model.backup import Retention
from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.declaration import registry_of
from gitmesh.core.model.mesh import Json, Mesh, ProviderKind
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.bindings import Binding

PREVIOUS_IMAGES = 10
"""The number of earlier images that stay for each assignment and repository."""


def with_kept_images(mesh: Mesh, before: Record, after: Record) -> Record:
    """Return `after` with each assignment's current and previous private images, if the mesh has a registry.

    Any host with a login counts, because it may be an alias of that registry or use it as a mirror.
    """
    has_registry = any(each.assignment for each in mesh.registries.values())
    # The history outlives the registry, whose removal may be reverted.
    if not has_registry and not any(each.kept_images for each in before.assignments.values()):
        return after
    private = {host for host, each in mesh.registries.items() if each.has_login}
    entries = dict(after.assignments)
    for id_, assignment in mesh.assignments.items():
        if id_ in entries and assignment.module in mesh.modules:
            runs = configured_module(mesh, assignment).runs
            current = sorted(
                {each.image for each in runs if each.image and registry_of(each.image) in private}
            )
            entries[id_] = replace(
                entries[id_], kept_images=_add_previous(current, before.of(id_).kept_images)
            )
    return replace(after, assignments=entries)


def _add_previous(current: Sequence[str], recorded: Sequence[str]) -> tuple[str, ...]:
    kept, counts = list(current), Counter[str]()
    for image in recorded:
        repository = image.partition("@")[0].rpartition(":")[0]
        if image not in current and counts[repository] < PREVIOUS_IMAGES:
            counts[repository] += 1
            kept.append(image)
    return tuple(kept)


def bind_kept_images(
    mesh: Mesh, record: Record, bindings: Mapping[tuple[str, str], Binding]
) -> dict[tuple[str, str], Binding]:
    """Return the bindings of `mesh: registry`, with their fields."""
    return {
        key: replace(each, fields=_build_fields(mesh, record))
        for key, each in bindings.items()
        if each.requirement.contract == "registry" and each.requirement.kind is ProviderKind.MESH
    }


def _build_fields(mesh: Mesh, record: Record) -> dict[str, Json]:
    digests = {
        entry.as_: sorted({image.rpartition("@")[2] for image in entry.kept_images})
        for entry in record.assignments.values()
    }
    deployed = {digest for each in digests.values() for digest in each}
    backed_up = [
        " ".join([identity, *digests.get(identity, ())])
        for identity in record.backups
        if has_backups(record, identity)
    ]
    retention = mesh.backup.keep if mesh.backup else Retention()
    return {"deployed": sorted(deployed), "backed-up": sorted(backed_up), **asdict(retention)}
