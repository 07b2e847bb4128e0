"""Drive a deployment: read the status, wake the nodes that it waits for, and repeat."""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Hashable, Iterator, Mapping, Sequence
from contextlib import closing

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.remote.demo import await_pulls
from gitmesh.app.remote.waker import START_DEPLOY, START_REPORTING_PULL, Waker
from gitmesh.app.status.mesh_status import status_reader
from gitmesh.app.waiting.after_push import EARLY_PULL, follow_hook
from gitmesh.app.waiting.earlier_failures import is_earlier_failure
from gitmesh.app.waiting.poller import Poller
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.demo_clone import demo_folder
from gitmesh.assess.causes import Cause, preview_of, subject_node
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import MeshStatus, NodeStatus
from gitmesh.core.data.handover import OUTCOMES
from gitmesh.core.model.condition import BACKUP_REASONS, MAIN, Condition, Reason, Severity
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.transfer import TransferPhase
from gitmesh.host.node.enrolment import START_PULL

_HOOK_SECONDS = 3
"""How long a bare repository's hook gets to deploy before the controller's job is started too."""
_DEPLOY_REST_SECONDS = 10
_REPORT_REST_SECONDS = 5
_NEEDS_VAULT = (Reason.AWAITS_VAULT, Reason.AWAITS_PROVIDER, Reason.ROTATING)
_NEEDS_NO_PULL = (Reason.AWAITS_ROLLOUT, Reason.TRANSFERRING, Reason.AWAITS_TAKE_OVER)
_ABSENCES = (Reason.NODE_SILENT, Reason.NODE_UNREACHABLE, Reason.NODE_UNREPORTED, Reason.AWAITS_PULL)
_Tags = Mapping[str, Hashable]


class Round(Struct, frozen=True):
    """One reading of the status. The reports of the `awaited` nodes may predate the requested work."""

    status: MeshStatus
    causes: list[Cause]
    awaited: set[str]
    unreachable: Mapping[str, str]
    leaving: Collection[str] = ()
    """The removed or moved assignments that their old nodes still have."""
    replica_nodes: Collection[str] = ()
    """The nodes from which the awaited services need only replicas, so that they work without them."""
    earlier: Sequence[Cause] = ()
    """The failures that predate the deployment, if the goal leaves them out of `causes`."""

    @property
    def conditions(self) -> list[Condition]:
        """Return the root conditions, and the start of each version that a rollback has restored."""
        found = [each.condition for each in self.causes]
        for cause in self.causes:
            if cause.condition.reason is Reason.ROLLED_BACK:
                found += [each for each in cause.follow if each.subject == cause.condition.subject]
        return found

    def only_lacks_replica(self, condition: Condition) -> bool:
        """Return whether the condition is the absence of one of `replica_nodes`, or a wait for one."""
        if condition.reason is Reason.ROTATING:
            rotations = (each for each in self.status.rotations if each.secret == condition.subject)
            awaited = {node for each in rotations for node in each.waits_on}
            return bool(awaited) and awaited.issubset(self.replica_nodes)
        return condition.reason in _ABSENCES and condition.subject in self.replica_nodes

    def has_paused(self, node: str) -> bool:
        """Return whether the node is paused and reachable. Status shows a pause before the node has it."""
        is_paused = any(each.node == node and each.paused for each in self.status.nodes)
        return is_paused and node not in self.unreachable

    def main_is(self, reason: Reason) -> bool:
        return any((each.subject, each.reason) == (MAIN, reason) for each in self.status.conditions)


class Goal(Struct, frozen=True):
    """What a command waits for. By default, that the nodes and services in `names`, or all, are healthy."""

    names: Collection[str] = ()
    remaining: Callable[[Round], list[str]] | None = None
    """The command's own completion condition, which describes what is missing once main is deployed."""
    ignores: Callable[[Cause], bool] = lambda _: False
    patience: int = 0
    """How many seconds a failure must last to end the wait."""
    needs_reports: bool = False
    """Whether healthy nodes must keep pulling, because no condition shows the awaited work."""
    outlasts_approval: bool = False
    """Whether to keep waiting while the deployment needs an approval."""
    read_status: Callable[[], MeshStatus] | None = None
    """Replaces the clone's `status_reader`."""
    judges_change: bool = False
    """Whether the outcome is that of a pushed change, which an earlier failure does not decide."""


def sync_rounds(
    checkout: Checkout, goal: Goal, minutes: int, on_waiting: Callable[[str], None]
) -> Generator[Round]:
    """Yield at least one round, until `minutes` have passed. Raises the errors of `collect_status`."""
    if demo := demo_folder(checkout.folder):
        await_pulls(demo)  # a stopped demo would never make progress
    with closing(Waker(checkout)) as waker:
        read_status = goal.read_status or status_reader(checkout.folder, inboxes=True)
        if minutes:
            follow_hook(waker, checkout, goal.names, _HOOK_SECONDS)
        poller, affected = Poller(waker, minutes, on_waiting), set[str]()
        # In this order, the status includes the reports of all finished pulls.
        for finished, status in poller.readings(lambda: (dict(waker.finished), read_status())):
            finished.update(_timely_early_pulls(status, finished))
            causes, unreachable = _relevant_causes(status, goal), dict(waker.unreachable)
            named = Overview(status, ()).about(goal.names).status.nodes
            earlier = _earlier_failures(causes, status, checkout, goal) if goal.judges_change else []
            causes = [each for each in causes if each not in earlier]
            leaving = [id_ for node in (named if goal.names else status.nodes) for id_ in node.leaving]
            if is_deployed(status):
                affected.update(*(_nodes_of(each, status, checkout) for each in causes))
                affected.update((each.node for each in named), map(node_of, leaving))
            tags = _required_work(status, affected, finished)
            awaited = {node for node in tags if finished.get(node) != tags[node]} - unreachable.keys()
            spare = _replica_nodes(status, named if goal.names else status.nodes)
            round_ = Round(
                status, causes, awaited, unreachable, leaving, replica_nodes=spare, earlier=earlier
            )
            yield round_
            if is_deployed(status) or checkout.mesh.forge or poller.elapsed >= _HOOK_SECONDS:
                _wake_nodes(poller, round_, tags, checkout, goal)
            else:
                poller.hurry()


def is_deployed(status: MeshStatus) -> bool:
    """Return whether main has no undeployed changes."""
    return all(each.subject != MAIN for each in status.conditions)


def _replica_nodes(status: MeshStatus, named: Sequence[NodeStatus]) -> set[str]:
    """Return the nodes with a copy of a replicated service, but no lead or only provider of `named`."""
    copies = {id_ for each in status.copies.values() for id_ in each}
    modules = set(map(module_of, copies))
    former = {id_ for node in named for id_ in node.leaving if module_of(id_) in modules}
    ids = {id_ for node in named for id_ in node.assignments}
    essential = ids - (copies - status.copies.keys())
    essential |= {use.provider for use in status.uses if use.consumer in ids} - copies
    return set(map(node_of, copies | former)) - set(map(node_of, essential))


def _timely_early_pulls(status: MeshStatus, finished: _Tags) -> _Tags:
    """Return the tags for early pulls that got this deployment. They may have run before the vault."""
    vault = node_of(status.vault)
    nodes = (each.node for each in status.nodes if each.seq == status.seq)
    timely = (node for node in nodes if finished.get(node) == EARLY_PULL)
    return {node: status.seq if node == vault else (status.seq, False) for node in timely}


def _required_work(status: MeshStatus, affected: set[str], finished: _Tags) -> _Tags:
    """Return the `Waker` tag of the run that makes each node's report current, the vault's node first."""
    if not is_deployed(status):
        return {node_of(status.controller): START_DEPLOY} if status.controller else {}
    vault, active = node_of(status.vault), {each.node for each in status.nodes if each.approved}
    # A pull may have missed a new secret, so the tag changes with the node's mail, or once the vault has run.
    has_sealed = finished.get(vault) == status.seq
    nodes = (each for each in (vault, *sorted(affected)) if each in active)
    return {
        node: status.seq if node == vault else (status.seq, status.inboxes.get(node, has_sealed))
        for node in nodes
    }


def _wake_nodes(poller: Poller, round_: Round, tags: _Tags, checkout: Checkout, goal: Goal) -> None:
    """Start the required work, and repeat the work that may end a wait."""
    status, controller = round_.status, node_of(round_.status.controller)
    waiting = {each.subject for each in round_.conditions if each.severity is Severity.WAITING}
    waits = [each for each in round_.causes if each.condition.subject in waiting]
    is_rolling_out = any(each.condition.reason is Reason.AWAITS_ROLLOUT for each in waits)
    if controller and (not is_deployed(status) or (is_rolling_out and controller not in round_.awaited)):
        poller.wake(controller, START_DEPLOY, tags.get(controller), _DEPLOY_REST_SECONDS)
    if is_deployed(status):
        due = {node for each in waits for node in _nodes_of(each, status, checkout)}
        if not round_.causes:
            due.update(map(node_of, round_.leaving))
        due -= _nodes_in_cut_over(status)
        # During an exchange of secrets, a pull without new mail would keep its node busy when the mail comes.
        awaits_mail = status.inboxes and any(each.condition.reason in _NEEDS_VAULT for each in waits)
        stage = None if awaits_mail else frozenset(each.key for each in round_.conditions)
        for node, tag in tags.items():
            inputs = (status.inboxes.get(node), stage)
            if node in round_.awaited:
                poller.wake(node, START_REPORTING_PULL, tag, inputs=inputs)
            elif node in due:
                poller.wake(node, START_PULL, tag, inputs=inputs)
            elif goal.needs_reports:
                poller.wake(node, START_PULL, tag, _REPORT_REST_SECONDS)


def _nodes_in_cut_over(status: MeshStatus) -> set[str]:
    """Return the nodes on which a pull would only keep stopped services waiting for its lock."""
    phases = {node.node: {*node.transfers.values()} - {*OUTCOMES} for node in status.nodes}
    if any(each & {TransferPhase.PREPARING, TransferPhase.OFFERED} for each in phases.values()):
        return set()
    return {node for node, each in phases.items() if each}


def _relevant_causes(status: MeshStatus, goal: Goal) -> list[Cause]:
    """Return the causes that concern main or the goal, including providers that have not pulled."""
    overview = Overview.of(_without_unused_tunnels(status, goal.names) if goal.names else status)
    causes = [each for each in overview.causes if each.condition.reason not in BACKUP_REASONS]
    causes = [each for each in causes if not _is_unrelated_preview(each, status, goal.names)]
    if goal.names:
        own = overview.about(goal.names)
        ids = {id_ for node in own.status.nodes for id_ in node.assignments}
        providers = {use.provider for use in status.uses if use.consumer in ids}
        behind = {
            (node_of(id_), Reason.AWAITS_PULL, "") for each in providers for id_ in status.copies_of(each)
        }
        causes = [
            each
            for each in causes
            if each in own.causes or each.condition.key in behind or MAIN in each.concerns
        ]
    return [each for each in causes if MAIN in each.concerns or not goal.ignores(each)]


def _earlier_failures(
    causes: Sequence[Cause], status: MeshStatus, checkout: Checkout, goal: Goal
) -> list[Cause]:
    if goal.names:
        named = Overview(status, ()).about(goal.names).status.nodes
        awaited = {*goal.names, *(id_ for node in named for id_ in node.assignments)}
    else:  # such a change may concern the machines themselves
        awaited = {each.node for each in status.nodes}
    return [each for each in causes if is_earlier_failure(each, status, checkout.mesh, awaited)]


def _is_unrelated_preview(cause: Cause, status: MeshStatus, names: Collection[str]) -> bool:
    """Return whether to skip a preview's cause. A sync without `names` sees it start, but lets it fail."""
    preview = preview_of(cause, status)
    if preview is None or preview in names or module_of(preview) in names:
        return False
    # A rotation never ends while the preview fails.
    is_starting = (
        cause.condition.severity is Severity.WAITING and cause.condition.reason is not Reason.ROTATING
    )
    return bool(names) or not is_starting


def _without_unused_tunnels(status: MeshStatus, names: Collection[str]) -> MeshStatus:
    """Drop the silent tunnels that `names` do not need, because every node has one to an offline node."""
    named = Overview(status, ()).about(names).status.nodes
    ids = {id_ for node in named for id_ in node.assignments}
    needed = {node.node for node in named}
    for use in status.uses:
        if use.consumer in ids or use.provider in ids:
            needed |= {node_of(use.consumer), *map(node_of, status.copies_of(use.provider))}

    def is_relevant(condition: Condition) -> bool:
        is_tunnel = condition.reason is Reason.TUNNEL_SILENT
        return not is_tunnel or condition.subject in names or condition.on in needed

    nodes = [replace(node, conditions=list(filter(is_relevant, node.conditions))) for node in status.nodes]
    return replace(status, nodes=nodes)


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
