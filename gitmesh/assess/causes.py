"""Groups the conditions of a mesh by root cause (G10). Pure.

A stopped database produces its own condition, one per consumer, and one per site at the edge. Status reports
only the database as the cause.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.assess.message_layout import comparable_message
from gitmesh.assess.status import (
    APPLIED,
    FAILED,
    ROLLED_BACK,
    STARTING,
    STOPPED,
    WAITING,
    MeshStatus,
    NodeStatus,
)
from gitmesh.assess.uses import Use, describe_losses
from gitmesh.core.model.condition import MAIN, Condition, Reason, Severity
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.core.model.ids import assignment_of
from gitmesh.core.model.trait import Trait
from gitmesh.text.wording import join_with_and, short_time

_NEXT_REPORT_SECONDS = 120
"""The time within which every node pulls and reports again."""
_SLOW_PULL_SECONDS = 120
"""A report is dated at the start of its pull, which may then download images and start containers."""
_PULL_INTERVAL_SECONDS = 60
_NEW_PORT_SECONDS = 600
"""How long after a deployment a failed probe may still be one that preceded the service's start."""
_NEXT_CONTROLLER_RUN_SECONDS = 600
"""The time within which the controller's job runs again and is reported."""
_RANK = {reason: rank for rank, reason in enumerate(Reason)}


class Cause(Struct, frozen=True):
    """A root `condition`, the conditions that `follow` from it, and a clause for each of its `effects`.

    `alike` lists the subjects on other nodes that have the same problem.
    """

    condition: Condition
    follow: tuple[Condition, ...] = ()
    effects: tuple[str, ...] = ()
    affects: tuple[str, ...] = ()
    """The assignments that lose a requirement or wait for one, and those that a firewall blocks."""
    alike: tuple[str, ...] = ()
    unreached: tuple[str, ...] = ()
    """Those of `affects` that may work, although an edge cannot reach them."""

    @property
    def down(self) -> set[str]:
        """Return the services that are down because of this cause."""
        waiting = {each.subject for each in self.follow if each.reason.has(Trait.AWAITS_MAIL)}
        broken = (
            each for each in self.follow if each.reason.has(Trait.BROKEN) and each.severity.needs_attention
        )
        return (set(self.affects) - waiting) | {each.subject for each in broken}

    @property
    def concerns(self) -> set[str]:
        """Return the affected nodes and assignments, excluding those that only fail to reach another."""
        followers = (each.subject for each in self.follow if not each.reason.has(Trait.UNREACHABLE))
        sites = (
            e.on for e in (self.condition, *self.follow) if e.reason is Reason.AWAITS_CERTIFICATE and e.on
        )
        return {self.condition.subject, *self.alike, *self.affects, *followers, *sites}


def subject_node(subject: str) -> str:
    """Return the node of an assignment ID or a secret ID. A node name is returned unchanged."""
    return subject.rpartition("@")[2].partition(".")[0]


def causes_of(status: MeshStatus) -> list[Cause]:
    """Return the mesh's root causes, with failures before waits."""
    found = list(dict.fromkeys(_collect_conditions(status)))
    links = _CauseGraph(found, status)
    follow: dict[Condition, list[Condition]] = {}
    for each in found:
        root = links.root(each)
        follow.setdefault(root, []).extend([each] * (each != root))
    serves: dict[str, list[Use]] = {}
    states = {id_: state for node in status.nodes for id_, state in node.assignments.items()}
    for use in status.uses:
        # `assess.replicas` adds the effects of losing every copy of a provider.
        if states.get(use.consumer) == STOPPED or use.provider in status.copies:
            continue
        for provider in (use.provider, subject_node(use.provider)):
            serves.setdefault(provider, []).append(use)
    causes = [_build_cause(root, rest, serves.get(root.subject, ())) for root, rest in follow.items()]
    order = list(Severity)
    return sorted(
        causes, key=lambda each: (order.index(each.condition.severity), _RANK[each.condition.reason])
    )


def preview_of(cause: Cause, status: MeshStatus) -> str | None:
    """Return the preview that a cause is confined to, or None if it may matter to other services."""
    condition = cause.condition
    owner = condition.on if condition.reason is Reason.AWAITS_CERTIFICATE else ""
    id_ = owner or assignment_of(condition.subject)
    return id_ if id_ in status.previews else None


def fold_causes(causes: Iterable[Cause]) -> list[Cause]:
    """Merge causes that differ only in their node, unless each has a node-specific command."""
    groups: dict[object, list[Cause]] = {}
    for each in causes:
        condition = each.condition
        node = subject_node(condition.subject)
        is_rollout = condition.reason.has(Trait.ROLLOUT) and node == condition.subject
        key = (
            condition.subject.rpartition("@")[0],
            condition.subject.partition(".")[2],
            condition.reason,
            condition.severity,
            condition if is_rollout else comparable_message(condition, node),
            each.effects,
        )
        groups.setdefault(key, []).append(each)
    return [
        replace(
            first,
            follow=tuple(one for each in (first, *rest) for one in each.follow),
            alike=tuple(each.condition.subject for each in rest),
        )
        for first, *rest in groups.values()
    ]


# --- collecting conditions -----------------------------------------------------------------------------


def _collect_conditions(status: MeshStatus) -> Iterator[Condition]:
    """Yield the mesh's and nodes' current conditions, plus one for each unreachable target."""
    yield from status.conditions
    yield from (each.condition for each in status.rollouts)
    states = {id_: state for node in status.nodes for id_, state in node.assignments.items()}
    reported = [each for node in status.nodes for each in node.conditions]
    # A provider's complaint may be transient if the consumer has not applied this deployment yet.
    reporting_states = (APPLIED, STARTING, WAITING, FAILED, ROLLED_BACK)
    reported = [
        e
        for e in reported
        if e.reason is not Reason.PROVIDER_REFUSED or states.get(e.subject) in reporting_states
    ]
    # The controller's job stays failed until its next run, even after a hook or an operator deployed.
    job = (status.controller, Reason.JOB_FAILED)
    is_recent = status.now - status.issued < _NEXT_CONTROLLER_RUN_SECONDS
    reported = [
        e for e in reported if not ((e.subject, e.reason) == job and is_recent and e.since <= status.issued)
    ]
    yield from reported
    nodes = {node.node: node for node in status.nodes}
    witnesses: dict[str, list[Condition]] = {}
    for each in reported:
        if each.reason.has(Trait.UNREACHABLE) and subject_node(each.on) in nodes:
            target = subject_node(each.on) if each.reason is Reason.NODE_UNREACHABLE else each.on
            witnesses.setdefault(target, []).append(each)
    for target, target_witnesses in witnesses.items():
        if not any(each.reason.has(Trait.NODE_INACTIVE) for each in nodes[subject_node(target)].conditions):
            yield _unreachable_condition(target, target_witnesses, nodes, status)


def _unreachable_condition(
    target: str, witnesses: Sequence[Condition], nodes: Mapping[str, NodeStatus], status: MeshStatus
) -> Condition:
    """Return the condition for an assignment or reporting node that `witnesses` cannot reach."""
    first = min(witnesses, key=lambda each: each.since)
    witness_nodes = [subject_node(each.subject) for each in witnesses]
    age = nodes[subject_node(target)].age or 0
    # An edge probes a port as soon as it is deployed, which may be long before the service starts.
    is_new_port = (
        first.reason is Reason.PORT_UNREACHABLE
        and first.since < status.approved + 2 * _NEXT_REPORT_SECONDS
        and status.now < status.approved + _NEW_PORT_SECONDS
    )
    starting = _SLOW_PULL_SECONDS if is_new_port else 0
    patience = max(_NEXT_REPORT_SECONDS, starting + _PULL_INTERVAL_SECONDS)
    # All witnesses may have probed before the target's last pull ended, so it may be reachable by now.
    back = age < patience and all(age - starting < (nodes[each].age or 0) for each in witness_nodes)
    failed = any(each.severity.needs_attention for each in witnesses) and not back
    message = f"cannot be reached from {join_with_and(witness_nodes)}: {first.facts.detail}"
    return Condition(
        target, first.reason, message, Severity.FAILED if failed else Severity.WAITING, first.since
    )


def silent_nodes(nodes: Sequence[NodeStatus], now: int) -> Iterator[tuple[str, Condition]]:
    """Yield (node, condition) for each node that has not reported since it became unreachable."""
    witnesses: dict[str, list[Condition]] = {}
    for each in (one for node in nodes for one in node.conditions if one.reason is Reason.NODE_UNREACHABLE):
        witnesses.setdefault(subject_node(each.on), []).append(each)
    for node in nodes:
        node_witnesses = witnesses.get(node.node)
        if node_witnesses is None or node.age is None or node.paused or node.has_left:
            continue
        since, others = (
            min(each.since for each in node_witnesses),
            [subject_node(each.subject) for each in node_witnesses],
        )
        # In a network partition both nodes report each other, and one report is necessarily older.
        cut = any(
            each.reason.has(Trait.DISCONNECTED) and subject_node(each.on) in others
            for each in node.conditions
        )
        if now - node.age < since and not cut:
            late = (
                any(each.severity.needs_attention for each in node_witnesses)
                or node.age > SILENT_AFTER_SECONDS
            )
            message = (
                f"has not reported since {short_time(now - node.age, now)}, and {join_with_and(others)} "
                "cannot reach it"
            )
            severity = Severity.FAILED if late else Severity.WAITING
            yield node.node, Condition(node.node, Reason.NODE_SILENT, message, severity, since)


# --- finding root causes -------------------------------------------------------------------------------


class _CauseGraph:
    """The links from each condition to the condition that explains it."""

    def __init__(self, conditions: Iterable[Condition], status: MeshStatus) -> None:
        self._by_subject: dict[str, list[Condition]] = {}
        for each in sorted(conditions, key=lambda each: _RANK[each.reason]):
            self._by_subject.setdefault(each.subject, []).append(each)
        every = (each for group in self._by_subject.values() for each in group)
        self._tunnels = [each for each in every if each.reason is Reason.TUNNEL_SILENT]
        self._needs: dict[str, list[str]] = {}
        for use in status.uses:
            if use.needed:
                self._needs.setdefault(use.consumer, []).append(use.provider)
        self._calls = {id_: calls for node in status.nodes for id_, calls in node.calls.items()}
        self._providers = {each.provider for each in status.uses}
        self._idle = {id_ for node in status.nodes for id_ in node.assignments if node.lacks_containers(id_)}
        self._vault, self._controller = status.vault, status.controller
        self._expired = next((each for each in status.conditions if each.reason is Reason.EXPIRED), None)

    def root(self, condition: Condition) -> Condition:
        """Return the root cause of `condition`. In a cycle, the highest-ranked reason wins."""
        chain = [condition]
        while (following := next(filter(None, self._candidate_causes(chain[-1])), None)) is not None:
            if following in chain:
                return min(
                    chain[chain.index(following) :], key=lambda each: (_RANK[each.reason], each.subject)
                )
            chain.append(following)
        return chain[-1]

    def _find(self, subject: str, *wanted: Reason | Trait) -> Condition | None:
        """Return the subject's highest-ranked condition with one of the reasons or traits, or None."""
        for each in self._by_subject.get(subject, ()):
            if any(each.reason.has(one) if isinstance(one, Trait) else each.reason is one for one in wanted):
                return each
        return None

    def _candidate_causes(self, condition: Condition) -> Iterator[Condition | None]:
        """Yield the conditions that may explain `condition`, likeliest first, with None for absent ones."""
        subject, reason, node = condition.subject, condition.reason, subject_node(condition.subject)
        if reason.has(Trait.DISK_SYMPTOM):
            yield self._find(node, Reason.DISK_FULL)
        of_store = subject == self._vault and reason in (Reason.VAULT_FAILED, Reason.DATA_MISSING)
        if not condition.facts.needs_vault_recovery and (of_store or condition.facts.is_vault_error):
            yield next(
                (each for each in self._by_subject.get(self._vault, ()) if each.facts.needs_vault_recovery),
                None,
            )
        if reason in (Reason.DEPLOY_REFUSED, Reason.AWAITS_PULL):
            yield self._expired
        if reason is Reason.AWAITS_PULL:
            yield self._find(node, Reason.DEPLOY_REFUSED)
        elif reason is Reason.AWAITS_ROLLOUT and "@" in subject:
            yield self._find(subject.partition("@")[0], Reason.ROLLOUT_STOPPED, reason)
        elif reason is Reason.AWAITS_DEPLOY and condition.severity is not Severity.FAILED:
            yield self._find(self._controller, Reason.JOB_FAILED)
        elif reason is Reason.JOB_FAILED and subject == self._controller:
            yield self._find(MAIN, Reason.MAIN_REFUSED)
        elif reason in (Reason.START_FAILED, Reason.JOB_FAILED):
            yield from self._provider_outages(subject)
        elif reason.has(Trait.SILENT_BACKEND):
            yield self._find(subject, Trait.FAILS_CONSUMERS)
            if reason is Reason.AWAITS_BACKEND and subject in self._providers:  # as when it is full
                yield self._find(subject, Reason.PROVIDER_REFUSED)
            yield next(
                (each for each in self._by_subject.get(subject, ()) if each.facts.is_admin_rejected), None
            )
            yield from self._provider_outages(subject)
        elif reason is Reason.AWAITS_CERTIFICATE:
            yield self._find(node, Reason.FIREWALL_DROPS, Reason.NAMES_UNRESOLVED)
        elif reason.has(Trait.OLD_SECRET):
            exposed = self._find(subject, Reason.CREDENTIAL_EXPOSED)
            yield self._find(subject_node(exposed.on), Reason.NODE_REVOKED) if exposed else None
        elif reason is Reason.SITE_FAILING:
            yield self._find(subject, Trait.FAILS_CONSUMERS, Trait.SILENT_BACKEND, Reason.PORT_UNREACHABLE)
            yield from self._provider_outages(subject)
            for called, result in self._calls.get(subject, {}).items():
                yield self._find(called, Trait.BROKEN)
                if result.is_sole_cause:
                    yield self._find(called, Reason.BREAKS_CALLER, Reason.AWAITS_CALLER, Reason.SITE_FAILING)
        elif reason is Reason.AWAITS_CALLER:
            yield self._find(subject_node(condition.on), Trait.NODE_INACTIVE)
            yield self._find(condition.on, Reason.ASSIGNMENT_PAUSED)
        elif reason is Reason.UPDATING:
            yield self._find(subject, Reason.ROLLED_BACK)
        elif reason.has(Trait.OUTAGE_SYMPTOM):
            yield from self._provider_outages(subject)
            yield self._find(node, Reason.NAMES_UNRESOLVED)
            if subject not in self._providers:  # a provider's refusal could equally be a result of its exit
                yield self._find(subject, Reason.PROVIDER_REFUSED)
            back = self._find(subject, Reason.ROLLED_BACK)
            # An exit after the rollback concerns the restored version and is a separate cause.
            if back and (reason is Reason.STARTING or condition.since <= back.since):
                yield back
            if reason is Reason.STARTING:
                yield self._find(subject, Reason.CONTAINER_ENDED)
        elif reason.has(Trait.AWAITS_MAIL):
            yield self._find(subject, Reason.PROVIDER_REFUSED)
            yield from self._outage_causes(condition.on)
            yield from self._outage_causes(self._vault)
            yield self._find(subject_node(condition.on), Reason.NODE_UNREACHABLE)
        elif reason is Reason.NODE_UNREACHABLE and condition.on:
            yield self._find(subject_node(condition.on), Trait.NODE_INACTIVE, Reason.NODE_UNREACHABLE)
        elif reason is Reason.NODE_UNREACHABLE:
            yield next((each for each in self._tunnels if each.on == node), None)
        elif reason is Reason.TUNNEL_SILENT:
            yield self._find(condition.on, Trait.NODE_INACTIVE, Reason.AWAITS_PULL)
            yield next(
                (each for each in self._tunnels if (each.subject, each.on) == (condition.on, node)), None
            )
        elif reason is Reason.PROVIDER_REFUSED:
            yield from (self._find(each, Reason.ASSIGNMENT_PAUSED) for each in self._needs.get(subject, ()))
        elif reason is Reason.PORT_UNREACHABLE:
            yield from self._outage_causes(condition.on or subject)
            yield self._find(subject_node(condition.on or subject), Reason.FIREWALL_DROPS)
            yield self._find(condition.on or subject, Reason.AWAITS_RELEASE, Reason.UPDATING)
            if (condition.on or subject) in self._idle:  # it cannot start before its stage
                yield self._find(condition.on or subject, Reason.AWAITS_ROLLOUT)
            yield next(
                (
                    each
                    for each in self._by_subject.get(condition.on, ())
                    if each.reason is reason and not each.on
                ),
                None,
            )

    def _outage_causes(self, assignment: str) -> Iterator[Condition | None]:
        """Yield the conditions that may explain why an assignment is not serving."""
        yield self._find(subject_node(assignment), Trait.NODE_INACTIVE)
        yield self._find(assignment, Trait.FAILS_CONSUMERS, Trait.SILENT_BACKEND)
        yield self._find(subject_node(assignment), Reason.AWAITS_PULL)

    def _provider_outages(self, consumer: str) -> Iterator[Condition | None]:
        """Yield the conditions that show a required provider of `consumer` to be unavailable."""
        for provider in self._needs.get(consumer, ()):
            yield self._find(provider, Trait.SILENT_BACKEND, Reason.DATA_MISSING, Reason.ASSIGNMENT_PAUSED)
            own_conditions = self._by_subject.get(consumer, ())
            yield next(
                (
                    each
                    for each in own_conditions
                    if each.reason.has(Trait.UNREACHABLE) and each.on == provider
                ),
                None,
            )


def _build_cause(root: Condition, follow: Sequence[Condition], serves: Sequence[Use]) -> Cause:
    """Return a cause with only its observed effects, because a silent node's services may still run."""
    conditions = (root, *follow)
    down = {each.subject for each in conditions if each.reason is Reason.BACKEND_DOWN}
    cut = {(each.subject, each.on) for each in conditions if each.reason.has(Trait.UNREACHABLE)}
    dead = root.reason in (Reason.NODE_SILENT, Reason.NODE_LEFT) and bool(cut)
    stopped = {each.subject for each in conditions if each.reason.has(Trait.OUTAGE_SYMPTOM)} | {
        on for _, on in cut
    }
    broken_uses = [
        use
        for use in serves
        # Consumers reach a hosted server by themselves, possibly with earlier settings.
        if (use.provider in down and not use.hosted)
        or (use.consumer, use.provider) in cut
        or (use.sign_in and use.provider in stopped)
        or (dead and _breaks_remote_consumer(use))
    ]
    named = {root.subject, *(each.consumer for each in broken_uses)}
    waiting = [
        each.subject for each in follow if each.reason.has(Trait.AWAITS_MAIL) and each.subject not in named
    ]
    broken_pairs = {(each.consumer, each.provider) for each in broken_uses}
    sites = [
        each.on
        for each in follow
        if each.reason.has(Trait.UNREACHABLE) and each.on and (each.subject, each.on) not in broken_pairs
    ]
    sites = [each for each in sites if each not in named]
    effects = list(describe_losses(broken_uses))
    is_early = root.severity is Severity.WAITING and root.reason.has(Trait.BEFORE_START)
    effects += [f"{join_with_and(sites)} cannot be reached{' yet' * is_early}"] * bool(sites)
    effects += [
        f"{join_with_and(waiting)} {'is' if len(set(waiting)) == 1 else 'are'} waiting for it"
    ] * bool(waiting)
    mentioned = {*named, *sites, *waiting}
    victims = sorted({each.subject for each in follow if each.reason.has(Trait.NOT_READY)} - mentioned)
    if victims:
        effects.append(f"{join_with_and(victims)} {'are' if victims[1:] else 'is'} not healthy")
    protected = [use.consumer for use in serves if use.sign_in and use not in broken_uses]
    if protected and root.reason is Reason.ASSIGNMENT_PAUSED:  # its containers may still be running
        effects.append(f"visitors of {join_with_and(protected)} are denied if it is stopped")
    effects += ["main is not deployed"] * any(each.reason is Reason.AWAITS_DEPLOY for each in follow)
    blocked = [each for each in root.facts.blocked if subject_node(each) == root.subject]
    affects = dict.fromkeys((*blocked, *(each.consumer for each in broken_uses), *sites, *waiting))
    return Cause(root, tuple(follow), tuple(effects), tuple(affects), unreached=tuple(sites))


def _breaks_remote_consumer(use: Use) -> bool:
    """Return whether losing the provider's node breaks a consumer on another node."""
    is_remote = subject_node(use.consumer) != subject_node(use.provider)
    return use.is_essential and is_remote and not use.hosted
