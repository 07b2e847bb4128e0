"""Data of another major version at a directory's last place, which the deploy does not know of (G8).

The record forgets a version with the purge of its directory. A machine's backup outlives that, and must not
be told to move files that the image can't read.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from gitmesh.core.model.database_images import POSTGRESQL, database_from_image
from gitmesh.core.model.image_versions import version_in, version_of
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration, FilledDirectory
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import AppliedAssignment
from gitmesh.host.runtimes.data_versions import cluster_versions
from gitmesh.host.runtimes.images import image_environment


def with_older_data(
    root: RootDir, declaration: FilledDeclaration, applied: Mapping[str, AppliedAssignment]
) -> FilledDeclaration:
    """The declaration as it would be had a commit said `moved` of that data too early."""
    assignments = dict(declaration.assignments)
    for id_ in assignments.keys() & applied.keys():
        filled = assignments[id_]
        if older := dict(_older(root, filled, applied[id_])):
            assignments[id_] = replace(filled, directories={**filled.directories, **older})
    return replace(declaration, assignments=assignments)


def _older(
    root: RootDir, filled: FilledAssignment, before: AppliedAssignment
) -> Iterator[tuple[str, FilledDirectory]]:
    for name, each in filled.directories.items():
        last = before.directories[name].location if name in before.directories else each.location
        if each.moving is not None or last == each.location:
            continue
        earlier = each.earlier or _unreadable_version(cluster_versions(root, last), filled, each.location)
        if earlier is not None:
            yield name, replace(each, earlier=earlier, left=each.left or last)


def _unreadable_version(found: set[str], filled: FilledAssignment, location: str) -> str | None:
    """The latest of the versions `found`, where the servers that write to `location` read none of them."""
    images = (
        each.spec.image
        for each in filled.containers.values()
        for mount in each.spec.mounts.values()
        if found and not mount.read_only and is_at_or_below(mount.location, location)
    )
    reads = set(filter(None, map(_version_read_by, images)))
    return max(found, key=int) if reads and reads.isdisjoint(found) else None


def _version_read_by(image: str) -> str | None:
    """One that is not known by its name tells it once it is here."""
    if database_from_image(image) is POSTGRESQL:
        return version_of(image, POSTGRESQL.upgrade)
    try:
        return version_in(image_environment(image).get(POSTGRESQL.version, ""), POSTGRESQL.upgrade)
    except ContainerError:
        return None
