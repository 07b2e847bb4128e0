"""Find or share the providers that a new service needs in its environment."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.app.add.wiring import providing_modules
from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.core.model.container_settings import settings_of
from gitmesh.core.model.hosted import is_hosted_by
from gitmesh.core.model.mesh import PRODUCTION, Assignment, Mesh, ProviderKind, Requirement
from gitmesh.core.model.route import sign_in_requirement
from gitmesh.core.resolve.bind_requirements import used_requirements
from gitmesh.core.resolve.candidates import candidates_of
from gitmesh.core.resolve.choose import MESH_WIDE_CONTRACTS


def share_mesh_wide_providers(draft: AssignmentDraft, id_: str) -> list[str]:
    """Share production's edge and sign-on unless the service's environment has its own, and return notes."""
    notes = []
    for requirement, provider in _providers_out_of_reach(draft.after().mesh, id_):
        if requirement.contract in MESH_WIDE_CONTRACTS and provider.environment == PRODUCTION:
            shared = AssignmentDraft.of(draft.checkout, provider.module, provider.node)
            shared.put(["shared"], True)
            draft.checkout = shared.after()
            notes.append(f"{provider.id} will be shared, so that every environment can use it")
    return list(dict.fromkeys(notes))


def omitted_setting_notes(mesh: Mesh, id_: str) -> list[str]:
    """Name the settings, such as API keys, that production has and a service in another environment lacks."""
    added = mesh.assignments.get(id_)
    if added is None or added.environment == PRODUCTION or added.module not in mesh.modules:
        return []
    omitted: set[str] = set()
    for other in mesh.assignments.values():
        is_sibling = other.source_module == added.source_module and other.module in mesh.modules
        if is_sibling and other.environment == PRODUCTION:
            omitted.update(each.key.text for each in settings_of(mesh, other))
    omitted -= {each.key.text for each in settings_of(mesh, added)}
    if not omitted:
        return []
    return [
        f"{added.module} does not inherit production's {', '.join(sorted(omitted))}; "
        f"to set one: gitmesh set {id_} KEY VALUE, or KEY --secret"
    ]


def storage_to_duplicate(mesh: Mesh, id_: str) -> set[str]:
    """Return the modules of the storage servers that the service needs, but only other environments have.

    A hosted server cannot be duplicated, so a server in the mesh takes its place.
    """
    return {
        providing_modules(mesh, requirement.contract)[0]
        if is_hosted_by(mesh, provider.id, requirement.contract)
        else provider.source_module
        for requirement, provider in _providers_out_of_reach(mesh, id_)
        if mesh.contracts[requirement.contract].keeps_content
        and requirement.name not in mesh.assignments[id_].pins
    }


def _providers_out_of_reach(mesh: Mesh, id_: str) -> Iterator[tuple[Requirement, Assignment]]:
    """Yield each requirement that only other environments satisfy, with its likeliest provider there."""
    consumer = mesh.assignments.get(id_)
    if consumer is None or consumer.module not in mesh.modules:
        return
    needed = [each for each in used_requirements(mesh, consumer) if each.kind is ProviderKind.MODULE]
    # Previews of the service require sign-in, even if the service does not.
    needed += [sign_in_requirement(each) for each in needed if each.contract == "route"]
    for requirement in needed:
        if (
            requirement.contract not in mesh.contracts
            or requirement.contract in mesh.modules[consumer.module].provides
        ):
            continue
        candidates = candidates_of(mesh, requirement, consumer.environment)
        if candidates.foreign and not candidates.able:
            providers = [mesh.assignments[each] for each in sorted(candidates.foreign)]
            yield requirement, _likeliest_provider(consumer, requirement, providers)


def _likeliest_provider(
    consumer: Assignment, requirement: Requirement, providers: list[Assignment]
) -> Assignment:
    return max(
        providers,
        key=lambda each: (
            requirement.seat in each.holds or consumer.pins.get(requirement.name) == each.id,
            each.environment == PRODUCTION,
            each.node == consumer.node,
            bool(each.holds),
        ),
    )
