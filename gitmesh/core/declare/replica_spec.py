"""Declare a replica to its node and to its providers (B26)."""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.core.declare.destinations import provider_destinations
from gitmesh.core.declare.route_spec import PortGuards, declared_asks, start_first_ports
from gitmesh.core.model.declaration import (
    AssignmentSpec,
    DirectorySpec,
    ReplicaSpec,
    TextWithHoles,
    without_lead_only,
)
from gitmesh.core.model.http_service import HTTP_SERVICE
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.isolation import Destination
from gitmesh.core.model.replicas import replica_ids
from gitmesh.core.model.route import START_FIRST_PORTS
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.replicas import view_of
from gitmesh.core.resolve.resolver import Resolution


def replica_view(resolution: Resolution, replica_id: str) -> Resolution:
    """Return the resolution in which the lead has the ports, volumes and machine of this replica."""
    return replace(resolution, bindings=view_of(resolution.reader, resolution.replicas, replica_id).bindings)


def build_replica_spec(local: AssignmentSpec, lead_id: str, lead: AssignmentSpec) -> AssignmentSpec:
    """Return the parts of `local`, the lead's spec in a replica's view, that may run on several nodes.

    Fields are listed one by one, so that a new field stays with the lead until someone decides otherwise.
    """
    local = without_lead_only(local)
    return AssignmentSpec(
        as_=local.as_,
        lead=lead_id,
        lead_alias=local.lead_alias,
        lead_only=local.lead_only,
        containers=local.containers,
        jobs={name: each for name, each in local.jobs.items() if each.runs_on_replicas},
        needs=local.needs,
        checks=local.checks,
        hosts=local.hosts,
        health_hosts=local.health_hosts,
        site=local.site,
        more_sites=local.more_sites,
        front_page=local.front_page,
        called=local.called,
        caller_nodes=local.caller_nodes,
        templates=local.templates,
        connects=local.connects,
        outbound=local.outbound,
        guards=local.guards,
        stopped=local.stopped,
        moving=local.moving,
        # Only an edge has directories or consumers. Those see the values that the lead serves.
        directories={name: _without_history(each) for name, each in local.directories.items()},
        provides={
            name: replace(each, consumers=lead.provides[name].consumers)
            for name, each in local.provides.items()
            if name != HTTP_SERVICE
        },
    )


def _without_history(directory: DirectorySpec) -> DirectorySpec:
    return DirectorySpec(
        location=directory.location,
        owner=directory.owner,
        mode=directory.mode,
        subs=directory.subs,
        was=directory.was,
        begun=directory.begun,
    )


def consumer_replicas(
    resolution: Resolution, client: Binding, guards: PortGuards, *, for_edge: bool
) -> tuple[ReplicaSpec, ...]:
    """Return the consumer's replicas, each with the asks as its own node fills them."""
    found = []
    for id_ in replica_ids(client.consumer):
        node = resolution.mesh.nodes[node_of(id_)]
        if for_edge and node.state == "revoked":
            continue  # it may be compromised, so it gets no visitors
        reader = view_of(resolution.reader, resolution.replicas, id_)
        asks = {
            name: each.encode_json() if isinstance(each, TextWithHoles) else each
            for name, each in declared_asks(reader, client).items()
        }
        if for_edge and (ports := start_first_ports(reader, client.consumer)):
            asks[START_FIRST_PORTS] = ports
        found.append(ReplicaSpec(node.name, node.address, asks, guarded=guards.asked_by(client, id_)))
    return tuple(found)


def replica_destinations(resolution: Resolution, client: Binding) -> set[Destination]:
    """Return the ports of the consumer's replicas that its provider connects to."""
    views = (view_of(resolution.reader, resolution.replicas, each) for each in replica_ids(client.consumer))
    return {each for reader in views for each in provider_destinations(reader, client)}
