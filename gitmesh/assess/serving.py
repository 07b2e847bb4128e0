"""Which version of each service is serving, as far as the nodes' reports show. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from enum import StrEnum

from gitmesh.assess.status import (
    BEHIND,
    HELD,
    PAUSED,
    ROLLED_BACK,
    STALE,
    STOPPED,
    UNKNOWN,
    MeshStatus,
    NodeStatus,
)
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.confirmation import CopyState
from gitmesh.core.model.trait import Trait
from gitmesh.text.wording import join_with_and


class Serving(StrEnum):
    """The values of `serving` in schemas/synced.json."""

    CURRENT = "current"
    PREVIOUS = "previous"
    UNCHANGED = "unchanged"
    NONE = "none"
    STOPPED = "stopped"
    UNKNOWN = "unknown"


_LABELS = {
    Serving.PREVIOUS: "the previous version is serving",
    Serving.UNCHANGED: "the new version has not started",
    Serving.NONE: "no healthy version is serving",
    Serving.UNKNOWN: "the serving version is not confirmed",
}


def serving_versions(status: MeshStatus) -> dict[str, Serving]:
    """Return the serving version of each assignment."""
    found = {}
    for node in status.nodes:
        for id_ in node.assignments:
            found[id_] = serving_version(node, id_) if node.has_accepted(status.seq) else Serving.UNKNOWN
    return found


def serving_version(node: NodeStatus, id_: str) -> Serving:
    """Return the serving version of an assignment, relative to the deployment that its node reported."""
    state = node.assignments[id_]
    reasons = {each.reason for each in node.conditions if each.subject == id_}
    if state == STOPPED:
        return Serving.STOPPED
    if any(each.has(Trait.NONE_SERVES) for each in reasons):
        return Serving.NONE
    if any(each.has(Trait.NOT_STARTED) for each in reasons):
        return Serving.UNCHANGED
    if not all(each.has(Trait.STILL_RUNS) for each in reasons) or state in (PAUSED, STALE, BEHIND, UNKNOWN):
        return Serving.UNKNOWN
    runs_earlier = any(each.serving for each in node.outcomes.get(id_, ())[-1:])
    if state in (ROLLED_BACK, HELD) or Reason.RELEASE_FAILED in reasons or runs_earlier:
        return Serving.NONE if node.lacks_containers(id_) else Serving.PREVIOUS
    copy = node.confirmed.copies.get(id_) if node.confirmed else None
    return Serving.UNKNOWN if copy and copy.state is CopyState.TRIED else Serving.CURRENT


def serving_lines(status: MeshStatus) -> Iterator[str]:
    """Yield a line for each group of services that are not serving the deployed version."""
    versions = serving_versions(status)
    for serving, label in _LABELS.items():
        if ids := [id_ for id_ in versions if versions[id_] is serving]:
            yield f"{join_with_and(ids)}: {label}"
