"""Staged rollouts (G16). The controller decides only when nodes apply a change, never its content.

All nodes share one approval from the start. Nodes outside the first group keep their running version of a
module until a later deploy no longer lists that module.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.core.model.rollout import first_nodes, next_rollout, nodes_by_module
from gitmesh.core.model.schedule import seconds
from gitmesh.deploy.content import approved_record, unverified_record
from gitmesh.deploy.remote_state import RemoteState
from gitmesh.repo.git.objects import MalformedCommitError, folders_of
from gitmesh.repo.git.transport import RepoError
from gitmesh.trust.documents import Rollout, SourceCommit
from gitmesh.trust.verify import Head


def remaining_rollout(remote_state: RemoteState) -> Rollout | None:
    """Return the current rollout without the modules proven on the first nodes, or None if none remain."""
    head = remote_state.head
    if head is None or head.deploy.rollout is None:
        return None
    rollout = head.deploy.rollout
    proven = _proven_modules(remote_state, head, rollout)
    modules = {module: seq for module, seq in rollout.modules.items() if module not in proven}
    return replace(rollout, modules=modules) if modules else None


def plan_rollout(
    remote_state: RemoteState, files: Mapping[str, bytes], source: SourceCommit, seq: int
) -> Rollout | None:
    """Return the rollout for deploy `seq` of `files`, or None if all nodes apply it at once."""
    head, policy = remote_state.head, remote_state.mesh.rollout
    remaining = remaining_rollout(remote_state)
    if head is None or all(remote_state.seen.files.get(path) == blob for path, blob in files.items()):
        return remaining
    if policy is None:
        return None
    runs = nodes_by_module(unverified_record(files).assignments)
    first = first_nodes(remote_state.mesh, policy.first)
    ongoing = {} if remaining is None else remaining.modules
    changed = _changed_modules(remote_state, head.approval.source, source) & runs.keys()
    modules = next_rollout(ongoing, changed, runs, first, seq)
    return Rollout(first, seconds(policy.healthy), modules) if modules else None


def _changed_modules(remote_state: RemoteState, before: SourceCommit, after: SourceCommit) -> set[str]:
    """Return the modules whose folder or catalogue differs between two commits (all if `before` is gone).

    A change that does not affect a node's services causes no wait.
    """
    same = set()
    try:
        for folder in ("modules", "catalogue"):
            old, new = (folders_of(remote_state.cache, each.commit, folder) for each in (before, after))
            same |= {(folder, name) for name in old.keys() & new.keys() if old[name] == new[name]}
    except (MalformedCommitError, RepoError):
        same = set()
    return {
        name
        for name, module in remote_state.mesh.modules.items()
        if tuple(module.at.file.split("/")[:2]) not in same
    }


def _proven_modules(remote_state: RemoteState, head: Head, rollout: Rollout) -> set[str]:
    """Return the modules that have been healthy long enough on every first node that runs them."""
    runs = nodes_by_module(approved_record(remote_state.seen.files, head).assignments)
    reports = remote_state.reports
    return {
        module
        for module, seq in rollout.modules.items()
        if all(
            node in reports and reports[node].deploy_seq >= seq and module in (reports[node].proven or ())
            for node in runs.get(module, set()) & set(rollout.first)
        )
    }
