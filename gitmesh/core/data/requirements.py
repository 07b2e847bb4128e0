"""Identify the requirements that hold persistent data."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.model.mesh import Contract, Mesh, Module, ProviderKind, Requirement
from gitmesh.core.model.record import Resource


def is_fixed_secret(requirement: Requirement) -> bool:
    """Return whether the requirement is a generated secret that cannot change while its data exists."""
    handed = requirement.asks.get("source") in ("operator", ("operator",))
    once = requirement.takes is not None and requirement.takes.once
    return requirement.contract == "secret" and once and not handed


def stateful_requirements(module: Module, contracts: Mapping[str, Contract]) -> tuple[str, ...]:
    """Return the names of the module's directories, fixed secrets and resources that `fresh` can restart."""
    return tuple(
        name
        for name, each in module.requires.items()
        if (each.kind is ProviderKind.HOST and each.contract == "directory")
        or is_fixed_secret(each)
        or (
            each.kind is ProviderKind.MODULE
            and each.contract in contracts
            and contracts[each.contract].supports_fresh
        )
    )


def has_content(mesh: Mesh, resource: Resource) -> bool:
    """Return whether the provider stores data for `resource`, which is assumed if its contract is gone."""
    contract = mesh.contracts.get(resource.contract)
    return contract is None or contract.keeps_content
