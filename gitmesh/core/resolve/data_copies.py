"""Rules for copying another service's restore point, and for borrowing the keys that its data needs (G8).

An assignment names the other service by its identity, so that moving production needs no edit in staging.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.image_versions import can_read_data
from gitmesh.core.model.mesh import PRODUCTION, Assignment, Mesh, Module, RotationMode
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.resolution_draft import ResolutionDraft
from gitmesh.core.resolve.upgrades import image_data_versions, versioned_containers

ADMIN = "admin"
"""The conventional name of a module's first administrator and of that user's secret."""


def assignments_by_identity(mesh: Mesh) -> dict[str, Assignment]:
    return {identity_of(each, None): each for each in mesh.assignments.values()}


def data_keys(module: Module) -> dict[str, RotationMode]:
    """Return the `takes` of each secret that the module's data depends on."""
    secrets = (each for each in module.requires.values() if each.contract == "secret")
    return {each.name: each.takes for each in secrets if each.takes and each.takes.once}


def copy_problem(mesh: Mesh, source: Assignment, target: Assignment) -> str | None:
    """Return why `target` may have neither the data nor the keys of `source`, or None."""
    if source.id == target.id:
        return "the source is the service itself"
    if source.source_module != target.source_module:
        return f"{source.id} runs `{source.source_module}`, not `{target.source_module}`"
    if target.environment == PRODUCTION:
        return f"{target.id} is in production, whose data is never replaced with a copy"
    if target.shared:
        return f"{target.id} is shared, so production may depend on its data"
    if target.disposable:
        return "a preview runs unreviewed code, so it gets no other service's data"
    if any(each.provisioner for each in mesh.modules[source.module].provides.values()):
        return f"{source.id} stores the logins of its consumers; copy each consumer instead"
    return None


def version_problem(mesh: Mesh, record: Record, source: Assignment, target: Assignment) -> str | None:
    """Return why the images of `target` cannot read the data of `source`, or None."""
    module = module_with_images(mesh, target)
    for name, version in image_data_versions(module).items():
        saved, upgrade = record.of(source.id).versions.get(name), versioned_containers(module)[name].upgrade
        if saved and upgrade and not can_read_data(saved, version, upgrade):
            return (
                f"`{name}` has version {version}, which cannot read the data of version {saved}; "
                f"first run `gitmesh image set {target.id} --from {source.id}`"
            )
    return None


def describe_key(mesh: Mesh, source: Assignment, target: Assignment, name: str) -> tuple[bool, str]:
    """Return whether `target` has the key `name` of `source`, and what that means for a copy."""
    if target.keys_from.get(name) == source.keys_from.get(name, identity_of(source, None)):
        return True, f"{target.id} in {target.environment} can read it"
    if name == ADMIN:
        return False, f"the copied administrator keeps this password; reset it in {target.id}"
    if data_keys(mesh.modules[source.module]).get(name) is RotationMode.NEVER:
        effect = f"{target.id} cannot read copied data that this key encrypts"
    else:
        effect = f"the copy in {target.id} keeps any password that was set from this secret"
    return False, f"{effect}; to take it along, restore with --with-key {name}"


def with_borrowed_keys(
    mesh: Mesh, bindings: Mapping[tuple[str, str], Binding]
) -> dict[tuple[str, str], Binding]:
    """Return `bindings` with the secret that each usable entry of `keys-from` selects."""
    borrowers = [each for each in mesh.assignments.values() if each.keys_from]
    lenders = assignments_by_identity(mesh) if borrowers else {}
    found = dict(bindings)
    for target in borrowers:
        for name in target.keys_from.keys() & data_keys(mesh.modules[target.module]).keys():
            source = lenders.get(target.keys_from[name])
            if source and (source.id, name) in bindings and (own := bindings.get((target.id, name))):
                found[target.id, name] = replace(own, borrowed=f"{source.id}.{name}")
    return found


def check_borrowed_keys(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse `keys-from` unless it names a key of a service whose data may be copied."""
    borrowers = [each for each in draft.demand.assignments if each.keys_from]
    lenders = assignments_by_identity(draft.mesh) if borrowers else {}
    for target in borrowers:
        for name, identity in target.keys_from.items():
            source, binding = lenders.get(identity), draft.bindings.get((target.id, name))
            problem: str | None
            if source is None:
                problem = "no assignment has that identity"
            elif binding is None or not binding.borrowed:
                problem = "both services must use it as a secret with `takes: never` or `takes: first-start`"
            elif name == ADMIN:
                problem = f"it is the login of the administrator of {source.id}, not a key"
            elif name in source.keys_from:
                problem = f"{source.id} itself uses the key of {source.keys_from[name]}"
            else:
                problem = copy_problem(draft.mesh, source, target)
            if problem:
                yield Refusal(
                    Code.RESTORE_REFUSED,
                    f"{target.id}.{name}",
                    f"the key cannot be taken from {identity}: {problem}",
                    target.at.child("keys-from", name),
                    answers=(Fix("to use the service's own key again, remove this entry"),),
                )
