"""Describe the plan and the result of `gitmesh upgrade`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import assert_never

from msgspec import to_builtins

from gitmesh import __version__
from gitmesh.app.upgrade.nodes import Readiness
from gitmesh.app.upgrade.plan import UpgradePlan
from gitmesh.app.upgrade.run import UpgradeOutcome, UpgradeResult
from gitmesh.repo.conversions.releases import FIRST_RELEASE
from gitmesh.report.refusals.json import refused_result
from gitmesh.report.refusals.terminal import render
from gitmesh.text.wording import join_with_and


def describe_plan(plan: UpgradePlan) -> Iterator[str]:
    yield f"Upgrade to gitmesh {__version__}, in this order:"
    width = max((len(each.name) for each in plan.nodes), default=0)
    for node in plan.nodes:
        action = str(node.state)
        if node.state is Readiness.OUTDATED:
            action = "install"
        elif node.obstacles and node.name not in plan.left_behind:
            action += ", but its last report has this version"
        yield f"  {node.name:{width}}  {node.version or 'unknown':7}  {action}"
        if node.needs_ufw_rule:
            yield "    also extend ufw's rule for podman's published ports to IPv6"
            yield "    to decline this, see `gitmesh help firewall`"
        for obstacle in node.obstacles:
            for line in (*obstacle.problem.splitlines(), f"try: {obstacle.fix}"):
                yield f"    {line}"
    if plan.refusals:
        yield ""
        effect = "no node is upgraded"
        yield from render(plan.refusals, plan.checkout.files, colour=False, effect=effect).splitlines()
    if plan.files:
        yield f"Once all nodes are ready, commit {join_with_and(plan.files)}."
    if plan.intended_errors:
        yield "These front pages answer a server error, which that commit declares as intended:"
        yield from (f"  {module}: front-page.status: {each}" for module, each in plan.intended_errors.items())
        yield "If one of them is broken, fix it first. Otherwise, its error would never count as a failure."
    if plan.volumes:
        yield "These volumes have no backups, and are deleted when their service moves or is removed:"
        yield from (f"  {each}" for each in plan.volumes)
        yield "To keep one, change it to `host: directory` after the upgrade. The node copies its contents."
    if plan.pending:
        yield "These services have changes that are not deployed yet, which the deployment can restart:"
        yield from (f"  {id_}" for id_ in plan.pending)
    if "mesh.yaml" in plan.files:
        yield ""
        yield "First upgrade every other machine that runs gitmesh, above all the one that sends alerts with"
        yield "`gitmesh status --notify`. An older gitmesh cannot monitor or deploy a mesh in a newer format."


def describe_result(plan: UpgradePlan, result: UpgradeResult) -> Iterator[str]:
    if result.pull_request:
        yield from result.pull_request.describe().splitlines()
    match result.outcome:
        case UpgradeOutcome.PLANNED:
            yield "dry run: nothing was changed"
        case UpgradeOutcome.INCOMPLETE if plan.refusals:
            yield f"gitmesh {__version__} would refuse the mesh, so nothing was changed"
            yield "push the fixes above to main, then run this command again"
        case UpgradeOutcome.INCOMPLETE:
            yield f"cannot upgrade {join_with_and(plan.left_behind)}, so nothing was changed"
            yield "fix the problems above, then run this command again"
        case UpgradeOutcome.AWAITS_MERGE:
            yield "the nodes are upgraded; merge the pull request to finish"
        case UpgradeOutcome.AWAITS_APPROVAL:
            yield "the nodes are upgraded, and main is waiting for approval"
            yield "  try: gitmesh approve && gitmesh upgrade"
        case UpgradeOutcome.TIMED_OUT:
            yield "the nodes are upgraded, but the deployment has not finished yet"
            yield "  try: gitmesh status --watch"
        case UpgradeOutcome.UNHEALTHY:
            yield "the nodes are upgraded and the commit is pushed, but the mesh has problems"
            yield "  try: gitmesh sync  # shows the status, and requests the sites"
        case UpgradeOutcome.UPGRADED if not plan.is_whole_mesh:
            yield "to upgrade the rest of the mesh: gitmesh upgrade"
        case UpgradeOutcome.UPGRADED:
            yield f"the mesh runs gitmesh {__version__}"
            yield "next, take a backup and update the modules: gitmesh catalogue update --bundled"
            if not plan.checkout.mesh.error_excerpts:
                yield "to see failed runs without SSH, deploy `error-excerpts: true` in mesh.yaml"
            if not plan.checkout.mesh.ask_to_deploy:
                yield "to have editing commands offer to deploy, add `ask-to-deploy: true` to mesh.yaml"
        case _:
            assert_never(result.outcome)


def as_json(plan: UpgradePlan, result: UpgradeResult) -> dict[str, object]:
    """Return the document that schemas/upgraded.json describes."""
    nodes = [
        {
            "node": each.name,
            "state": each.state,
            "version": each.version or None,
            "obstacles": to_builtins(each.obstacles),
        }
        for each in result.nodes
    ]
    return {
        "v": 1,
        "result": result.outcome,
        "version": __version__,
        "formats": result.formats or FIRST_RELEASE,
        "nodes": nodes,
        "files": plan.files,
        "pending": list(plan.pending),
        "volumes": plan.volumes,
        "intended_errors": dict(plan.intended_errors),
        "refusals": refused_result(plan.refusals, plan.checkout.files)["refusals"],
        "pull_request": to_builtins(result.pull_request),
    }
