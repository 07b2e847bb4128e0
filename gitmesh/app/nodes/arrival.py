"""Wait until a pushed assignment is running, by polling the mesh status and the assignment's site."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from pathlib import Path
from time import monotonic, sleep

from gitmesh.app.errors import CommandError
from gitmesh.app.nodes.mesh_status import collect_status
from gitmesh.app.nodes.site import Site, Visit
from gitmesh.app.nodes.ssh_forward import printed_ssh
from gitmesh.core.model.condition import MAIN, Reason, Severity
from gitmesh.core.model.ids import node_of
from gitmesh.repo.git.run import RemoteError
from gitmesh.report.causes import Cause
from gitmesh.report.overview import Overview, render, sentence
from gitmesh.report.status import APPLIED, MeshStatus

_PAUSE = 3


def await_arrival(
    folder: Path, id_: str, site: Site | None, minutes: int, on_waiting: Callable[[str], None]
) -> Visit | None:
    """Wait until the assignment runs and return its site probe, or None if it needs operator approval.

    `on_waiting` receives each new reason for waiting. Raises `CommandError` if the deployment fails or takes
    longer than `minutes`.
    """
    until, printed = monotonic() + 60 * minutes, set[str]()
    while True:
        try:
            status = collect_status(folder)
        except RemoteError as wrong:
            lacks = [wrong.message]
        else:
            if any(each.reason is Reason.AWAITS_APPROVAL for each in status.conditions):
                return None
            visit = _visit(status, id_, site)
            if visit is not None and not visit.lacks:
                return visit
            lacks = [*([visit.lacks] if visit else []), *_waits(status, id_, site, folder)]
            lacks = lacks or [f"{id_} is not running yet"]
        for each in lacks:
            if each not in printed:
                on_waiting(each)
        printed = set(lacks)
        if monotonic() >= until:
            raise _ended(id_, "\n  ".join((f"{id_} is not ready after {minutes} min:", *lacks)))
        sleep(_PAUSE)


def _is_taken(status: MeshStatus, id_: str) -> bool:
    """Return whether main is deployed and the assignment's node has reported that deployment."""
    deployed = not any(each.subject == MAIN for each in status.conditions)
    return deployed and any(each.node == node_of(id_) and each.has(status.seq) for each in status.nodes)


def _visit(status: MeshStatus, id_: str, site: Site | None) -> Visit | None:
    """Probe the assignment's site. Return None until it runs, because another service may respond."""
    applied = any(each.assignments.get(id_) == APPLIED for each in status.nodes)
    if not (applied and _is_taken(status, id_)):
        return None
    if site is not None:
        return site.visit()
    return None if any(id_ in each.concerns for each in _causes(status, id_, site)) else Visit()


def _waits(status: MeshStatus, id_: str, site: Site | None, folder: Path) -> list[str]:
    """Return the reasons why the assignment is waiting. Raise `CommandError` if waiting cannot help."""
    causes = _causes(status, id_, site)
    if not _is_taken(status, id_):
        # The node's report predates this commit, which may fix the reported problems.
        causes = [each for each in causes if not each.condition.subject.endswith(f"@{node_of(id_)}")]
    if any(each.condition.severity in (Severity.FAILED, Severity.PAUSED) for each in causes):
        overview = render(Overview(status, causes), printed_ssh(folder))
        raise _ended(id_, f"{id_} cannot become ready until a problem is fixed\n\n{overview}")
    return list(map(sentence, causes))


def _causes(status: MeshStatus, id_: str, site: Site | None) -> list[Cause]:
    """Return the problems of main, the assignment, its node and edge, except other sites' certificates."""
    names = {MAIN, id_, node_of(id_), *([site.edge] if site else [])}
    return [
        each
        for each in Overview.of(status).causes
        if each.concerns & names or each.condition.reason is Reason.EXPIRED
        if each.condition.reason is not Reason.AWAITS_CERTIFICATE
        or (site is not None and site.name in each.condition.message)
    ]


def _ended(id_: str, why: str) -> CommandError:
    """Return an error with the commands that undo the assignment or continue waiting."""
    module, _, node = id_.partition("@")
    back = f"gitmesh unassign {module} {node}, then commit and push (the data is kept)"
    return CommandError(
        f"{why}\nto undo: {back}\nto continue waiting:",
        shlex.join(("gitmesh", "add", module, "--node", node)),
    )
