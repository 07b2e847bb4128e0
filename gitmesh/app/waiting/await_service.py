"""Wait until a pushed assignment is running and its site responds."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Iterator

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.nodes.site import Site, SiteProbe
from gitmesh.app.waiting.await_deployment import Outcome, await_deployment
from gitmesh.app.waiting.sync_rounds import Goal, Round
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.assess.causes import Cause
from gitmesh.assess.overview import describe_cause, suggested_commands
from gitmesh.assess.serving import Serving, serving_version
from gitmesh.assess.status import APPLIED, NodeStatus
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.replicas import assignment_nodes
from gitmesh.text.safe import safe

_DELAYS_ANY = (Reason.AWAITS_PULL, Reason.AWAITS_ROLLOUT, Reason.EXPIRED)
"""Reasons that can delay a service without naming it."""


def await_service(
    checkout: Checkout, id_: str, site: Site | None, minutes: int, on_waiting: Callable[[str], None]
) -> SiteProbe | None:
    """Wait until the assignment runs and return its site probe, or None if it needs operator approval.

    `on_waiting` receives each new reason for waiting. Raises `CommandError` if the deployment fails or takes
    longer than `minutes`.
    """
    names, probe = [id_, site.edge] if site else [id_], SiteProbe()
    replicas = {f"{module_of(id_)}@{node}" for node in assignment_nodes(checkout.mesh, id_)[1:]}

    def remaining(round_: Round) -> list[str]:
        nonlocal probe
        status, not_running = round_.status, f"{id_} is not running yet"
        current = (each for each in status.nodes if each.has_accepted(status.seq))
        if not any(_is_running(each, id_, round_) for each in current):
            # If the vault rejects a supplied secret, only a note of its node explains why.
            awaits_vault = any(each.reason is Reason.AWAITS_VAULT for each in round_.conditions)
            notes = [note for node in status.nodes for note in node.notes if f"{id_}." in note]
            return notes if awaits_vault and notes else [not_running]
        if starting := list(_starting_replicas(round_, replicas)):
            return [f"{each} is not running yet" for each in starting]
        if site:  # not earlier, because another service could respond
            probe = site.visit()
        # Without a response from the service, only the status shows whether it works.
        if (not site or probe.unforwarded) and any(each.concerns & set(names) for each in round_.causes):
            return [not_running]
        return [probe.problem] if probe.problem else []

    def is_unrelated(cause: Cause) -> bool:
        if cause.condition.reason is Reason.AWAITS_CERTIFICATE:
            return not site or site.name not in cause.condition.message
        if cause.condition.subject in replicas:
            return False
        return not cause.concerns & {*names, node_of(id_)} and cause.condition.reason not in _DELAYS_ANY

    goal = Goal(names, remaining, is_unrelated, judges_change=True)
    result = await_deployment(checkout, goal, minutes, on_waiting)
    if result.outcome is Outcome.AWAITS_APPROVAL:
        return None
    if result.outcome is Outcome.HEALTHY:
        for cause in result.last.earlier:
            warn(safe(f"warning: this failure predates the change: {describe_cause(cause)}"))
            for hint in suggested_commands(cause.condition, result.last.status):
                warn(safe(f"  try: {hint}"))
        checkout.fetched()  # later edits are checked against the record in the clone
        return probe
    is_late = result.outcome is Outcome.TIMED_OUT
    problem = (
        f"is not ready after {minutes} min" if is_late else "cannot become ready until a problem is fixed"
    )
    raise not_ready_error(id_, f"{id_} {problem}\n\n{result.describe(checkout.folder)}")


def _is_running(node: NodeStatus, id_: str, round_: Round) -> bool:
    """Return whether the node runs the assignment. A job's earlier failure keeps its state `failed`."""
    if id_ in node.assignments and any(each.condition.subject == id_ for each in round_.earlier):
        has_problem = any(id_ in each.concerns for each in round_.causes)
        return not has_problem and serving_version(node, id_) is Serving.CURRENT
    return node.assignments.get(id_) == APPLIED


def _starting_replicas(round_: Round, replicas: Collection[str]) -> Iterator[str]:
    """Yield the replicas that do not run yet. The service works without those that cannot start now."""
    for node in round_.status.nodes:
        if node.approved and not (node.silent or node.paused or node.note or node.node in round_.unreachable):
            is_current = node.has_accepted(round_.status.seq)
            for id_ in (each for each in replicas if node_of(each) == node.node):
                if not is_current or node.assignments.get(id_) != APPLIED:
                    yield id_


def not_ready_error(id_: str, why: str) -> CommandError:
    """Return an error with the commands that undo the assignment or continue waiting."""
    module, _, node = id_.partition("@")
    undo = f"gitmesh remove {id_} --sync (the data is kept)"
    return CommandError(
        f"{why}\nto undo: {undo}\nto continue waiting:",
        shlex.join(("gitmesh", "add", module, "--node", node)),
    )
