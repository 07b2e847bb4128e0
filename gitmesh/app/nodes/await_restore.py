"""Wait until restored applications are running."""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import closing
from functools import cache
from pathlib import Path
from time import monotonic

from gitmesh.app.errors import CommandError
from gitmesh.app.nodes.sync_rounds import sync_rounds
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.condition import BACKUP_REASONS, MAIN, Reason, Severity
from gitmesh.core.model.ids import node_of
from gitmesh.report.causes import Cause
from gitmesh.report.overview import Overview, describe_cause
from gitmesh.report.status import APPLIED, MeshStatus

_PATIENCE_SECONDS = 150
"""How long a failure may last. Nodes report the lost data as a failure until all of them have pulled."""
_UNRELATED = {*BACKUP_REASONS, Reason.AWAITS_CERTIFICATE}


def await_restore(
    folder: Path, ids: Collection[str], minutes: int, on_waiting: Callable[[str], None]
) -> bool:
    """Return True once main's assignments `ids` run, or False if main needs approval. Raises CommandError."""
    report, failing = cache(on_waiting), dict[tuple[str, Reason], float]()
    with closing(sync_rounds(open_mesh(folder), ids, minutes, report)) as rounds:
        for round_ in rounds:
            status = round_.status
            if round_.main_is(Reason.AWAITS_APPROVAL):
                return False
            if is_running(status, ids):
                return True
            causes = _causes(status, {*ids, *map(node_of, ids)})
            # An older report describes the loss that this deployment repairs.
            behind = {each.node for each in status.nodes if not each.has_accepted(status.seq)}
            causes = [each for each in causes if node_of(each.condition.subject) not in behind]
            failing = _track_failures(causes, failing)
            for line in sorted(map(describe_cause, causes)):
                report(line)
    raise CommandError(f"the restore is still in progress after {minutes} min", "gitmesh status --watch")


def is_running(status: MeshStatus, ids: Collection[str]) -> bool:
    """Return whether the assignments run as main defines them, with no transfer or other problem."""
    current = (each.assignments for each in status.nodes if each.has_accepted(status.seq))
    applied = {id_ for states in current for id_, state in states.items() if state == APPLIED}
    return applied.issuperset(ids) and not _causes(status, ids)


def _causes(status: MeshStatus, subjects: Collection[str]) -> list[Cause]:
    causes = (each for each in Overview.of(status).causes if each.condition.reason not in _UNRELATED)
    return [each for each in causes if each.concerns & {MAIN, *subjects}]


def _track_failures(
    causes: list[Cause], since: dict[tuple[str, Reason], float]
) -> dict[tuple[str, Reason], float]:
    """Return when each current failure was first seen. Raise `CommandError` if one persists."""
    current = {}
    for each in causes:
        if each.condition.severity in (Severity.FAILED, Severity.PAUSED):
            key = (each.condition.subject, each.condition.reason)
            current[key] = since.get(key, monotonic())
            if monotonic() - current[key] > _PATIENCE_SECONDS:
                message = f"{describe_cause(each)}\nthe restore stays requested until you revert its commit"
                raise CommandError(message, "gitmesh status")
    return current
