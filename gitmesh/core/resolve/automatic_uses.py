"""Enable the optional requirements of assignments with `auto-use` while the mesh has a provider."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import cache

from msgspec.structs import replace

from gitmesh.core.model.cycles import find_cycle
from gitmesh.core.model.mesh import Assignment, Mesh, ProviderKind, Requirement
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.bindings import Binding, waits_on_provider
from gitmesh.core.resolve.candidates import all_offers, candidates_among, loaded_cleanly


def with_automatic_uses(
    mesh: Mesh, holders: Mapping[str, str], excluded: Collection[tuple[str, str]] = ()
) -> Mesh:
    """Return the mesh with `Assignment.automatic` set, except for `excluded` (assignment, requirement)."""
    consumers = [each for each in mesh.assignments.values() if each.auto_use and loaded_cleanly(mesh, each)]
    if not consumers:
        return mesh
    offers = all_offers(mesh)

    @cache
    def provided(module: str, environment: str) -> list[str]:
        return [
            name
            for name, each in mesh.modules[module].requires.items()
            if _is_automatic(mesh, each) and has_provider(mesh, holders, offers, each, environment)
        ]

    assignments = dict(mesh.assignments)
    for each in consumers:
        decided = (*each.uses, *each.pins, *each.without)
        names = (
            one
            for one in provided(each.module, each.environment)
            if one not in decided and (each.id, one) not in excluded
        )
        assignments[each.id] = replace(each, automatic=tuple(names))
    return replace(mesh, assignments=assignments)


def _is_automatic(mesh: Mesh, requirement: Requirement) -> bool:
    contract = mesh.contracts.get(requirement.contract) if requirement.kind is ProviderKind.MODULE else None
    return requirement.optional and contract is not None and contract.automatic


def has_provider(
    mesh: Mesh,
    holders: Mapping[str, str],
    offers: Mapping[str, list[str]],
    requirement: Requirement,
    environment: str,
) -> bool:
    """Return whether one of `offers` can satisfy the requirement in `environment`."""
    contract = mesh.contracts[requirement.contract]
    found = candidates_among(mesh, offers.get(contract.name, []), requirement, contract, environment)
    if requirement.seat is None:
        return bool(found.able)
    holder = holders.get(requirement.seat)
    return holder in found.able or (holder in found.foreign and found.preferred is not None)


def circular_uses(
    mesh: Mesh, record: Record, bindings: Mapping[tuple[str, str], Binding]
) -> list[tuple[str, str]]:
    """Return the automatic requirements through which an assignment would use or wait for itself.

    Deployed requirements are considered first, so that a new one never displaces them.
    """
    providers = {each.by for each in bindings.values()}
    waits: dict[str, list[str]] = {each: [] for each in providers}
    automatic = []
    for (id_, name), each in bindings.items():
        if id_ not in providers:
            continue
        if name in each.consumer.automatic:
            automatic.append((name not in record.of(id_).providers, id_, name))
        elif waits_on_provider(mesh, each):
            waits[id_].append(each.by)
    circular = []
    for _, id_, name in sorted(automatic):
        binding = bindings[id_, name]
        if binding.by == id_ or waits_on_provider(mesh, binding):
            waits[id_].append(binding.by)
            if find_cycle(waits):
                waits[id_].pop()
                circular.append((id_, name))
    return circular


def why_unused(
    mesh: Mesh,
    holders: Mapping[str, str],
    offers: Mapping[str, list[str]],
    consumer: Assignment,
    requirement: Requirement,
) -> str:
    """Return the cause of an unused optional requirement, as listed in `schemas/explained.json`."""
    if requirement.name in consumer.without:
        return "opted-out"
    if not consumer.auto_use:
        return "not-listed"
    if not _is_automatic(mesh, requirement):
        return "not-automatic"
    return (
        "cycle" if has_provider(mesh, holders, offers, requirement, consumer.environment) else "no-provider"
    )
