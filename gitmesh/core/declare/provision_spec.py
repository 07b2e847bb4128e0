"""Declare what a provider must create for each of its consumers."""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.core.contract.compatibility import connection_aliases, provisioner_fields
from gitmesh.core.data.copy_commands import COPIED
from gitmesh.core.data.record_format import read_resource
from gitmesh.core.declare.destinations import provider_destinations
from gitmesh.core.declare.hole_specs import answer_schemas
from gitmesh.core.declare.replica_spec import (
    consumer_replicas,
    replica_destinations,
)
from gitmesh.core.declare.resource_names import declared_names
from gitmesh.core.declare.route_spec import (
    PortGuards,
    certificate_options,
    declared_asks,
    proxy_options,
    request_log_options,
    start_first_ports,
)
from gitmesh.core.definition.unused import contract_fields_read
from gitmesh.core.model.codec import encode
from gitmesh.core.model.declaration import (
    AccountSpec,
    AccountsSpec,
    ConsumerSpec,
    ProvisionSpec,
    TextWithHoles,
)
from gitmesh.core.model.hosted import HOSTED, is_hosted_by
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import (
    Assignment,
    Json,
    Node,
    Provision,
    Provisioner,
    Schema,
)
from gitmesh.core.model.reference import references
from gitmesh.core.model.route import HEALTH_PATHS, LEAD_REVOKED, SERVICE_STOPPED, START_FIRST_PORTS
from gitmesh.core.resolve.bindings import (
    Binding,
    consumer_identity,
)
from gitmesh.core.resolve.checks.replica_routes import health_paths
from gitmesh.core.resolve.connection_limits import connection_limit
from gitmesh.core.resolve.fields import as_text
from gitmesh.core.resolve.hosted_servers import hosted_server
from gitmesh.core.resolve.resolver import Resolution


def build_provision_spec(
    resolution: Resolution,
    assignment: Assignment,
    provision: Provision,
    clients: list[Binding],
    guards: PortGuards,
    *,
    node: str,
) -> ProvisionSpec:
    provisioner = provision.provisioner
    consumers = (
        ()
        if provision.contract == "secret"
        else tuple(_build_consumer_spec(resolution, provision, each, guards) for each in clients)
    )
    if provisioner is None:
        return ProvisionSpec(consumers=consumers)
    where = resolution.bindings.get((assignment.id, provisioner.at or ""))
    fields = {} if where is None else where.fields
    address = resolution.mesh.nodes[node].address
    reach = None if where is None else where.requirement.asks.get("reach", "mesh")
    if provisioner.adapter == "s3" and provisioner.keys:
        fields = {**fields, **resolution.bindings[assignment.id, provisioner.keys].fields}
    spec = ProvisionSpec(
        adapter=provisioner.adapter,
        address=("127.0.0.1" if reach == "local" else address) if "port" in fields else None,
        port=fields.get("port"),
        location=fields.get("location"),
        login=provisioner.login,
        admin=None if provisioner.admin is None else f"{assignment.id}.{provisioner.admin}",
        options={
            **provisioner.options,
            **proxy_options(resolution.mesh, assignment, provisioner),
            **request_log_options(resolution.mesh, assignment, provisioner),
            **certificate_options(resolution.reader, node, provisioner),
        },
        consumers=consumers,
        accounts=_build_git_accounts(resolution, assignment, provisioner),
        left=_orphaned_logins(resolution, assignment, provision.contract),
        purged={
            each.as_: each.to
            for each in resolution.record.purged.get(resolution.record.of(assignment.id).as_, ())
            if each.contract == provision.contract
        },
        names=declared_names(resolution.record, assignment.id, provision.contract, provisioner.adapter),
    )
    if server := hosted_server(resolution.mesh, resolution.bindings, assignment.id, provision.contract):
        options = {HOSTED: encode(server)}
        return replace(spec, address=server.host, port=server.port, login=server.login, options=options)
    if provisioner.adapter == "exec":
        contract = resolution.mesh.contracts[provision.contract]
        inputs = {f"asks/{name}": name in contract.unique for name in contract.asks} | {
            f"serves/{name}": any(
                ref.requirement == "consumer" for ref in references(provision.serves[field])
            )
            for name, field in provisioner_fields(contract, provision).items()
        }
        return replace(spec, inputs=inputs)
    return spec


def _orphaned_logins(resolution: Resolution, provider: Assignment, contract: str) -> dict[str, str]:
    """Map the identities of orphaned logins at `provider` to their former requirement IDs."""
    if resolution.mesh.contracts[contract].credential is None:
        return {}
    return {
        each.as_: f"{each.assignment}.{each.requirement}"
        for each in (*resolution.record.orphans.values(), *resolution.record.purging.values())
        if (each.kind, each.where, each.contract) == ("resource", provider.id, contract)
    }


def _build_consumer_spec(
    resolution: Resolution, provision: Provision, client: Binding, guards: PortGuards
) -> ConsumerSpec:
    """Build the provider's entry for one consumer, with served values as the consumer sees them (B20)."""
    reader = resolution.reader
    consumer, requirement = client.consumer, client.requirement
    id_, entry = f"{consumer.id}.{requirement.name}", resolution.record.of(consumer.id)
    asks = {name: _encode_holes(value) for name, value in declared_asks(reader, client).items()}
    if consumer.stopped and _adapter_name(provision) == "edge":
        asks[SERVICE_STOPPED] = True
    if _adapter_name(provision) == "edge" and (ports := start_first_ports(reader, consumer)):
        asks[START_FIRST_PORTS] = ports
    if consumer.replicas and _adapter_name(provision) == "edge":
        asks[HEALTH_PATHS] = health_paths(reader, consumer)
        if resolution.mesh.nodes[consumer.node].state == "revoked":
            asks[LEAD_REVOKED] = True
    # No copy command creates a database for a move to or from a hosted server, so it begins empty.
    ends = (client.by, entry.data_at.get(requirement.name, ""))
    is_hosted = any(is_hosted_by(resolution.mesh, each, provision.contract) for each in ends)
    is_copied = _adapter_name(provision) in COPIED and not is_hosted
    return ConsumerSpec(
        to=id_,
        as_=consumer_identity(client),
        node=consumer.node,
        address=resolution.mesh.nodes[consumer.node].address,
        asks=asks,
        guarded=guards.asked_by(client),
        connects=tuple(
            sorted(provider_destinations(reader, client) | replica_destinations(resolution, client))
        ),
        connections=connection_limit(client),
        replicas=consumer_replicas(resolution, client, guards, for_edge=_adapter_name(provision) == "edge"),
        serves={
            name: as_text(reader.field(consumer.id, requirement.name, name))
            for name in (
                *provisioner_fields(client.contract, provision),
                *connection_aliases(client.contract),
            )
        },
        secret=id_ if id_ in resolution.secrets else None,
        login=reader.login(client) or None,
        answers=provision.answers,
        answer_schemas=_schemas_for_provider(resolution, client) if provision.answers else {},
        begun=entry.begun.get(requirement.name, 0),
        moved=client.contract.keeps_content
        and (read_resource(entry, requirement.name).is_claimed_copy or consumer.was_copied(requirement.name)),
        awaits=requirement.name in entry.transferring
        or (requirement.name in (*entry.data_at, *consumer.awaited) and is_copied),
        # Until the move is confirmed, the provider may never have had the data; `moved` already prevents an
        # empty start.
        had=None
        if read_resource(entry, requirement.name).is_claimed_copy or requirement.name in entry.transferring
        else entry.had.get(requirement.name),
    )


def _schemas_for_provider(resolution: Resolution, client: Binding) -> dict[str, Schema]:
    """Return the schemas that the provider validates its answer against, if the consumer reads it."""
    schemas, module = answer_schemas(resolution, client), resolution.mesh.modules[client.consumer.module]
    read = contract_fields_read(module, client.requirement.name, client.contract)
    return schemas if read & schemas.keys() else {}


def _adapter_name(provision: Provision) -> str | None:
    return None if provision.provisioner is None else provision.provisioner.adapter


def _encode_holes(value: Json) -> Json:
    return value.encode_json() if isinstance(value, TextWithHoles) else value


def _build_git_accounts(
    resolution: Resolution, assignment: Assignment, provisioner: Provisioner
) -> AccountsSpec | None:
    """Return the node accounts that the provisioner must grant (C6); None unless it holds `mesh-git`.

    Every node enrolled over SSH has an account until it is revoked (G14). A mesh on a forge has no holder,
    and uses deploy keys instead.
    """
    if provisioner.keys is None or resolution.holders.get("mesh-git") != assignment.id:
        return None
    folder = resolution.bindings[assignment.id, provisioner.keys].fields["location"]
    vault = node_of(resolution.holders.get("mesh-vault", ""))
    granted = {
        name: AccountSpec(key, vault=name == vault)
        for name, node in sorted(resolution.mesh.nodes.items())
        if (key := _git_key(node)) is not None
    }
    return AccountsSpec(str(folder), granted)


def _git_key(node: Node) -> str | None:
    """Return the node's SSH key without its comment, or None if it is revoked or has no key."""
    if node.state == "revoked" or node.keys is None or node.keys.git is None:
        return None
    return " ".join(node.keys.git.split()[:2])
