"""Resolve and check an assignment's `connects` and `outbound` keys."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.definition.checker import suggest
from gitmesh.core.model.address_range import address_range_problem
from gitmesh.core.model.isolation import (
    ANY_OUTBOUND,
    NO_OUTBOUND,
    Destination,
    ServiceTarget,
    parse_target,
)
from gitmesh.core.model.mesh import Assignment, Mesh, ProviderKind
from gitmesh.core.model.port_range import port_count
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.model.replicas import copy_ids
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.fields import FieldReader
from gitmesh.core.resolve.resolution_draft import ReplicaBindings, ResolutionDraft

_TARGET_FORMS = "expected SERVICE, SERVICE@NODE, SERVICE:PORT-NAME or node:NODE:NUMBER"


def is_port(binding: Binding) -> bool:
    return binding.requirement.contract == "port" and binding.requirement.kind is ProviderKind.HOST


def port_bindings(reader: FieldReader, replicas: ReplicaBindings) -> Iterator[Binding]:
    """Yield the bound ports of all assignments and replicas."""
    yield from filter(is_port, reader.bindings.values())
    for bindings in replicas.values():
        yield from filter(is_port, bindings.values())


def port_destinations(port: Binding) -> set[Destination]:
    """Return a bound port once per protocol, unless it is on loopback, which no container can reach."""
    asks, owner = port.requirement.asks, port.consumer
    if asks.get("reach") == "local":
        return set()
    protocols = str(asks.get("protocol", "tcp")).split("+")
    numbers = range(port.fields["port"], port.fields["port"] + port_count(port.requirement))
    return {Destination(owner.node, number, each, owner.module) for each in protocols for number in numbers}


def extra_destinations(reader: FieldReader, replicas: ReplicaBindings) -> dict[str, set[Destination]]:
    """Return the ports that `connects` opens, for each assignment that has the key."""
    sources = [each for each in reader.mesh.assignments.values() if each.connects]
    if not sources:
        return {}
    by_target: dict[ServiceTarget, set[Destination]] = {}
    for port in port_bindings(reader, replicas):
        for node in ("", port.consumer.node):
            for name in ("", port.requirement.name):
                key = ServiceTarget(port.consumer.module, node, name)
                by_target.setdefault(key, set()).update(port_destinations(port))

    found: dict[str, set[Destination]] = {each.id: set() for each in sources}
    for source in sources:
        for target in map(parse_target, source.connects):
            if isinstance(target, ServiceTarget):
                found[source.id].update(by_target.get(target, ()))
            elif target is not None and target.node in reader.mesh.nodes:
                found[source.id].add(target)
    return found


def target_problem(mesh: Mesh, text: str) -> tuple[str, Fix] | None:
    """Return why an entry of `connects` opens nothing, or None.

    An unknown name is not refused, so that it never blocks the removal of a service or node.
    """
    target = parse_target(text)
    service, _, number = text.partition(":")
    if number.isdigit() and isinstance(named := parse_target(service), ServiceTarget):
        target = ServiceTarget(named.module, named.node, number)  # so that the fix lists the ports' names
    if target is None:
        return _TARGET_FORMS, Fix("for example: gitea, postgres:sql or node:athens:22")
    if target.node and target.node not in mesh.nodes:
        return f"there is no node `{target.node}`", suggest(target.node, mesh.nodes, "node")
    if isinstance(target, Destination):
        return None

    nodes = [target.node] if target.node else mesh.nodes
    running = {id_ for each in mesh.assignments.values() for id_ in copy_ids(each)}
    is_assigned = any(f"{target.module}@{each}" in running for each in nodes)
    if not is_assigned or target.module not in mesh.modules:
        known = {each.id if target.node else each.module for each in mesh.assignments.values()}
        return f"there is no service `{target.service}`", suggest(target.service, sorted(known), "service")
    requirements = mesh.modules[target.module].requires.values()
    ports = [
        each.name for each in requirements if each.contract == "port" and each.asks.get("reach") != "local"
    ]
    if not ports:
        return f"`{target.module}` has no port for other services", Fix("add a port to its module")
    if target.port and target.port not in ports:
        return f"`{target.module}` publishes no port named `{target.port}`", suggest(
            target.port, ports, "port"
        )
    return None


def check_connections(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse malformed entries."""
    for each in draft.demand.assignments:
        for index, text in enumerate(each.connects):
            if parse_target(text) is None:
                yield _entry_refusal(each, "connects", index, _TARGET_FORMS)
        for index, text in enumerate(each.outbound or ()):
            if text in (NO_OUTBOUND, ANY_OUTBOUND):
                yield _entry_refusal(each, "outbound", index, f"write `outbound: {text}`, without brackets")
            elif problem := address_range_problem(text):
                yield _entry_refusal(each, "outbound", index, problem)


def _entry_refusal(assignment: Assignment, key: str, index: int, problem: str) -> Refusal:
    at = assignment.at.child(key, index).of_value()
    fix = Fix("change or remove the entry (see `gitmesh help firewall`)")
    return Refusal(Code.VALUE_TYPE, f"{assignment.id}.{key}", problem, at, answers=(fix,))
