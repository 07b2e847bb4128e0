"""Declare one assignment: its directories, containers, jobs, provisions and credential checks."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from hashlib import sha256
from ipaddress import ip_network

from msgspec import Struct
from msgspec.json import encode
from msgspec.structs import replace

from gitmesh.core.contract.compatibility import connection_aliases
from gitmesh.core.declare.container_spec import ContainerSpecBuilder
from gitmesh.core.declare.data_spec import build_directory_specs, last_data_providers
from gitmesh.core.declare.destinations import consumer_destinations
from gitmesh.core.declare.page_spec import with_pages
from gitmesh.core.declare.provision_spec import build_provision_spec
from gitmesh.core.declare.route_spec import (
    PortGuards,
    declared_asks,
    health_hosts,
)
from gitmesh.core.definition.reads import tree_references
from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.declaration import (
    AssignmentSpec,
    CheckSpec,
    ContainerSpec,
    FillableText,
    JobSpec,
)
from gitmesh.core.model.format_versions import awaits_upgrade
from gitmesh.core.model.http_service import HTTP_SERVICE, is_service_contract, provision_of
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.isolation import Destination
from gitmesh.core.model.lead_alias import NO_ALIAS, LeadAlias
from gitmesh.core.model.mesh import (
    Assignment,
    Module,
    ProviderKind,
)
from gitmesh.core.model.schedule import RELEASE, in_zone
from gitmesh.core.resolve.bind_requirements import used_requirements
from gitmesh.core.resolve.bindings import (
    Binding,
    waits_on_provider,
)
from gitmesh.core.resolve.checks.issuers import issuer_hosts
from gitmesh.core.resolve.connections import extra_destinations
from gitmesh.core.resolve.fields import FieldReader, as_text
from gitmesh.core.resolve.hosted_servers import hosted_server
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.core.resolve.upgrade_attempts import upgrade_images


class MeshLinks(Struct, frozen=True):
    """What the spec of an assignment needs to know about all the others. It is computed once."""

    clients: Mapping[tuple[str, str], list[Binding]]
    """The consumers' bindings, by (provider, contract)."""
    destinations: Mapping[str, set[Destination]]
    """The further ports to which each assignment connects."""
    guards: PortGuards
    revoked: frozenset[str]
    """The names of revoked nodes."""


def link_assignments(resolution: Resolution) -> MeshLinks:
    destinations = extra_destinations(resolution.reader, resolution.replicas)
    return MeshLinks(
        clients=_consumers_by_provision(resolution),
        destinations=destinations,
        guards=PortGuards(resolution.reader, resolution.replicas, destinations),
        revoked=frozenset(name for name, node in resolution.mesh.nodes.items() if node.state == "revoked"),
    )


def _consumers_by_provision(resolution: Resolution) -> dict[tuple[str, str], list[Binding]]:
    """Return the consumers' bindings, sorted and grouped by (provider, contract)."""
    clients: dict[tuple[str, str], list[Binding]] = {}
    for _, binding in sorted(resolution.bindings.items(), key=lambda item: item[0]):
        if binding.requirement.kind is ProviderKind.MODULE:
            clients.setdefault((binding.by, binding.contract.name), []).append(binding)
    return clients


def build_assignment_spec(
    resolution: Resolution, assignment: Assignment, links: MeshLinks, node: str
) -> AssignmentSpec:
    """Build the assignment's spec for `node`. For a replica's node, `resolution` is that replica's view."""
    mesh, module = resolution.mesh, configured_module(resolution.mesh, assignment)
    clients, guards = links.clients, links.guards
    builder = ContainerSpecBuilder(mesh, resolution.reader, assignment, clients, resolution.replicas)
    containers = {name: builder.container(each) for name, each in module.containers.items()}
    entry = resolution.record.of(assignment.id)
    jobs = {
        name: JobSpec(
            in_zone(each.schedule, mesh.timezone),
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
    connects = set(links.destinations.get(assignment.id, ()))
    connects |= consumer_destinations(resolution.reader, own_bindings)
    provisions = module.provides
    if (assignment.id, HTTP_SERVICE) in clients and (called := provision_of(mesh, assignment, HTTP_SERVICE)):
        provisions = {**provisions, HTTP_SERVICE: called}
    spec = AssignmentSpec(
        as_=identity_of(assignment, None),
        directories=build_directory_specs(
            own_bindings, module, resolution.record, assignment.id, links.revoked
        ),
        containers=containers,
        jobs=jobs,
        provides={
            contract: build_provision_spec(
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
        moving=last_data_providers(entry),
        ran_as=entry.ran_as,
        awaits_lead=bool(entry.former_leads),
        lead_alias=LeadAlias(assignment.id, entry.first_lead) if entry.first_lead else NO_ALIAS,
        lead_only=assignment.lead_only,
        release_images=entry.release_images,
        hosts=issuer_hosts(resolution.reader, own_bindings, node),
        upgrade_images=upgrade_images(entry, abandoned=False),
        abandoned_images=upgrade_images(entry, abandoned=True),
        guards=guards.of(f"{assignment.module}@{node}"),
        connects=tuple(sorted(connects)),
        outbound=assignment.outbound and tuple(str(ip_network(each)) for each in assignment.outbound),
        stopped=assignment.stopped,
        disposable=assignment.disposable is not None,
        templates=""
        if awaits_upgrade(mesh.gitmesh)
        else _digest_templates(resolution.reader, assignment, module),
        health_hosts=health_hosts(resolution.reader, own_bindings, containers),
    )
    callers = (
        clients.get((assignment.id, HTTP_SERVICE), ()) if is_service_contract(mesh, HTTP_SERVICE) else ()
    )
    return with_pages(spec, resolution.reader, assignment, own_bindings, callers)


def _digest_templates(reader: FieldReader, assignment: Assignment, module: Module) -> str:
    """Return a digest of the per-consumer files' definitions and own values, or "" without any."""
    found: list[object] = []
    for unit in module.runs:
        used = [each for name, each in unit.when.items() if (assignment.id, name) in reader.bindings]
        files = [*unit.files.items(), *(entry for part in used for entry in part.files.items())]
        templated = {path for path, content in files if content.each}
        for path, content in (each for each in files if each[0] in templated):
            reads = tree_references({"path": path, "text": content.text, "tree": content.tree})
            own = (each for each in reads if (assignment.id, each.requirement) in reader.bindings)
            values = [reader.text((each,), assignment.id) for each in own]
            body = (content.format, content.text, content.tree, module.sources.get(content.source))
            found.append((unit.name, path, content.each, content.owner, content.mode, body, values))
    return sha256(encode(found)).hexdigest()[:16] if found else ""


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
