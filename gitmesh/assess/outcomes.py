"""What the nodes' reports say about each service's configurations and its serving version (G6). Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.assess.service_facts import ServiceFacts
from gitmesh.assess.serving import Serving, serving_version
from gitmesh.assess.status import BEHIND, PAUSED, STALE, STOPPED, UNKNOWN, MeshStatus, NodeStatus
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.image_versions import distinct_tags, tag_of
from gitmesh.core.model.service_outcomes import ConfigOutcome, failure_reason
from gitmesh.core.model.trait import Trait

KeptOutcomes = Mapping[str, Sequence[ConfigOutcome]]
"""The outcomes that the deploy branch keeps of moved services and revoked nodes, by assignment."""


class VersionState(Struct, frozen=True):
    """The image tags that are `declared`, and those that are `serving`, or None if they are not confirmed."""

    declared: Sequence[str] = ()
    serving: Sequence[str] | None = None
    is_rejected: bool = False
    """Whether the declared configuration failed, and an earlier one runs instead."""
    auxiliary: Sequence[str] = ()
    """The declared tags that no container with a port has, such as a private cache's. They are shown last."""

    def __str__(self) -> str:
        """Return the serving version, with any other declared one beside it, as in `v4 (v5 rejected)`."""
        new = self._join(tag for tag in self.declared if tag not in (self.serving or ()))
        serving = "previous" if self.serving is None else self._join(self.serving)
        if self.is_rejected:
            return f"{serving} ({new or 'change'} rejected)"
        return f"{serving} ({new} pending)" if self.serving and new else self._join(self.declared)

    def _join(self, tags: Iterable[str]) -> str:
        return ", ".join(sorted(tags, key=lambda tag: tag in self.auxiliary))


def node_running(status: MeshStatus, id_: str) -> NodeStatus | None:
    """Return the status of the assignment's node, or None if the mesh has no such node."""
    return next((each for each in status.nodes if each.node == node_of(id_)), None)


def known_outcomes(status: MeshStatus | None, kept: KeptOutcomes, id_: str) -> list[ConfigOutcome]:
    """Return the assignment's reported outcomes, after the kept ones that its node no longer reports."""
    node = node_running(status, id_) if status else None
    reported = node.outcomes.get(id_, ()) if node else ()
    versions = {each.first for each in reported}
    return [*(each for each in kept.get(id_, ()) if each.first not in versions), *reported]


def change_failure(status: MeshStatus, node: NodeStatus, id_: str) -> Reason | None:
    """Return why the assignment's deployed change has failed, or None."""
    own = (each for each in node.conditions if each.subject == id_ and each.reason.has(Trait.CHANGE_FAILED))
    return failure_reason(own) if node.has_accepted(status.seq) else None


def version_state(status: MeshStatus, node: NodeStatus, id_: str) -> VersionState:
    """Return the declared and the serving version of one of the node's assignments."""
    facts = status.services.get(id_, ServiceFacts())
    images = facts.selected_images()
    declared, main = distinct_tags(images.values()), distinct_tags(images[each] for each in facts.with_ports)
    state = VersionState(declared, auxiliary=[tag for tag in declared if main and tag not in main])
    is_reported = node.assignments[id_] not in (BEHIND, PAUSED, STALE, STOPPED, UNKNOWN)
    if not (is_reported and node.has_accepted(status.seq)):
        return state
    failure, outcomes = change_failure(status, node, id_), node.outcomes.get(id_, ())
    if serving_version(node, id_) is Serving.CURRENT:
        return replace(state, serving=declared)
    if outcomes and (serving := outcomes[-1].serving):
        selected = {tag_of(image): tag for image, tag in facts.pinned_tags.items()}
        tags = [selected.get(tag, tag) for tag in serving]
        return replace(state, serving=tags, is_rejected=failure is not None)
    # A service whose image is unavailable may never have run.
    return replace(state, is_rejected=failure is not None and failure.has(Trait.REJECTED))
