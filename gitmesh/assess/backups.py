"""Merges the nodes' restore points, and finds the data that no backup covers. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct

from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.backup import REMOVAL, BackupReport, BackupStatus, Point
from gitmesh.core.model.declaration import MESH_MODULE
from gitmesh.core.model.hosted import NOT_BACKED_UP
from gitmesh.core.model.ids import assignment_of, node_of


class RemovedApplication(Struct, frozen=True):
    """The `points` of the former `assignment`, which only the vault's `node` can open."""

    identity: str
    assignment: str
    node: str
    points: tuple[Point, ...]
    awaits_final: bool = False

    @property
    def has_last_writes(self) -> bool:
        """Return whether the newest point was taken after the removal."""
        return not self.awaits_final and bool(self.points) and self.points[-1].reason == REMOVAL


def removed_applications(status: MeshStatus) -> Iterator[RemovedApplication]:
    """Yield the removed applications whose backups are kept, as the vault's node lists them.

    Until that list is sure to have the final point, the application's former node reports it.
    """
    finals = {node.node: node.backups.final or {} for node in status.nodes}
    for node in status.nodes:
        for identity, each in sorted(node.backups.sets.items()):
            if each.removed and status.vault in node.assignments:
                final = finals.get(node_of(each.removed), {}).get(identity)
                points = {*each.points, *([final.point] if final and final.point else [])}
                is_pending = final.pending if final else bool(each.awaits_final)
                yield RemovedApplication(identity, each.removed, node.node, tuple(sorted(points)), is_pending)


def backups_of(status: MeshStatus) -> BackupReport:
    """Merge the nodes' reports. A node counts only for its own assignments, and the vault's for the mesh."""
    sets: dict[str, BackupStatus] = {}
    uncovered: dict[str, str] = {}
    for node in status.nodes:
        own = {*node.assignments, *([MESH_MODULE] if status.vault in node.assignments else [])}
        sets |= {name: each for name, each in node.backups.sets.items() if name in own}
        uncovered |= {name: why for name, why in node.backups.uncovered.items() if assignment_of(name) in own}
        for id_ in own & status.services.keys():  # without backups, nodes report no uncovered data
            uncovered |= dict.fromkeys(status.services[id_].hosted, NOT_BACKED_UP)
    return BackupReport(dict(sorted(sets.items())), uncovered)


def backups_are_off(status: MeshStatus) -> bool:
    """Return whether no backups are scheduled. The reports count too, because the clone may be outdated."""
    return status.lacks_backup_settings and not any(each.due for each in backups_of(status).sets.values())


def format_size(size: int) -> str:
    power = min(4, max(0, size.bit_length() - 1) // 10)
    return f"{size / 1024**power:.1f} {'KMGT'[power - 1]}iB" if power else f"{size} B"
