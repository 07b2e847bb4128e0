"""Find the nodes that a change affects, by comparing digests of the inputs of their declarations.

Every field of a resolution is an input of every node, unless this module assigns its rows to nodes or hides
it from the builders. Rows are hashed whole. A new field can therefore cost time, but cannot be overlooked.

If a builder starts to read another node's data, link the two nodes in `digest_inputs` and add an edit to
`tests/core/random_edits.py`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Set
from hashlib import sha256
from itertools import groupby
from operator import attrgetter
from typing import TypeVar

from msgspec import Struct
from msgspec.json import Encoder, encode
from msgspec.structs import astuple, replace

from gitmesh.core.declare.route_spec import guarded_ports
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Module, ProviderKind, Requirement
from gitmesh.core.model.record import Record
from gitmesh.core.model.reference import references
from gitmesh.core.model.replicas import copy_ids, replica_ids
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.checks.routes import route_options
from gitmesh.core.resolve.connections import extra_destinations
from gitmesh.core.resolve.registries import registry_hosts
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.core.resolve.service_calls import service_calls

Model = TypeVar("Model", bound=Struct)

_encode_sorted = Encoder(order="deterministic").encode
"""For the record, whose key order is arbitrary."""
_ID_SEPARATORS = bytes.maketrans(b"@.", b'""')
_binding_fields = attrgetter(
    *sorted({*Binding.__struct_fields__} - {"consumer", "requirement", "contract", "rule"})
)
"""`rule` only explains a choice. The other three are hashed separately."""


class NodeInputs(Struct, frozen=True, array_like=True):
    """The digest of a node's `own` inputs, and of those `exported` to others: its settings and providers.

    `links` are the nodes whose exports it reads, or whose documents it contributes to.
    """

    own: bytes
    exported: bytes
    links: frozenset[str]


class Inputs(Struct, frozen=True):
    shared: bytes
    nodes: Mapping[str, NodeInputs]


def affected_nodes(old: Inputs, new: Inputs) -> set[str]:
    """Return the nodes with changed inputs, together with all nodes that they link to."""
    names = old.nodes.keys() | new.nodes.keys()
    if old.shared != new.shared:
        return names
    links = [(name, to) for side in (old, new) for name, each in side.nodes.items() for to in each.links]
    changed = {name for name, _ in old.nodes.items() ^ new.nodes.items()}
    before, after = ({(name, each.exported) for name, each in side.nodes.items()} for side in (old, new))
    readers = _reachable({name for name, _ in before ^ after}, ((to, name) for name, to in links))
    return _reachable(changed | readers, links)


def _reachable(start: Set[str], links: Iterable[tuple[str, str]]) -> set[str]:
    targets: dict[str, list[str]] = {}
    for name, to in links:
        targets.setdefault(name, []).append(to)
    found = list(start)
    for name in found:
        found += targets.pop(name, ())
    return set(found)


def select_nodes(resolution: Resolution, nodes: Collection[str]) -> Resolution:
    """Restrict the resolution to `nodes` from `affected_nodes`, omitting consumers on other nodes."""
    mesh, record = resolution.mesh, resolution.record
    assignments = {id_: each for id_, each in mesh.assignments.items() if each.node in nodes}
    selected = replace(
        resolution,
        mesh=replace(
            mesh,
            nodes={name: each for name, each in mesh.nodes.items() if name in nodes},
            assignments=assignments,
        ),
        record=replace(record, assignments={id_: record.of(id_) for id_ in sorted(assignments)}),
        bindings={key: each for key, each in resolution.bindings.items() if key[0] in assignments},
        replicas={id_: each for id_, each in resolution.replicas.items() if node_of(id_) in nodes},
        secrets={id_: each for id_, each in resolution.secrets.items() if node_of(id_) in nodes},
    )
    return _hide_resolver_state(selected)


def _hide_resolver_state(resolution: Resolution) -> Resolution:
    """Remove fields that change often and that only the resolver reads. A builder that uses one fails."""
    resolver_only = ("unassigned", "next_orphan", "next_transfer", "restored", "copy_ports", "architectures")
    return replace(
        _without(resolution, "ports", "taken_up"),
        mesh=_without(resolution.mesh, "purges", "dropped_in", "overrides", "catalogues"),
        record=_without(resolution.record, *resolver_only),
    )


def _without(struct: Model, *names: str) -> Model:
    return replace(struct, **dict.fromkeys(names))


def _shared_inputs(resolution: Resolution) -> tuple[object, ...]:
    """Return everything except the tables that `digest_inputs` divides among nodes."""
    rest = _hide_resolver_state(resolution)
    return (
        _without(rest, "mesh", "record", "bindings", "secrets", "replicas"),
        _without(
            rest.mesh,
            "nodes",
            "assignments",
            "modules",
            "values",
            "handed",
            "rotations",
            "cut_off",
            "reveals",
        ),
        _encode_sorted(
            _without(rest.record, "assignments", "backups", "orphans", "purged", "purging", "transfers")
        ),
    )


def digest_inputs(resolution: Resolution) -> Inputs:
    """Return the digests of everything that declarations and slices are built from."""
    mesh, record = resolution.mesh, resolution.record
    exported = {name: sha256(encode(each)) for name, each in mesh.nodes.items()}
    own = {name: sha256() for name in mesh.nodes}
    links = {name: set(map(node_of, resolution.holders.values())) for name in mesh.nodes}
    for name, node in mesh.nodes.items():
        if node.successor and node.successor in mesh.nodes:  # it forwards ports to services there
            links[name].add(node.successor)
    words = {each.as_.encode(): node_of(id_) for id_, each in record.assignments.items()}
    words |= {name.encode(): name for name in mesh.nodes}

    def named_nodes(row: bytes) -> set[str]:
        """Return the nodes that any field of a row refers to, by name, ID or identity."""
        return {words[each] for each in words.keys() & row.translate(_ID_SEPARATORS).split(b'"')}

    digests = {}
    called = {each.by for each in service_calls(mesh, resolution.bindings)}
    # Unlike JSON, `repr` distinguishes a module's texts from its lists.
    modules = {
        name: _digest_repr((each, mesh.values.get(each.source_name))) for name, each in mesh.modules.items()
    }
    for id_, each in mesh.assignments.items():
        entry = record.of(id_)
        row = _encode_sorted(
            (astuple(each), astuple(entry), modules[each.module], record.backups.get(entry.as_))
        )
        digests[id_] = (exported if mesh.modules[each.module].provides or id_ in called else own)[each.node]
        digests[id_].update(row)
        links[each.node] |= named_nodes(row)
        for replica in replica_ids(each):  # the copies are built together, and reach providers via the lead
            bound = [_binding_fields(one) for one in resolution.replicas[replica].values()]
            digests[id_].update(encode(bound))
            own[node_of(replica)].update(row)
            links[node_of(replica)].add(each.node)
    for id_, rows in _requirement_rows(resolution):
        if digest := digests.get(id_) or own.get(node_of(id_)):
            digest.update(encode(rows))
    for holder, data in _data_rows(record):
        nodes = named_nodes(row := _encode_sorted(data))
        for name in nodes:
            own[name].update(row)
            if name != words.get(holder.encode()):
                links[name] |= nodes
    for orphan in (record.orphans[id_] for ids in record.final_points.values() for id_ in ids):
        if orphan.node in links:  # a stopped server needs the keys of the node that takes the final point
            links[orphan.node].add(node_of(orphan.assignment))
    for binding in resolution.bindings.values():
        if key := resolution.secrets.get(binding.borrowed):
            nodes = {binding.consumer.node, node_of(key.assignment)}
            for name in nodes:
                own[name].update(encode((binding.consumer.id, key, mesh.handed.get(key.handed or ""))))
                links[name] |= nodes
    by_routes = set(_coupled_by_routes(resolution))
    coupled = {name for name, each in mesh.modules.items() if _needs_all_consumers(each)}
    for name, by in {(each.consumer.node, each.by) for each in resolution.bindings.values()}:
        if provider := mesh.assignments.get(by):
            links[name].add(provider.node)
            # A service declares `http-service` only while it has a caller.
            if provider.module in coupled or by in by_routes or by in called:
                links[provider.node].add(name)
    guarded = {each for id_ in by_routes for each in copy_ids(mesh.assignments[id_])}
    for id_, destinations in extra_destinations(resolution.reader, resolution.replicas).items():
        own[node_of(id_)].update(encode((id_, sorted(destinations))))
        for to in destinations:
            links[node_of(id_)].add(to.node)
            if f"{to.module}@{to.node}" in guarded:
                links[to.node].add(node_of(id_))
    for name, server in _registry_clients(resolution):  # they share a secret, whose recipients are one list
        links[name].add(server)
        links[server].add(name)
    return Inputs(
        _digest_repr(_shared_inputs(resolution)),
        {
            name: NodeInputs(own[name].digest(), exported[name].digest(), frozenset(links[name]))
            for name in own
        },
    )


def _registry_clients(resolution: Resolution) -> Iterator[tuple[str, str]]:
    """Yield each node that logs in to a registry in the mesh, with the registry's node."""
    mesh = resolution.mesh
    for host, registry in mesh.registries.items():
        if registry.assignment:
            modules = {name for name, each in mesh.modules.items() if host in registry_hosts(each)}
            for each in mesh.assignments.values():
                if each.module in modules or "mesh-vault" in each.holds:
                    for node in (each.node, *each.replicas):
                        yield node, node_of(registry.assignment)


def _digest_repr(value: object) -> bytes:
    return sha256(repr(value).encode()).digest()


def _requirement_rows(resolution: Resolution) -> Iterator[tuple[str, object]]:
    """Yield bindings, secrets and requests with their owner's ID, omitting what is hashed elsewhere."""
    mesh = resolution.mesh
    for id_, bindings in groupby(resolution.bindings.values(), attrgetter("consumer.id")):
        written = mesh.modules[mesh.assignments[id_].module].requires
        yield id_, [(_binding_fields(each), _requirement_row(each, written)) for each in bindings]
    for secret in resolution.secrets.values():
        yield secret.assignment, (astuple(secret), secret.handed and mesh.handed.get(secret.handed))
    for id_ in sorted({*mesh.rotations, *mesh.cut_off, *mesh.reveals}):
        yield id_, (id_, mesh.rotations.get(id_), mesh.cut_off.get(id_), mesh.reveals.get(id_))


def _requirement_row(binding: Binding, written: Mapping[str, Requirement]) -> Requirement | str:
    """Return the bound requirement, or only its name if it is as `written` in the module."""
    found = binding.requirement
    if found.made_as and found.made_as == identity_of(binding.consumer, found.as_word):
        found = replace(found, made_as=None)  # recording the default name changes nothing
    return found.name if found == written.get(found.name) else found


def _data_rows(record: Record) -> Iterator[tuple[str, object]]:
    """Yield the rows that concern several nodes, each with a holder that needs no link to the others."""
    yield from ((each.node, ("kept", id_, each)) for id_, each in sorted(record.orphans.items()))
    yield from ((by, (by, each)) for by, purged in sorted(record.purged.items()) for each in purged)
    yield from (("", row) for row in (*sorted(record.purging.items()), *sorted(record.transfers.items())))


def _coupled_by_routes(resolution: Resolution) -> Iterator[str]:
    """Yield the edges that mount certificates, and the assignments whose guards may list consumers."""
    reader = resolution.reader
    for each in resolution.bindings.values():
        if options := route_options(reader, each):
            if "certificate" in options:
                yield each.by
            if guarded_ports(reader, each):
                yield each.consumer.id


def _needs_all_consumers(module: Module) -> bool:
    """Return whether a provider's own entries, such as the recipients of its secrets, depend on consumers.

    They do if it has `each` files, or serves a secret, login or answer of its own.
    """
    files = [each.files for each in module.runs] + [
        part.files for each in module.runs for part in each.when.values()
    ]
    texts = (text for provision in module.provides.values() for text in provision.serves.values())
    served = (module.requires.get(each.requirement) for text in texts for each in references(text))
    return any(file.each for by_path in files for file in by_path.values()) or any(
        each and each.kind is ProviderKind.MODULE for each in served
    )
