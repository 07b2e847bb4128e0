"""Collect the old and new state of each service that a commit changes."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct

from gitmesh.core.definition.written_values import public_values
from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, Hole, SecretHole, container_holes
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.record import Record
from gitmesh.core.plan.compare import differing_keys
from gitmesh.core.plan.requirement_values import operator_facts
from gitmesh.core.resolve.bindings import Binding, ResolvedSecret
from gitmesh.core.resolve.fields import FieldReader
from gitmesh.core.resolve.resolver import Resolution


class ServiceSide(Struct, frozen=True):
    """A service in one commit. `bindings` and `secrets` are keyed by its own names for them."""

    assignment: Assignment
    spec: AssignmentSpec
    bindings: Mapping[str, Binding]
    secrets: Mapping[str, ResolvedSecret]
    reader: FieldReader
    record: Record

    @property
    def nodes(self) -> tuple[str, ...]:
        """Return the nodes of all copies, the lead's first."""
        return self.assignment.node, *self.assignment.replicas

    @property
    def runs(self) -> dict[str, ContainerSpec]:
        """Return the declared jobs and containers, by name."""
        return {**{name: job.spec for name, job in self.spec.jobs.items()}, **self.spec.containers}

    @property
    def secret_ids(self) -> set[str]:
        """Return the IDs of the secrets that the service owns or reads."""
        read = secrets_in(hole for run in self.spec.runs for hole in container_holes(run))
        return read | {each.id for each in self.secrets.values()}

    def stable_names(self, secrets: Iterable[str]) -> set[str]:
        """Return the names that the `secrets` keep across moves and renames."""
        return set(map(self.record.known_as, secrets))

    def public_values(self) -> set[tuple[str, str]]:
        """Return (name, text) for each value that the module declares public."""
        module = self.reader.mesh.modules[self.assignment.module]
        facts = operator_facts(self.reader, self.bindings) if module.exceptions else ()
        return set(public_values(module, {each.key: each.value for each in facts}))


class ServiceSides(Struct, frozen=True):
    """A service before and after a commit. A moved or renamed one has its new ID."""

    id: str
    old: ServiceSide | None
    new: ServiceSide | None


class DeclaredPart(Struct, frozen=True):
    """A `resolution`, the `affected` part of it, and the `specs` of that part's services."""

    resolution: Resolution
    affected: Resolution
    specs: Mapping[str, AssignmentSpec]


def secrets_in(holes: Iterable[Hole]) -> set[str]:
    return {each.secret for each in holes if isinstance(each, SecretHole)}


def changed_services(
    old: DeclaredPart, new: DeclaredPart, planned: Collection[str], moved: Mapping[str, str]
) -> list[ServiceSides]:
    """Return the `planned` services, and those whose settings, providers or secrets change without a step."""
    before, after = old.affected, new.affected
    ids = {*planned, *differing_keys(before.mesh.assignments, after.mesh.assignments)}
    ids.update(id_ for id_, _ in _changed_bindings(before, after))
    for secret in differing_keys(before.secrets, after.secrets):
        ids.add((after.secrets.get(secret) or before.secrets[secret]).assignment)

    old_sides, new_sides = _collect_sides(old, ids), _collect_sides(new, ids)
    old_sides = {moved.get(id_, id_): each for id_, each in old_sides.items()}
    return [
        ServiceSides(id_, old_sides.get(id_), new_sides.get(id_)) for id_ in sorted(old_sides | new_sides)
    ]


def _changed_bindings(old: Resolution, new: Resolution) -> list[tuple[str, str]]:
    changed = [*(old.bindings.keys() ^ new.bindings.keys())]
    for key, after in new.bindings.items():
        before = old.bindings.get(key, after)
        if before.by != after.by or before.fields != after.fields:
            changed.append(key)
    return changed


def _collect_sides(part: DeclaredPart, ids: Collection[str]) -> dict[str, ServiceSide]:
    affected, reader, record = part.affected, part.resolution.reader, part.resolution.record
    wanted = [id_ for id_ in ids if id_ in part.specs and not part.specs[id_].lead]
    bindings: dict[str, dict[str, Binding]] = {id_: {} for id_ in wanted}
    secrets: dict[str, dict[str, ResolvedSecret]] = {id_: {} for id_ in wanted}
    for (id_, name), binding in affected.bindings.items():
        if id_ in bindings:
            bindings[id_][name] = binding
    for secret in affected.secrets.values():
        if secret.assignment in secrets:
            secrets[secret.assignment][secret.id.removeprefix(f"{secret.assignment}.")] = secret
    assignments = affected.mesh.assignments
    return {
        id_: ServiceSide(
            assignment=assignments[id_],
            spec=part.specs[id_],
            bindings=bindings[id_],
            secrets=secrets[id_],
            reader=reader,
            record=record,
        )
        for id_ in wanted
    }
