"""The intermediate results that `resolver.resolve` produces and every check reads."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct

from gitmesh.core.data.orphans import ReclaimedOrphan
from gitmesh.core.model.mesh import Assignment, Mesh, Requirement
from gitmesh.core.model.record import AssignmentRecord, Record
from gitmesh.core.resolve.bindings import Binding, ResolvedSecret
from gitmesh.core.resolve.fields import FieldReader

ReplicaBindings = Mapping[str, Mapping[str, Binding]]
"""The host bindings of replicas, by replica ID and requirement."""


class Demand(Struct, frozen=True):
    """The assignments and requirements that a commit needs resolved."""

    assignments: Sequence[Assignment]
    """The assignments whose files loaded without refusals, sorted by ID."""
    needed: Sequence[tuple[Assignment, tuple[Requirement, ...]]]
    """Each assignment with its active requirements."""
    originals: Mapping[str, Mapping[str, str]]
    """Original names, by assignment and renamed requirement."""
    known: Record
    """The record, with reassigned services restored as if they had never been removed."""


class ResolutionDraft(Struct, frozen=True, kw_only=True):
    """An unchecked resolution. Requirements that a stage refused are missing from `bindings`."""

    mesh: Mesh
    earlier: Mesh | None
    record: Record
    """The last deploy's record, under current names."""
    demand: Demand
    held: Mapping[str, str]
    """The holder of each seat at the last deploy."""
    holders: Mapping[str, str]
    bindings: Mapping[tuple[str, str], Binding]
    """Keyed by (assignment, requirement)."""
    replicas: ReplicaBindings
    reader: FieldReader
    secrets: Mapping[str, ResolvedSecret]
    """The secrets of requirements, without registry credentials."""
    entries: Mapping[str, AssignmentRecord]
    """Each assignment's record entry, derived from this commit alone."""
    baseline: Record
    """`record` with each current assignment's last known state, even if it was unassigned since."""
    next_record: Record
    """Includes orphans, but not yet data versions or the state of unassigned services."""
    taken_up: Mapping[str, ReclaimedOrphan]
