"""Choose and check the services that others call through the contract `http-service` (B27)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from gitmesh.core.definition.checker import suggest
from gitmesh.core.definition.unused import contract_fields_read
from gitmesh.core.model.format_keys import KeyScope
from gitmesh.core.model.http_service import HTTP_SERVICE, SERVICE_ASK, http_port, is_service_contract
from gitmesh.core.model.mesh import Assignment, Mesh, Requirement
from gitmesh.core.model.preview import preview_name, preview_number
from gitmesh.core.model.refusal import Code, Fix, Refusal, RelatedPlace
from gitmesh.core.model.route import written_ask
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.candidates import candidates_among
from gitmesh.core.resolve.choose import Choice, ImplicitProviderChange, choose_provider
from gitmesh.core.resolve.replica_checks import ReplicaObstacle, unsafe_refusal
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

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
    written = requirement.asks.get(SERVICE_ASK)  # a reference stays as written, and so names no service
    wanted = "".join(map(str, written)) if written and isinstance(written, tuple) else requirement.name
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
            Fix(f"or add `{name}`, with `http: PORT` in one of its containers"),
        ),
    )


def service_calls(mesh: Mesh, bindings: Mapping[tuple[str, str], Binding]) -> list[Binding]:
    return [each for each in bindings.values() if is_service_contract(mesh, each.contract.name)]


def check_service_calls(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse calls that an older controller cannot resolve, and those that would miss the replicas."""
    obstacles: dict[str, list[ReplicaObstacle]] = {}
    for call in service_calls(draft.mesh, draft.bindings):
        subject, use = f"{call.consumer.id}.{call.requirement.name}", "the module requires another service"
        yield from draft.key_gate.check(KeyScope.REQUIREMENT, "module", subject, use, call.requirement.at)
        if draft.mesh.assignments[call.by].replicas:
            obstacles.setdefault(call.by, []).extend(_route_obstacles(draft, call))
    for id_, found in obstacles.items():
        if found:
            yield unsafe_refusal(draft.mesh.assignments[id_], found)


def _route_obstacles(draft: ResolutionDraft, call: Binding) -> Iterator[ReplicaObstacle]:
    """Yield the reasons why the caller cannot use the service's route, which alone balances its copies."""
    caller, name, at = call.consumer, call.requirement.name, call.requirement.at
    service = draft.mesh.assignments[call.by]
    _, written = http_port(draft.mesh.modules[service.module])
    route = draft.bindings.get((service.id, written.name)) if written else None
    if route is None:
        how = f"`gitmesh assign {service.id} --use {written.name}`" if written else "`http: PORT`"
        fix = f"give it a route with {how}, and keep that private with `allow`"
        yield ReplicaObstacle(at, f"without a route, {caller.id} would reach only the lead", fix)
        return
    option = partial(written_ask, route.contract, service, route.requirement)
    if option("sign-in") and not option("public-paths"):
        cause = f"{caller.id} would call it through its route, which requires sign-in"
        fix = f"list the paths that it calls in `{route.requirement.name}.public-paths`"
        yield ReplicaObstacle(at, cause, fix)
    if contract_fields_read(draft.mesh.modules[caller.module], name, call.contract) - {"url"}:
        cause = f"{caller.id} reads its host or port, but its route needs HTTPS"
        yield ReplicaObstacle(at, cause, f"read only `${{{name}:url}}` in `{caller.source_module}`")
