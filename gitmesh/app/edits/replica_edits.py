"""Change the nodes of a replicated service."""

from __future__ import annotations

from collections.abc import Iterable

from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.edits.save_edits import Changes, changes_between
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.alerts import choose_watcher, lone_sender
from gitmesh.core.model.mesh import Assignment


def put_replicas(draft: AssignmentDraft, lead_node: str, nodes: Iterable[str]) -> None:
    """Write `replicas`, so that the service runs on `lead_node` and `nodes`. Raises CommandError."""
    if others := sorted({*nodes} - {lead_node}):
        draft.put(["replicas"], others)
    else:
        draft.drop(["replicas"])


def with_copies_on(checkout: Checkout, lead: Assignment, nodes: Iterable[str]) -> Checkout:
    draft = AssignmentDraft.of(checkout, lead.module, lead.node)
    put_replicas(draft, lead.node, nodes)
    return draft.after()


def replace_replicas(checkout: Checkout, old: str, new: str, module: str | None = None) -> Checkout:
    """Return the mesh with the replicas of node `old` on `new`, or without them if `new` has a copy.

    If that would leave the alerting node without a watcher, a third node takes over.
    """
    after, sender = checkout, lone_sender(checkout.mesh)
    for each in checkout.mesh.assignments.values():
        if old in each.replicas and module in (None, each.module):
            nodes = {*each.replicas, new} - {old, each.node}
            if each == sender and not nodes and (watcher := choose_watcher(checkout.mesh, [each.node, old])):
                nodes = {watcher}
            after = with_copies_on(after, each, nodes)
    return after


def watch_from_second_node(after: Checkout, node: str) -> Changes:
    """Return the changes that let the new `node` watch the alerting node, if that was alone so far."""
    sender = lone_sender(after.mesh)
    members = {name for name, each in after.mesh.nodes.items() if each.is_member}
    if sender is None or sender.replicas or sender.spread or members - {node} != {sender.node}:
        return {}
    if choose_watcher(after.mesh, [sender.node]) != node:
        return {}
    watched = with_copies_on(after, sender, [node])
    return {} if watched.resolve()[1] else changes_between(after, watched)
