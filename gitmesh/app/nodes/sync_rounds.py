"""Drive a deployment: read the status, wake the nodes that it waits for, and repeat."""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Hashable, Iterator, Mapping
from contextlib import closing
from time import monotonic

from msgspec import Struct

from gitmesh.app.nodes.mesh_status import status_reader
from gitmesh.app.nodes.shared_login import sharing_options
from gitmesh.app.nodes.waker import START_DEPLOY, START_NEW_PULL, Waker
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.local_git import clone_origin_url
from gitmesh.app.workspace.origin import using_ssh_options
from gitmesh.core.model.condition import BACKUP_REASONS, MAIN, Reason, Severity
from gitmesh.core.model.ids import node_of
from gitmesh.host.node.enrolment import START_PULL, is_ssh, ssh_destination
from gitmesh.repo.git.run import RemoteError
from gitmesh.report.causes import Cause, subject_node
from gitmesh.report.overview import Overview
from gitmesh.report.status import MeshStatus

_HOOK_SECONDS = 3
"""How long a bare repository's hook gets to deploy before the controller's job is started too."""
_MAX_PAUSE_SECONDS = 10
_NEEDS_VAULT = (Reason.AWAITS_VAULT, Reason.AWAITS_PROVIDER, Reason.ROTATING)
_NEEDS_NO_PULL = (Reason.AWAITS_ROLLOUT, Reason.TRANSFERRING, Reason.AWAITS_TAKE_OVER)
_Tags = Mapping[str, Hashable]


class Round(Struct, frozen=True):
    """One reading of the status. The reports of the `awaited` nodes may predate the requested work."""

    status: MeshStatus
    causes: list[Cause]
    awaited: set[str]
    unreachable: Mapping[str, str]

    def main_is(self, reason: Reason) -> bool:
        return any((each.subject, each.reason) == (MAIN, reason) for each in self.status.conditions)


def sync_rounds(
    checkout: Checkout, names: Collection[str], minutes: int, on_waiting: Callable[[str], None]
) -> Generator[Round]:
    """Yield at least one round, until `minutes` have passed. `names` limits it to nodes and services.

    `on_waiting` receives the connection problems of each round. Raises the errors of `collect_status`, but
    retries an origin that becomes unreachable after the first round.
    """
    remotes = filter(is_ssh, {clone_origin_url(checkout.folder) or "", checkout.mesh.mailbox})
    with (
        closing(Waker(checkout)) as waker,
        using_ssh_options({url: sharing_options(ssh_destination(url)) for url in remotes}),
    ):
        read_status = status_reader(checkout.folder)
        finished, status = dict(waker.finished), read_status()
        began, affected = monotonic(), set[str]()
        while True:
            causes, unreachable = _relevant_causes(status, names), dict(waker.unreachable)
            for node, why in unreachable.items():
                on_waiting(f"cannot reach {node} as root, so it will only pull on its timer: {why}")
            if is_deployed(status):
                affected.update(*(_nodes_of(each, status, checkout) for each in causes))
                affected.update(each.node for each in Overview(status, ()).about(names).status.nodes)
            tags = _required_work(status, affected, finished)
            awaited = {node for node in tags if finished.get(node) != tags[node]} - unreachable.keys()
            yield (round_ := Round(status, causes, awaited, unreachable))
            if (elapsed := monotonic() - began) >= 60 * minutes:
                return
            if is_deployed(status) or checkout.mesh.forge or elapsed >= _HOOK_SECONDS:
                pause = min(1 + elapsed / 20, _MAX_PAUSE_SECONDS)
                _wake_nodes(waker, round_, tags, checkout, pause)
                waker.wait(max(pause, 3) if waker.busy else pause)
            else:
                waker.wait(0.2)
            try:
                # In this order, the status includes the reports of all finished pulls.
                finished, status = dict(waker.finished), read_status()
            except RemoteError as error:
                on_waiting(error.message)


def is_deployed(status: MeshStatus) -> bool:
    """Return whether main has no undeployed changes."""
    return all(each.subject != MAIN for each in status.conditions)


def _required_work(status: MeshStatus, affected: set[str], finished: _Tags) -> _Tags:
    """Return the `Waker` tag of the run that makes each node's report current, the vault's node first."""
    if not is_deployed(status):
        return {node_of(status.controller): START_DEPLOY} if status.controller else {}
    vault, active = node_of(status.vault), {each.node for each in status.nodes if each.approved}
    # A pull that began before the vault had run may have missed a new secret, so the tag changes then.
    has_sealed = finished.get(vault) == status.seq
    nodes = (each for each in (vault, *sorted(affected)) if each in active)
    return {node: status.seq if node == vault else (status.seq, has_sealed) for node in nodes}


def _wake_nodes(waker: Waker, round_: Round, tags: _Tags, checkout: Checkout, pause: float) -> None:
    """Start the required work, and repeat the work that may end a wait."""
    status, controller = round_.status, node_of(round_.status.controller)
    waits = [each for each in round_.causes if each.condition.severity is Severity.WAITING]
    is_rolling_out = any(each.condition.reason is Reason.AWAITS_ROLLOUT for each in waits)
    if controller and (not is_deployed(status) or (is_rolling_out and controller not in round_.awaited)):
        waker.wake(controller, START_DEPLOY, tags.get(controller), _MAX_PAUSE_SECONDS)
    if is_deployed(status):
        due = round_.awaited.union(*(_nodes_of(each, status, checkout) for each in waits))
        for node in (each for each in tags if each in due):
            waker.wake(node, START_NEW_PULL if node in round_.awaited else START_PULL, tags[node], pause)


def _relevant_causes(status: MeshStatus, names: Collection[str]) -> list[Cause]:
    """Return the causes that concern `names`, including providers that have not pulled, or all causes."""
    overview = Overview.of(status)
    causes = [each for each in overview.causes if each.condition.reason not in BACKUP_REASONS]
    if not names:
        return causes
    own = overview.about(names)
    ids = {id_ for node in own.status.nodes for id_ in node.assignments}
    behind = {(node_of(use.provider), Reason.AWAITS_PULL, "") for use in status.uses if use.consumer in ids}
    return [each for each in causes if each in own.causes or each.condition.key in behind]


def _nodes_of(cause: Cause, status: MeshStatus, checkout: Checkout) -> Iterator[str]:
    """Yield the nodes whose pull may resolve the cause."""
    for each in (cause.condition, *cause.follow):
        if each.reason not in _NEEDS_NO_PULL:
            yield from map(subject_node, (each.subject, each.on))
        if each.reason in _NEEDS_VAULT:
            yield node_of(status.vault)
        if each.reason is Reason.ROTATING:
            yield from (
                node for one in status.rotations if one.secret == each.subject for node in one.waits_on
            )
        if each.reason is Reason.NODE_UNREPORTED:  # the git host's pull gives a new node access
            yield from (one.node for one in checkout.mesh.assignments.values() if "mesh-git" in one.holds)
