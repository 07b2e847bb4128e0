"""Select the problems that count for an expectation. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.assess.causes import Cause, preview_of
from gitmesh.assess.expectation import Expectation
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import REVOKED, MeshStatus, NodeStatus
from gitmesh.core.model.condition import MAIN, Condition, Reason, Severity
from gitmesh.core.model.ids import assignment_of, module_of, node_of
from gitmesh.core.model.trait import Trait

_CLOCK_SECONDS = 5
"""How far a node's clock may be behind the controller's."""
PULL_SECONDS = 120
"""A machine's problem is dated at the start of a pull, which may then have applied the deployment."""


class Selection(Struct, frozen=True):
    """The named `nodes` with only their named assignments, the `causes` that count, and tolerated ones."""

    nodes: Sequence[NodeStatus]
    causes: Sequence[Cause]
    earlier: Sequence[Cause]

    @property
    def ids(self) -> set[str]:
        return _assignments(self.nodes)

    @property
    def conditions(self) -> list[Condition]:
        """Return the root conditions, and the start of each version that a rollback has restored."""
        return [*(each.condition for each in self.causes), *self.after_rollbacks]

    @property
    def after_rollbacks(self) -> list[Condition]:
        rollbacks = (each for each in self.causes if each.condition.reason is Reason.ROLLED_BACK)
        return [one for each in rollbacks for one in each.follow if one.subject == each.condition.subject]


def select(expected: Expectation, status: MeshStatus, began: int = 0) -> Selection:
    """Return the part of the status that decides about `expected`. Problems of main always do.

    `began` is when the change was first approved, if that is known.
    """
    status = _without_uncounted_pages(expected, status)
    nodes = Overview(status, ()).about(expected.names).status.nodes if expected.names else status.nodes
    causes = _causes_about(expected.names, nodes, status) if expected.names else Overview.of(status).causes
    if dropped := _revoked_replica_nodes(expected, status, causes):
        nodes = [each for each in nodes if each.node not in dropped]
        causes = [each for each in causes if each.condition.subject not in dropped]
    counted = [each for each in causes if MAIN in each.concerns or _counts(each, expected, status, nodes)]
    # A change without names may concern the machines themselves.
    changed = {*expected.names, *_assignments(nodes)} if expected.names else {each.node for each in nodes}
    earlier = [
        each
        for each in counted
        if _is_providers_own(each, expected) or _is_earlier_failure(each, expected, status, changed, began)
    ]
    return Selection(nodes, [each for each in counted if each not in earlier], earlier)


def _without_uncounted_pages(expected: Expectation, status: MeshStatus) -> MeshStatus:
    """Drop the conditions of pages from a wait for one step, after which other services may still be down."""
    if expected.healthy or expected.must_serve:
        return status
    dropped = {
        Reason.AWAITS_CALLER,
        Reason.BREAKS_CALLER,
        *([] if expected.needs_answers else [Reason.SITE_FAILING]),
    }
    nodes = [
        replace(node, conditions=[each for each in node.conditions if each.reason not in dropped])
        for node in status.nodes
    ]
    return replace(status, nodes=nodes)


def _revoked_replica_nodes(expected: Expectation, status: MeshStatus, causes: Sequence[Cause]) -> set[str]:
    """Return the nodes that are revoked as expected, and cost the mesh nothing but replicas."""
    dropped = set()
    for node in status.nodes:
        if node.node not in expected.revoked or node.note != REVOKED:
            continue
        own = [each for each in causes if each.condition.subject == node.node]
        has_only_replicas = all(status.lead_of(id_) != id_ for id_ in node.assignments)
        takes_others_down = any(each.down - node.assignments.keys() for each in own)
        keeps_secrets = any(one.reason.has(Trait.OLD_SECRET) for each in own for one in each.follow)
        if has_only_replicas and not (takes_others_down or keeps_secrets):
            dropped.add(node.node)
    return dropped


def essential_conditions(selection: Selection, status: MeshStatus) -> list[Condition]:
    """Return the conditions, except for the absence of nodes that only add a replica, and waits for them."""
    copies = {id_ for each in status.copies.values() for id_ in each}
    modules, ids = set(map(module_of, copies)), selection.ids
    former = {id_ for node in selection.nodes for id_ in node.leaving if module_of(id_) in modules}
    essential = ids - (copies - status.copies.keys())
    essential |= {use.provider for use in status.uses if use.consumer in ids} - copies
    spare = set(map(node_of, copies | former)) - set(map(node_of, essential))

    def only_lacks_replica(condition: Condition) -> bool:
        if condition.reason is Reason.ROTATING:
            rotations = (each for each in status.rotations if each.secret == condition.subject)
            awaited = {node for each in rotations for node in each.waits_on}
            return bool(awaited) and awaited <= spare
        return condition.reason.has(Trait.NODE_ABSENT) and condition.subject in spare

    return [each for each in selection.conditions if not only_lacks_replica(each)]


def _assignments(nodes: Sequence[NodeStatus]) -> set[str]:
    return {id_ for node in nodes for id_ in node.assignments}


def _causes_about(names: Collection[str], nodes: Sequence[NodeStatus], status: MeshStatus) -> list[Cause]:
    """Return the causes that concern main or `names`, including providers that have not pulled."""
    overview, ids = Overview.of(_without_unused_tunnels(status, names, nodes)), _assignments(nodes)
    own = overview.about(names).causes
    providers = {
        copy for use in status.uses if use.consumer in ids for copy in status.copies_of(use.provider)
    }
    behind = {(node_of(each), Reason.AWAITS_PULL, "") for each in providers}
    return [
        each
        for each in overview.causes
        if each in own or each.condition.key in behind or MAIN in each.concerns
    ]


def _without_unused_tunnels(
    status: MeshStatus, names: Collection[str], named: Sequence[NodeStatus]
) -> MeshStatus:
    """Drop the silent tunnels that `names` do not need, because every node has one to an offline node."""
    ids, needed = _assignments(named), {node.node for node in named}
    for use in status.uses:
        if use.consumer in ids or use.provider in ids:
            needed |= {node_of(use.consumer), *map(node_of, status.copies_of(use.provider))}

    def is_relevant(condition: Condition) -> bool:
        is_tunnel = condition.reason is Reason.TUNNEL_SILENT
        return not is_tunnel or condition.subject in names or condition.on in needed

    nodes = [replace(node, conditions=list(filter(is_relevant, node.conditions))) for node in status.nodes]
    return replace(status, nodes=nodes)


def _counts(cause: Cause, expected: Expectation, status: MeshStatus, named: Sequence[NodeStatus]) -> bool:
    condition = cause.condition
    if condition.reason.has(Trait.BACKUP) or condition.reason in expected.ignored:
        return False
    if _is_unrelated_preview(cause, status, expected.names):
        return False
    if condition.reason is Reason.AWAITS_CERTIFICATE:
        return _is_own_certificate(condition, expected, _assignments(named))
    if expected.concerning is None or condition.reason.has(Trait.DELAYS_DELIVERY):
        return True
    return any(assignment_of(each) in expected.concerning for each in cause.concerns)


def _is_own_certificate(wait: Condition, expected: Expectation, named: set[str]) -> bool:
    """A certificate belongs to its service. Any change of a route also names the edge, among others."""
    if not expected.healthy:
        return wait.on in expected.sites
    is_of_edge = set(map(module_of, expected.names)) <= {module_of(wait.subject)}
    return wait.on in named or is_of_edge or not expected.tolerates_earlier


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


def _is_providers_own(cause: Cause, expected: Expectation) -> bool:
    """Return whether a provider fails in containers that the change leaves alone, and holds up nobody."""
    is_failure = cause.condition.reason.has(Trait.OF_OWN_VERSION) and cause.condition.severity.needs_attention
    return is_failure and cause.concerns.issubset(expected.only_serving)


def _is_earlier_failure(
    cause: Cause, expected: Expectation, status: MeshStatus, changed: set[str], began: int
) -> bool:
    """Return whether the cause is older than the change, and leaves the `changed` subjects running.

    A service's other failures never qualify: a new version that fails like the old one inherits their time.
    """
    condition = cause.condition
    if (
        not (expected.tolerates_earlier and condition.since and condition.severity.needs_attention)
        or cause.follow
    ):
        return False
    if condition.reason in (Reason.AWAITS_CERTIFICATE, Reason.SECRET_REJECTED):
        return began - condition.since > PULL_SECONDS and not expected.must_serve
    age = (began or status.approved) - condition.since
    if condition.reason.has(Trait.OF_MACHINE):
        return age > PULL_SECONDS and cause.concerns.isdisjoint(changed)
    return age > _CLOCK_SECONDS and (condition.subject, condition.facts.job) in expected.scheduled_jobs
