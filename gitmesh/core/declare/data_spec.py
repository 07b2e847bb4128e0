"""Declare where an assignment's data is and was, and how an operator copies it during a manual move."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from gitmesh.core.data.command_guard import guarded_by
from gitmesh.core.data.copy_commands import copy_commands, import_command, stamp_of
from gitmesh.core.data.record_format import read_directory, read_resource
from gitmesh.core.model.declaration import (
    AssignmentSpec,
    DirectorySpec,
    StampSpec,
)
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import (
    Module,
    ProviderKind,
)
from gitmesh.core.model.record import AssignmentRecord, DataOrigin, Record
from gitmesh.core.resolve.bindings import (
    Binding,
)
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.core.resolve.upgrades import versions_to_migrate


def build_directory_specs(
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


def last_data_providers(entry: AssignmentRecord) -> dict[str, str]:
    """Map moving requirements to their data's last provider: the current one if it may not have left."""
    return {
        name: entry.providers[name] if read_resource(entry, name).may_not_have_left else at
        for name, at in entry.data_at.items()
    }


def with_manual_moves(
    resolution: Resolution, specs: Mapping[str, AssignmentSpec], id_: str, revoked: Collection[str]
) -> AssignmentSpec:
    """Return the spec `id_` with the commands that bring its data from another provider or container."""
    mesh, spec = resolution.mesh, specs[id_]
    stamps = _build_stamps(resolution, specs, id_)
    if bring := _build_copy_commands(resolution, specs, id_, revoked, stamps):
        spec = replace(spec, bring=bring, stamps={name: stamps[name] for name in bring if name in stamps})
    for name, source in mesh.assignments[id_].awaited.items():
        command = (
            None if source.node in revoked else import_command(mesh.name, specs, f"{id_}.{name}", source)
        )
        commands = {each: how for each, how in {**spec.bring, name: command}.items() if how is not None}
        spec = replace(spec, moving={**spec.moving, name: source.where}, bring=commands)
    return _with_guards(spec, mesh.assignments[id_].node) if spec.bring else spec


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
    if not (entry.leaving or assignment.from_):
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
    mesh = resolution.mesh.name
    outside = {
        name: "" if source.node in revoked else import_command(mesh, specs, f"{id_}.{name}", source) or ""
        for name, source in assignment.from_.items()
        if assignment.was_copied(name) and name not in (*entry.leaving, *entry.had)
    }
    return (
        outside | dict.fromkeys(sources, "") | copy_commands(mesh, specs, id_, origins=origins, stamps=stamps)
    )
