"""Resolve the credentials of image registries, and check the registries that run in the mesh.

No module requires a supplied credential, so it belongs to the reserved module `mesh`: `mesh@athens.hub` is
the handed secret `hub` on athens. It is thus approved and delivered like any other secret, reaches each node
once, and keeps its ID when the vault moves.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from gitmesh.core.model.declaration import MESH_MODULE, registry_of
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Assignment, Mesh, Module, Schema
from gitmesh.core.model.mesh_registry import REQUIRED_CONTRACTS, registry_requirement
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.resolve.bindings import ResolvedSecret
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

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
                found[registry_credential_id(each.node, name)] = _credential_secret(each.node, name)
    return dict(sorted(found.items()))


def check_own_registries(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse a registry in the mesh that nodes could not use, or that a recovery could not start."""
    for host, registry in draft.mesh.registries.items():
        if registry.assignment is None or registry.assignment not in draft.entries:
            continue
        id_ = registry.assignment
        module = draft.mesh.modules[module_of(id_)]
        at = (registry_requirement(module) or module).at
        for name, contract in REQUIRED_CONTRACTS.items():
            found = module.requires.get(name)
            if found is None or found.contract != contract or found.optional:
                fix = Fix(f"add `{name}` under `requires`, as in the bundled module `registry`")
                yield Refusal(
                    Code.SCHEMA, id_, f"a registry needs a {contract} named `{name}`", at, answers=(fix,)
                )
        if host in registry_hosts(module):
            message = "the registry stores one of its own images, so it could not start on a new machine"
            yield Refusal(
                Code.CYCLE, id_, message, at, answers=(Fix("take that image from another registry"),)
            )


def registry_hosts(module: Module) -> set[str]:
    return {registry_of(each.image) for each in module.runs if each.image}


def registry_credential_id(node: str, name: str) -> str:
    return f"{MESH_MODULE}@{node}.{name}"


def _credential_secret(node: str, name: str) -> ResolvedSecret:
    return ResolvedSecret(
        id=registry_credential_id(node, name),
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
