"""Find the assignments that each changed shared file affects (G4).

Parsed models are compared, so comments, ordering and explicit defaults are not changes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.declaration import registry_of
from gitmesh.core.model.mesh import PRODUCTION, Assignment, Mesh, ProviderKind, Requirement, ValueLayers
from gitmesh.core.model.refusal import At
from gitmesh.core.model.schedule import in_zone
from gitmesh.core.plan.compare import differing_keys
from gitmesh.core.resolve.bind_requirements import used_requirements
from gitmesh.core.resolve.resolver import Resolution


class AffectedAssignment(Struct, frozen=True):
    """An assignment that depends on a changed file, and why."""

    assignment: str
    why: str


class SharedChange(Struct, frozen=True):
    """A changed shared file or key of mesh.yaml, and the assignments that it affects."""

    file: str
    touches: tuple[AffectedAssignment, ...]


def shared_changes(old: Resolution, new: Resolution) -> tuple[SharedChange, ...]:
    """Return changes to modules, contracts, values, spreads, secrets, catalogues and mesh.yaml."""
    found = [
        *_module_changes(old, new),
        *_contract_changes(old.mesh, new.mesh),
        *_values_file_changes(old.mesh, new.mesh),
    ]
    found += [
        *_environment_changes(old, new),
        *_automatic_use_changes(old, new),
        *_handed_secret_changes(old, new),
        *_spread_changes(old.mesh, new.mesh),
        *_mesh_file_changes(old.mesh, new.mesh),
    ]
    found += [*_reveal_changes(old.mesh, new.mesh), *_revocations(old.mesh, new.mesh)]
    return tuple(sorted([*found, *_catalogue_changes(found)], key=lambda each: each.file))


def _build_change(file: str, touched: Iterable[AffectedAssignment]) -> SharedChange:
    by_id: dict[str, AffectedAssignment] = {}
    for each in touched:
        by_id.setdefault(each.assignment, each)
    return SharedChange(file, tuple(by_id[each] for each in sorted(by_id)))


def _all_assignments(old: Mesh, new: Mesh) -> Iterator[tuple[Mesh, Assignment]]:
    """Yield (mesh, assignment) for every assignment in `new` and every one removed from `old`."""
    for each in new.assignments.values():
        yield new, each
    for id_, each in old.assignments.items():
        if id_ not in new.assignments:
            yield old, each


def _contract_predicate(contract: str) -> Callable[[Requirement], bool]:
    return lambda each: each.kind is ProviderKind.MODULE and each.contract == contract


def _seat_predicate(seat: str) -> Callable[[Requirement], bool]:
    return lambda each: each.seat == seat


def _assignments_requiring(
    old: Mesh, new: Mesh, wanted: Callable[[Requirement], bool], how: str
) -> Iterator[AffectedAssignment]:
    """Yield the assignments with a requirement that matches `wanted`. `how` starts each reason."""
    for mesh, each in _all_assignments(old, new):
        for requirement in used_requirements(mesh, each):
            if wanted(requirement):
                yield AffectedAssignment(each.id, f"{how} {requirement.name}")


# --- the kinds of file ---------------------------------------------------------------------------------


def changed_modules(old: Mesh, new: Mesh) -> list[str]:
    """Return the added, removed and changed modules, ignoring the order-dependent `texts` cache."""
    before, after = (
        {name: replace(each, texts=()) for name, each in mesh.modules.items()} for mesh in (old, new)
    )
    return differing_keys(before, after)


def _module_changes(old: Resolution, new: Resolution) -> Iterator[SharedChange]:
    before, after = old.mesh.modules, new.mesh.modules
    for name in changed_modules(old.mesh, new.mesh):
        module = after.get(name) or before[name]
        if module.derived_from:
            continue
        own = [
            AffectedAssignment(each.id, "uses this module")
            for _, each in _all_assignments(old.mesh, new.mesh)
            if each.source_module == name
        ]
        served = before.get(name, module).provides != after.get(name, module).provides
        touched = [*own, *(_consumers_of_module(old, new, name) if served else ())]
        overridden = old.mesh.overrides.get(name) != new.mesh.overrides.get(name)
        if overridden:
            yield _build_change(f"modules/{name}/module.override.yaml", touched)
        as_pinned = module.at.file.startswith("catalogue/") and old.mesh.catalogues == new.mesh.catalogues
        if not (overridden and as_pinned):
            yield _build_change(module.at.file, touched)


def _consumers_of_module(old: Resolution, new: Resolution, module: str) -> Iterator[AffectedAssignment]:
    for resolution in (new, old):
        for (consumer, name), binding in resolution.bindings.items():
            is_service = binding.requirement.kind is ProviderKind.MODULE
            if is_service and resolution.mesh.assignments[binding.by].source_module == module:
                yield AffectedAssignment(consumer, f"gets its {name} from {binding.by}")


def _automatic_use_changes(old: Resolution, new: Resolution) -> Iterator[SharedChange]:
    """Yield the providers that existing assignments start or stop using because of `auto-use`."""
    touched: dict[str, list[AffectedAssignment]] = {}
    for side, other, verb in ((new, old, "starts"), (old, new, "stops")):
        for id_, each in side.mesh.assignments.items():
            for name in each.automatic if id_ in other.mesh.assignments else ():
                if (id_, name) not in other.bindings:
                    provider = side.mesh.assignments[side.bindings[id_, name].by]
                    why = f"{verb} using {provider.id} as `{name}` (auto-use)"
                    touched.setdefault(provider.at.file, []).append(AffectedAssignment(id_, why))
    return (_build_change(file, affected) for file, affected in touched.items())


def _environment_changes(old: Resolution, new: Resolution) -> Iterator[SharedChange]:
    """Yield the services and secrets whose environments change, which may alter no declaration."""
    # By identity, so that a move or rename in the same commit does not hide the change.
    earlier = {old.record.of(id_).as_: each for id_, each in old.mesh.assignments.items()}
    environments = {as_: each.environment or PRODUCTION for as_, each in old.record.unassigned.items()}
    environments |= {as_: each.environment for as_, each in earlier.items()}
    touched: dict[str, list[AffectedAssignment]] = {}
    for id_, each in new.mesh.assignments.items():
        identity = new.record.of(id_).as_
        before, environment = earlier.get(identity), environments.get(identity, each.environment)
        if environment != each.environment:
            why = f"takes its data and secrets from {environment} to {each.environment}"
            touched.setdefault(f"{each.at.file} environment: {each.environment}", []).append(
                AffectedAssignment(id_, why)
            )
        if each.shared != bool(before and before.shared):
            why = "serves every environment" if each.shared else f"serves only {each.environment}"
            touched.setdefault(f"{each.at.file} shared", []).append(AffectedAssignment(id_, why))
    for name in {*old.mesh.shared_secrets} ^ {*new.mesh.shared_secrets}:
        readers = (each.assignment for each in new.secrets.values() if each.handed == name)
        verb = "adds" if name in new.mesh.shared_secrets else "removes"
        touched[f"mesh.yaml shared-secrets: {verb} {name}"] = [
            AffectedAssignment(each, "reads it") for each in readers
        ]
    return (_build_change(file, affected) for file, affected in touched.items())


def _contract_changes(old: Mesh, new: Mesh) -> Iterator[SharedChange]:
    for name in differing_keys(old.contracts, new.contracts):
        contract = new.contracts.get(name) or old.contracts[name]
        provides = [
            AffectedAssignment(each.id, "provides it")
            for mesh, each in _all_assignments(old, new)
            if name in mesh.modules[each.module].provides
        ]
        requires = _assignments_requiring(old, new, _contract_predicate(name), "requires it as")
        yield _build_change(contract.at.file, [*requires, *provides])


def _values_file_changes(old: Mesh, new: Mesh) -> Iterator[SharedChange]:
    for module in differing_keys(old.values, new.values):
        given = new.values.get(module) or old.values[module]
        nothing = ValueLayers(given.at)
        before, after = old.values.get(module, nothing), new.values.get(module, nothing)
        labels = set(differing_keys(before.labels, after.labels))
        environments = differing_keys(before.environments, after.environments)
        touched = []
        for mesh, each in _all_assignments(old, new):
            node_labels = sorted(labels.intersection(mesh.nodes[each.node].labels))
            if each.source_module == module and before.mesh != after.mesh:
                touched.append(AffectedAssignment(each.id, "uses this module"))
            elif each.source_module == module and each.environment in environments:
                touched.append(AffectedAssignment(each.id, f"is in {each.environment}"))
            elif each.source_module == module and node_labels:
                touched.append(AffectedAssignment(each.id, f"its node has the label {node_labels[0]}"))
        yield _build_change(given.at.file, touched)


def _reveal_changes(old: Mesh, new: Mesh) -> Iterator[SharedChange]:
    """Yield changes for newly revealed secrets. Removed reveals are not reported."""
    by_file: dict[str, dict[str, list[str]]] = {}
    for id_ in differing_keys(old.reveals, new.reveals):
        if id_ in new.reveals:
            assignment, _, requirement = id_.rpartition(".")
            at = At("reveals.yaml", (id_,))
            lines = by_file.setdefault(new.dropped_in.get(at, at).file, {}).setdefault(assignment, [])
            lines.append(f"its {requirement} is revealed to {new.reveals[id_]}")
    for file, by_assignment in by_file.items():
        yield _build_change(
            file, (AffectedAssignment(each, "; ".join(lines)) for each, lines in by_assignment.items())
        )


def _revocations(old: Mesh, new: Mesh) -> Iterator[SharedChange]:
    """Yield each node that is revoked or reinstated, which its own plan omits if it has no assignments."""
    for name, node in new.nodes.items():
        if name in old.nodes and (node.state == "revoked") != (old.nodes[name].state == "revoked"):
            own = (each.id for _, each in _all_assignments(old, new) if each.node == name)
            yield _build_change(
                f"{node.at.file} state: {'retired' if node.retired else node.state}",
                (AffectedAssignment(each, "is on this node") for each in own),
            )


def _handed_secret_changes(old: Resolution, new: Resolution) -> Iterator[SharedChange]:
    for name in differing_keys(old.mesh.handed, new.mesh.handed):
        yield _build_change(
            f"handed/{name}.yaml",
            (
                AffectedAssignment(secret.assignment, f"reads it as {secret.id.rpartition('.')[2]}")
                for resolution in (new, old)
                for secret in resolution.secrets.values()
                if secret.handed == name
            ),
        )


def _spread_changes(old: Mesh, new: Mesh) -> Iterator[SharedChange]:
    touched: dict[str, list[AffectedAssignment]] = {}
    for id_ in differing_keys(old.assignments, new.assignments):
        before, after = old.assignments.get(id_), new.assignments.get(id_)
        if before and after and replace(before, automatic=after.automatic) == after:
            continue
        for each in (after, before):
            if each is not None and each.spread is not None:
                touched.setdefault(each.spread, []).append(
                    AffectedAssignment(id_, "is assigned by this spread")
                )
    for name, given in touched.items():
        yield _build_change(f"spreads/{name}.yaml", given)


def _catalogue_changes(found: Iterable[SharedChange]) -> Iterator[SharedChange]:
    """Yield a change for each catalogue pin, affecting the same assignments as its changed files."""
    by_name: dict[str, list[AffectedAssignment]] = {}
    for each in found:
        folder, _, rest = each.file.partition("/")
        if folder == "catalogue":
            by_name.setdefault(rest.partition("/")[0], []).extend(each.touches)
    for name, touched in by_name.items():
        yield _build_change(f"catalogue.yaml {name}", touched)


# --- mesh.yaml -----------------------------------------------------------------------------------------


def _mesh_file_changes(old: Mesh, new: Mesh) -> Iterator[SharedChange]:
    everyone = [
        AffectedAssignment(each.id, "every private name changes") for _, each in _all_assignments(old, new)
    ]
    if old.name != new.name:
        yield _build_change("mesh.yaml mesh", everyone)
    for key, attribute in (("domain", "written_domain"), ("timezone", "timezone")):
        if getattr(old, attribute) != getattr(new, attribute):
            facts = _assignments_requiring(old, new, _requires_mesh_facts, "reads it in")
            yield _build_change(
                f"mesh.yaml {key}", [*facts, *(_assignments_using_timezone(new) if key == "timezone" else ())]
            )
    for key in _MESH_ONLY_KEYS:
        if getattr(old, key) != getattr(new, key):
            yield SharedChange(f"mesh.yaml {'deploy' if key == 'branch' else key}", ())
    for key in differing_keys(old.choose, new.choose):
        contract = key.partition(".")[0]
        asked = _assignments_requiring(old, new, _contract_predicate(contract), "requires it as")
        own = (new if key in new.choose else old).dropped_in.get(At("mesh.yaml", ("choose", key)))
        yield _build_change(own.file if own else f"mesh.yaml choose.{key}", asked)
    for host in differing_keys(old.registries, new.registries):
        if not (new.registries.get(host) or old.registries[host]).assignment:
            yield _build_change(f"mesh.yaml registries.{host}", _assignments_using_registry(old, new, host))
    for seat in differing_keys(old.seats, new.seats):
        yield _build_change(
            f"mesh.yaml seats.{seat}", _assignments_requiring(old, new, _seat_predicate(seat), "names it in")
        )


_MESH_ONLY_KEYS = ("origin", "mailbox", "forge", "branch", "rollout", "backup", "notify", "gitmesh")
"""Keys that are reported although they affect no assignment."""


def _assignments_using_timezone(mesh: Mesh) -> Iterator[AffectedAssignment]:
    for each in mesh.assignments.values():
        for job in mesh.modules[each.module].jobs.values():
            if in_zone(job.schedule, mesh.timezone) != job.schedule:
                yield AffectedAssignment(each.id, f"its job {job.name} uses this time zone")


def _requires_mesh_facts(requirement: Requirement) -> bool:
    return requirement.kind is ProviderKind.MESH and requirement.contract == "facts"


def _assignments_using_registry(old: Mesh, new: Mesh, host: str) -> Iterator[AffectedAssignment]:
    for mesh, each in _all_assignments(old, new):
        if any(one.image and registry_of(one.image) == host for one in mesh.modules[each.module].runs):
            yield AffectedAssignment(each.id, "pulls images from it")
