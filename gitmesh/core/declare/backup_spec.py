"""Build each node's backup declaration, including the list of data that no backup covers."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from gitmesh.core.data.copy_commands import server_of
from gitmesh.core.model.backup import BackupSet, BackupSpec, DumpSpec, FinalSpec, RemovedState
from gitmesh.core.model.declaration import AssignmentSpec, SecretHole, assignment_holes
from gitmesh.core.model.hosted import NOT_BACKED_UP, is_hosted_by
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh_registry import registry_requirement
from gitmesh.core.model.record import Resource
from gitmesh.core.model.schedule import in_zone
from gitmesh.core.model.transfer import Participant
from gitmesh.core.model.wal import LogSpec
from gitmesh.core.resolve import backups
from gitmesh.core.resolve.bind_requirements import used_requirements
from gitmesh.core.resolve.final_points import final_data
from gitmesh.core.resolve.resolver import Resolution


def build_backup_specs(resolution: Resolution, specs: Mapping[str, AssignmentSpec]) -> dict[str, BackupSpec]:
    """Return the backup declarations by node; none if backups are disabled."""
    mesh = resolution.mesh
    if mesh.backup is None:
        return {}
    sets: dict[str, dict[str, BackupSet]] = {node: {} for node in mesh.nodes}
    served: dict[str, list[DumpSpec]] = {node: [] for node in mesh.nodes}
    uncovered: dict[str, dict[str, str]] = {node: {} for node in mesh.nodes}
    for id_ in specs:
        if not backups.is_application(mesh, id_) or mesh.nodes[node_of(id_)].state == "revoked":
            continue
        found = _build_set(resolution, specs, id_)
        uncovered[node_of(id_)].update(_uncovered_data(resolution, specs, id_, found))
        if found.passwords and (found.directories or found.databases):
            sets[node_of(id_)][id_] = found
            for each in found.databases.values():
                served[node_of(each.provider)].append(each)
    settings = replace(
        mesh.backup, schedule=in_zone(mesh.backup.schedule, mesh.timezone), exclude=(), schedules={}
    )
    settings = replace(settings, before_release=())
    vault = node_of(resolution.holders.get("mesh-vault", ""))
    states = resolution.record.removed_backups.items()
    removed = {identity: state for identity, state in states if state is not RemovedState.PURGED}
    removed |= dict.fromkeys(resolution.record.final_points, RemovedState.SAVING)
    final = {
        identity: _build_final(resolution, specs, identity) for identity in resolution.record.final_points
    }
    borrowed = backups.borrowed_passwords(resolution.record)
    final_dumps = [dump for each in final.values() for dump in each.databases.values()]
    logs, without_log = _build_logs(resolution, specs)
    return {
        node: BackupSpec(
            settings=settings,
            credential=backups.credential_id(node),
            sets=sets[node],
            served=tuple(sorted(served[node], key=lambda each: each.password.partition("."))),
            uncovered=uncovered[node],
            removed=removed if node == vault else {},
            final={identity: each for identity, each in final.items() if node_of(each.assignment) == node},
            kept_logins=tuple(sorted(each.name for each in final_dumps if node_of(each.provider) == node)),
            borrowed=tuple(each for each in borrowed if node_of(each) == node),
            served_final=tuple(_served_final(final.values(), node)),
            logs={id_: each for id_, each in logs.items() if id_ in sets[node]},
            without_log={id_: why for id_, why in without_log.items() if node_of(id_) == node},
        )
        for node in mesh.nodes
    }


def _build_logs(
    resolution: Resolution, specs: Mapping[str, AssignmentSpec]
) -> tuple[dict[str, LogSpec], dict[str, str]]:
    """Return the servers that `continuous` covers, and why it does not cover the others."""
    mesh, logs, without_log = resolution.mesh, {}, {}
    for id_, spec in specs.items() if mesh.backup and mesh.backup.continuous else ():
        why = backups.why_no_log(mesh, id_)
        if why is None:
            continue
        contract = next((name for name, each in spec.provides.items() if each.adapter == "postgres"), "")
        if not why and (server := server_of(mesh.name, specs, id_, contract)):
            passwords = backups.password_ids(resolution.record, id_)
            container = server.container.rpartition(".")[2]
            logs[id_] = LogSpec(container=container, contract=contract, passwords=passwords)
        else:
            without_log[id_] = why or "none of its containers publishes the server's port"
    return logs, without_log


def _build_set(resolution: Resolution, specs: Mapping[str, AssignmentSpec], id_: str) -> BackupSet:
    mesh, spec = resolution.mesh, specs[id_]
    read = (
        resolution.secrets[each.secret] for each in assignment_holes(spec) if isinstance(each, SecretHole)
    )
    databases = dict(_build_dumps(resolution, specs, id_))
    is_server = any(map(backups.is_dumped, mesh.modules[module_of(id_)].provides.values()))
    schedules = mesh.backup.schedules if mesh.backup else {}
    schedule = schedules.get(id_) or schedules.get(module_of(id_))
    if not schedule and registry_requirement(mesh.modules[module_of(id_)]):
        schedule = "hourly"  # a recovery needs the latest release, even if the data is from last night
    requirements = used_requirements(mesh, mesh.assignments[id_])
    marked = {each.name: each.backup_live for each in requirements if each.backup_live}
    keys = {
        each.id.partition(".")[2]: each.id
        for each in read
        if each.own and each.assignment == id_ and each.takes != "start" and each.of is None
    }
    keys |= {name: resolution.bindings[id_, name].borrowed for name in mesh.assignments[id_].keys_from}
    can_dump = all(each.reader or not specs[each.provider].stopped for each in databases.values())
    return BackupSet(
        passwords=backups.password_ids(resolution.record, id_),
        directories={
            name: patterns
            for name in spec.directories
            if (patterns := backups.exclusions(mesh, id_, name)) is not None
        },
        databases=databases,
        live=marked,
        keys=keys,
        schedule=in_zone(schedule, mesh.timezone) if schedule else "",
        before_release=backups.saves_before_release(mesh, resolution.record, id_),
        scheduled=not is_server and can_dump and not spec.awaits_lead,
    )


def _build_dumps(
    resolution: Resolution, specs: Mapping[str, AssignmentSpec], id_: str
) -> Iterator[tuple[str, DumpSpec]]:
    mesh, record = resolution.mesh, resolution.record
    for name in backups.dumped_requirements(mesh, record, id_):
        provider, resource = record.of(id_).providers[name], record.of(id_).resources[name]
        password = backups.dump_password_id(record, id_, name)
        dump = _build_dump(resolution, specs, provider, resource, password)
        if dump and backups.exclusions(mesh, id_, name) is not None:
            reader = _dump_reader(resolution, id_) if specs[provider].stopped else None
            yield name, replace(dump, reader=reader)


def _build_dump(
    resolution: Resolution,
    specs: Mapping[str, AssignmentSpec],
    provider: str,
    resource: Resource,
    password: str,
) -> DumpSpec | None:
    server = server_of(resolution.mesh.name, specs, provider, resource.contract)
    provision = specs[provider].provides[resource.contract]
    if not ((server or provision.adapter == "s3") and provision.address and provision.port):
        return None
    return DumpSpec(
        engine=str(provision.adapter),
        provider=provider,
        image=specs[provider].containers[server.container.rpartition(".")[2]].image if server else "",
        address=provision.address,
        port=provision.port,
        name=resource.as_,
        password=password,
        resource=provision.names.get(resource.as_, ""),
    )


def _build_final(resolution: Resolution, specs: Mapping[str, AssignmentSpec], identity: str) -> FinalSpec:
    data, dumps = final_data(resolution.record, identity), {}
    for each in data:
        is_served = each.where in specs and each.contract in specs[each.where].provides
        resource = Resource(each.contract, each.as_)
        if is_served and (dump := _build_dump(resolution, specs, each.where, resource, "")):
            reader = _dump_reader(resolution, each.assignment) if specs[each.where].stopped else None
            dumps[each.requirement] = replace(dump, reader=reader)
    return FinalSpec(data[0].assignment, resolution.record.final_points[identity][0], dumps)


def _served_final(final: Iterable[FinalSpec], node: str) -> Iterator[FinalSpec]:
    for each in sorted(final, key=lambda each: each.request):
        dumps = each.databases.items()
        if stopped := {name: dump for name, dump in dumps if dump.reader and node_of(dump.provider) == node}:
            yield replace(each, databases=stopped)


def _dump_reader(resolution: Resolution, id_: str) -> Participant | None:
    """Return the assignment's node, or None if it has not enrolled."""
    node = resolution.mesh.nodes[node_of(id_)]
    if node.keys is None:
        return None
    return Participant(node.address, node.keys.sign, node.keys.seal, node.keys.epoch)


def _uncovered_data(
    resolution: Resolution, specs: Mapping[str, AssignmentSpec], id_: str, saved: BackupSet
) -> Iterator[tuple[str, str]]:
    """Yield the ID of each requirement whose data is not saved, with the reason."""
    mesh, entry = resolution.mesh, resolution.record.of(id_)
    dumped = set(backups.dumped_requirements(mesh, resolution.record, id_))
    for each in used_requirements(mesh, mesh.assignments[id_]):
        name, provider = each.name, entry.providers.get(each.name, "")
        if (name in specs[id_].directories or name in dumped) and backups.exclusions(mesh, id_, name) is None:
            yield f"{id_}.{name}", "excluded in mesh.yaml"
        elif each.contract == "volume":
            yield f"{id_}.{name}", "a volume"
        elif each.contract == "access" and each.asks.get("allow") == "write":
            yield f"{id_}.{name}", "a host path that the mesh does not manage"
        elif is_hosted_by(mesh, provider, each.contract):
            yield f"{id_}.{name}", NOT_BACKED_UP
        elif provider in specs and name not in saved.databases:
            has_data = mesh.contracts[each.contract].keeps_content or each.contract == backups.BUCKET
            if name in dumped or (has_data and not specs[provider].directories):
                yield f"{id_}.{name}", f"stored by {module_of(provider)} outside the mesh's directories"
