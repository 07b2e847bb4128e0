"""Declare the options of routes to the edge, and the ports that nodes must guard."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec import to_builtins

from gitmesh.core.definition.reads import tree_references
from gitmesh.core.model.behind_proxy import BEHIND_PROXY, CONTAINER_PORT, HTTP, is_on_loopback, proxy_ranges
from gitmesh.core.model.declaration import ContainerSpec, GuardSpec, SecretHole, TextWithHoles
from gitmesh.core.model.edge_certificate import EDGE_CERTIFICATE
from gitmesh.core.model.exclusive_database import EXCLUSIVE
from gitmesh.core.model.health_hosts import routed_host
from gitmesh.core.model.http_service import provision_of
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.isolation import Destination
from gitmesh.core.model.mesh import Assignment, Json, Mesh, ProviderKind, Provisioner, Tree
from gitmesh.core.model.port_range import port_count
from gitmesh.core.model.replicas import copy_ids, lead_of
from gitmesh.core.model.request_log import REQUEST_LOG, can_log_requests
from gitmesh.core.model.route import (
    OPTIONS,
    SIGN_IN_SERVER,
    certificate_requirement,
    has_options,
    sign_in_requirement,
)
from gitmesh.core.resolve.bindings import Binding, consumer_identity
from gitmesh.core.resolve.checks.routes import route_options
from gitmesh.core.resolve.edge_certificates import certificate_source
from gitmesh.core.resolve.fields import FieldReader
from gitmesh.core.resolve.replicas import view_of
from gitmesh.core.resolve.resolution_draft import ReplicaBindings


def declared_asks(reader: FieldReader, client: Binding) -> dict[str, Json]:
    """Return a consumer's asks for its provider. A route omits the options that it does not use."""
    omitted = OPTIONS if has_options(client.contract) else ()
    asks = {name: reader.ask(client, name) for name in client.contract.asks if name not in omitted}
    if client.contract.name == "redis" and asks.get(EXCLUSIVE) is False:
        del asks[EXCLUSIVE]  # only an exclusive consumer declares it
    options = route_options(reader, client)
    if "sign-in" in options:
        key = client.consumer.id, sign_in_requirement(client.requirement).name
        options[SIGN_IN_SERVER] = {"by": reader.bindings[key].by, "address": reader.field(*key, "address")}
        has_prefix = "group-prefix" in reader.bindings[key].contract.fields
        if "groups" in options and has_prefix and (prefix := reader.field(*key, "group-prefix")):
            options["groups"] = [prefix + each.lower().removeprefix(prefix) for each in options["groups"]]
    if "certificate" in options:
        options["certificate"] = _certificate_path(client)
    return asks | options


def start_first_ports(reader: FieldReader, assignment: Assignment) -> list[int]:
    """Return the node's ports that lead to the assignment's start-first containers."""
    ports: list[int] = []
    for container in reader.mesh.modules[assignment.module].containers.values():
        if container.starts_first:
            bindings = (reader.bindings.get((assignment.id, name)) for name in container.all_ports)
            ports += (each.fields["port"] for each in bindings if each)
    return sorted(ports)


def proxy_options(mesh: Mesh, assignment: Assignment, provisioner: Provisioner) -> dict[str, Json]:
    """Return the adapter option for an edge behind a proxy, or nothing for any other provider."""
    ranges = proxy_ranges(mesh, assignment)
    if not ranges or provisioner.adapter != "edge":
        return {}
    return {BEHIND_PROXY: {"ranges": list(ranges), "port": CONTAINER_PORT}}


def request_log_options(mesh: Mesh, assignment: Assignment, provisioner: Provisioner) -> dict[str, Json]:
    """Return the adapter option for an edge that logs requests, or nothing for any other provider."""
    is_on = mesh.request_log and can_log_requests(mesh.modules[assignment.module], provisioner)
    return {REQUEST_LOG: True} if is_on else {}


def health_hosts(
    reader: FieldReader, bindings: Iterable[Binding], containers: Mapping[str, ContainerSpec]
) -> dict[str, str]:
    """Return the route name of each container that has an HTTP check on a routed port."""
    routes = [each for each in bindings if each.contract.name == "route"]
    found = {}
    for name, container in containers.items():
        if host := routed_host(container, (declared_asks(reader, each) for each in routes)):
            found[name] = host
    return found


def certificate_files(reader: FieldReader, routes: Iterable[Binding]) -> dict[str, TextWithHoles]:
    """Return the operators' certificates with their keys, by path in the edge's container."""
    return {
        _certificate_path(each): TextWithHoles(
            (SecretHole(f"{each.consumer.id}.{certificate_requirement(each.requirement).name}"),)
        )
        for each in routes
        if "certificate" in route_options(reader, each)
    }


def certificate_options(reader: FieldReader, node: str, provisioner: Provisioner) -> dict[str, Json]:
    """Return the option that points an edge at the certificate that is provided on its node."""
    source = certificate_source(reader, node) if provisioner.adapter == "edge" else None
    return {EDGE_CERTIFICATE: to_builtins(source)} if source else {}


def _certificate_path(route: Binding) -> str:
    return f"/run/secrets/{consumer_identity(route)}.pem"


def guarded_ports(reader: FieldReader, binding: Binding) -> set[int]:
    """Return the ports behind a route that has sign-in or an allow-list; otherwise none."""
    options = route_options(reader, binding)
    if "sign-in" not in options and "allow" not in options:
        return set()
    upstreams = (reader.ask(binding, "upstream"), *options.get("paths", {}).values())
    ports = {int(each.rpartition(":")[2]) for each in upstreams}
    # A range is one requirement, so its other ports must not lead around the route.
    for each in reader.mesh.modules[binding.consumer.module].requires.values():
        own = reader.bindings.get((binding.consumer.id, each.name))
        if own and port_count(each) > 1 and each.asks.get("protocol") != "udp":
            numbers = set(range(own.fields["port"], own.fields["port"] + port_count(each)))
            ports |= numbers if numbers & ports else set()
    return ports


class PortGuards:
    """The guarded ports of each copy of a service. A contract opens a port to all copies of its other side.

    A port is also open to the assignments that have it among their `extra` destinations.
    """

    def __init__(
        self, reader: FieldReader, replicas: ReplicaBindings, extra: Mapping[str, set[Destination]]
    ) -> None:
        self._reader = reader
        self._views = {id_: view_of(reader, replicas, id_) for id_ in replicas}
        self._sources: dict[str, dict[int, set[str]]] = {}
        self._served: dict[str, set[GuardSpec]] = {}
        mesh = reader.mesh
        provided = [each for each in reader.bindings.values() if each.requirement.kind is ProviderKind.MODULE]
        for each in provided:
            for copy in copy_ids(each.consumer):
                for port in guarded_ports(self._view(copy), each):
                    self._sources.setdefault(copy, {})[port] = set()
        for each in provided:
            for copy in copy_ids(each.consumer):
                for port in self.asked_by(each, copy):
                    self._sources[copy][port].update(map(self._address, copy_ids(mesh.assignments[each.by])))
            provider = mesh.assignments[each.by]
            if each.by in self._sources and (provision := provision_of(mesh, provider, each.contract.name)):
                for port in self._ports_in(each.by, each.by, provision.serves):
                    self._admit(each.consumer, each.by, port)
        for client, destinations in extra.items():
            for to in destinations:
                owner = f"{to.module}@{to.node}"
                if to.port in self._sources.get(owner, ()):
                    self._admit(mesh.assignments[client], owner, to.port, but=owner)

    def _admit(self, client: Assignment, owner: str, port: int, *, but: str = "") -> None:
        for copy in copy_ids(client):
            if copy != but:
                self._sources[owner][port].add(self._address(copy))
                self._served.setdefault(copy, set()).add(GuardSpec(self._address(owner), port))

    def asked_by(self, client: Binding, replica: str = "") -> tuple[int, ...]:
        """Return the guarded ports of the consumer, or of its `replica`, that its provider may connect to."""
        copy = replica or client.consumer.id
        if copy not in self._sources:
            return ()
        passed = self._ports_in(client.consumer.id, copy, client.requirement.asks)
        return tuple(sorted({*passed, *guarded_ports(self._view(copy), client)}))

    def of(self, id_: str) -> tuple[GuardSpec, ...]:
        """Return the copy's own guarded ports, and those that its providers serve to it."""
        mesh = self._reader.mesh
        lead = lead_of(mesh, id_)
        own = self._sources.get(id_, {}).items()
        guards = [GuardSpec(self._address(id_), port, tuple(sorted(sources))) for port, sources in own]
        if ranges := proxy_ranges(mesh, mesh.assignments[lead]):
            # podman's masquerading hides from Caddy whether a local proxy or a container connects.
            address = "127.0.0.0/8" if is_on_loopback(ranges) else self._address(id_)
            guards.append(GuardSpec(address, self._view(id_).bindings[lead, HTTP].fields["port"], ranges))
        return tuple(sorted((*guards, *self._served.get(id_, ()))))

    def _ports_in(self, lead: str, copy: str, texts: Mapping[str, Tree]) -> Iterator[int]:
        for read in tree_references(texts):
            binding = self._view(copy).bindings.get((lead, read.requirement))
            if binding and read.field != "host" and binding.fields.get("port") in self._sources[copy]:
                yield binding.fields["port"]

    def _view(self, copy: str) -> FieldReader:
        return self._views.get(copy, self._reader)

    def _address(self, id_: str) -> str:
        return self._reader.mesh.nodes[node_of(id_)].address
