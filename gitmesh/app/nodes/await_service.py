"""Wait until a pushed assignment is running and its site responds."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from contextlib import closing
from functools import cache
from pathlib import Path

from gitmesh.app.errors import CommandError
from gitmesh.app.nodes.access import ssh_prefix_lookup
from gitmesh.app.nodes.site import Site, SiteProbe
from gitmesh.app.nodes.sync_rounds import is_deployed, sync_rounds
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.condition import BACKUP_REASONS, MAIN, Reason, Severity
from gitmesh.core.model.ids import node_of
from gitmesh.report.causes import Cause
from gitmesh.report.overview import Overview, describe_cause, render
from gitmesh.report.status import APPLIED, MeshStatus


def await_service(
    checkout: Checkout, id_: str, site: Site | None, minutes: int, on_waiting: Callable[[str], None]
) -> SiteProbe | None:
    """Wait until the assignment runs and return its site probe, or None if it needs operator approval.

    `on_waiting` receives each new reason for waiting. Raises `CommandError` if the deployment fails or takes
    longer than `minutes`.
    """
    report = cache(on_waiting)
    with closing(sync_rounds(checkout, [id_], minutes, report)) as rounds:
        for round_ in rounds:
            if round_.main_is(Reason.AWAITS_APPROVAL):
                return None
            probe = _probe_if_running(round_.status, id_, site)
            if probe is not None and not probe.problem:
                checkout.fetched()  # later edits are checked against the record in the clone
                return probe
            reasons = _waiting_reasons(round_.status, id_, site, checkout.folder)
            reasons = [*([probe.problem] if probe else []), *reasons] or [f"{id_} is not running yet"]
            for each in reasons:
                report(each)
    raise _not_ready_error(id_, "\n  ".join((f"{id_} is not ready after {minutes} min:", *reasons)))


def _node_has_deployed_main(status: MeshStatus, id_: str) -> bool:
    """Return whether main is deployed and the assignment's node has reported that deployment."""
    return is_deployed(status) and any(
        each.node == node_of(id_) and each.has_accepted(status.seq) for each in status.nodes
    )


def _probe_if_running(status: MeshStatus, id_: str, site: Site | None) -> SiteProbe | None:
    """Probe the site (an empty probe without one). None until the service runs, as another may respond."""
    applied = any(each.assignments.get(id_) == APPLIED for each in status.nodes)
    if not (applied and _node_has_deployed_main(status, id_)):
        return None
    probe = site.visit() if site else SiteProbe()
    if site and not probe.unforwarded:
        return probe
    # Without a response from the service, only the status shows whether it works.
    needed = {id_, site.edge} if site else {id_}
    return None if any(needed & each.concerns for each in _relevant_causes(status, id_, site)) else probe


def _waiting_reasons(status: MeshStatus, id_: str, site: Site | None, folder: Path) -> list[str]:
    """Return the reasons why the assignment is waiting. Raise `CommandError` if waiting cannot help."""
    causes = _relevant_causes(status, id_, site)
    if not _node_has_deployed_main(status, id_):
        # The node's report predates this commit, which may fix the reported problems.
        causes = [each for each in causes if not each.condition.subject.endswith(f"@{node_of(id_)}")]
    if any(each.condition.severity in (Severity.FAILED, Severity.PAUSED) for each in causes):
        overview = render(Overview(status, causes), ssh_prefix_lookup(folder))
        raise _not_ready_error(id_, f"{id_} cannot become ready until a problem is fixed\n\n{overview}")
    reasons = list(map(describe_cause, causes))
    if any(each.condition.reason is Reason.AWAITS_VAULT for each in causes):
        # If the vault rejects a supplied secret, only a note of its node explains why.
        reasons += [note for node in status.nodes for note in node.notes if f"{id_}." in note]
    return reasons


def _relevant_causes(status: MeshStatus, id_: str, site: Site | None) -> list[Cause]:
    """Return the problems of main, the assignment, its node and edge, except other sites' certificates."""
    names = {MAIN, id_, node_of(id_), *([site.edge] if site else [])}
    return [
        each
        for each in Overview.of(status).causes
        if each.condition.reason not in BACKUP_REASONS
        if each.concerns & names or each.condition.reason is Reason.EXPIRED
        if each.condition.reason is not Reason.AWAITS_CERTIFICATE
        or (site is not None and site.name in each.condition.message)
    ]


def _not_ready_error(id_: str, why: str) -> CommandError:
    """Return an error with the commands that undo the assignment or continue waiting."""
    module, _, node = id_.partition("@")
    undo = f"gitmesh remove {module}@{node}, then commit and push (the data is kept)"
    return CommandError(
        f"{why}\nto undo: {undo}\nto continue waiting:",
        shlex.join(("gitmesh", "add", module, "--node", node)),
    )
