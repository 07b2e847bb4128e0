"""Resolve every requirement of a commit, or collect every refusal.

The same commit and record give the same resolution on any machine (B22).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from msgspec import Struct, field

from gitmesh.core.data.orphans import (
    ReclaimedOrphan,
)
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Refusal, relocate_refusal, sort_refusals
from gitmesh.core.resolve.backups import backup_secrets
from gitmesh.core.resolve.bind_requirements import BoundRequirements, bind_requirements
from gitmesh.core.resolve.bindings import (
    Binding,
    ResolvedSecret,
)
from gitmesh.core.resolve.checks.previews import with_close_fix, without_inherited_refusals
from gitmesh.core.resolve.checks.run_checks import Check, run_checks
from gitmesh.core.resolve.fields import FieldReader
from gitmesh.core.resolve.kept_images import bind_kept_images
from gitmesh.core.resolve.last_deploy import LastDeploy, match_last_deploy
from gitmesh.core.resolve.next_record import NextRecord, build_next_record
from gitmesh.core.resolve.registries import registry_credentials
from gitmesh.core.resolve.resolution_draft import ReplicaBindings, ResolutionDraft
from gitmesh.core.resolve.spread import merge_spread_refusals


class Resolution(Struct, frozen=True):
    """The result of resolving a mesh. Declarations may be built only if `refusals` is empty.

    `bindings` is keyed by (assignment, requirement) and `secrets` by ID. `record` is the input of the next
    resolution.
    """

    mesh: Mesh
    bindings: Mapping[tuple[str, str], Binding]
    secrets: Mapping[str, ResolvedSecret]
    holders: Mapping[str, str]
    record: Record
    refusals: tuple[Refusal, ...]
    ports: Mapping[tuple[str, str], int] = field(default_factory=dict)
    taken_up: Mapping[str, ReclaimedOrphan] = field(default_factory=dict)
    """The orphans that assignments reclaim, by orphan ID (G8)."""
    complete: bool = True
    """Whether every stage produced all its values, so that any refusals come from checks."""
    warnings: tuple[Refusal, ...] = ()
    replicas: ReplicaBindings = field(default_factory=dict)

    @property
    def reader(self) -> FieldReader:
        return FieldReader(self.mesh, self.bindings)


def resolve(
    mesh: Mesh,
    record: Record,
    earlier: Mesh | None = None,
    *,
    validate: bool = True,
    skipped: Collection[Check] = (),
) -> Resolution:
    """Resolve `mesh`, keeping the allocations in `record` stable.

    The `earlier` mesh only decides which of two claims to a name, identity, port or path is refused. Each
    stage refuses only the values that it cannot produce and continues, so one run reports every mistake
    (B10). `run_checks` then validates the values, unless `validate` is false, without the `skipped` checks.
    """
    # Renames and moves come first, or a moved assignment would look like a removal and an addition.
    mesh, last = match_last_deploy(mesh, record)
    mesh, bound = bind_requirements(mesh, last, earlier)
    recorded = build_next_record(mesh, last, bound)
    secrets = _all_secrets(mesh, bound, recorded.record)  # the record lists the backups' passwords
    draft = _draft_resolution(mesh, earlier, last, bound, recorded)
    check_refusals, warnings = run_checks(draft, skipped) if validate else ([], [])

    # Only these leave a value missing, and so make the resolution incomplete.
    stage_refusals = [*last.refusals, *bound.refusals, *recorded.refusals]
    refusals = [*stage_refusals, *recorded.folder_refusals, *check_refusals]
    return Resolution(
        mesh=mesh,
        bindings=draft.bindings,
        secrets=secrets,
        holders=bound.holders,
        record=recorded.record,
        refusals=_present_refusals(draft, refusals),
        ports=bound.ports.of_leads(mesh),
        replicas=bound.replicas,
        taken_up=recorded.reclaimed,
        complete=not stage_refusals,
        warnings=merge_spread_refusals(mesh, sort_refusals([*without_inherited_refusals(mesh, warnings)])),
    )


def _draft_resolution(
    mesh: Mesh, earlier: Mesh | None, last: LastDeploy, bound: BoundRequirements, recorded: NextRecord
) -> ResolutionDraft:
    # A registry's list of images to keep is the only binding that depends on the next record.
    bindings = {**bound.bindings, **bind_kept_images(mesh, recorded.record, bound.bindings)}
    return ResolutionDraft(
        mesh=mesh,
        earlier=earlier,
        record=last.renamed,
        demand=bound.demand,
        held=last.on_todays_nodes.holders,
        holders=bound.holders,
        bindings=bindings,
        replicas=bound.replicas,
        reader=FieldReader(mesh, bindings),
        secrets=bound.secrets,
        entries=recorded.entries,
        baseline=recorded.baseline,
        next_record=recorded.with_orphans,
        taken_up=recorded.reclaimed,
    )


def _all_secrets(mesh: Mesh, bound: BoundRequirements, record: Record) -> dict[str, ResolvedSecret]:
    """Return the secrets of requirements, image registries and backups, by ID."""
    copies = (*bound.demand.assignments, *bound.replica_demand.assignments)
    return {**bound.secrets, **registry_credentials(mesh, copies), **backup_secrets(mesh, record)}


def _present_refusals(draft: ResolutionDraft, refusals: Sequence[Refusal]) -> tuple[Refusal, ...]:
    """Return each mistake once, in order, and at the file in which the operator can fix it."""
    own = [with_close_fix(draft, each) for each in without_inherited_refusals(draft.mesh, refusals)]
    located = [relocate_refusal(each, draft.mesh.dropped_in) for each in own]
    return merge_spread_refusals(draft.mesh, sort_refusals(located))
