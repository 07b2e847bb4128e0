"""Wait until a pushed assignment is running and its site responds."""

from __future__ import annotations

import shlex
from collections.abc import Callable

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.nodes.site import Site, expect_sites
from gitmesh.app.waiting.await_deployment import await_deployment, describe_wait
from gitmesh.app.waiting.pushed_change import REVIEW_LATER_COMMITS, tolerating_earlier_failures, with_commit
from gitmesh.app.waiting.sync_rounds import Polling
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.expectation import Expectation, SiteProbe
from gitmesh.assess.overview import describe_cause, suggested_commands
from gitmesh.assess.verdict import ChangeState, Outcome
from gitmesh.core.model.condition import reasons_with
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.replicas import assignment_nodes
from gitmesh.core.model.trait import Trait
from gitmesh.report.status.endings import edge_lines
from gitmesh.text.safe import safe


def await_service(
    checkout: Checkout, id_: str, site: Site | None, minutes: int, on_waiting: Callable[[str], None]
) -> SiteProbe | None:
    """Wait until the assignment of the clone's commit runs. Return its site probe, or None without approval.

    Raises `CommandError` if the deployment fails, is superseded or takes
    longer than `minutes`.
    """
    names, sites = ([id_, site.edge], {id_: site}) if site else ([id_], {})
    replicas = [f"{module_of(id_)}@{node}" for node in assignment_nodes(checkout.mesh, id_)[1:]]
    expected = Expectation(
        services=[id_],
        replicas=replicas,
        sites=expect_sites(sites),
        must_serve=True,
        names=names,
        concerning=[*names, *replicas, node_of(id_)],
        ignored=reasons_with(Trait.OLD_SECRET),
    )
    commit = OperatorClone(checkout.folder).head()
    pushed = open_mesh(checkout.folder, commit, like=checkout)
    expected = with_commit(tolerating_earlier_failures(expected, checkout.mesh), pushed, commit)
    # An application may take many minutes to install itself.
    verdict = await_deployment(
        checkout, expected, minutes, on_waiting, Polling(sites=sites, site_patience=60 * minutes)
    )
    if verdict.outcome is Outcome.AWAITS_APPROVAL:
        return None
    if verdict.is_done:
        for cause in verdict.selection.earlier:
            warn(safe(f"warning: this failure predates the change: {describe_cause(cause)}"))
            for hint in suggested_commands(cause.condition, verdict.status):
                warn(safe(f"  try: {hint}"))
        checkout.fetched()  # later edits are checked against the record in the clone
        return verdict.evidence.probes.get(id_, SiteProbe())
    details = "\n".join([describe_wait(verdict, checkout.folder), *map(safe, edge_lines(verdict))])
    if verdict.state is ChangeState.SUPERSEDED:
        raise CommandError(f"{id_} is not deployed as requested\n\n{details}", REVIEW_LATER_COMMITS)
    is_late = verdict.outcome is Outcome.TIMED_OUT
    problem = (
        f"is not ready after {minutes} min" if is_late else "cannot become ready until a problem is fixed"
    )
    raise not_ready_error(id_, f"{id_} {problem}\n\n{details}")


def not_ready_error(id_: str, why: str) -> CommandError:
    """Return an error with the commands that undo the assignment or continue waiting."""
    module, _, node = id_.partition("@")
    undo = f"gitmesh remove {id_} --sync (the data is kept)"
    return CommandError(
        f"{why}\nto undo: {undo}\nto check again:",
        shlex.join(("gitmesh", "add", module, "--node", node)),
    )
