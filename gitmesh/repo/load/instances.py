"""Derive a module for each named instance, so that later stages treat it like any other service."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct, field

from gitmesh.core.model.mesh import Assignment, Module
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, RelatedPlace, Respell

RESERVED_NAME = "mesh"
"""The mesh's own secrets and backups have IDs of the form `mesh@NODE`."""


class DerivedModules(Struct, frozen=True):
    """The instances' modules by name, and the `Mesh.broken` IDs of the instances that have none."""

    modules: dict[str, Module] = field(default_factory=dict)
    broken: set[str] = field(default_factory=set)
    refusals: list[Refusal] = field(default_factory=list)


def derive_instances(
    assignments: Iterable[Assignment], modules: Mapping[str, Module], broken: Collection[str]
) -> DerivedModules:
    """Return the original module under each instance's name. Unknown modules are skipped."""
    derived = DerivedModules()
    by_name: dict[str, list[Assignment]] = {}
    instances: dict[str, Assignment] = {}
    for each in assignments:
        if each.instance_of:
            instances.setdefault(each.module, each)
        elif each.id in broken:
            # A file that cannot be read may define an instance, so its name is not reported as unknown.
            if each.module not in modules:
                derived.broken.add(f"modules/{each.module}")
            continue
        by_name.setdefault(each.module, []).append(each)

    for name, first in instances.items():
        source = first.source_module
        if name == RESERVED_NAME:
            message, fix = f"the name `{name}` is reserved", Fix("give the file another name")
            derived.refusals.append(Refusal(Code.SCHEMA, first.id, message, first.at, answers=(fix,)))
            derived.broken.add(f"modules/{name}")
        elif name in modules:
            derived.refusals.append(_name_taken_refusal(first, modules[name]))
            derived.broken.update(each.id for each in by_name[name] if each.instance_of)
        elif other := next((each for each in by_name[name] if each.instance_of != source), None):
            derived.refusals.append(_two_modules_refusal(first, other))
            derived.broken.add(f"modules/{name}")
        elif f"modules/{source}" in broken:
            derived.broken.add(f"modules/{name}")
        elif source in modules:
            derived.modules[name] = modules[source].as_instance(name)
        else:
            derived.broken.add(f"modules/{name}")
            if source in instances:
                derived.refusals.append(_nested_refusal(first, instances[source]))
                derived.broken.update(each.id for each in by_name[name])
    return derived


def module_location(assignment: Assignment) -> At:
    """Return where the assignment names its module: in the `module` key, or else in the file's name."""
    return assignment.at.child("module").of_value() if assignment.instance_of else assignment.at


def _name_taken_refusal(instance: Assignment, module: Module) -> Refusal:
    return Refusal(
        Code.DEFINED_TWICE,
        instance.id,
        f"`{module.name}` is the name of both a module and an instance of `{instance.instance_of}`",
        module_location(instance),
        related=(RelatedPlace(module.at, "the module"),),
        answers=(Fix("give the newer of the two another name"),),
    )


def _two_modules_refusal(first: Assignment, other: Assignment) -> Refusal:
    return Refusal(
        Code.DEFINED_TWICE,
        other.id,
        f"`{first.module}` is an instance of `{first.instance_of}` on {first.node}, but not on {other.node}",
        module_location(other),
        related=(RelatedPlace(module_location(first), "the other assignment"),),
        answers=(Fix(f"set `module: {first.instance_of}` in both files, or rename one of them"),),
    )


def _nested_refusal(instance: Assignment, parent: Assignment) -> Refusal:
    source = parent.source_module
    return Refusal(
        Code.MODULE_UNKNOWN,
        instance.id,
        f"`{parent.module}` is an instance, not a module",
        module_location(instance),
        related=(RelatedPlace(module_location(parent), "the instance"),),
        answers=(Fix(f"set `module: {source}`", edits=(Respell(parent.module, source),)),),
    )
