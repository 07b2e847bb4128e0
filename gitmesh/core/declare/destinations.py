"""Derive the connections that requirements imply.

A port in a provider's `serves` is open to the consumer, and a port in a consumer's asks to the provider.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping

from gitmesh.core.definition.reads import tree_references
from gitmesh.core.model.http_service import provision_of
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.isolation import MAX_PORT, Destination
from gitmesh.core.model.mesh import FieldName, ProviderKind
from gitmesh.core.model.reference import Text
from gitmesh.core.model.route import sign_in_requirement
from gitmesh.core.resolve.bindings import Binding, private_name
from gitmesh.core.resolve.checks.routes import route_options
from gitmesh.core.resolve.connections import is_port, port_destinations
from gitmesh.core.resolve.fields import FieldReader

_HOST_AND_PORT = re.compile(r"(?<![\w.-])([\w.-]+):([1-9][0-9]{0,4})\b")


def consumer_destinations(reader: FieldReader, bindings: Iterable[Binding]) -> set[Destination]:
    """Return an assignment's own ports, and those that its providers serve to it."""
    found: set[Destination] = set()
    for each in bindings:
        if is_port(each):
            found |= port_destinations(each)
        elif each.requirement.kind is ProviderKind.MODULE:
            # A route implies the requirement for its sign-in, but only the edge connects to that provider.
            is_implied = each.requirement.name not in reader.mesh.modules[each.consumer.module].requires
            if not is_implied:
                found |= _passed_in(reader, each, _serves(reader, each))
    return found


def provider_destinations(reader: FieldReader, client: Binding) -> set[Destination]:
    """Return the ports that a provider connects to for one consumer."""
    found = _passed_in(reader, client, client.requirement.asks.keys() & client.contract.asks.keys())
    if "sign-in" in route_options(reader, client):
        sign_in = reader.bindings[client.consumer.id, sign_in_requirement(client.requirement).name]
        found |= _passed_in(reader, sign_in, ["address"])
    return found


def _serves(reader: FieldReader, binding: Binding) -> Mapping[str, Text]:
    provision = provision_of(reader.mesh, reader.mesh.assignments[binding.by], binding.contract.name)
    return provision.serves if provision else {}


def _passed_in(reader: FieldReader, binding: Binding, fields: Collection[str]) -> set[Destination]:
    """Return the ports that the given fields or asks of a binding pass to its other side."""
    found: set[Destination] = set()
    for name in fields:
        found.update(_referenced_ports(reader, binding, name))
    if fields and not found:
        found.update(_literal_ports(reader, binding, fields))
    return found


def _referenced_ports(reader: FieldReader, binding: Binding, name: str) -> Iterator[Destination]:
    """Yield the ports that a field refers to, also if a module passes on those of its own provider."""
    if binding.requirement.kind is not ProviderKind.MODULE:
        if is_port(binding) and name != "host":
            yield from port_destinations(binding)
        return
    if name in binding.contract.asks:
        owner, tree = binding.consumer.id, binding.requirement.asks.get(name)
    else:
        owner, tree = binding.by, _serves(reader, binding).get(name)
        for part in binding.contract.fields[name].derived or ():
            if isinstance(part, FieldName):
                yield from _referenced_ports(reader, binding, part.name)
    for read in tree_references(tree):
        if source := reader.bindings.get((owner, read.requirement)):
            yield from _referenced_ports(reader, source, read.field)


def _literal_ports(reader: FieldReader, binding: Binding, fields: Iterable[str]) -> Iterator[Destination]:
    """Yield the ports on either side's node that are given by number, as for a server outside a container."""
    nodes: dict[str | None, str] = {}
    for name in (binding.consumer.node, *binding.consumer.replicas, node_of(binding.by)):
        node = reader.mesh.nodes[name]
        nodes |= dict.fromkeys((private_name(reader.mesh, name), node.address, node.public), name)
    values = {name: reader.field(binding.consumer.id, binding.requirement.name, name) for name in fields}
    texts = [each for each in values.values() if isinstance(each, str)]
    if "host" in values and "port" in values:
        texts.append(f"{values['host']}:{values['port']}")
    for host, port in _HOST_AND_PORT.findall(" ".join(texts)):
        if host in nodes and int(port) <= MAX_PORT:
            yield Destination(nodes[host], int(port))
