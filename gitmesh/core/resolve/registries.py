"""Determine each node's image registries, with their mirrors and credentials.

No module requires a registry credential, so it belongs to the reserved module `mesh`: `mesh@athens.hub` is
the handed secret `hub` on athens. It is thus approved and delivered like any other secret, reaches each node
once, and keeps its ID when the vault moves.
"""

from __future__ import annotations

from collections.abc import Iterable

from gitmesh.core.model.declaration import MESH_MODULE, RegistrySpec, SecretHole, TextWithHoles, registry_of
from gitmesh.core.model.mesh import Assignment, Mesh, Module, Schema
from gitmesh.core.resolve.bindings import ResolvedSecret

_CREDENTIAL: Schema = {"type": "string", "pattern": "[^:]+:.+"}
"""The schema of a registry login, `USER:PASSWORD`."""


def registry_credentials(mesh: Mesh, assignments: Iterable[Assignment]) -> dict[str, ResolvedSecret]:
    """Return, by ID, one secret per node and registry credential that `assignments` need."""
    found = {}
    for each in assignments:
        for host, registry in mesh.registries.items():
            if (name := registry.credential) is not None and host in registry_hosts(
                mesh.modules[each.module]
            ):
                found[_credential_id(each.node, name)] = _credential_secret(each.node, name)
    return dict(sorted(found.items()))


def registries_of(mesh: Mesh, node: str, assignments: Iterable[str]) -> dict[str, RegistrySpec]:
    """Return the mirror and credential of each configured registry that the node uses, by host."""
    modules = {mesh.assignments[each].module for each in assignments}
    pulled = {host for each in modules for host in registry_hosts(mesh.modules[each])}
    found = {}
    for host, registry in sorted(mesh.registries.items()):
        if host in pulled and (registry.mirror is not None or registry.credential is not None):
            name = registry.credential
            hole = None if name is None else TextWithHoles((SecretHole(_credential_id(node, name)),))
            found[host] = RegistrySpec(registry.mirror, hole)
    return found


def registry_hosts(module: Module) -> set[str]:
    return {registry_of(each.image) for each in module.runs if each.image}


def _credential_id(node: str, name: str) -> str:
    return f"{MESH_MODULE}@{node}.{name}"


def _credential_secret(node: str, name: str) -> ResolvedSecret:
    return ResolvedSecret(
        id=_credential_id(node, name),
        kind="handed",
        assignment=f"{MESH_MODULE}@{node}",
        contract="secret",
        field="value",
        schema=_CREDENTIAL,
        form="alnum",
        length=None,
        takes="apply",
        rotation="never",
        handed=name,
        own=True,
    )
