"""Divide a node's assignments into groups that restart one after another. Pure.

A service is then down only for its own group's stops and starts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import product

from msgspec import Struct

from gitmesh.core.model.declaration import MountSpec
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.plan.compare import ContainerAction, Decision
from gitmesh.host.fill.result import FilledAssignment

_RESOURCE_PARTS = ("publish", "network", "mounts", "drifted")
"""The changes after which a container may use other ports or directories than before."""


class ContainerChanges(Struct, frozen=True):
    """The `decisions` about an assignment's containers, and whether it `removes` any others."""

    filled: FilledAssignment
    decisions: Mapping[str, Decision]
    removes: bool

    def has_action(self, *actions: ContainerAction) -> bool:
        return any(each.fate in actions for each in self.decisions.values())

    @property
    def stops(self) -> bool:
        return self.removes or self.has_action(ContainerAction.RECREATE)

    @property
    def is_empty(self) -> bool:
        return not (self.stops or self.has_action(ContainerAction.START, ContainerAction.RELOAD))

    @property
    def changes_resources(self) -> bool:
        """Return whether a port or directory may pass to or from another assignment.

        A fingerprint shows only that the old ports or mounts differed, not which they were.
        """
        if self.removes or self.has_action(ContainerAction.START):
            return True
        for name, decision in self.decisions.items():
            if decision.why and self.filled.containers[name].spec.in_host_network:
                return True  # any setting may select its ports
            if any(part.partition(" ")[0] in _RESOURCE_PARTS for part in decision.why):
                return True
        return False

    @property
    def mounts(self) -> list[MountSpec]:
        return [mount for each in self.filled.spec.runs for mount in each.mounts.values()]


def restart_groups(changes: Sequence[ContainerChanges]) -> list[list[str]]:
    """Return groups of assignment IDs, each in the order of `changes`.

    The first group has all assignments for which nothing stops: they may be down already, or be providers
    whose network needs a repair.
    """
    related: list[list[ContainerChanges]] = []
    for change in changes:
        if change.is_empty:
            continue
        merged, unrelated = [change], []
        for group in related:
            if any(_are_related(change, each) for each in group):
                merged += group
            else:
                unrelated.append(group)
        related = [*unrelated, merged]

    groups, remaining = [], [each.filled.id for each in changes]
    for group in related:
        if any(each.stops for each in group):
            members = {each.filled.id for each in group}
            groups.append([id_ for id_ in remaining if id_ in members])
            remaining = [id_ for id_ in remaining if id_ not in members]
    return [remaining, *groups]


def _are_related(first: ContainerChanges, second: ContainerChanges) -> bool:
    if first.filled.id in second.filled.spec.needs or second.filled.id in first.filled.spec.needs:
        return True
    if first.changes_resources and second.changes_resources:
        return True
    for one, other in product(first.mounts, second.mounts):
        outer, inner = sorted((one.location, other.location), key=len)
        if is_at_or_below(inner, outer) and not (one.read_only and other.read_only):
            return True
    return False
