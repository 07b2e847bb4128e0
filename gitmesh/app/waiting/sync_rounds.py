"""Drive a deployment: gather the evidence, wake the nodes that its verdict waits for, and repeat."""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Hashable, Iterator, Mapping
from contextlib import closing

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.app.nodes.site import Site, visit_sites
from gitmesh.app.remote.demo import await_pulls
from gitmesh.app.remote.waker import START_DEPLOY, START_REPORTING_PULL, Waker
from gitmesh.app.status.mesh_status import status_reader
from gitmesh.app.waiting.after_push import EARLY_PULL, follow_hook
from gitmesh.app.waiting.poller import Poller
from gitmesh.app.waiting.pushed_change import LaterCommits
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.demo_clone import demo_folder
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.causes import Cause, subject_node
from gitmesh.assess.expectation import Evidence, Expectation, SiteAnswer, SiteProbe
from gitmesh.assess.gaps import GapKind
from gitmesh.assess.status import MeshStatus
from gitmesh.assess.verdict import ChangeVerdict, judge
from gitmesh.core.data.handover import OUTCOMES
from gitmesh.core.model.condition import MAIN, SITE_GRACE_SECONDS, Reason, Severity
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.trait import Trait
from gitmesh.core.model.transfer import TransferPhase
from gitmesh.host.node.enrolment import START_PULL

_HOOK_SECONDS = 3
"""How long a bare repository's hook gets to deploy before the controller's job is started too."""
_DEPLOY_REST_SECONDS = 10
_REPORT_REST_SECONDS = 5
_Tags = Mapping[str, Hashable]


class Polling(Struct, frozen=True, kw_only=True):
    """How a wait gathers its evidence, and how long it outlasts a failed verdict."""

    sites: Mapping[str, Site] = {}
    """How to reach each of the expected sites."""
    confirm: Callable[[ChangeVerdict], Collection[str]] | None = None
    """Returns the expected steps that have ended. It runs in each round once main is deployed."""
    read_status: Callable[[], MeshStatus] | None = None
    """Replaces the clone's `status_reader`."""
    needs_reports: bool = False
    """Whether healthy nodes must keep pulling, because no condition shows the awaited work."""
    patience: int = 0
    """How many seconds a failure must last to end the wait."""
    site_patience: int = SITE_GRACE_SECONDS
    """The same for a site's error.

    The edge holds each request to a closed port for another minute, before the first error.
    """
    outlasts_approval: bool = False
    """Whether to keep waiting while the deployment needs an approval."""


def sync_rounds(
    checkout: Checkout,
    expected: Expectation,
    minutes: int,
    on_waiting: Callable[[str], None],
    polling: Polling,
) -> Generator[ChangeVerdict]:
    """Yield at least one verdict, until `minutes` have passed. Raises the errors of `collect_status`."""
    if demo := demo_folder(checkout.folder):
        await_pulls(demo)  # a stopped demo would never make progress
    later = LaterCommits(OperatorClone(checkout.folder), expected.commit, expected.removed)
    # Without time for a pull, a pushed change is judged by the reports of its deployment alone.
    observer = _Observer(
        checkout, expected, polling, on_waiting, requests_pulls=bool(minutes) or not expected.commit
    )
    with closing(Waker(checkout)) as waker:
        read_status = polling.read_status or status_reader(checkout.folder, inboxes=True)
        if minutes:
            follow_hook(waker, checkout, expected.names, _HOOK_SECONDS)
        poller = Poller(waker, minutes, on_waiting, expected.names or expected.services)
        # In this order, the status includes the reports of all finished pulls.
        for finished, status in poller.readings(lambda: (dict(waker.finished), read_status())):
            finished.update(_timely_early_pulls(status, finished))
            evidence = later.add_to(Evidence(status, unreachable=dict(waker.unreachable)))
            verdict = observer.judge_reading(evidence, finished)
            yield verdict
            if verdict.is_deployed or checkout.mesh.forge or poller.elapsed >= _HOOK_SECONDS:
                tags = _required_work(verdict.status, observer.affected, finished)
                _wake_nodes(poller, verdict, tags, checkout, polling)
            else:
                poller.hurry()


class _Observer(Struct):
    """Completes the evidence of each reading. The `affected` nodes must pull before their reports count."""

    checkout: Checkout
    expected: Expectation
    polling: Polling
    on_waiting: Callable[[str], None]
    requests_pulls: bool
    affected: set[str] = field(default_factory=set)
    _timeouts: dict[str, SiteProbe] = field(default_factory=dict)
    _errors: dict[str, SiteProbe] = field(default_factory=dict)

    def judge_reading(self, evidence: Evidence, finished: _Tags) -> ChangeVerdict:
        """Return the verdict, after the confirmations and probes that the reports call for."""
        verdict = judge(self.expected, evidence)
        if verdict.is_deployed:
            self._add_affected(verdict)
            if self.polling.confirm:
                evidence = replace(evidence, confirmed=self.polling.confirm(verdict))
        evidence = self._with_awaited(evidence, verdict, finished)
        verdict = judge(self.expected, evidence)
        if due := verdict.gaps_of(GapKind.SITE_UNPROBED):
            evidence = replace(evidence, probes=self._probe([each.subject for each in due]))
            verdict = judge(self.expected, evidence)
            for id_ in verdict.unverified:  # only its node can tell whether the edge is up
                self.affected.update(map(node_of, verdict.status.copies_of(self.expected.sites[id_].edge)))
            self._add_affected(verdict)
            verdict = judge(self.expected, self._with_awaited(evidence, verdict, finished))
        return verdict

    def _probe(self, ids: Collection[str]) -> dict[str, SiteProbe]:
        """Request the sites. Without a route to them, each round would otherwise last a whole timeout."""
        sites = {id_: self.polling.sites[id_] for id_ in ids if id_ not in self._timeouts}
        if urls := [each.url for each in sites.values()]:
            self.on_waiting(f"requesting {urls[0]}" + f" (and {len(urls) - 1} more)" * (len(urls) > 1))
        probes = {id_: self._timeouts[id_] for id_ in ids if id_ not in sites} | visit_sites(sites)
        for id_, probe in probes.items():
            if probe.answer is SiteAnswer.ERROR:
                self._errors[id_] = probe
            elif probe.answer is not SiteAnswer.UNREACHED:  # silence does not show that an error has ended
                self._errors.pop(id_, None)
        probes |= {id_: each for id_, each in self._errors.items() if id_ in probes}
        if not self.expected.must_serve:
            self._timeouts |= {id_: each for id_, each in probes.items() if each.timed_out}
        return probes

    def _add_affected(self, verdict: ChangeVerdict) -> None:
        for cause in verdict.selection.causes:
            self.affected.update(_nodes_of(cause, verdict.status, self.checkout))
        self.affected.update(
            each.node for each in verdict.selection.nodes if self.expected.names or each.leaving
        )

    def _with_awaited(self, evidence: Evidence, verdict: ChangeVerdict, finished: _Tags) -> Evidence:
        tags = _required_work(verdict.status, self.affected, finished) if self.requests_pulls else {}
        unfinished = {node for node in tags if finished.get(node) != tags[node]}
        return replace(evidence, awaited=unfinished - evidence.unreachable.keys())


def _timely_early_pulls(status: MeshStatus, finished: _Tags) -> _Tags:
    """Return the tags for early pulls that got this deployment. They may have run before the vault."""
    vault = node_of(status.vault)
    nodes = (each.node for each in status.nodes if each.seq == status.seq)
    timely = (node for node in nodes if finished.get(node) == EARLY_PULL)
    return {node: status.seq if node == vault else (status.seq, False) for node in timely}


def _required_work(status: MeshStatus, affected: set[str], finished: _Tags) -> _Tags:
    """Return the `Waker` tag of the run that makes each node's report current, the vault's node first."""
    if any(each.subject == MAIN for each in status.conditions):
        return {node_of(status.controller): START_DEPLOY} if status.controller else {}
    vault, active = node_of(status.vault), {each.node for each in status.nodes if each.approved}
    # A pull may have missed a new secret, so the tag changes with the node's mail, or once the vault has run.
    has_sealed = finished.get(vault) == status.seq
    nodes = (each for each in (vault, *sorted(affected)) if each in active)
    return {
        node: status.seq if node == vault else (status.seq, status.inboxes.get(node, has_sealed))
        for node in nodes
    }


def _wake_nodes(
    poller: Poller, verdict: ChangeVerdict, tags: _Tags, checkout: Checkout, polling: Polling
) -> None:
    """Start the required work, and repeat the work that may end a wait."""
    status, selection, awaited = verdict.status, verdict.selection, verdict.evidence.awaited
    controller = node_of(status.controller)
    waiting = {each.subject for each in selection.conditions if each.severity is Severity.WAITING}
    waits = [each for each in selection.causes if each.condition.subject in waiting]
    is_rolling_out = any(each.condition.reason is Reason.AWAITS_ROLLOUT for each in waits)
    if controller and (not verdict.is_deployed or (is_rolling_out and controller not in awaited)):
        poller.wake(controller, START_DEPLOY, tags.get(controller), _DEPLOY_REST_SECONDS)
    if verdict.is_deployed:
        due = {node for each in waits for node in _nodes_of(each, status, checkout)}
        if not selection.causes:
            due.update(each.node for each in selection.nodes if each.leaving)
        due -= _nodes_in_cut_over(status)
        # During an exchange of secrets, a pull without new mail would keep its node busy when the mail comes.
        awaits_mail = status.inboxes and any(each.condition.reason.has(Trait.NEEDS_VAULT) for each in waits)
        stage = None if awaits_mail else frozenset(each.key for each in selection.conditions)
        for node, tag in tags.items():
            inputs = (status.inboxes.get(node), stage)
            if node in awaited:
                poller.wake(node, START_REPORTING_PULL, tag, inputs=inputs)
            elif node in due:
                poller.wake(node, START_PULL, tag, inputs=inputs)
            elif polling.needs_reports:
                poller.wake(node, START_PULL, tag, _REPORT_REST_SECONDS)


def _nodes_in_cut_over(status: MeshStatus) -> set[str]:
    """Return the nodes on which a pull would only keep stopped services waiting for its lock."""
    phases = {node.node: {*node.transfers.values()} - {*OUTCOMES} for node in status.nodes}
    if any(each & {TransferPhase.PREPARING, TransferPhase.OFFERED} for each in phases.values()):
        return set()
    return {node for node, each in phases.items() if each}


def _nodes_of(cause: Cause, status: MeshStatus, checkout: Checkout) -> Iterator[str]:
    """Yield the nodes whose pull may resolve the cause."""
    for each in (cause.condition, *cause.follow):
        if not each.reason.has(Trait.NEEDS_NO_PULL):
            yield from map(subject_node, (each.subject, each.on))
        if each.reason.has(Trait.NEEDS_VAULT):
            yield node_of(status.vault)
        if each.reason is Reason.ROTATING:
            yield from (
                node for one in status.rotations if one.secret == each.subject for node in one.waits_on
            )
        if each.reason is Reason.NODE_UNREPORTED:  # the git host's pull gives a new node access
            yield from (one.node for one in checkout.mesh.assignments.values() if "mesh-git" in one.holds)
