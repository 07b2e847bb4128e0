"""Staged rollouts (G16). The controller decides only when nodes apply a change, never its content.

All nodes share one approval from the start. A node keeps its running version of a module until a deploy
releases the node's stage.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache

from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.rollout import ModuleRollout
from gitmesh.core.model.schedule import seconds
from gitmesh.core.plan.service_changes import Snapshot
from gitmesh.core.plan.stages import Deployed, may_have_rollouts, plan_stages
from gitmesh.deploy.content import unverified_record
from gitmesh.deploy.remote_state import RemoteState
from gitmesh.deploy.snapshots import read_deployed
from gitmesh.repo.git.lazy_files import entries_of
from gitmesh.trust.declaration_bytes import read_declaration_index
from gitmesh.trust.documents import Report, Rollout
from gitmesh.trust.rollout_state import decode_rollouts, encode_rollouts

_NOTHING_DEPLOYED = Deployed(Snapshot(lambda _: None, lambda: EMPTY))
_UNUSED_PERIOD = 1
"""The document needs a healthy period, although it does not apply to replicated services."""


def continue_rollout(state: RemoteState) -> Rollout | None:
    """Return the deployed rollout after its due steps, ignoring main, which may be invalid or unapproved."""
    if state.head is None or (rollout := state.head.deploy.rollout) is None:
        return None
    if not rollout.stages:  # old nodes read only its present form, so it continues after the upgrade
        return rollout
    before = decode_rollouts(rollout, state.record.assignments)
    after = _advance(before, state.reports)
    return rollout if after == before else encode_rollouts(after, rollout.healthy)


def plan_rollout(state: RemoteState, files: Mapping[str, bytes]) -> Rollout | None:
    """Return the rollout for deploying `state.mesh` as `files`, or None if all nodes apply it at once."""
    mesh = state.mesh
    if not may_have_rollouts(mesh):
        return None
    paths = {name: f"nodes/{name}/declaration.json" for name, node in mesh.nodes.items() if node.is_member}
    before, after = entries_of(state.seen.files), entries_of(files)
    changed = [node for node, path in paths.items() if after[path] != before.get(path)]
    deployed: Deployed | None = _NOTHING_DEPLOYED
    if state.head is not None and state.seen.commit is not None:
        is_planned = not changed and state.head.approval.source.commit == state.commit
        deployed = None if is_planned else read_deployed(state.cache, state.seen.commit)
    if deployed is None:
        return continue_rollout(state)

    @cache
    def assignments(node: str) -> Mapping[str, AssignmentSpec] | None:
        return read_declaration_index(files[paths[node]]).assignments if node in paths else None

    new = Snapshot(assignments, cache(lambda: unverified_record(files)))
    rollouts = _advance(plan_stages(mesh, deployed, new, changed, state.next_deploy).rollouts, state.reports)
    healthy = seconds(mesh.rollout.healthy) if mesh.rollout else _UNUSED_PERIOD
    return encode_rollouts(rollouts, healthy)


def finished_rollouts(state: RemoteState, following: Rollout | None) -> dict[str, ModuleRollout]:
    """Return the deployed rollouts whose last stage is due, unless the `following` one starts them again."""
    before = decode_rollouts(state.head.deploy.rollout if state.head else None, state.record.assignments)
    continuing = {*_advance(before, state.reports), *(following.modules if following else ())}
    return {module: each for module, each in before.items() if each.held and module not in continuing}


def _advance(
    rollouts: Mapping[str, ModuleRollout], reports: Mapping[str, Report]
) -> dict[str, ModuleRollout]:
    """Release the next stage of each module that all reached nodes prove. The last stage ends a rollout."""
    found = {}
    for module, each in rollouts.items():
        if all(node in reports and reports[node].proves(module, each) for node in each.reached):
            each = replace(each, current=each.current + 1)
        if each.held:
            found[module] = each
    return found
