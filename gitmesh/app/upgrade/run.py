"""Carry out an upgrade plan: the nodes one at a time, then one commit, then its deployment."""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum

from msgspec import Struct
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.publish.base import update_main
from gitmesh.app.publish.publisher import MeshChange, publish
from gitmesh.app.publish.pull_requests import PushedBranch
from gitmesh.app.remote.shell_steps import StepCallback
from gitmesh.app.status.query import status_errors
from gitmesh.app.upgrade.nodes import InspectedNode, Readiness, fetch_health, install_and_verify
from gitmesh.app.upgrade.plan import COMMIT_TITLE, UpgradePlan, open_main, release_changes
from gitmesh.app.waiting.sync import SyncRequest, sync_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.verdict import Outcome
from gitmesh.report.status.verdict import closing_lines
from gitmesh.text.wording import join_with_and


class UpgradeOutcome(StrEnum):
    """How an upgrade ended (schemas/upgraded.json)."""

    PLANNED = "planned"
    UPGRADED = "upgraded"
    INCOMPLETE = "incomplete"
    AWAITS_MERGE = "awaits-merge"
    AWAITS_APPROVAL = "awaits-approval"
    TIMED_OUT = "timed-out"
    UNHEALTHY = "unhealthy"


class UpgradeResult(Struct, frozen=True):
    """The state after an upgrade. `formats` is the deployed format version, or None for the first one."""

    outcome: UpgradeOutcome
    nodes: list[InspectedNode]
    formats: str | None
    pull_request: PushedBranch | None = None


_AFTER_SYNC = {
    Outcome.HEALTHY: UpgradeOutcome.UPGRADED,
    # Paused and unreachable nodes have reported this version, so they can read the deployment later.
    Outcome.INCOMPLETE: UpgradeOutcome.UPGRADED,
    Outcome.AWAITS_APPROVAL: UpgradeOutcome.AWAITS_APPROVAL,
    Outcome.TIMED_OUT: UpgradeOutcome.TIMED_OUT,
    Outcome.FAILED: UpgradeOutcome.UNHEALTHY,
}


def run_upgrade(
    plan: UpgradePlan, minutes: int, on_progress: Callable[[str], None], on_step: StepCallback
) -> UpgradeResult:
    """Upgrade the nodes and the mesh, waiting up to `minutes` for the deployment. Raises `CommandError`."""
    checkout, formats = plan.checkout, plan.checkout.record.formats
    if plan.is_blocked:
        return UpgradeResult(UpgradeOutcome.INCOMPLETE, plan.nodes, formats)
    with status_errors(checkout.folder):
        nodes = [_upgrade_if_possible(plan, node, on_progress, on_step) for node in plan.nodes]
        if not plan.is_whole_mesh:
            return UpgradeResult(UpgradeOutcome.UPGRADED, nodes, formats)
        if proposal := _publish_commit(plan, on_progress):
            return UpgradeResult(UpgradeOutcome.AWAITS_MERGE, nodes, formats, proposal)

    outcome = _deploy(plan, minutes, on_progress)
    if outcome is Outcome.REFUSED:
        raise RefusedError("the nodes are upgraded, but the controller refuses main", "gitmesh status")
    return UpgradeResult(_AFTER_SYNC[outcome], nodes, checkout.fetched().record.formats)


def _upgrade_if_possible(
    plan: UpgradePlan, node: InspectedNode, on_progress: Callable[[str], None], on_step: StepCallback
) -> InspectedNode:
    if node.survey is None:
        return node
    install_and_verify(plan.checkout, node.name, node.survey, on_progress, on_step)
    on_progress(f"{node.name} runs gitmesh {__version__}")
    return replace(node, state=Readiness.CURRENT, version=__version__)


def _publish_commit(plan: UpgradePlan, on_progress: Callable[[str], None]) -> PushedBranch | None:
    """Push the commit that selects this version. If main is protected, return its pull request."""
    # Installing takes minutes, in which other operators may have changed main or added a node.
    clone = OperatorClone(plan.checkout.folder)
    base = update_main(clone)
    main = open_main(clone, base.commit)
    members = {name for name, node in main.mesh.nodes.items() if node.is_member}
    added = members - {each.name for each in plan.nodes}
    outdated = {name for name, health in fetch_health(main).items() if health.version != __version__}
    if unready := sorted(added | (members & outdated)):
        raise CommandError(f"{join_with_and(unready)} changed during the upgrade", "gitmesh upgrade")

    changes, refusals = release_changes(main, plan.intended_errors)
    if refusals:
        raise CommandError("main changed during the upgrade, and now needs fixes", "gitmesh upgrade")
    if changes:
        on_progress(f"committing {join_with_and(sorted(changes))}")
    return publish(base, MeshChange(COMMIT_TITLE, changes))


def _deploy(plan: UpgradePlan, minutes: int, on_progress: Callable[[str], None]) -> Outcome:
    on_progress("deploying main")
    verdict = sync_mesh(plan.checkout.folder, SyncRequest(), minutes, on_progress)
    for line in closing_lines(verdict):  # the status knows nothing about sites
        on_progress(line)
    return verdict.outcome
