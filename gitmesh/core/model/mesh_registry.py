"""A registry in the mesh: an assignment whose module requires `mesh: registry`."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.model.hostname import canonical_hostname
from gitmesh.core.model.mesh import Assignment, Module, ProviderKind, Registry, Requirement

ROUTE, PORT = "web", "http"
NODE_LOGIN = "node"
"""The read-only user of all nodes, and the requirement that holds its password."""
PUSH_LOGIN, PUSH_SECRET = "push", "admin"
"""The user who can add images, and the requirement that holds its password."""
REQUIRED_CONTRACTS = {ROUTE: "route", PORT: "port", NODE_LOGIN: "secret"}
"""The requirements through which nodes reach a registry."""


def registry_requirement(module: Module) -> Requirement | None:
    for each in module.requires.values():
        if each.kind is ProviderKind.MESH and each.contract == "registry":
            return each
    return None


def own_registries(
    modules: Mapping[str, Module], assignments: Mapping[str, Assignment]
) -> dict[str, Registry]:
    """Return the registries that run in the mesh, by public name."""
    names = {name for name, module in modules.items() if registry_requirement(module)}
    found = {}
    for id_, each in assignments.items():
        if each.module in names and isinstance(host := each.values.get(f"{ROUTE}.name"), str):
            found[canonical_hostname(host)] = Registry(assignment=id_)
    return found
