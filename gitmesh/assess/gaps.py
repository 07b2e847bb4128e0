"""Find the parts of an expectation that the evidence does not show to be met. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from enum import StrEnum

from msgspec import Struct

from gitmesh.assess.backups import backups_of
from gitmesh.assess.confirmations import UNREPORTED_STATES, confirmed_copy, has_routes, lacks_certificate
from gitmesh.assess.expectation import Evidence, Expectation, SiteAnswer
from gitmesh.assess.relevance import Selection
from gitmesh.assess.serving import Serving, serving_version
from gitmesh.assess.status import STOPPED, UNKNOWN, MeshStatus, NodeStatus
from gitmesh.core.data.handover import OUTCOMES
from gitmesh.core.model.condition import MAIN, Reason, Severity
from gitmesh.core.model.confirmation import CopyState
from gitmesh.core.model.ids import assignment_of, module_of, node_of
from gitmesh.core.model.transfer import TransferPhase
from gitmesh.core.model.wal import LogState


class GapKind(StrEnum):
    """The values of `unmet[].kind` in schemas/synced.json."""

    REFUSED = "refused"
    UNAPPROVED = "unapproved"
    UNDEPLOYED = "undeployed"
    HISTORY_UNREAD = "history-unread"
    REPLACED = "replaced"
    PULLING = "pulling"
    UNREPORTED = "unreported"
    UNCONFIRMED = "unconfirmed"
    CONDITION = "condition"
    NOT_RUNNING = "not-running"
    NOT_REMOVED = "not-removed"
    ROLLING_BACK = "rolling-back"
    ROTATING = "rotating"
    RESTORE_CANCELLED = "restore-cancelled"
    RESTORE_ABORTED = "restore-aborted"
    NO_RESTORE_POINT = "no-restore-point"
    NO_BASE = "no-base"
    BACKUP_FAILED = "backup-failed"
    STEP = "step"
    SITE_UNPROBED = "site-unprobed"
    SITE_UNREACHED = "site-unreached"
    SITE_ERROR = "site-error"
    EDGE_DOWN = "edge-down"


class Gap(Struct, frozen=True):
    """An unmet part of an expectation. `subject` is main, a node, an assignment, a secret or a step."""

    kind: GapKind
    subject: str
    detail: str = ""


_OF_MAIN = {Reason.MAIN_REFUSED: GapKind.REFUSED, Reason.AWAITS_APPROVAL: GapKind.UNAPPROVED}
_NOT_SERVED = (SiteAnswer.UNREACHED, SiteAnswer.REJECTED)
_OF_RESTORE = {
    TransferPhase.CANCELLED: GapKind.RESTORE_CANCELLED,
    TransferPhase.ABORTED: GapKind.RESTORE_ABORTED,
}


def commit_gaps(expected: Expectation, evidence: Evidence) -> list[Gap]:
    """Return why the deployment is not, or no longer, that of the expected change."""
    status = evidence.status
    if of_main := [each for each in status.conditions if each.subject == MAIN]:
        return [Gap(_OF_MAIN.get(each.reason, GapKind.UNDEPLOYED), MAIN, each.message) for each in of_main]
    if not expected.commit or expected.commit == status.commit:
        return []
    if evidence.replaced is None:
        return [Gap(GapKind.HISTORY_UNREAD, MAIN)]
    kind = GapKind.REPLACED if evidence.is_descendant else GapKind.UNDEPLOYED
    differences = list(_other_images(expected, status))
    if evidence.is_descendant:  # its removal from a node would otherwise pass for the change's success
        own = {*expected.running} - {*expected.only_serving, *expected.images}
        differences += [(id_, "is not assigned") for id_ in sorted(own - status.services.keys())]
    services = [Gap(kind, id_, detail) for id_, detail in differences]
    return [*services, *(Gap(GapKind.REPLACED, MAIN, f"has another {each}") for each in evidence.replaced)]


def _other_images(expected: Expectation, status: MeshStatus) -> Iterator[tuple[str, str]]:
    """Yield the services that are declared with other images. A rollout's later stages keep old ones."""
    rolling_out = {each.module for each in status.rollouts}
    for id_, images in expected.images.items():
        if id_ not in status.services:
            yield id_, "is not assigned"
        elif module_of(id_) not in rolling_out:
            for container, image in status.services[id_].images.items():
                if _digest(images.get(container, image)) != _digest(image):
                    yield id_, f"has the image {image.partition('@')[0]}"


def _digest(image: str) -> str:
    return image.rpartition("@")[2]


def report_gaps(expected: Expectation, evidence: Evidence, selection: Selection) -> Iterator[Gap]:
    """Yield what the nodes have not reported, or the observer has not confirmed, about the deployment."""
    status = evidence.status
    yield from _service_gaps(expected, evidence, selection)
    yield from _backup_gaps(expected, status)
    if expected.healthy:
        yield from (Gap(GapKind.PULLING, each) for each in sorted(evidence.awaited))
        yield from (Gap(GapKind.CONDITION, each.subject, each.message) for each in selection.conditions)
        yield from (Gap(GapKind.NOT_REMOVED, id_) for node in selection.nodes for id_ in node.leaving)
    for node in status.nodes:
        is_expected = node.node in expected.reporting and node.node not in evidence.unreachable
        if is_expected and not node.has_accepted(status.seq):
            yield Gap(GapKind.UNREPORTED, node.node)
        yield from _node_gaps(expected, status, node)
    for each in selection.after_rollbacks:
        if each.severity is Severity.WAITING and node_of(each.subject) not in evidence.unreachable:
            yield Gap(GapKind.ROLLING_BACK, each.subject)
    for each in status.conditions:
        if each.reason is Reason.ROTATING and assignment_of(each.subject) in expected.rotated:
            yield Gap(GapKind.ROTATING, each.subject)
    for step, description in expected.steps.items():
        if step not in evidence.confirmed:
            yield Gap(GapKind.STEP, step, description)


def _node_gaps(expected: Expectation, status: MeshStatus, node: NodeStatus) -> Iterator[Gap]:
    """Yield the removals, requests and restores that the node has not confirmed."""
    for id_ in expected.removed if node.node in expected.reporting and not node.lists_copies else ():
        if node_of(id_) == node.node and id_ not in node.assignments:
            yield Gap(GapKind.NOT_REMOVED, id_)
    if any(node.assignments.get(id_) in UNREPORTED_STATES for id_ in expected.providers):
        yield Gap(GapKind.UNREPORTED, node.node)
    for id_, transfer in expected.restores.items():
        phase = node.transfers.get(transfer)
        if node_of(id_) != node.node:
            continue
        if phase in _OF_RESTORE:
            yield Gap(_OF_RESTORE[phase], id_)
        elif transfer in status.open_transfers and phase not in OUTCOMES:
            yield Gap(GapKind.NOT_RUNNING, id_)


def _service_gaps(expected: Expectation, evidence: Evidence, selection: Selection) -> Iterator[Gap]:
    status, ids = evidence.status, set(expected.services)
    nodes = {each.node: each for each in status.nodes}
    if expected.healthy:
        unnamed = {each for each in status.previews if {each, module_of(each)}.isdisjoint(expected.names)}
        ids |= selection.ids - unnamed
    for id_ in expected.replicas:
        node = nodes.get(node_of(id_))
        if (
            node
            and node.approved
            and not (node.silent or node.paused or node.note or node.node in evidence.unreachable)
        ):
            ids.add(id_)
    troubled = {subject for each in selection.causes for subject in each.concerns}
    unwanted = {CopyState.TRIED, *([CopyState.UNANSWERED] if expected.needs_answers else ())}
    unwanted |= {CopyState.STOPPED} if expected.must_serve else set()
    ids -= {each.condition.subject for each in selection.earlier}.intersection(expected.only_serving)
    for id_ in sorted(ids):
        node = nodes.get(node_of(id_))
        copy = confirmed_copy(status, node, id_) if node else None
        if id_ in troubled or copy is None or copy.state in unwanted:
            yield Gap(GapKind.NOT_RUNNING, id_)
        elif copy.state is CopyState.STOPPED and id_ in expected.running and evidence.is_descendant:
            yield Gap(GapKind.REPLACED, id_, "is stopped")
    edges = (id_ for each in expected.sites.values() for id_ in status.copies_of(each.edge))
    parties = {*map(node_of, (*ids, *expected.providers, *edges)), *expected.reporting}
    for node in status.nodes:
        if node.node in parties and node.confirmed is None and node.has_accepted(status.seq):
            yield Gap(GapKind.UNCONFIRMED, node.node)


def held_lead_gaps(gaps: Iterable[Gap], evidence: Evidence) -> list[Gap]:
    """Return the awaited leads that cannot take over, because the controller has to resolve main for that."""
    services = evidence.status.services if evidence.is_main_refused else {}
    awaited = [each.subject for each in gaps if each.kind is GapKind.NOT_RUNNING]
    held = [id_ for id_ in awaited if id_ in services and services[id_].is_held_lead]
    return [Gap(GapKind.STEP, id_, f"{id_} cannot become the lead while main is refused") for id_ in held]


def _backup_gaps(expected: Expectation, status: MeshStatus) -> list[Gap]:
    sets = backups_of(status).sets if expected.restore_points else {}
    unlisted = [id_ for id_ in expected.restore_points if not (id_ in sets and sets[id_].points)]
    gaps = [Gap(GapKind.NO_RESTORE_POINT, id_) for id_ in unlisted]
    nodes = [each for each in status.nodes if each.approved] if expected.first_backups else []
    for node in nodes:
        if not node.has_accepted(status.seq):
            gaps.append(Gap(GapKind.UNREPORTED, node.node))
        due = (name for name, each in node.backups.sets.items() if each.due and not each.points)
        gaps += (Gap(GapKind.NO_RESTORE_POINT, name) for name in due)
        running = (id_ for id_, state in node.assignments.items() if state != STOPPED and id_ in status.logs)
        unsaved = (id_ for id_ in running if status.logs[id_].state in (LogState.STARTING, LogState.FAILING))
        gaps += (Gap(GapKind.NO_BASE, id_) for id_ in unsaved)
    tolerated = expected.known_failures if status.now <= expected.fixed_by else ()
    failures = [each for node in nodes for each in node.conditions if each.reason is Reason.BACKUP_FAILED]
    if gaps:
        gaps += (Gap(GapKind.BACKUP_FAILED, e.subject, e.message) for e in failures if e not in tolerated)
    return gaps


def site_gaps(expected: Expectation, evidence: Evidence) -> Iterator[Gap]:
    """Yield what the sites of the services that are not stopped lack."""
    states = {id_: state for node in evidence.status.nodes for id_, state in node.assignments.items()}
    for id_, site in expected.sites.items():
        if states.get(id_, STOPPED) == STOPPED:
            continue
        probe = evidence.probes.get(id_)
        if probe is None:
            yield Gap(GapKind.SITE_UNPROBED, id_, site.url)
        elif probe.answer is SiteAnswer.ERROR and not _has_paused_route(site.edge, id_, evidence.status):
            yield Gap(GapKind.SITE_ERROR, id_, probe.detail)
        elif probe.answer in _NOT_SERVED and expected.must_serve:
            yield Gap(GapKind.SITE_UNREACHED, id_, probe.detail)
        if probe and site.edge in states and not _edge_serves(site.edge, id_, expected, evidence):
            yield Gap(GapKind.EDGE_DOWN, site.edge, site.url)


def _has_paused_route(edge: str, lead: str, status: MeshStatus) -> bool:
    """Return whether a paused edge keeps an earlier route, so that its errors may not be the service's."""
    paused = (node for node in status.nodes if node.paused)
    copies = ((node, id_) for node in paused for id_ in node.assignments.keys() & status.copies_of(edge))
    return any(has_routes(status, node, id_, lead) is False for node, id_ in copies)


def _edge_serves(edge: str, lead: str, expected: Expectation, evidence: Evidence) -> bool:
    """Return whether the edge has answered, or its reporting copies confirm the service's routes.

    A missing certificate has its own condition, which the expectation may tolerate.
    """
    status, confirmations = evidence.status, []
    for node in status.nodes:
        for id_ in node.assignments.keys() & status.copies_of(edge):
            version = serving_version(node, id_)
            if version is Serving.NONE or (version is Serving.STOPPED and expected.must_serve):
                continue
            if evidence.probes[lead].answer is SiteAnswer.VERIFIED:
                return True
            if _has_current_report(node, id_, evidence):
                is_excused = version is Serving.STOPPED or lacks_certificate(node, lead)
                confirmations.append(is_excused or has_routes(status, node, id_, lead) is not False)
    return bool(confirmations) and all(confirmations)


def _has_current_report(node: NodeStatus, id_: str, evidence: Evidence) -> bool:
    if node.silent or node.node in evidence.awaited or node.assignments[id_] == UNKNOWN:
        return False
    # `systemctl stop` pauses a service, and its node then says nothing about its containers.
    if any((each.subject, each.reason) == (id_, Reason.ASSIGNMENT_PAUSED) for each in node.conditions):
        return False
    return node.has_accepted(evidence.status.seq) or bool(node.paused)
