"""Register the SSH keys of nodes and the controller on the mesh's forge."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path

from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import git_output
from gitmesh.app.workspace.mesh_forge import reviewed_forge
from gitmesh.core.declare.declarations import build_remotes_spec
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Node
from gitmesh.core.model.record import Record
from gitmesh.core.model.remotes import KeyRole
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.forge.base import DeployKey, Forge, ForgeChange, ForgePlan
from gitmesh.forge.connect import open_forge
from gitmesh.forge.settings import KEY_PREFIX, plan_keys
from gitmesh.repo.git.run import RepoError
from gitmesh.trust.documents import Report

NeededKeys = Mapping[tuple[str, KeyRole], str | None]
"""Public keys by node and role. None is a key that the node has not reported yet."""


def needed_keys(resolution: Resolution, reports: Mapping[str, Report]) -> NeededKeys:
    """Return the keys of unrevoked nodes, from their files or else their verified `reports`."""
    needed: dict[tuple[str, KeyRole], str | None] = {}
    for name, node in sorted(resolution.mesh.nodes.items()):
        if node.keys is not None and node.state != "revoked":
            reported = reports[name].remotes if name in reports else None
            known = {**(reported.keys if reported else {}), **_enrolled_keys(node)}
            # The mesh assigns the roles, so a node cannot claim the controller's access.
            needed |= {(name, role): known.get(role) for role in build_remotes_spec(resolution, name).keys}
    return needed


def _enrolled_keys(node: Node) -> Mapping[str, str]:
    keys = node.keys
    return {KeyRole.NODE: keys.git, **(keys.forge or {})} if keys and keys.git else {}


def plan_deploy_keys(
    origin: Forge,
    mailbox: Forge,
    needed: NeededKeys,
    nodes: Collection[str] | None = None,
    *,
    skipped: Collection[str] = (),
) -> ForgePlan:
    """Plan to register the `needed` keys, and to remove the other keys of `nodes` (default: all nodes).

    The keys of the `skipped` nodes are neither added nor removed.
    """
    is_separate = any(role is KeyRole.NODE_MAILBOX for _, role in needed)
    sender = KeyRole.NODE_MAILBOX if is_separate else KeyRole.NODE
    kept = {f"{role} {node}" for node, role in needed}
    for forge, writable in (
        (mailbox, {sender: True, KeyRole.CONTROLLER_MAILBOX: False}),
        (origin, {KeyRole.NODE: False, KeyRole.CONTROLLER: True}),
    ):
        # The controller comes last, so that it wins if a node reports the controller's key as its own.
        wanted = [
            DeployKey(f"{role} {node}", key, writable[role])
            for role in writable
            for (node, each), key in needed.items()
            if key and each is role and node not in skipped
        ]
        others = {each.title.removeprefix(KEY_PREFIX) for each in forge.deploy_keys().values()} - kept
        others = {each for each in others if _owner(each) not in skipped}
        yield from plan_keys(
            forge, wanted, [each for each in others if nodes is None or _owner(each) in nodes]
        )


def nodes_under_review(checkout: Checkout, origin: Forge) -> dict[str, str]:
    """Return the URL of an open pull request for each node whose file it changes.

    `node add` and `node revoke` update keys before the merge, so following main would undo them. A pull
    request cannot preserve the keys of a node that main has revoked.
    """
    found: dict[str, str] = {}
    # A repository without keys is not set up yet, and may not even exist.
    for request in origin.pull_requests() if origin.deploy_keys() else ():
        if not request.from_fork:
            commits = f"refs/remotes/origin/main...refs/remotes/origin/{request.branch}"
            changed = git_output(checkout.folder, "diff", "--name-only", commits, "--", "nodes") or ""
            found |= {Path(each).stem: request.url for each in changed.splitlines()}
    revoked = {name for name, node in checkout.mesh.nodes.items() if node.state == "revoked"}
    return {name: url for name, url in found.items() if name not in revoked}


def _owner(title: str) -> str:
    return title.rpartition(" ")[2]


def repository_name(url: str) -> str:
    return url.rpartition("/")[2].removesuffix(".git")


def uses_deploy_keys(folder: Path) -> bool:
    """Return whether gitmesh manages the nodes' keys on a forge."""
    location = reviewed_forge(folder)
    return location is not None and bool(location.host_keys)


def deployed_controller(record: Record) -> str:
    """Return the node that runs the controller, or "". A vacant seat keeps its last holder in the record."""
    holder = record.holders.get("mesh-controller", "")
    return node_of(holder) if holder in record.assignments else ""


def update_node_keys(folder: Path, name: str, *, revoke: bool = False) -> list[str]:
    """Register the keys in a node's file on the forge, or remove the node's keys. Return messages.

    A failure is returned as the remaining step, because it must not hold up a revocation.
    """
    location = reviewed_forge(folder)
    if location is None or not location.host_keys:
        return []
    resolution, done = open_mesh(folder, quiet=True).resolve()[0], []
    needed = {id_: key for id_, key in needed_keys(resolution, {}).items() if id_[0] == name and not revoke}
    try:
        reviewed = open_mesh(folder, "refs/remotes/origin/main").mesh
        origin = open_forge(location.kind, location.url)
        mailbox, names = origin.sibling(repository_name(reviewed.mailbox)), {name}
        if node := reviewed.nodes.get(name):  # a renamed node's keys keep their titles
            own = _enrolled_keys(node).values()
            listed = origin.deploy_keys().values()
            names |= {_owner(each.title) for each in listed if " ".join(each.key.split()[:2]) in own}
            names |= {node.was or name}
        for change in plan_deploy_keys(origin, mailbox, needed, names):
            if isinstance(change, ForgeChange):
                change.apply()
                done.append(f"{change.repository}: {change.description} (done)")
        if done and not revoke and origin.key_notice:
            done.append(origin.key_notice)
    except RepoError as error:
        done += f"the deploy keys of {name} were not updated: {error.message}".splitlines()
        done.append(f"remaining step, once this change is merged: gitmesh forge setup {location.url}")
    return done
