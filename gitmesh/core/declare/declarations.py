"""Build each node's declaration from a resolution, with holes for secrets, logins and answers.

Holes represent values that change without a commit. A commit therefore always yields the same bytes,
declarations can be diffed, and a rotation or late answer needs no new resolution or approval.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from ipaddress import ip_network

from msgspec.structs import replace

from gitmesh.core.contract.compatibility import connection_aliases, provisioner_fields
from gitmesh.core.contract.values import narrow
from gitmesh.core.data.command_guard import guarded_by
from gitmesh.core.data.copy_commands import COPIED, copy_commands, import_command, stamp_of
from gitmesh.core.data.orphans import moved_to
from gitmesh.core.data.record_format import read_directory, read_resource
from gitmesh.core.declare.backup_spec import build_backup_specs
from gitmesh.core.declare.container_spec import ContainerSpecBuilder
from gitmesh.core.declare.destinations import consumer_destinations, provider_destinations
from gitmesh.core.declare.network import published_network
from gitmesh.core.declare.peer_spec import with_peers
from gitmesh.core.declare.registry_spec import build_registry_specs
from gitmesh.core.declare.relay_spec import build_relays, with_relay_port
from gitmesh.core.declare.replica_spec import (
    build_replica_spec,
    consumer_replicas,
    replica_destinations,
    replica_view,
)
from gitmesh.core.declare.resource_names import declared_names
from gitmesh.core.declare.route_spec import (
    PortGuards,
    certificate_options,
    declared_asks,
    health_hosts,
    proxy_options,
    request_log_options,
    site_spec,
    start_first_ports,
)
from gitmesh.core.definition.unused import contract_fields_read
from gitmesh.core.model.codec import encode
from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.declaration import (
    AccountSpec,
    AccountsSpec,
    AnswerHole,
    AnswersSpec,
    AssignmentSpec,
    CheckSpec,
    ConsumerSpec,
    ContainerSpec,
    Declaration,
    DirectorySpec,
    FillableText,
    Hole,
    JobSpec,
    ProvisionSpec,
    SecretHole,
    SecretSpec,
    StampSpec,
    TextWithHoles,
    assignment_holes,
    holes,
)
from gitmesh.core.model.format_versions import V0_2, V0_3, V0_4, V0_5, V0_6, V0_7, can_read
from gitmesh.core.model.heartbeat import TIMER_SECONDS
from gitmesh.core.model.hosted import HOSTED, is_hosted_by
from gitmesh.core.model.http_service import HTTP_SERVICE, provision_of
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.isolation import Destination
from gitmesh.core.model.lead_alias import NO_ALIAS, LeadAlias
from gitmesh.core.model.mesh import (
    Assignment,
    Json,
    Mesh,
    Module,
    Node,
    ProviderKind,
    Provision,
    Provisioner,
    RotationMode,
    Schema,
)
from gitmesh.core.model.network import with_network
from gitmesh.core.model.record import AssignmentRecord, DataOrigin, Orphan, Record
from gitmesh.core.model.reference import references
from gitmesh.core.model.remotes import RemotesSpec, key_roles
from gitmesh.core.model.replicas import lead_of
from gitmesh.core.model.route import HEALTH_PATHS, LEAD_REVOKED, SERVICE_STOPPED, START_FIRST_PORTS
from gitmesh.core.model.schedule import RELEASE, in_zone, seconds
from gitmesh.core.model.wireguard import WireGuardSpec, port_of
from gitmesh.core.resolve.bindings import (
    Binding,
    ResolvedSecret,
    consumer_identity,
    runtime_fields,
    waits_on_provider,
)
from gitmesh.core.resolve.connection_limits import connection_limit
from gitmesh.core.resolve.connections import extra_destinations
from gitmesh.core.resolve.fields import FieldReader, as_text
from gitmesh.core.resolve.hosted_servers import hosted_server
from gitmesh.core.resolve.issuers import issuer_hosts
from gitmesh.core.resolve.replica_routes import health_paths
from gitmesh.core.resolve.resolver import Resolution, used_requirements
from gitmesh.core.resolve.upgrade_attempts import upgrade_images
from gitmesh.core.resolve.upgrades import versions_to_migrate, without_versions


def build_declarations(resolution: Resolution) -> dict[str, Declaration]:
    """Return every node's declaration, by node name. `resolution` must have no refusals."""
    mesh = resolution.mesh
    network = published_network(resolution)
    if not can_read(resolution.formats, V0_2):
        network = replace(network, renamed={})
    clients = _consumers_by_provision(resolution)
    revoked = _revoked_nodes(mesh)
    extra = extra_destinations(resolution.reader, resolution.replicas)
    guards = PortGuards(resolution.reader, resolution.replicas, extra)
    specs = {
        id_: _build_assignment_spec(resolution, each, clients, revoked, guards, extra=extra, node=each.node)
        for id_, each in sorted(mesh.assignments.items())
    }
    on_node: dict[str, dict[str, AssignmentSpec]] = {}
    for id_, spec in specs.items():
        spec = with_peers(resolution, id_, with_relay_port(resolution, id_, spec))
        stamps = _build_stamps(resolution, specs, id_)
        if bring := _build_copy_commands(resolution, specs, id_, revoked, stamps):
            spec = replace(spec, bring=bring, stamps={name: stamps[name] for name in bring if name in stamps})
        for name, source in mesh.assignments[id_].awaited.items():
            command = (
                None
                if source.node in revoked
                else import_command(mesh.name, specs, f"{id_}.{name}", source, resolution.formats)
            )
            commands = {each: how for each, how in {**spec.bring, name: command}.items() if how is not None}
            spec = replace(spec, moving={**spec.moving, name: source.where}, bring=commands)
        at = mesh.assignments[id_].node
        on_node.setdefault(at, {})[id_] = _with_guards(spec, at) if spec.bring else spec
    for id_ in sorted(resolution.replicas):  # `specs` omits them, since it feeds backups and copy commands
        lead, view = mesh.assignments[lead_of(mesh, id_)], replica_view(resolution, id_)
        local = _build_assignment_spec(view, lead, clients, revoked, guards, extra=extra, node=node_of(id_))
        spec = build_replica_spec(local, lead.id, specs[lead.id], resolution.formats)
        spec = with_relay_port(resolution, id_, spec)
        on_node.setdefault(node_of(id_), {})[id_] = with_peers(resolution, id_, spec)
    declarations = {}
    backups = build_backup_specs(resolution, specs)
    for name, node in sorted(mesh.nodes.items()):
        assignments = on_node.get(name, {})
        bare = Declaration(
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
            remotes=build_remotes_spec(resolution, name) if can_read(resolution.formats, V0_3) else None,
            backup=backups.get(name),
            isolation=mesh.isolation if can_read(resolution.formats, V0_4) else None,
            relays=build_relays(resolution, name),
            error_excerpts=mesh.error_excerpts,
            check_images=mesh.check_images and name == node_of(resolution.holders.get("mesh-vault", "")),
            poll_interval=seconds(mesh.poll_interval) if mesh.poll_interval else TIMER_SECONDS,
            transfers={
                id_: each.spec for id_, each in resolution.record.transfers.items() if name in each.spec.nodes
            },
        )
        declarations[name] = with_network(_with_hole_specs(resolution, bare), network)
    return declarations


def build_remotes_spec(resolution: Resolution, node: str) -> RemotesSpec:
    """Return the remotes that `node` must use, and the deploy keys that it needs for them."""
    mesh = resolution.mesh
    spec = RemotesSpec(mesh.origin, mesh.mailbox or mesh.origin)
    if mesh.forge is None or not mesh.forge.host_keys:
        return spec
    is_controller = node == node_of(resolution.holders.get("mesh-controller", ""))
    keys = key_roles(mesh.forge.kind, controller=is_controller)
    return replace(spec, keys=keys, host_keys=mesh.forge.host_keys)


def _with_guards(spec: AssignmentSpec, node: str) -> AssignmentSpec:
    """Return `spec` with copy and stamp commands that run only while `node` awaits the data."""
    return replace(
        spec,
        bring={name: each and guarded_by(node, each) for name, each in spec.bring.items()},
        stamps={
            name: replace(each, command=guarded_by(node, each.command)) for name, each in spec.stamps.items()
        },
    )


def _build_stamps(
    resolution: Resolution, specs: Mapping[str, AssignmentSpec], id_: str
) -> dict[str, StampSpec]:
    """Return, by moved requirement, the stamp that distinguishes its data from an older copy."""
    entry = resolution.record.of(id_)
    found = {
        name: stamp_of(resolution.mesh.name, specs, f"{id_}.{name}", each.stamp)
        for name, each in entry.returns.items()
        if entry.providers.get(name) == each.provider
    }
    return {name: each for name, each in found.items() if each is not None}


def _build_copy_commands(
    resolution: Resolution,
    specs: Mapping[str, AssignmentSpec],
    id_: str,
    revoked: Collection[str],
    stamps: Mapping[str, StampSpec],
) -> dict[str, str]:
    """Return, by requirement, the command that copies its data from the previous provider.

    An operator may set `moved` too early, so the entry remains until the service works at the new provider.
    The entry is empty if there is no command.
    """
    entry = resolution.record.of(id_)
    assignment = resolution.mesh.assignments[id_]
    if not (entry.leaving or assignment.from_) or not can_read(resolution.formats, V0_2):
        return {}
    arrived = (name for name in entry.leaving if read_resource(entry, name).is_claimed_copy)
    contracts = resolution.mesh.contracts
    sources = {
        name: entry.leaving[name]
        for name in arrived
        if name in entry.resources and contracts[entry.resources[name].contract].keeps_content
    }
    # Never copy from a revoked node, which may be compromised.
    origins = {name: at for name, at in {**sources, **entry.data_at}.items() if node_of(at) not in revoked}
    mesh, formats = resolution.mesh.name, resolution.formats
    outside = {
        name: ""
        if source.node in revoked
        else import_command(mesh, specs, f"{id_}.{name}", source, formats) or ""
        for name, source in assignment.from_.items()
        if assignment.was_copied(name) and name not in (*entry.leaving, *entry.had)
    }
    return (
        outside
        | dict.fromkeys(sources, "")
        | copy_commands(mesh, specs, id_, origins=origins, stamps=stamps, formats=formats)
    )


def _last_data_providers(entry: AssignmentRecord) -> dict[str, str]:
    """Map moving requirements to their data's last provider: the current one if it may not have left."""
    return {
        name: entry.providers[name] if read_resource(entry, name).may_not_have_left else at
        for name, at in entry.data_at.items()
    }


def _orphans_to_purge(resolution: Resolution, node: str) -> dict[str, Orphan]:
    """Return the orphans that `node` must purge, by ID.

    A directory's former location names its current assignment, whose report the node waits for.
    """
    found = {id_: each for id_, each in resolution.record.purging.items() if each.node == node}
    if can_read(resolution.formats, V0_2):
        for id_, each in found.items():
            found[id_] = replace(each, assignment=moved_to(resolution.record, each) or each.assignment)
    return without_versions(found)


def _consumers_by_provision(resolution: Resolution) -> dict[tuple[str, str], list[Binding]]:
    """Return the consumers' bindings, sorted and grouped by (provider, contract)."""
    clients: dict[tuple[str, str], list[Binding]] = {}
    for _, binding in sorted(resolution.bindings.items(), key=lambda item: item[0]):
        if binding.requirement.kind is ProviderKind.MODULE:
            clients.setdefault((binding.by, binding.contract.name), []).append(binding)
    return clients


def _build_assignment_spec(
    resolution: Resolution,
    assignment: Assignment,
    clients: Mapping[tuple[str, str], list[Binding]],
    revoked: Collection[str],
    guards: PortGuards,
    *,
    extra: Mapping[str, set[Destination]],
    node: str,
) -> AssignmentSpec:
    """Build the assignment's spec for `node`. For a replica's node, `resolution` is that replica's view."""
    mesh, module = resolution.mesh, configured_module(resolution.mesh, assignment)
    listed = resolution.replicas if can_read(resolution.formats, V0_6) else {}
    builder = ContainerSpecBuilder(mesh, resolution.reader, assignment, clients, listed)
    containers = {name: builder.container(each) for name, each in module.containers.items()}
    entry = resolution.record.of(assignment.id)
    jobs = {
        name: JobSpec(
            in_zone(each.schedule, mesh.timezone) if can_read(resolution.formats, V0_2) else each.schedule,
            each.where,
            each.container,
            builder.container(each.spec),
            generation=sum(entry.begun.values()) if each.schedule == RELEASE else 0,
        )
        for name, each in module.jobs.items()
    }
    containers, jobs = _merge_job_mounts(containers, jobs)
    own_bindings = [
        resolution.bindings[assignment.id, each.name]
        for each in used_requirements(mesh, assignment)
        if (assignment.id, each.name) in resolution.bindings
    ]
    connects = set(extra.get(assignment.id, ()))
    if can_read(resolution.formats, V0_4):
        connects |= consumer_destinations(resolution.reader, own_bindings)
    provisions = module.provides
    if (assignment.id, HTTP_SERVICE) in clients and (called := provision_of(mesh, assignment, HTTP_SERVICE)):
        provisions = {**provisions, HTTP_SERVICE: called}
    return AssignmentSpec(
        as_=identity_of(assignment, None),
        directories=_build_directory_specs(
            own_bindings,
            module,
            resolution.record,
            assignment.id,
            revoked if can_read(resolution.formats, V0_2) else frozenset(),
        ),
        containers=containers,
        jobs=jobs,
        provides={
            contract: _build_provision_spec(
                resolution,
                assignment,
                provision,
                clients.get((assignment.id, contract), []),
                guards,
                node=node,
            )
            for contract, provision in provisions.items()
        },
        needs=tuple(
            sorted({each.by for each in own_bindings if waits_on_provider(mesh, each)} - {assignment.id})
        ),
        checks=_build_credential_checks(resolution, own_bindings),
        moving=_last_data_providers(entry),
        ran_as=entry.ran_as,
        awaits_lead=bool(entry.former_leads),
        lead_alias=LeadAlias(assignment.id, entry.first_lead) if entry.first_lead else NO_ALIAS,
        lead_only=assignment.lead_only,
        release_images=entry.release_images,
        hosts=issuer_hosts(resolution.reader, own_bindings, node)
        if can_read(resolution.formats, V0_3)
        else {},
        upgrade_images=upgrade_images(entry, abandoned=False),
        abandoned_images=upgrade_images(entry, abandoned=True),
        guards=guards.of(f"{assignment.module}@{node}"),
        connects=tuple(sorted(connects)),
        outbound=assignment.outbound and tuple(str(ip_network(each)) for each in assignment.outbound),
        stopped=assignment.stopped,
        disposable=assignment.disposable is not None,
        health_hosts=health_hosts(resolution.reader, own_bindings, containers)
        if can_read(resolution.formats, V0_4)
        else {},
        site=site_spec(resolution.reader, own_bindings, containers)
        if can_read(resolution.formats, V0_6)
        else None,
    )


def _revoked_nodes(mesh: Mesh) -> frozenset[str]:
    return frozenset(name for name, node in mesh.nodes.items() if node.state == "revoked")


def _merge_job_mounts(
    containers: Mapping[str, ContainerSpec], jobs: Mapping[str, JobSpec]
) -> tuple[dict[str, ContainerSpec], dict[str, JobSpec]]:
    """Return (containers, jobs) with each `in` job's files and mounts moved to its container."""
    hosts, guests = dict(containers), dict(jobs)
    for name, job in jobs.items():
        host = hosts.get(job.container or "")
        if job.where == "in" and host is not None and (job.spec.files or job.spec.mounts):
            files, mounts = {**job.spec.files, **host.files}, {**job.spec.mounts, **host.mounts}
            folders = tuple(sorted({*job.spec.copied_folders, *host.copied_folders}))
            hosts[job.container or ""] = replace(host, files=files, mounts=mounts, copied_folders=folders)
            guests[name] = replace(job, spec=replace(job.spec, files={}, mounts={}, copied_folders=()))
    return hosts, guests


def _last_source_node(entry: AssignmentRecord, name: str) -> str | None:
    """Return the source node of a directory's pending or latest move, or None."""
    last = entry.moving.get(name) or entry.came.get(name)
    return None if last is None else last.node


def _earlier_origins(entry: AssignmentRecord, name: str, revoked: Collection[str]) -> tuple[DataOrigin, ...]:
    """Return where else a directory's data may be, besides its latest source, newest first."""
    places = entry.unconfirmed.get(name, ())
    last = entry.moving.get(name, places[-1] if places else None)
    return tuple(each for each in reversed(places) if each != last and each.node not in revoked)


def _vacated_local_path(entry: AssignmentRecord, name: str, id_: str) -> str | None:
    """Return the path on the same node that a directory left according to `moved`, or None.

    Nodes remember paths by assignment ID, so they know none after a rename.
    """
    places = () if name in entry.moving else entry.unconfirmed.get(name, ())
    return places[-1].location if places and places[-1].node == node_of(id_) else None


def _build_directory_specs(
    own_bindings: Iterable[Binding], module: Module, record: Record, id_: str, revoked: Collection[str]
) -> dict[str, DirectorySpec]:
    subs: dict[str, set[str]] = {}
    entry = record.of(id_)
    earlier = versions_to_migrate(module, entry, record)
    for container in module.runs:
        for mount in container.mounts.values():
            if mount.sub:
                subs.setdefault(mount.requirement, set()).add(mount.sub)
    directories = {
        each.requirement.name: each
        for each in own_bindings
        if each.requirement.kind is ProviderKind.HOST and each.requirement.contract == "directory"
    }
    return {
        name: DirectorySpec(
            location=str(each.fields["location"]),
            owner=str(each.requirement.asks.get("owner", "")),
            mode=str(each.requirement.asks.get("mode", "")),
            subs=tuple(sorted(subs.get(name, ()))),
            moving=entry.moving.get(name),
            was=each.requirement.was,
            begun=entry.begun.get(name, 0),
            lost=_last_source_node(entry, name) in revoked,
            moved=read_directory(entry, name, node_of(id_)).must_exist,
            earlier=earlier.get(name),
            came=entry.came.get(name),
            unconfirmed=_earlier_origins(entry, name, revoked),
            left=_vacated_local_path(entry, name, id_),
            replacing=entry.replacing.get(name, ""),
        )
        for name, each in directories.items()
    }


def _build_provision_spec(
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
    if provisioner.adapter == "exec" and can_read(resolution.formats, V0_7):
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
    if not can_read(resolution.formats, V0_2) or resolution.mesh.contracts[contract].credential is None:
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
    connects = provider_destinations(reader, client) if can_read(resolution.formats, V0_4) else set()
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
        connects=tuple(sorted(connects | replica_destinations(resolution, client))),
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
        and can_read(resolution.formats, V0_2)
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
    if not can_read(resolution.formats, V0_5):
        return {}
    schemas, module = _answer_schemas(resolution, client), resolution.mesh.modules[client.consumer.module]
    read = contract_fields_read(module, client.requirement.name, client.contract)
    return schemas if read & schemas.keys() else {}


def _answer_schemas(resolution: Resolution, binding: Binding) -> dict[str, Schema]:
    return {
        name: narrow(binding.contract.fields[name].schema, binding.requirement.narrow.get(name, {}))[0]
        for name in runtime_fields(resolution.mesh, binding)
    }


def _adapter_name(provision: Provision) -> str | None:
    return None if provision.provisioner is None else provision.provisioner.adapter


def _encode_holes(value: Json) -> Json:
    return value.encode_json() if isinstance(value, TextWithHoles) else value


def _build_credential_checks(resolution: Resolution, own_bindings: Iterable[Binding]) -> dict[str, CheckSpec]:
    """Return, by requirement, how to test each credential that a provider must first apply (D2)."""
    checks = {}
    for each in own_bindings:
        id_ = f"{each.consumer.id}.{each.requirement.name}"
        secret = resolution.secrets.get(id_)
        credential = each.contract.credential
        if secret is not None and credential is not None and secret.applier is not None:
            fields = _non_secret_fields(resolution.reader, each)
            jobs = resolution.mesh.modules[each.consumer.module].jobs.values()
            if credential.check == "postgres" and any(job.schedule == RELEASE for job in jobs):
                extensions = declared_asks(resolution.reader, each).get("extensions", ())
                fields["extensions"] = " ".join(map(str, extensions))
            if server := hosted_server(resolution.mesh, resolution.bindings, each.by, each.contract.name):
                fields["authority"] = server.authority
            checks[each.requirement.name] = CheckSpec(credential.check, id_, fields)
    return checks


def _non_secret_fields(reader: FieldReader, binding: Binding) -> dict[str, FillableText]:
    return {
        name: as_text(reader.field(binding.consumer.id, binding.requirement.name, name))
        for name, declared in binding.contract.fields.items()
        if not declared.secret and (declared.derived is None or name in connection_aliases(binding.contract))
    }


# --- secrets and answers ----------------------------------------------------------------------------


def _with_hole_specs(resolution: Resolution, bare: Declaration) -> Declaration:
    """Return the declaration with specs for the secrets and answers that it uses."""
    own = [each.credential for each in bare.registries.values() if each.credential is not None]
    found = (
        *(hole for text in own for hole in holes(text)),
        *(hole for spec in bare.assignments.values() for hole in assignment_holes(spec)),
    )
    presents = {hole.secret for hole in found if not isinstance(hole, AnswerHole)}
    presents |= bare.backup.secrets if bare.backup else set()
    local_keys = set()  # lending such a key must not lift the checks that protect its owner's data
    for id_, spec in bare.assignments.items():
        lead = spec.lead or id_
        for name in resolution.mesh.assignments[lead].keys_from:
            if not spec.lead:
                presents.add(f"{id_}.{name}")  # or the vault would drop the key of the service's earlier data
            if node_of(borrowed := resolution.bindings[lead, name].borrowed) == bare.node:
                local_keys.add(borrowed)
    provisions = [each for spec in bare.assignments.values() for each in spec.provides.values()]
    applies = {
        consumer.secret
        for provision in provisions
        if provision.adapter is not None
        for consumer in provision.consumers
        if consumer.secret is not None
    }
    admins = {each.admin for each in provisions if each.admin is not None}
    secret_ids = sorted((presents | applies | admins) & resolution.secrets.keys())
    lent_secrets = _lent_secrets(resolution, bare) - local_keys
    return replace(
        bare,
        secrets={
            each: _secret_spec(
                resolution.secrets[each], bare.node, each in presents, each in applies, each in lent_secrets
            )
            for each in secret_ids
        },
        answers=_build_answer_specs(resolution, found),
    )


def _lent_secrets(resolution: Resolution, bare: Declaration) -> set[str]:
    """Return the IDs of providers' own secrets that other assignments on this node read."""
    return {
        hole.secret
        for id_, spec in bare.assignments.items()
        for hole in assignment_holes(spec)
        if isinstance(hole, SecretHole)
        and resolution.secrets[hole.secret].own
        and resolution.secrets[hole.secret].assignment != id_
    }


def _secret_spec(
    secret: ResolvedSecret, node: str, presents: bool, applies: bool, is_lent: bool
) -> SecretSpec:
    """Build the spec of a secret that a node logs in with (`presents`) or sets (`applies`).

    `is_lent` means that another assignment on the node reads it too, which forces `takes: start`.
    """
    if secret.own:
        role = "own" if secret.assignment.endswith(f"@{node}") else "present"
    elif applies:
        role = "apply+present" if presents else "apply"
    else:
        role = "present"
    # `takes` describes only the owner. Consumers of a lent secret read it at start.
    takes = str(RotationMode.START) if is_lent else secret.takes
    return SecretSpec(
        assignment=secret.assignment,
        field=secret.field,
        schema=secret.schema,
        role=role,
        takes=takes,
        by=secret.applier,
        logins=secret.logins,
        disposable=secret.disposable,
    )


def _build_answer_specs(resolution: Resolution, found: Iterable[Hole]) -> dict[str, AnswersSpec]:
    answers = {}
    for to in sorted({hole.to for hole in found if isinstance(hole, AnswerHole)}):
        assignment, _, requirement = to.partition(".")
        binding = resolution.bindings[assignment, requirement]
        fields = _answer_schemas(resolution, binding)
        node = resolution.mesh.assignments[binding.by].node
        answers[to] = AnswersSpec(binding.by, node, fields, resolution.mesh.rotations.get(to, 0))
    return answers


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
