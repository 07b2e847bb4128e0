"""Build each node's declaration from a resolution, with holes for secrets, logins and answers.

Holes represent values that change without a commit. A commit therefore always yields the same bytes,
declarations can be diffed, and a rotation or late answer needs no new resolution or approval.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.core.data.orphans import moved_to
from gitmesh.core.declare.assignment_spec import MeshLinks, build_assignment_spec, link_assignments
from gitmesh.core.declare.backup_spec import build_backup_specs
from gitmesh.core.declare.data_spec import with_manual_moves
from gitmesh.core.declare.hole_specs import with_hole_specs
from gitmesh.core.declare.network import published_network
from gitmesh.core.declare.peer_spec import with_peers
from gitmesh.core.declare.registry_spec import build_registry_specs
from gitmesh.core.declare.relay_spec import build_relays, with_relay_port
from gitmesh.core.declare.replica_spec import (
    build_replica_spec,
    replica_view,
)
from gitmesh.core.model.backup import BackupSpec
from gitmesh.core.model.declaration import (
    AssignmentSpec,
    Declaration,
)
from gitmesh.core.model.format_versions import awaits_upgrade
from gitmesh.core.model.heartbeat import DEFAULT_POLL_INTERVAL, TIMER_SECONDS
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import (
    Node,
)
from gitmesh.core.model.network import with_network
from gitmesh.core.model.record import Orphan
from gitmesh.core.model.remotes import RemotesSpec, key_roles
from gitmesh.core.model.replicas import lead_of
from gitmesh.core.model.schedule import seconds
from gitmesh.core.model.wireguard import WireGuardSpec, port_of
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.core.resolve.upgrades import without_versions


def build_declarations(resolution: Resolution) -> dict[str, Declaration]:
    """Return every node's declaration, by node name. `resolution` must have no refusals."""
    mesh, links = resolution.mesh, link_assignments(resolution)
    leads = {
        id_: build_assignment_spec(resolution, each, links, each.node)
        for id_, each in sorted(mesh.assignments.items())
    }
    # These read the specs of other assignments, so every lead must exist first. They ignore replicas.
    specs = {id_: with_manual_moves(resolution, leads, id_, links.revoked) for id_ in leads}
    backups = build_backup_specs(resolution, leads)
    specs |= _build_replica_specs(resolution, leads, links)

    on_node: dict[str, dict[str, AssignmentSpec]] = {name: {} for name in sorted(mesh.nodes)}
    for id_, spec in specs.items():
        spec = with_relay_port(resolution, id_, spec)  # this and the peers change only an edge
        on_node[node_of(id_)][id_] = with_peers(resolution, id_, spec)

    network, declarations = published_network(resolution), {}
    for name, assignments in on_node.items():
        bare = _build_node_declaration(resolution, mesh.nodes[name], assignments, backups.get(name))
        # The holes need the finished declaration, because any part of it may refer to a secret.
        declarations[name] = with_network(with_hole_specs(resolution, bare), network)
    return declarations


def _build_replica_specs(
    resolution: Resolution, leads: Mapping[str, AssignmentSpec], links: MeshLinks
) -> dict[str, AssignmentSpec]:
    mesh, specs = resolution.mesh, {}
    for id_ in sorted(resolution.replicas):
        lead = mesh.assignments[lead_of(mesh, id_)]
        local = build_assignment_spec(replica_view(resolution, id_), lead, links, node_of(id_))
        specs[id_] = build_replica_spec(local, lead.id, leads[lead.id])
    return specs


def _has_defaults(resolution: Resolution) -> bool:
    """Return whether the image check and quick polls are on by default.

    The defaults begin with the upgrade's commit, because a newer program alone must not change a deployment.
    """
    return not awaits_upgrade(resolution.mesh.gitmesh)


def _checks_images(resolution: Resolution) -> bool:
    setting = resolution.mesh.check_images
    return _has_defaults(resolution) if setting is None else setting


def _poll_seconds(resolution: Resolution) -> int:
    if setting := resolution.mesh.poll_interval:
        return seconds(setting)
    return seconds(DEFAULT_POLL_INTERVAL) if _has_defaults(resolution) else TIMER_SECONDS


def _build_node_declaration(
    resolution: Resolution, node: Node, assignments: Mapping[str, AssignmentSpec], backup: BackupSpec | None
) -> Declaration:
    mesh, name = resolution.mesh, node.name
    return Declaration(
        mesh=mesh.id,
        name=mesh.name,
        node=name,
        address=node.address,
        root=node.root,
        assignments=assignments,
        wireguard=WireGuardSpec(port_of(node.endpoint)) if node.wireguard else None,
        registries=build_registry_specs(resolution, name, assignments),
        purging=_orphans_to_purge(resolution, name),
        gitmesh=mesh.gitmesh,
        remotes=build_remotes_spec(resolution, name),
        backup=backup,
        isolation=mesh.isolation,
        relays=build_relays(resolution, name),
        error_excerpts=mesh.error_excerpts,
        check_images=_checks_images(resolution) and name == node_of(resolution.holders.get("mesh-vault", "")),
        poll_interval=_poll_seconds(resolution),
        transfers={
            id_: each.spec for id_, each in resolution.record.transfers.items() if name in each.spec.nodes
        },
    )


def build_remotes_spec(resolution: Resolution, node: str) -> RemotesSpec:
    """Return the remotes that `node` must use, and the deploy keys that it needs for them."""
    mesh = resolution.mesh
    spec = RemotesSpec(mesh.origin, mesh.mailbox or mesh.origin)
    if mesh.forge is None or not mesh.forge.host_keys:
        return spec
    is_controller = node == node_of(resolution.holders.get("mesh-controller", ""))
    keys = key_roles(mesh.forge.kind, controller=is_controller)
    return replace(spec, keys=keys, host_keys=mesh.forge.host_keys)


def _orphans_to_purge(resolution: Resolution, node: str) -> dict[str, Orphan]:
    """Return the orphans that `node` must purge, by ID.

    A directory's former location names its current assignment, whose report the node waits for.
    """
    found = {
        id_: replace(each, assignment=moved_to(resolution.record, each) or each.assignment)
        for id_, each in resolution.record.purging.items()
        if each.node == node
    }
    return without_versions(found)
