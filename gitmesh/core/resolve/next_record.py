"""Stage 3 of `resolve`: derive the next record from the last one and the new bindings."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.commit_events import RecordUpdate, with_stamps
from gitmesh.core.data.former_copies import with_former_copies
from gitmesh.core.data.old_copies import with_replacements
from gitmesh.core.data.orphans import (
    ReclaimedOrphan,
    orphans_in_transit,
    update_orphans,
    with_purged,
)
from gitmesh.core.data.removed_backups import next_removed_backups
from gitmesh.core.data.requirements import is_fixed_secret
from gitmesh.core.data.unassigned import (
    resume_entry,
    with_unassigned,
)
from gitmesh.core.model.format_versions import format_of
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.mesh import PRODUCTION, Mesh, ProviderKind
from gitmesh.core.model.record import AssignmentRecord, FixedSecret, Record, Resource
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.backups import with_generations
from gitmesh.core.resolve.bind_requirements import BoundRequirements
from gitmesh.core.resolve.bindings import (
    Binding,
    ResolvedSecret,
    consumer_identity,
    waits_on_provider,
)
from gitmesh.core.resolve.checks.mass_removal import used_allowances
from gitmesh.core.resolve.data_folders import with_folders
from gitmesh.core.resolve.fields import FieldReader
from gitmesh.core.resolve.final_points import with_final_points
from gitmesh.core.resolve.fixed_secrets import generation_settings
from gitmesh.core.resolve.former_edges import with_former_edges
from gitmesh.core.resolve.kept_images import with_kept_images
from gitmesh.core.resolve.last_deploy import LastDeploy
from gitmesh.core.resolve.node_renames import renamed_nodes
from gitmesh.core.resolve.ports import with_copy_ports, with_former_ports
from gitmesh.core.resolve.release_images import with_release_images
from gitmesh.core.resolve.replicas import with_replicas
from gitmesh.core.resolve.resolution_draft import Demand
from gitmesh.core.resolve.resource_names import with_former_names, with_names
from gitmesh.core.resolve.seats import recorded_holders
from gitmesh.core.resolve.transfers import TransferDecisions, decide_transfers
from gitmesh.core.resolve.upgrade_digests import with_tags
from gitmesh.core.resolve.upgrades import check_pending_upgrades, with_versions


class NextRecord(Struct, frozen=True):
    """The finished `record`, and the intermediate results that the checks read (see `ResolutionDraft`)."""

    record: Record
    entries: Mapping[str, AssignmentRecord]
    baseline: Record
    with_orphans: Record
    reclaimed: Mapping[str, ReclaimedOrphan]
    refusals: Sequence[Refusal]
    folder_refusals: Sequence[Refusal]
    """These leave no value missing, so they count as the findings of a check."""


def build_next_record(mesh: Mesh, last: LastDeploy, bound: BoundRequirements) -> NextRecord:
    """Record the bindings, and decide what happens to the data that they leave or take over."""
    reader = FieldReader(mesh, bound.bindings)
    entries = _build_record_entries(
        mesh, bound.demand, bound.bindings, bound.ports.of_leads(mesh), bound.secrets
    )
    entries = with_names(reader, last.renamed, entries)
    baseline = _baseline_record(mesh, last.renamed, entries)
    decided, reclaimed = _track_data(mesh, last, baseline, bound.holders, entries)
    # Versions follow the transfers, because a transfer may convert the data.
    record, version_refusals = with_versions(
        mesh, last.renamed, decided.record, reclaimed, converted=decided.converted
    )
    version_refusals += check_pending_upgrades(mesh, last.on_todays_nodes, record)
    record, folder_refusals = with_folders(reader, last.renamed, record)
    record = _with_features(mesh, last, bound, record)
    return NextRecord(
        record=with_unassigned(last.renamed, record),
        entries=entries,
        baseline=baseline,
        with_orphans=decided.record,
        reclaimed=reclaimed,
        refusals=[*version_refusals, *decided.refusals],
        folder_refusals=folder_refusals,
    )


def _with_features(mesh: Mesh, last: LastDeploy, bound: BoundRequirements, record: Record) -> Record:
    """Return `record` with the state that optional features keep in it."""
    record = replace(with_tags(mesh, record), overview_free_text=mesh.overview_free_text)
    record = with_release_images(mesh, last.renamed, record)
    record = with_former_ports(last.on_todays_nodes, record, last.new_ids)
    record = with_copy_ports(mesh, last.on_todays_nodes, record, bound.ports.requests, bound.ports.numbers)
    record = with_replicas(mesh, bound.replicas, record)
    record = with_former_copies(mesh, last.on_todays_nodes, record)
    record = with_former_edges(
        mesh, last.on_todays_nodes, record
    )  # after the replicas, whose ports it avoids
    record = with_generations(mesh, last.stored, record)
    record = with_final_points(mesh, last.renamed, record)
    return with_kept_images(mesh, last.renamed, record)


def _build_record_entries(
    mesh: Mesh,
    demand: Demand,
    bindings: Mapping[tuple[str, str], Binding],
    ports: Mapping[tuple[str, str], int],
    secrets: Mapping[str, ResolvedSecret],
) -> dict[str, AssignmentRecord]:
    """Return each assignment's record entry, derived from this commit alone."""
    providers: dict[str, dict[str, str]] = {}
    places: dict[str, dict[str, str]] = {}
    resources: dict[str, dict[str, Resource]] = {}
    fixed: dict[str, dict[str, FixedSecret]] = {}
    for (consumer, name), binding in bindings.items():
        contract = binding.requirement.contract
        if binding.requirement.kind is ProviderKind.HOST and contract == "directory":
            places.setdefault(consumer, {})[name] = str(binding.fields["location"])
        elif contract == "secret" and is_fixed_secret(binding.requirement):
            fixed.setdefault(consumer, {})[name] = generation_settings(secrets[f"{consumer}.{name}"])
        elif binding.requirement.kind is ProviderKind.MODULE and contract != "secret":
            providers.setdefault(consumer, {})[name] = binding.by
            if waits_on_provider(mesh, binding):
                resource = Resource(contract, consumer_identity(binding))
                resources.setdefault(consumer, {})[name] = resource
    given: dict[str, dict[str, int]] = {}
    for (assignment, name), port in ports.items():
        given.setdefault(assignment, {})[name] = port
    return {
        each.id: AssignmentRecord(
            identity_of(each, None),
            given.get(each.id, {}),
            providers.get(each.id, {}),
            places=places.get(each.id, {}),
            resources=resources.get(each.id, {}),
            was=demand.originals[each.id],
            secrets=fixed.get(each.id, {}),
            environment=None if each.environment == PRODUCTION else each.environment,
            instance_of=each.instance_of,
            disposable=each.disposable is not None,
        )
        for each in demand.assignments
    }


def _baseline_record(mesh: Mesh, before: Record, entries: Mapping[str, AssignmentRecord]) -> Record:
    """Return the record with each current assignment's last state, even if it was unassigned since."""
    last = {
        id_: before.assignments.get(id_) or resume_entry(mesh, before, mesh.assignments[id_], each)
        for id_, each in entries.items()
    }
    return replace(before, assignments=last)


def _track_data(
    mesh: Mesh,
    last: LastDeploy,
    baseline: Record,
    holders: Mapping[str, str],
    entries: Mapping[str, AssignmentRecord],
) -> tuple[TransferDecisions, dict[str, ReclaimedOrphan]]:
    """Return the next record with its transfers and orphans, and the reclaimed orphans by ID."""
    before, stored = last.renamed, last.on_todays_nodes
    elsewhere = before.assignments.keys() - last.stored.assignments.keys()
    update = RecordUpdate(mesh, frozenset(last.new_ids.values()), elsewhere)
    kept = {id_: update.next_entry(id_, baseline.assignments[id_], each) for id_, each in entries.items()}
    current = Record(
        with_former_names(before, kept),
        holders=recorded_holders(before.holders, holders),
        dropped=used_allowances(mesh, before),
        gitmesh=mesh.gitmesh,
        formats=format_of(mesh.gitmesh),
        renamed=renamed_nodes(mesh),
    )
    decided = decide_transfers(mesh, stored, before, with_replacements(mesh, before, current))
    record, reclaimed = update_orphans(mesh, before, decided.record, orphans_in_transit(stored, last.new_ids))
    record = with_stamps(mesh, baseline, with_purged(mesh, before, record), reclaimed)
    record = replace(record, removed_backups=next_removed_backups(mesh, last.stored, record))
    return replace(decided, record=record), reclaimed
