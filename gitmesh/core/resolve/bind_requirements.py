"""Stage 2 of `resolve`: bind each requirement to a provider, a port, a directory or a value."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from operator import itemgetter

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.unassigned import (
    with_returning,
)
from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.http_service import is_service_contract
from gitmesh.core.model.mesh import Assignment, Contract, Mesh, ProviderKind, Requirement
from gitmesh.core.model.record import AssignmentRecord, Record
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve import choose as choosing
from gitmesh.core.resolve.automatic_uses import circular_uses, with_automatic_uses
from gitmesh.core.resolve.bindings import (
    Binding,
    ResolvedSecret,
    bind_local,
    hashes_of,
    keep_recorded_spelling,
    secret_of,
)
from gitmesh.core.resolve.candidates import (
    candidates_among,
    loaded_cleanly,
    may_be_held,
    may_need_refused_file,
    offers_of,
)
from gitmesh.core.resolve.data_copies import with_borrowed_keys
from gitmesh.core.resolve.last_deploy import LastDeploy
from gitmesh.core.resolve.ports import PortRequest, allocate_ports
from gitmesh.core.resolve.provider_changes import provider_change_refusals, provider_was_unassigned
from gitmesh.core.resolve.replicas import group_by_replica, replica_demand, with_recorded_ports
from gitmesh.core.resolve.requirement_renames import (
    as_recorded,
    original_names,
)
from gitmesh.core.resolve.resolution_draft import Demand, ReplicaBindings
from gitmesh.core.resolve.seats import assign_seats
from gitmesh.core.resolve.service_calls import choose_service


class AllocatedPorts(Struct, frozen=True):
    """The ports that leads and replicas request, and their numbers by (assignment, requirement)."""

    requests: Sequence[PortRequest]
    numbers: Mapping[tuple[str, str], int]
    refusals: Sequence[Refusal]

    def of_leads(self, mesh: Mesh) -> dict[tuple[str, str], int]:
        return {key: number for key, number in self.numbers.items() if key[0] in mesh.assignments}


class BoundRequirements(Struct, frozen=True):
    """What satisfies each requirement. The fields are those of `ResolutionDraft`."""

    holders: Mapping[str, str]
    demand: Demand
    replica_demand: Demand
    ports: AllocatedPorts
    bindings: Mapping[tuple[str, str], Binding]
    replicas: ReplicaBindings
    secrets: Mapping[str, ResolvedSecret]
    refusals: Sequence[Refusal]


def bind_requirements(mesh: Mesh, last: LastDeploy, earlier: Mesh | None) -> tuple[Mesh, BoundRequirements]:
    """Bind every requirement that can be bound. The returned mesh has its automatic uses enabled."""
    # Seats select providers, and providers decide which optional requirements are used.
    holders, seat_refusals = assign_seats(mesh)
    mesh, demand, provided, provider_refusals = _bind_demand(mesh, last.renamed, holders)
    replicated = replica_demand(mesh, demand)
    # Local bindings contain the port numbers.
    ports = _allocate_ports(mesh, last, demand, replicated, earlier)
    local, local_refusals = _bind_locally(mesh, demand, ports.numbers)
    # A replica has the lead's settings, so the lead's refusals cover it.
    on_replicas, _ = _bind_locally(mesh, replicated, ports.numbers)
    return mesh, BoundRequirements(
        holders=holders,
        demand=demand,
        replica_demand=replicated,
        ports=ports,
        bindings=with_borrowed_keys(mesh, local | provided),
        replicas=group_by_replica(replicated, on_replicas),
        secrets=_resolve_secrets(mesh, provided),
        refusals=[*seat_refusals, *ports.refusals, *local_refusals, *provider_refusals],
    )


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


def _allocate_ports(
    mesh: Mesh, last: LastDeploy, demand: Demand, replicated: Demand, earlier: Mesh | None
) -> AllocatedPorts:
    moved = {new: last.on_todays_nodes.of(old) for old, new in last.new_ids.items()}
    requests = _port_requests(mesh, demand, moved) + _port_requests(mesh, replicated, {})
    requests = with_recorded_ports(last.on_todays_nodes, requests)
    numbers, refusals = allocate_ports(mesh, last.renamed, requests, earlier)
    return AllocatedPorts(requests, numbers, refusals)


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
    mesh: Mesh, demand: Demand, ports: Mapping[tuple[str, str], int]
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
                bindings[key] = keep_recorded_spelling(binding, recorded)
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
