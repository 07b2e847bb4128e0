"""Read from verified reports which deploy keys the nodes have, and which nodes have switched."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.keys.approvals import invalid_deploy_error
from gitmesh.app.keys.deploy_keys import NeededKeys, needed_keys
from gitmesh.app.keys.first_keys import ROOT_FILE
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import git_output
from gitmesh.app.workspace.origin import open_origin
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.core.model.mesh import Node
from gitmesh.deploy.reports import fetch_verified_reports
from gitmesh.repo.git.transport import RemoteError, without_credentials
from gitmesh.trust.documents import Report
from gitmesh.trust.errors import VerificationError

PREVIOUS_MAILBOX = "gitmesh.previousMailbox"
"""The clone's git setting for the mailbox that nodes use until they switch."""


class NodeProgress(Struct, frozen=True):
    keys: NeededKeys
    pending: dict[str, str]
    """What each node that has not switched is waiting for."""
    is_deployed: bool = False
    is_announced: bool = True
    """Whether the deployment, if there is one, declares the new remotes."""
    online: frozenset[str] = frozenset()
    """The nodes that are reporting and not paused."""
    with_access: frozenset[str] = frozenset()
    """The nodes that have shown that they can use the new remotes."""

    def blockers(self, controller: str, *, is_moving: bool) -> dict[str, str]:
        """Return what must happen before origin can be frozen or protected."""
        has_keys = all(key for (node, _), key in self.keys.items() if node == controller)
        if not self.is_announced and (is_moving or not has_keys):
            return {"main": "a deployment of the new URLs, which may need approval; see `gitmesh status`"}
        if not self.is_deployed:
            return {}
        awaited = set() if has_keys else {controller}
        if is_moving:
            awaited |= {controller, *self.online} - self.with_access
        return {name: reason for name, reason in self.pending.items() if name in awaited}


def fetch_progress(checkout: Checkout, old: str | None, tested: Collection[str] = ()) -> NodeProgress:
    """Return the nodes' progress towards the remotes of `checkout`.

    `old` is the origin being replaced, and the `tested` nodes have passed their access test.
    """
    resolution, mesh = checkout.resolve()[0], checkout.mesh
    origin = checkout.deployed_commit() and open_origin(checkout.folder, None, None, int(time.time()), False)
    if not origin:
        keys = needed_keys(resolution, {})
        again = "a new enrolment, since it has no deployment to follow: gitmesh node replace"
        return NodeProgress(keys, {node: f"{again} {node}" for (node, _), key in keys.items() if not key})
    epochs = {name: node.keys.epoch for name, node in mesh.nodes.items() if node.keys}
    with origin.lock():
        try:
            state = origin.fetch_state(readers=False)
        except VerificationError as error:
            raise invalid_deploy_error(error, origin.url, "gitmesh deploy --restored") from None

        def read(mailbox: str) -> list[Report]:
            there = replace(state, mesh=replace(state.mesh, origin="", mailbox=mailbox))
            return fetch_verified_reports(origin, there, state.head, epochs) if state.head else []

        # In a dry run, main does not name the new mailbox yet.
        found = [] if old or state.mesh.mailbox != mesh.mailbox else read(mesh.mailbox)
        if previous := git_output(checkout.folder, "config", PREVIOUS_MAILBOX) or old:
            with suppress(RemoteError):  # the old host may be gone
                found += read(previous)
        deployed = open_mesh(origin.cache, state.head.approval.source.commit).mesh if state.head else mesh
    reports = {
        each.node: each
        for each in sorted(found, key=lambda each: each.seq)
        if each.epoch == epochs[each.node]
    }
    keys, pending = needed_keys(resolution, reports), {}
    for name in sorted(name for name in epochs if mesh.nodes[name].state != "revoked"):
        remotes = reports[name].remotes if name in reports else None
        has_keys = all(key for (node, _), key in keys.items() if node == name)
        if (
            remotes is None
            or remotes.origin != without_credentials(mesh.origin)
            or not has_keys
            or remotes.lacks_deployment
        ):
            pending[name] = "its next pull"
        elif remotes.problem:
            pending[name] = f"its next pull; the last attempt failed: {remotes.problem}"
    is_announced = (deployed.origin, deployed.mailbox, deployed.forge) == (
        mesh.origin,
        mesh.mailbox,
        mesh.forge,
    )
    online = frozenset(name for name in reports if _is_online(mesh.nodes[name], reports[name], origin.now))
    return NodeProgress(
        keys,
        pending,
        is_deployed=True,
        is_announced=is_announced,
        online=online,
        with_access=frozenset(tested),
    )


def _is_online(node: Node, report: Report, now: int) -> bool:
    is_active = node.pause.ends <= now if node.pause else node.state == "active"
    return is_active and now - report.issued < SILENT_AFTER_SECONDS


def first_steps(checkout: Checkout, controller: str) -> Iterator[str]:
    """Yield the steps that lead to a new mesh's first deployment."""
    if ROOT_FILE not in checkout.files:
        yield "create the keys, and merge them in a pull request: gitmesh genesis --on root@HOST"
    if checkout.mesh.nodes[controller].keys is None:
        yield f"enrol the first node, and merge: gitmesh node add {controller} --on root@HOST --pr"
    yield f"deploy once, which installs the controller's timer: gitmesh deploy  # as root on {controller}"
