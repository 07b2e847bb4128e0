"""Refuse a data upgrade whose image has a new tag but the old digest, so that the old version would run."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.image_versions import compare_versions, confirmation_key, tag_of, version_of
from gitmesh.core.model.mesh import Assignment, Container, Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.resolve.resolution_draft import ResolutionDraft
from gitmesh.core.resolve.upgrades import versioned_containers


def with_tags(mesh: Mesh, record: Record) -> Record:
    """Return `record` with the tags of the images whose data has a version."""
    tags = {_digest_key(each, run): tag_of(run.image) for each, run in _versioned_images(mesh, record)}
    return replace(record, tags=dict(sorted(tags.items())))


def check_upgrade_digests(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse a tag of a later data version on a deployed digest, unless the registry has confirmed it."""
    mesh, record = draft.mesh, draft.record
    for assignment, container in _versioned_images(mesh, record) if record.tags else ():
        tag, upgrade = record.tags.get(_digest_key(assignment, container)), container.upgrade
        if tag is None or upgrade is None:
            continue
        old, new = version_of(tag, upgrade), version_of(container.image, upgrade)
        if old is None or new is None or compare_versions(old, new) >= 0:
            continue
        is_deployed = record.of(assignment.id).versions.get(container.name) == new
        if is_deployed or confirmation_key(container.image) in mesh.modules[assignment.module].exceptions:
            continue
        at, pin = container.place("image"), f"gitmesh image pin {assignment.source_module}"
        if container.name in assignment.images:
            at = assignment.at.child("images", container.name)
            pin = f"gitmesh image set {assignment.id} {tag_of(container.image)}"
        yield Refusal(
            Code.IMAGE_DIFFERS,
            assignment.id,
            f"the tag would upgrade the data to version {new}, but the digest still selects `{tag}`",
            at.of_value(),
            answers=(Fix("pin the digest of the new tag", pin), Fix(f"or keep the tag `{tag}`")),
        )


def _versioned_images(mesh: Mesh, record: Record) -> Iterator[tuple[Assignment, Container]]:
    """Yield the containers whose data has a recorded version, once for all that follow their module."""
    seen = set()
    for id_, entry in record.assignments.items():
        assignment = mesh.assignments.get(id_) if entry.versions else None
        if assignment is None or assignment.module not in mesh.modules:
            continue
        if (key := id_ if assignment.images else assignment.module) not in seen:
            seen.add(key)
            for container in versioned_containers(module_with_images(mesh, assignment)).values():
                yield assignment, container


def _digest_key(assignment: Assignment, container: Container) -> str:
    return f"{assignment.source_module}@{container.image.partition('@sha256:')[2][:12]}"
