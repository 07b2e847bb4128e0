"""Keep each volume that is no longer declared, unless it is known to have been disposable to the end (G8).

A stop, a failed update or a missed deployment can leave a directory's contents in its former volume.
Such a volume keeps its unit file, but belongs to no applied service.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from gitmesh.core.data.admission_types import AcceptData
from gitmesh.core.data.marker import marker_of
from gitmesh.core.model.declaration import AssignmentSpec, Declaration
from gitmesh.core.model.ids import module_of
from gitmesh.fsops import PathEscapeError, RootDir
from gitmesh.host.apply.carried_volumes import Volume, carry_over, installed_volumes
from gitmesh.host.data.store import apply_updates
from gitmesh.host.node.accepted_declaration import load_earlier_approvals
from gitmesh.host.node.markers import MARKER, holds_anything
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import StateStore
from gitmesh.trust.documents import Approval


def protected_volumes(root: RootDir, declaration: Declaration, approval: Approval) -> frozenset[str]:
    """Return the unit files of the volumes that applying `declaration`, from `approval`, must not delete."""
    dropped = [each for each in installed_volumes(root) if not _is_volume_in(declaration, each)]
    earlier = load_earlier_approvals(StateStore(root)) if dropped else {}

    def is_disposable(volume: Volume) -> bool:
        if any(spec.disposable for each in earlier.values() for spec in _specs_of(each, volume)):
            return True
        is_directory = any(volume.directory_in(spec) for spec in _specs_of(declaration, volume))
        return not is_directory and approval.prev in earlier and _is_volume_in(earlier[approval.prev], volume)

    return frozenset(each.unit for each in dropped if not is_disposable(each))


def settle_kept_volumes(root: RootDir, declaration: Declaration, approval: Approval) -> Iterator[str]:
    """Fill the directories of services that have just left, and yield a remark on each remaining volume."""
    if not (volumes := installed_volumes(root)):
        return
    state = StateStore(root)
    applied = {path for each in state.applied().assignments.values() for path in each.files}
    for volume in (each for each in volumes if each.unit not in applied):
        previous = load_earlier_approvals(state).get(approval.prev)
        if previous and not _specs_of(declaration, volume):
            with suppress(ContainerError, OSError, PathEscapeError):  # the volume then stays
                _fill_left_directory(root, previous, volume)
        if root.exists(volume.unit):
            yield (
                f"the volume {volume.name} is kept, because it may have the contents of a directory; "
                f"to delete it: podman volume rm {volume.name}; rm {root.shown(volume.unit)}"
            )


def _fill_left_directory(root: RootDir, previous: Declaration, volume: Volume) -> None:
    for spec in _specs_of(previous, volume):
        if name := volume.directory_in(spec):
            directory, marker = spec.directories[name], marker_of(previous.mesh, spec, name)
            if directory.moving or root.exists(f"{directory.location}/{MARKER}"):
                return  # the service has newer data
            carry_over(root, volume, directory.location, directory.subs, stop=lambda: None)
            if marker and holds_anything(root, directory.location):
                # A purge, a move and a returning service all need the marker.
                apply_updates(root, [AcceptData(directory.location, marker)])


def _specs_of(declaration: Declaration, volume: Volume) -> list[AssignmentSpec]:
    return [spec for id_, spec in declaration.assignments.items() if module_of(id_) == volume.module]


def _is_volume_in(declaration: Declaration, volume: Volume) -> bool:
    return any(volume.requirement in spec.volumes for spec in _specs_of(declaration, volume))
