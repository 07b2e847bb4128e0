"""Decide and record the names of databases, buckets and virtual hosts.

A resource gets the name that its provider serves, and keeps it for as long as that provider has its data.
`resource_name_checks` refuses the commits for which the two would differ.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.record_format import name_at, providers_of
from gitmesh.core.model.identity import dns_label
from gitmesh.core.model.record import AssignmentRecord, Record
from gitmesh.core.model.refusal import At
from gitmesh.core.resolve.bindings import Binding, consumer_identity
from gitmesh.core.resolve.fields import FieldReader, UnreadableFieldError

NAME_FIELDS = {"postgres": "database", "mariadb": "database", "rabbitmq": "vhost", "s3": "bucket"}
"""The served field that names a consumer's resource, by adapter."""
UNKNOWN_NAME = "${…}"
"""Stands for a served name that contains a login, a secret or an answer."""


class ServedName(Struct, frozen=True):
    """The `name` that a provider's module serves to one consumer, in the `field` at the location `at`."""

    binding: Binding
    adapter: str
    field: str
    name: str
    at: At

    @property
    def identity(self) -> str:
        return consumer_identity(self.binding)

    @property
    def default(self) -> str:
        """Return the name of a resource for which none is recorded."""
        return default_name(self.adapter, self.identity)


def default_name(adapter: str, identity: str) -> str:
    return dns_label(identity) if adapter == "s3" else identity


def served_names(reader: FieldReader) -> Iterator[ServedName]:
    """Yield the served name of each binding whose resource a built-in adapter creates."""
    mesh = reader.mesh
    for (consumer, requirement), binding in reader.bindings.items():
        provider = mesh.assignments.get(binding.by)
        provision = provider and mesh.modules[provider.module].provides.get(binding.contract.name)
        if not provision or provision.provisioner is None:
            continue
        adapter = provision.provisioner.adapter
        field = NAME_FIELDS.get(adapter, "")
        if field not in provision.serves or field not in binding.contract.fields:
            continue
        try:
            value = reader.field(consumer, requirement, field)
        except UnreadableFieldError:
            continue  # `check_readable` refuses it
        name = value if isinstance(value, str) else UNKNOWN_NAME
        yield ServedName(binding, adapter, field, name, provision.at.child("serves", field).of_value())


class DeployedNames:
    """The names that a record knows. As in the record, an empty name stands for the default."""

    def __init__(self, record: Record) -> None:
        self._record = record
        copies = (*record.orphans.values(), *record.purging.values())
        self._orphans = {(each.where, each.contract, each.as_): each.name for each in copies if not each.gone}

    def at(self, provider: str, id_: str, requirement: str, contract: str, identity: str) -> str | None:
        """Return the name under which `provider` may have the requirement's data, or None if it has none."""
        entry = self._record.of(id_)
        resource = entry.resources.get(requirement)
        holders = providers_of(entry, requirement)
        if resource and (resource.contract, resource.as_) == (contract, identity) and provider in holders:
            return name_at(entry, requirement, provider)
        return self._orphans.get((provider, contract, identity))

    def of(self, served: ServedName) -> str | None:
        """Return the full name of the binding's existing resource, or None if its provider has none."""
        binding = served.binding
        id_, requirement = binding.consumer.id, binding.requirement.name
        name = self.at(binding.by, id_, requirement, binding.contract.name, served.identity)
        return served.default if name == "" else name

    def last_served(self, served: ServedName) -> str | None:
        """Return the name that the consumer last received from this provider, or None if it is new there."""
        binding = served.binding
        entry, requirement = self._record.of(binding.consumer.id), binding.requirement.name
        if requirement not in entry.resources or entry.providers.get(requirement) != binding.by:
            return self.of(served)
        if self._record.lacks_served_names:
            return served.name  # the consumer works with it, and its resource keeps the default name
        return entry.resources[requirement].served or self.of(served)

    def is_confirmed(self, served: ServedName) -> bool:
        """Return whether this commit states with a new `moved` that the data has the served name."""
        consumer, requirement = served.binding.consumer, served.binding.requirement.name
        return consumer.has_moved(requirement) and not self._record.of(consumer.id).has_moved(requirement)


def with_names(
    reader: FieldReader, before: Record, entries: Mapping[str, AssignmentRecord]
) -> dict[str, AssignmentRecord]:
    """Return the commit's `entries` with the name of each resource at its provider."""
    named, deployed = dict(entries), DeployedNames(before)
    for served in served_names(reader):
        id_, requirement = served.binding.consumer.id, served.binding.requirement.name
        if (resource := named[id_].resources.get(requirement)) is None:
            continue
        name = served.name if deployed.is_confirmed(served) else deployed.of(served) or served.name
        recorded = before.of(id_).resources.get(requirement, resource)
        updated = replace(
            resource,
            name="" if name == served.default else name,
            served="" if name == served.name else served.name,
            former_name=recorded.former_name,
        )
        if updated != resource:
            named[id_] = replace(named[id_], resources={**named[id_].resources, requirement: updated})
    return named


def with_former_names(before: Record, entries: Mapping[str, AssignmentRecord]) -> dict[str, AssignmentRecord]:
    """Return `entries` with the name that each resource has at the provider that it is leaving."""
    named, deployed = dict(entries), DeployedNames(before)
    for id_, entry in entries.items():
        for requirement, resource in entry.resources.items():
            holders = (*providers_of(entry, requirement), before.of(id_).providers.get(requirement))
            former = next(
                (each for each in holders if each not in (None, entry.providers[requirement])), None
            )
            name = former and deployed.at(former, id_, requirement, resource.contract, resource.as_)
            if name is not None and name != resource.former_name:
                resources = {**named[id_].resources, requirement: replace(resource, former_name=name)}
                named[id_] = replace(entry, resources=resources)
    return named
