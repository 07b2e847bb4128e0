"""Refuse hosted database servers that their consumers could not use safely."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_address, ip_network

from gitmesh.core.definition.unused import contract_fields_read
from gitmesh.core.model.address_range import address_range_problem
from gitmesh.core.model.hosted import VERIFY_FULL, HostedServer, is_hosted
from gitmesh.core.model.hostname import canonical_hostname
from gitmesh.core.model.isolation import Isolation
from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.refusal import Code, Cost, Fix, Refusal, RelatedPlace
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.hosted_connections import check_hosted_connections
from gitmesh.core.resolve.hosted_servers import hosted_server
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_hosted_servers(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse two administrators of one server, and consumers that cannot connect."""
    mesh = draft.mesh
    servers: dict[tuple[str, str], HostedServer] = {}
    owners: dict[tuple[str, int], Assignment] = {}
    for each in sorted(draft.demand.assignments, key=lambda one: one.id not in draft.record.assignments):
        for provision in filter(is_hosted, mesh.modules[each.module].provides.values()):
            yield from check_hosted_connections(draft, each.id, provision.contract)
            if server := hosted_server(mesh, draft.bindings, each.id, provision.contract):
                servers[each.id, provision.contract] = server
                owner = owners.setdefault((canonical_hostname(server.host), server.port), each)
                if owner is not each:
                    yield _second_administrator_refusal(each, owner)
    for binding in draft.bindings.values() if servers else ():
        if server := servers.get((binding.by, binding.requirement.contract)):
            yield from _check_verifies(mesh, binding, server)
            yield from _check_outbound(mesh, binding, server)


def _second_administrator_refusal(each: Assignment, owner: Assignment) -> Refusal:
    """A database that moved between the two would be its own orphan, which a purge deletes."""
    return Refusal(
        Code.HOSTED_UNUSABLE,
        each.id,
        f"{owner.id} already administers this server",
        each.at,
        related=(RelatedPlace(owner.at, "assigned here"),),
        answers=(
            Fix("set another `host`"),
            Fix(f"or let every environment use {owner.id}", f"gitmesh assign {owner.id} --shared"),
        ),
    )


def _check_verifies(mesh: Mesh, binding: Binding, server: HostedServer) -> Iterator[Refusal]:
    module, name = mesh.modules[binding.consumer.module], binding.requirement.name
    read = contract_fields_read(module, name, binding.contract)
    if server.tls == VERIFY_FULL and "host" in read and "tls" not in {*read, *module.unused.get(name, ())}:
        yield Refusal(
            Code.HOSTED_UNUSABLE,
            f"{binding.consumer.id}.{name}",
            f"{binding.by} has `tls: {VERIFY_FULL}`, but the module reads neither `tls` nor `url`",
            binding.requirement.at,
            answers=(
                Fix(f"pass `${{{name}:tls}}` to the application, for example as PGSSLMODE"),
                Fix(
                    "or stop verifying the server for all consumers",
                    f"gitmesh set {binding.by} tls=require",
                    cost=Cost.WIDENS_ACCESS,
                ),
            ),
        )


def _check_outbound(mesh: Mesh, binding: Binding, server: HostedServer) -> Iterator[Refusal]:
    consumer = binding.consumer
    if mesh.isolation is not Isolation.ENFORCE or consumer.outbound is None:
        return
    if any(map(address_range_problem, consumer.outbound)) or _may_contain(consumer.outbound, server.host):
        return
    yield Refusal(
        Code.HOSTED_UNUSABLE,
        f"{consumer.id}.{binding.requirement.name}",
        f"`outbound` blocks {server.host}, the server of {binding.by}",
        consumer.at.child("outbound"),
        answers=(Fix("add the server's address range to `outbound`", cost=Cost.WIDENS_ACCESS),),
    )


def _may_contain(ranges: tuple[str, ...], host: str) -> bool:
    try:
        address = ip_address(host)
    except ValueError:
        return bool(ranges)  # only the node can resolve a name
    return any(address in ip_network(each) for each in ranges)
