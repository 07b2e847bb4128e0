"""Resolve every requirement of a commit, or collect every refusal.

The same commit and record give the same resolution on any machine (B22).
"""

from __future__ import annotations

from collections.abc import Mapping
from operator import itemgetter

from msgspec import Struct, field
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
from gitmesh.core.data.receipts import drop_dead_transfers
from gitmesh.core.data.removed_backups import next_removed_backups
from gitmesh.core.data.renames import apply_node_renames, follow_moves, lead_swaps, successors
from gitmesh.core.data.requirements import is_fixed_secret
from gitmesh.core.data.unassigned import (
    resume_entry,
    with_returning,
    with_unassigned,
)
from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.format_versions import (
    FIRST_RELEASE,
    V0_2,
    V0_4,
    can_read,
    formats_of,
    release_to_record,
)
from gitmesh.core.model.http_service import is_service_contract
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.mesh import PRODUCTION, Assignment, Contract, Mesh, ProviderKind, Requirement
from gitmesh.core.model.record import AssignmentRecord, FixedSecret, Record, Resource
from gitmesh.core.model.refusal import Refusal, relocate_refusal, sort_refusals
from gitmesh.core.resolve import choose as choosing
from gitmesh.core.resolve.automatic_uses import circular_uses, with_automatic_uses
from gitmesh.core.resolve.backups import backup_secrets, with_generations
from gitmesh.core.resolve.bindings import (
    Binding,
    ResolvedSecret,
    bind_local,
    consumer_identity,
    hashes_of,
    keep_recorded_spelling,
    secret_of,
    waits_on_provider,
)
from gitmesh.core.resolve.candidates import (
    candidates_among,
    loaded_cleanly,
    may_be_held,
    may_need_refused_file,
    offers_of,
)
from gitmesh.core.resolve.checks import run_checks
from gitmesh.core.resolve.data_copies import with_borrowed_keys
from gitmesh.core.resolve.data_folders import with_folders
from gitmesh.core.resolve.fields import FieldReader
from gitmesh.core.resolve.final_points import with_final_points
from gitmesh.core.resolve.fixed_secrets import generation_settings
from gitmesh.core.resolve.former_edges import with_former_edges
from gitmesh.core.resolve.kept_images import bind_kept_images, with_kept_images
from gitmesh.core.resolve.mass_removal import used_allowances
from gitmesh.core.resolve.node_renames import check_renamed_nodes, renamed_nodes
from gitmesh.core.resolve.ports import PortRequest, allocate_ports, with_copy_ports, with_former_ports
from gitmesh.core.resolve.previews import with_close_fix, without_inherited_refusals
from gitmesh.core.resolve.provider_changes import provider_change_refusals, provider_was_unassigned
from gitmesh.core.resolve.registries import registry_credentials
from gitmesh.core.resolve.release_images import with_release_images
from gitmesh.core.resolve.replicas import group_by_replica, replica_demand, with_recorded_ports, with_replicas
from gitmesh.core.resolve.requirement_renames import (
    apply_requirement_renames,
    as_recorded,
    original_names,
    rename_unassigned_requirements,
)
from gitmesh.core.resolve.resolution_draft import Demand, ReplicaBindings, ResolutionDraft
from gitmesh.core.resolve.resource_names import with_former_names, with_names
from gitmesh.core.resolve.seats import assign_seats, recorded_holders
from gitmesh.core.resolve.service_calls import choose_service
from gitmesh.core.resolve.spread import merge_spread_refusals
from gitmesh.core.resolve.transfers import TransferDecisions, decide_transfers
from gitmesh.core.resolve.undeclared_moves import (
    assume_moves,
    suspected_moves,
    suspected_node_renames,
    undeclared_move_refusals,
)
from gitmesh.core.resolve.upgrade_digests import with_tags
from gitmesh.core.resolve.upgrades import check_pending_upgrades, with_versions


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
    formats: str = FIRST_RELEASE
    """The release whose formats the deploy uses."""
    complete: bool = True
    """Whether every stage produced all its values, so that any refusals come from checks."""
    warnings: tuple[Refusal, ...] = ()
    """The findings of `STRICT_CHECKS`, if the mesh names an earlier release."""
    replicas: ReplicaBindings = field(default_factory=dict)

    @property
    def reader(self) -> FieldReader:
        return FieldReader(self.mesh, self.bindings)


def resolve(mesh: Mesh, record: Record, earlier: Mesh | None = None, *, validate: bool = True) -> Resolution:
    """Resolve `mesh`, keeping the allocations in `record` stable.

    The `earlier` mesh only decides which of two claims to a name, identity, port or path is refused. Each
    stage refuses only the values that it cannot produce and continues, so one run reports every mistake
    (B10). `run_checks` then validates the values, unless `validate` is false.
    """
    record = drop_dead_transfers(mesh, record)
    # Apply renames and moves first, or a moved assignment would look like a removal and an addition.
    mesh, node_refusals = check_renamed_nodes(mesh, record)
    mesh, renamed_record, names, move_refusals = _follow_moves(mesh, record)
    formats = formats_of(mesh.gitmesh, renamed_record)

    holders, seat_refusals = assign_seats(mesh)
    mesh, demand, provided, provider_refusals = _bind_demand(mesh, renamed_record, holders)
    on_todays_nodes = apply_node_renames(mesh, record)
    # Older controllers allocate afresh, and operators must be able to reproduce their deploys.
    moved = {new: on_todays_nodes.of(old) for old, new in names.items() if can_read(formats, V0_4)}
    replicated = replica_demand(mesh, demand)
    wanted_ports = with_recorded_ports(
        on_todays_nodes, _port_requests(mesh, demand, moved) + _port_requests(mesh, replicated, {})
    )
    all_ports, port_refusals = allocate_ports(mesh, renamed_record, wanted_ports, earlier)
    ports = {key: number for key, number in all_ports.items() if key[0] in mesh.assignments}
    # A replica has the lead's settings, so the lead's refusals cover it.
    replicas = group_by_replica(replicated, _bind_locally(mesh, replicated, all_ports, formats)[0])
    local, local_refusals = _bind_locally(mesh, demand, ports, formats)
    bindings = with_borrowed_keys(mesh, local | provided)
    secrets = _resolve_secrets(mesh, provided)

    entries = _build_record_entries(mesh, demand, bindings, ports, secrets)
    entries = with_names(FieldReader(mesh, bindings), renamed_record, entries, formats)
    baseline = _baseline_record(mesh, renamed_record, entries)
    decided, reclaimed = _next_record(
        mesh, record, renamed_record, baseline=baseline, names=names, holders=holders, entries=entries
    )
    versioned, version_refusals = with_versions(
        mesh, renamed_record, decided.record, reclaimed, formats, converted=decided.converted
    )
    version_refusals += check_pending_upgrades(mesh, on_todays_nodes, versioned)
    versioned, folder_refusals = with_folders(FieldReader(mesh, bindings), renamed_record, versioned)
    versioned = replace(with_tags(mesh, versioned), overview_free_text=mesh.overview_free_text)
    versioned = with_release_images(mesh, renamed_record, versioned)
    versioned = with_former_ports(on_todays_nodes, versioned, names if moved else {})
    versioned = with_copy_ports(mesh, on_todays_nodes, versioned, wanted_ports, all_ports)
    versioned = with_former_copies(mesh, on_todays_nodes, with_replicas(mesh, replicas, versioned), formats)
    versioned = with_former_edges(mesh, on_todays_nodes, versioned)
    versioned = with_generations(mesh, record, versioned, formats)
    versioned = with_final_points(mesh, renamed_record, versioned)
    versioned = with_kept_images(mesh, renamed_record, versioned)
    bindings |= bind_kept_images(mesh, versioned, local)

    draft = ResolutionDraft(
        mesh=mesh,
        earlier=earlier,
        record=renamed_record,
        formats=formats,
        demand=demand,
        held=on_todays_nodes.holders,
        holders=holders,
        bindings=bindings,
        replicas=replicas,
        reader=FieldReader(mesh, bindings),
        secrets=secrets,
        entries=entries,
        baseline=baseline,
        next_record=decided.record,
        taken_up=reclaimed,
    )
    stage_refusals = [
        *node_refusals,
        *move_refusals,
        *seat_refusals,
        *port_refusals,
        *local_refusals,
        *provider_refusals,
        *version_refusals,
        *decided.refusals,
    ]
    check_refusals, warnings = run_checks(draft) if validate else ([], [])
    refusals = [*stage_refusals, *folder_refusals, *check_refusals]
    refusals = [with_close_fix(draft, each) for each in without_inherited_refusals(mesh, refusals)]
    credentials = registry_credentials(mesh, (*demand.assignments, *replicated.assignments))
    return Resolution(
        mesh=mesh,
        bindings=bindings,
        secrets=secrets | credentials | backup_secrets(mesh, versioned),
        holders=holders,
        record=with_unassigned(renamed_record, versioned),
        refusals=merge_spread_refusals(
            mesh, sort_refusals([relocate_refusal(each, mesh.dropped_in) for each in refusals])
        ),
        ports=ports,
        replicas=replicas,
        taken_up=reclaimed,
        formats=formats,
        complete=not stage_refusals,
        warnings=merge_spread_refusals(mesh, sort_refusals([*without_inherited_refusals(mesh, warnings)])),
    )


def _follow_moves(mesh: Mesh, record: Record) -> tuple[Mesh, Record, dict[str, str], list[Refusal]]:
    """Return (mesh with suspected moves assumed, renamed record, new IDs by old ID, refusals)."""
    kept, names = _apply_renames(mesh, record)
    undeclared = suspected_node_renames(mesh, apply_node_renames(mesh, record), names)
    undeclared += suspected_moves(
        mesh, kept, (each for each in mesh.assignments.values() if loaded_cleanly(mesh, each))
    )
    if not undeclared:
        return mesh, kept, names, []
    declared = assume_moves(mesh, kept, undeclared)
    return declared, *_apply_renames(declared, record), list(undeclared_move_refusals(mesh, kept, undeclared))


def _apply_renames(mesh: Mesh, record: Record) -> tuple[Record, dict[str, str]]:
    """Return the record under current names, and the new IDs of moved assignments by old ID."""
    record = apply_node_renames(mesh, record)
    names = successors(mesh, record)
    followed = follow_moves(record, names, lead_swaps(mesh, record, names))
    return rename_unassigned_requirements(mesh, apply_requirement_renames(mesh, followed)), names


def _bind_demand(
    mesh: Mesh, record: Record, holders: Mapping[str, str]
) -> tuple[Mesh, Demand, dict[tuple[str, str], Binding], list[Refusal]]:
    """Decide which requirements are used, and choose their providers.

    A cycle shows only after providers are chosen, and then costs a second pass.
    """
    excluded: set[tuple[str, str]] = set()
    while True:
        mesh = with_automatic_uses(mesh, holders, excluded)
        demand = _collect_demand(mesh, record)
        provided, refusals = _bind_providers(mesh, record, demand, holders)
        if not (circular := circular_uses(mesh, record, provided)):
            return mesh, demand, provided, refusals
        excluded.update(circular)


def _collect_demand(mesh: Mesh, record: Record) -> Demand:
    """Return the cleanly loaded assignments with their active requirements and original names."""
    assignments = [each for _, each in sorted(mesh.assignments.items()) if loaded_cleanly(mesh, each)]
    known = with_returning(record, assignments)
    originals = {
        each.id: original_names(mesh.modules[each.module].requires, known.of(each.id)) for each in assignments
    }
    needed = [
        (each, as_recorded(used_requirements(mesh, each), record.of(each.id), originals[each.id]))
        for each in assignments
    ]
    return Demand(assignments, needed, originals, known)


def used_requirements(mesh: Mesh, assignment: Assignment) -> tuple[Requirement, ...]:
    """Return the assignment's mandatory requirements and the optional ones that it enables."""
    requires = configured_module(mesh, assignment).requires
    return tuple(each for each in requires.values() if not each.optional or assignment.opts_into(each.name))


def _port_requests(mesh: Mesh, demand: Demand, moved: Mapping[str, AssignmentRecord]) -> list[PortRequest]:
    """Return the ports to allocate. `moved` has the last entries of moved assignments, by their new IDs."""
    requests = []
    for each, requirements in demand.needed:
        is_copy = bool(each.replicas) or each.id not in mesh.assignments
        for requirement in requirements:
            if requirement.kind is ProviderKind.HOST and requirement.contract == "port":
                previous = None
                if each.id in moved:
                    former = (moved[each.id].former_ports or {}).get(each.node, {})
                    previous = former.get(requirement.name)
                    if previous is None and requirement.asks.get("reach") == "public":
                        previous = moved[each.id].ports.get(requirement.name)
                requests.append(PortRequest(each, requirement, previous, is_copy=is_copy))
    return requests


def _bind_locally(
    mesh: Mesh, demand: Demand, ports: Mapping[tuple[str, str], int], formats: str
) -> tuple[dict[tuple[str, str], Binding], list[Refusal]]:
    """Bind all host, mesh and operator requirements."""
    bindings: dict[tuple[str, str], Binding] = {}
    refusals = []
    for each, requirements in demand.needed:
        for requirement in requirements:
            if requirement.kind is ProviderKind.MODULE:
                continue
            key = each.id, requirement.name
            binding = bind_local(mesh, each, requirement, ports.get(key))
            if isinstance(binding, Refusal):
                refusals.append(binding)
            elif binding is not None and requirement.contract == "directory":
                recorded = demand.known.of(each.id).places.get(requirement.name)
                bindings[key] = keep_recorded_spelling(binding, recorded, formats)
            elif binding is not None:
                bindings[key] = binding
    return bindings, refusals


def _bind_providers(
    mesh: Mesh, record: Record, demand: Demand, holders: Mapping[str, str]
) -> tuple[dict[tuple[str, str], Binding], list[Refusal]]:
    """Choose a provider for each module requirement. Each unheld seat is refused once."""
    bindings: dict[tuple[str, str], Binding] = {}
    refusals: list[Refusal] = []
    offers = offers_of(mesh, (consumer for consumer, _ in demand.needed))
    # All assignments of a module in one environment have the same candidates.
    asked: dict[tuple[str, str, str], choosing.Candidates] = {}
    unheld: dict[str, list[tuple[Assignment, Requirement]]] = {}
    undeclared: list[choosing.ImplicitProviderChange] = []
    for consumer, requirements in demand.needed:
        providers = record.of(consumer.id).providers
        for requirement in requirements:
            if requirement.kind is not ProviderKind.MODULE or requirement.contract not in mesh.contracts:
                continue
            contract = mesh.contracts[requirement.contract]
            if _needs_vault(contract) and "mesh-vault" not in holders:
                unheld.setdefault("mesh-vault", []).append((consumer, requirement))
            seat = choosing.seat_of(requirement)
            if seat is not None and seat not in holders:
                if seat != "mesh-vault":
                    unheld.setdefault(seat, []).append((consumer, requirement))
                continue
            recorded, offered = providers.get(requirement.name), offers.get(contract.name, [])
            if provider_was_unassigned(mesh, consumer, requirement, recorded):
                continue
            if seat is None and is_service_contract(mesh, contract.name):
                choice = choose_service(mesh, offered, consumer, requirement, recorded)
            else:
                key = (consumer.module, requirement.name, consumer.environment)
                if key not in asked:
                    asked[key] = candidates_among(mesh, offered, requirement, contract, consumer.environment)
                choice = choosing.choose_provider(
                    mesh, holders, consumer, requirement=requirement, candidates=asked[key], recorded=recorded
                )
            if isinstance(choice, choosing.ImplicitProviderChange):
                if choice.able or loaded_cleanly(mesh, mesh.assignments[choice.recorded]):
                    undeclared.append(choice)
            elif isinstance(choice, Refusal):
                if not may_need_refused_file(mesh, choice, seat and holders[seat]):
                    refusals.append(choice)
            else:
                bindings[consumer.id, requirement.name] = Binding(
                    consumer, requirement, choice.provider, choice.rule, contract
                )
    refusals += [
        choosing.seat_unheld_refusal(mesh, seat, by)
        for seat, by in sorted(unheld.items())
        # A holder that was removed while in use has its own refusal (B21).
        if not may_be_held(mesh, seat)
        and not any(_seat_holder_was_removed(mesh, record, seat, *each) for each in by)
    ]
    return bindings, [*refusals, *provider_change_refusals(mesh, undeclared)]


def _seat_holder_was_removed(
    mesh: Mesh, record: Record, seat: str, consumer: Assignment, requirement: Requirement
) -> bool:
    """Return whether the requirement names `seat` and its recorded provider was unassigned."""
    recorded = record.of(consumer.id).providers.get(requirement.name)
    named = choosing.seat_of(requirement) == seat
    return named and provider_was_unassigned(mesh, consumer, requirement, recorded)


def _needs_vault(contract: Contract) -> bool:
    """Return whether the contract has a credential, which needs the vault for any provider (C2)."""
    return contract.credential is not None


def _resolve_secrets(mesh: Mesh, bindings: Mapping[tuple[str, str], Binding]) -> dict[str, ResolvedSecret]:
    secrets = {}
    # A module's own generated secret differs between assignments only in its ID and owner.
    own: dict[tuple[str, str], ResolvedSecret] = {}
    with_credential = (each for each in bindings.items() if each[1].contract.credential)
    for (consumer, name), binding in sorted(with_credential, key=itemgetter(0)):
        if alike := own.get((binding.consumer.module, name)):
            id_ = f"{consumer}.{name}"
            secrets[id_] = replace(alike, id=id_, assignment=consumer)
        elif secret := secret_of(mesh, binding):
            secrets[secret.id] = secret
            if secret.own and secret.kind == "made":
                own[binding.consumer.module, name] = secret
    hashed = (each for each in bindings.values() if each.contract.has_hashes)
    hashes = [hash_ for each in hashed for hash_ in hashes_of(mesh, each, secrets)]
    return secrets | {each.id: each for each in hashes}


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


def _next_record(
    mesh: Mesh,
    recorded: Record,
    before: Record,
    *,
    baseline: Record,
    names: Mapping[str, str],
    holders: Mapping[str, str],
    entries: Mapping[str, AssignmentRecord],
) -> tuple[TransferDecisions, dict[str, ReclaimedOrphan]]:
    """Return the next record with its transfers, and the reclaimed orphans by ID.

    `recorded` is the last record as stored, and `before` is that record after the renames in `names`.
    """
    formats = formats_of(mesh.gitmesh, before)
    elsewhere = before.assignments.keys() - recorded.assignments.keys()
    update = RecordUpdate(mesh, can_read(formats, V0_2), frozenset(names.values()), elsewhere)
    kept = {id_: update.next_entry(id_, baseline.assignments[id_], each) for id_, each in entries.items()}
    current = Record(
        with_former_names(before, kept),
        holders=recorded_holders(before.holders, holders),
        dropped=used_allowances(mesh, before),
        gitmesh=release_to_record(mesh.gitmesh),
        formats=release_to_record(formats),
        renamed=renamed_nodes(mesh) if update.tracks_data else {},
    )
    stored = apply_node_renames(mesh, recorded)
    decided = decide_transfers(mesh, stored, before, with_replacements(mesh, before, current))
    record, reclaimed = update_orphans(mesh, before, decided.record, orphans_in_transit(stored, names))
    record = with_stamps(mesh, baseline, with_purged(mesh, before, record), reclaimed)
    record = replace(record, removed_backups=next_removed_backups(mesh, recorded, record))
    return replace(decided, record=record), reclaimed
