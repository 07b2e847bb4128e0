"""Decides whether each replicated service is up, degraded or down (B26). Every output uses this. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from enum import StrEnum

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.assess.causes import Cause
from gitmesh.assess.status import STOPPED, UNKNOWN, MeshStatus, NodeStatus
from gitmesh.assess.uses import Use, describe_losses
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.trait import Trait


class Redundancy(StrEnum):
    """The values of `replicated[].state` in schemas/status.json."""

    UP = "up"
    DEGRADED = "degraded"
    DOWN = "down"


class ReplicatedService(Struct, frozen=True, kw_only=True):
    """The `copies` of a service, lead first. A copy that is starting is neither `serving` nor `missing`."""

    copies: tuple[str, ...]
    serving: tuple[str, ...]
    missing: tuple[str, ...] = ()
    partly_reached: tuple[str, ...] = ()
    """The copies that some working edges reach, but others do not."""
    is_lead_lost: bool = False
    """Whether the lead's node is silent, has left or is revoked."""

    @property
    def lead(self) -> str:
        return self.copies[0]

    @property
    def impaired(self) -> set[str]:
        return {*self.missing, *self.partly_reached}

    @property
    def state(self) -> Redundancy:
        if not self.impaired:
            return Redundancy.UP
        return Redundancy.DEGRADED if self.serving else Redundancy.DOWN

    @property
    def count(self) -> str:
        return f"{len(self.serving)} of {len(self.copies)}"

    @property
    def headline(self) -> str:
        detail = f"{self.count} copies serving"
        if self.partly_reached and not self.missing:
            detail = "some edges cannot reach every copy"
        return f"{module_of(self.lead)} is {self.state} ({detail})"

    def __str__(self) -> str:
        waits = f", and its jobs, backups and releases wait for {node_of(self.lead)}"
        return self.headline + waits * self.is_lead_lost

    def as_json(self) -> Json:
        return {
            "lead": self.lead,
            "state": self.state.value,
            "copies": list(self.copies),
            "serving": list(self.serving),
            "missing": list(self.missing),
        }


def assess_replicas(
    status: MeshStatus, causes: Sequence[Cause]
) -> tuple[Sequence[Cause], list[ReplicatedService]]:
    """Return the causes with their effects on replicated services, and those services."""
    if not status.copies:
        return causes, []
    services = _assess(status, causes)
    # An edge's consumers lose their route only with its last copy.
    down = {each.lead for each in services if each.state is Redundancy.DOWN}
    stopped = {id_ for node in status.nodes for id_, state in node.assignments.items() if state == STOPPED}
    if broken := [use for use in status.uses if use.provider in down and use.consumer not in stopped]:
        causes = [_with_broken_uses(each, broken, status) for each in causes]
        services = _assess(status, causes)
    return [_with_effects(each, services, status) for each in causes], services


def _is_outage(cause: Cause) -> bool:
    """Return whether the cause is more than an ordinary wait. A lost node is a wait only for alerts."""
    return cause.condition.severity.needs_attention or cause.condition.reason is Reason.NODE_SILENT


def _stranded_by(cause: Cause, status: MeshStatus) -> set[str]:
    """Return the assignments that lose their node or a provider, so that healthy containers do not help."""
    # A provider's grace period delays alerts, but its consumers already lack it.
    root, stranded = cause.condition, cause.down.intersection(cause.affects) - set(cause.unreached)
    if _is_outage(cause) and root.reason.has(Trait.NODE_LOST):
        stranded.update(id_ for node in status.nodes if node.node == root.subject for id_ in node.assignments)
    return stranded


def _failed_by(cause: Cause, status: MeshStatus) -> set[str]:
    """Return the assignments that the cause explains if they do not serve. Any others are merely starting."""
    failures = (each for each in (cause.condition, *cause.follow) if each.severity.needs_attention)
    return _stranded_by(cause, status) | {each.subject for each in failures if _is_of_containers(each.reason)}


def _is_of_containers(reason: Reason) -> bool:
    return reason is not Reason.JOB_FAILED and not reason.has(Trait.BACKUP | Trait.UNREACHABLE)


def _cut_by(cause: Cause) -> set[tuple[str, str]]:
    """Return each assignment that cannot reach another, with that one."""
    found = {(each.subject, each.on) for each in cause.follow if each.reason.has(Trait.UNREACHABLE)}
    return found if _is_outage(cause) else set()


def _serves(id_: str, node: NodeStatus | None, stranded: Collection[str], *, is_cut_off: bool) -> bool:
    """Return whether a copy serves. Its own conditions never decide this, but only explain why not."""
    if node is None or node.assignments[id_] == UNKNOWN or not node.confirms_serving(id_):
        return False
    return not is_cut_off and id_ not in stranded


def _assess(status: MeshStatus, causes: Sequence[Cause]) -> list[ReplicatedService]:
    stranded = {id_ for each in causes for id_ in _stranded_by(each, status)}
    failed = {id_ for each in causes for id_ in _failed_by(each, status)}
    cut = {pair for each in causes for pair in _cut_by(each)}
    lost_nodes = {each.condition.subject for each in causes if each.condition.reason.has(Trait.NODE_LOST)}
    nodes = {id_: node for node in status.nodes for id_ in node.assignments}
    services = []
    for lead, copies in status.copies.items():
        if any(nodes[id_].assignments[id_] == STOPPED for id_ in copies if id_ in nodes):
            services.append(ReplicatedService(copies=copies, serving=()))
            continue
        edges = {e for e in _edges_of(lead, status) if _serves(e, nodes.get(e), stranded, is_cut_off=False)}
        blind = {id_: {edge for edge in edges if (edge, id_) in cut} for id_ in copies}
        cut_off = {id_ for id_ in copies if edges and blind[id_] == edges}
        serving = [id_ for id_ in copies if _serves(id_, nodes.get(id_), stranded, is_cut_off=id_ in cut_off)]
        missing = [id_ for id_ in copies if id_ not in serving and id_ in failed | cut_off]
        services.append(
            ReplicatedService(
                copies=copies,
                serving=tuple(serving),
                missing=tuple(missing),
                partly_reached=tuple(id_ for id_ in serving if blind[id_]),
                is_lead_lost=node_of(lead) in lost_nodes,
            )
        )
    return services


def _edges_of(lead: str, status: MeshStatus) -> set[str]:
    routes = (use for use in status.uses if use.route and use.consumer == lead)
    return {edge for use in routes for edge in status.copies_of(use.provider)}


def _with_broken_uses(cause: Cause, broken: Collection[Use], status: MeshStatus) -> Cause:
    failed = _failed_by(cause, status)
    own = [use for use in broken if failed.intersection(status.copies_of(use.provider))]
    consumers = dict.fromkeys(use.consumer for use in own)
    return replace(
        cause,
        effects=(*cause.effects, *describe_losses(own)),
        affects=tuple(dict.fromkeys((*cause.affects, *consumers))),
        unreached=tuple(each for each in cause.unreached if each not in consumers),
    )


def _with_effects(cause: Cause, services: Sequence[ReplicatedService], status: MeshStatus) -> Cause:
    hit = _failed_by(cause, status) | {target for _, target in _cut_by(cause)}
    return replace(cause, effects=(*cause.effects, *(str(each) for each in services if each.impaired & hit)))


def by_copy(services: Collection[ReplicatedService]) -> Mapping[str, ReplicatedService]:
    return {id_: each for each in services for id_ in each.copies}
