"""Choose the services that others call through the contract `http-service` (B27)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from gitmesh.core.definition.checker import suggest
from gitmesh.core.model.http_service import HTTP_SERVICE, SERVICE_ASK, called_name, is_service_contract
from gitmesh.core.model.mesh import Assignment, Mesh, Requirement
from gitmesh.core.model.preview import preview_name, preview_number
from gitmesh.core.model.refusal import Code, Fix, Refusal, RelatedPlace
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.candidates import candidates_among
from gitmesh.core.resolve.choose import Choice, ImplicitProviderChange, choose_provider

SAME_PREVIEW = "with the same preview number"


def choose_service(
    mesh: Mesh, offers: Sequence[str], caller: Assignment, requirement: Requirement, recorded: str | None
) -> Choice | ImplicitProviderChange | Refusal:
    """Choose among the HTTP services in `offers`. Without a pin, only the named service is eligible."""
    if caller.disposable:
        # Previews come and go, so none may keep another from closing.
        pins = {name: each for name, each in caller.pins.items() if each in mesh.assignments}
        caller, recorded = replace(caller, pins=pins), None
    pin = caller.pins.get(requirement.name)
    lasting = [each for each in map(mesh.assignments.__getitem__, offers) if not each.disposable]
    wanted = called_name(requirement)
    eligible = [each.id for each in _services_named(wanted, caller.environment, lasting)]
    if pin and pin in offers and (caller.disposable or not mesh.assignments[pin].disposable):
        eligible = sorted({*eligible, pin})
    if not (eligible or pin):
        return _unknown_service_refusal(caller, requirement, wanted, lasting)

    contract = mesh.contracts[HTTP_SERVICE]
    candidates = candidates_among(mesh, eligible, requirement, contract, caller.environment)
    choice = choose_provider(
        mesh, {}, caller, requirement=requirement, candidates=candidates, recorded=recorded
    )
    if caller.disposable and isinstance(choice, Choice):
        twin = preview_name(mesh.assignments[choice.provider].module, int(preview_number(caller.module)))
        for each in map(mesh.assignments.__getitem__, offers):
            if each.module == twin and each.serves(caller.environment):
                return Choice(each.id, SAME_PREVIEW)
    return choice


def _services_named(name: str, environment: str, services: Sequence[Assignment]) -> list[Assignment]:
    """Return the environment's service `name`, or else the instances of the module `name`."""
    named = [each for each in services if each.module in (name, f"{name}-{environment}")]
    own = [each for each in named if each.environment == environment]
    return own or [each for each in services if name in (each.module, each.instance_of)]


def _unknown_service_refusal(
    caller: Assignment, requirement: Requirement, name: str, services: Sequence[Assignment]
) -> Refusal:
    return Refusal(
        Code.NO_PROVIDER,
        f"{caller.id}.{requirement.name}",
        f"there is no service `{name}` with an HTTP port",
        requirement.at,
        related=(RelatedPlace(caller.at, "assigned here"),),
        answers=(
            suggest(name, sorted({each.module for each in services}), "service"),
            Fix(f"if it was renamed, set `{SERVICE_ASK}: NEW-NAME` in this requirement"),
            Fix(f"or add `{name}`, with `http: PORT` in one of its containers"),
        ),
    )


def service_calls(mesh: Mesh, bindings: Mapping[tuple[str, str], Binding]) -> list[Binding]:
    return [each for each in bindings.values() if is_service_contract(mesh, each.contract.name)]
