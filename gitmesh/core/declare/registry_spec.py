"""Declare how a node reaches each of its image registries."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.model.declaration import (
    AssignmentSpec,
    RegistrySpec,
    SecretHole,
    TextWithHoles,
    registry_of,
)
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh_registry import NODE_LOGIN, PORT
from gitmesh.core.resolve.registries import registry_credential_id
from gitmesh.core.resolve.resolver import Resolution


def build_registry_specs(
    resolution: Resolution, node: str, assignments: Mapping[str, AssignmentSpec]
) -> dict[str, RegistrySpec]:
    """Return the settings of each configured registry that the node uses, by host.

    The vault's node always uses the mesh's own registries, for the image check and for operators' lookups.
    """
    pulled = {registry_of(each.image) for spec in assignments.values() for each in spec.runs if each.image}
    is_vault = node == node_of(resolution.holders.get("mesh-vault", ""))
    found = {}
    for host, registry in sorted(resolution.mesh.registries.items()):
        if registry.assignment and (host in pulled or is_vault):
            found[host] = _build_own_registry(resolution, registry.assignment)
        elif host in pulled and (registry.mirror or registry.credential):
            name = registry.credential
            hole = None if name is None else TextWithHoles((SecretHole(registry_credential_id(node, name)),))
            found[host] = RegistrySpec(registry.mirror, hole)
    return found


def _build_own_registry(resolution: Resolution, id_: str) -> RegistrySpec:
    nodes, entry = resolution.mesh.nodes, resolution.record.of(id_)
    # Services that move with the registry need their images while it still runs on its former node.
    former = entry.former_ports if resolution.record.transfers_of(entry.as_) else None
    addresses = []
    for name, ports in {**(former or {}), node_of(id_): entry.ports}.items():
        if name in nodes and nodes[name].state != "revoked" and PORT in ports:
            addresses.append(f"{nodes[name].address}:{ports[PORT]}")
    login = TextWithHoles((f"{NODE_LOGIN}:", SecretHole(f"{id_}.{NODE_LOGIN}")))
    return RegistrySpec(credential=login, assignment=id_, addresses=tuple(addresses))
