"""Find the providers that could satisfy a module requirement, and why others cannot (B3, B4)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from gitmesh.core.contract.values import check_value
from gitmesh.core.model.http_service import HTTP_SERVICE, provision_of
from gitmesh.core.model.mesh import Assignment, Contract, Json, Mesh, Requirement
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.core.resolve.choose import Candidates


def loaded_cleanly(mesh: Mesh, assignment: Assignment) -> bool:
    """Return whether the files of the assignment, its module and its node loaded without refusals."""
    return (
        assignment.module in mesh.modules
        and assignment.node in mesh.nodes
        and f"modules/{assignment.module}" not in mesh.broken
        and f"nodes/{assignment.node}" not in mesh.broken
        and assignment.id not in mesh.broken
    )


def offers_of(mesh: Mesh, assignments: Iterable[Assignment]) -> dict[str, list[str]]:
    """Return the IDs of the `assignments` that provide each contract."""
    offers: dict[str, list[str]] = {}
    required = {each.contract for module in mesh.modules.values() for each in module.requires.values()}
    for each in assignments:
        contracts = set(mesh.modules[each.module].provides)
        if HTTP_SERVICE in required and provision_of(mesh, each, HTTP_SERVICE):
            contracts.add(HTTP_SERVICE)
        for contract in sorted(contracts):
            offers.setdefault(contract, []).append(each.id)
    return offers


def all_offers(mesh: Mesh) -> dict[str, list[str]]:
    """Return the sorted IDs of the mesh's valid assignments that provide each contract."""
    return offers_of(
        mesh, (each for _, each in sorted(mesh.assignments.items()) if loaded_cleanly(mesh, each))
    )


def candidates_of(mesh: Mesh, requirement: Requirement, environment: str | None = None) -> Candidates:
    """Return the eligible and excluded providers of a module requirement whose contract exists."""
    contract = mesh.contracts[requirement.contract]
    return candidates_among(mesh, all_offers(mesh).get(contract.name, []), requirement, contract, environment)


def candidates_among(
    mesh: Mesh, offers: list[str], requirement: Requirement, contract: Contract, environment: str | None
) -> Candidates:
    """Divide the providers in `offers` into those that accept the requirement's asks and the rest.

    Providers must also serve `environment`, unless it is None.
    """
    suitable: list[Assignment] = []
    out: dict[str, str] = {}
    for provider in offers:
        provision = mesh.modules[mesh.assignments[provider].module].provides.get(contract.name)
        problem = _rejection_reason(provision.accepts, requirement, contract) if provision else None
        if problem is None:
            suitable.append(mesh.assignments[provider])
        else:
            out[provider] = problem
    if not suitable:
        return Candidates((), out, _unsuitable_modules(mesh, requirement, contract))

    own = tuple(each.id for each in suitable if environment in (None, each.environment))
    others = frozenset(each.id for each in suitable).difference(own)
    foreign = {
        each.id: f"is in `{each.environment}` and is not shared"
        for each in suitable
        if environment and not each.serves(environment)
    }
    return Candidates(
        tuple(each.id for each in suitable if each.id not in foreign),
        out | foreign,
        foreign=frozenset(foreign),
        preferred=Candidates(own, out, foreign=others) if own and others else None,
    )


def _unsuitable_modules(mesh: Mesh, requirement: Requirement, contract: Contract) -> dict[str, str]:
    """Return the modules that provide `contract` but reject the requirement's asks, with reasons."""
    return {
        name: why
        for name, module in mesh.defined_modules().items()
        if contract.name in module.provides
        and (why := _rejection_reason(module.provides[contract.name].accepts, requirement, contract))
    }


def _rejection_reason(
    accepts: Mapping[str, Mapping[str, Json]], requirement: Requirement, contract: Contract
) -> str | None:
    """Return why a provider's `accepts` rejects the requirement's asks, or None."""
    for ask, schema in accepts.items():
        asked = requirement.asks.get(ask, contract.asks[ask].default if ask in contract.asks else None)
        asked = _unwrap_literals(asked)
        items = schema.get("items", {}).get("enum")
        if isinstance(asked, list) and items is not None:
            lacking = sorted({str(each) for each in asked} - {str(each) for each in items})
            if lacking:
                return f"has no {', '.join(lacking)}"
        problem = check_value(schema, asked)
        if problem is not None:
            return f"does not accept `{ask}`: {problem}"
    return None


def _unwrap_literals(value: Json) -> Json:
    """Convert an ask's literal text to JSON. References stay unconverted, so no schema accepts them."""
    if isinstance(value, tuple):
        return value[0] if len(value) == 1 else value
    if isinstance(value, list):
        return [_unwrap_literals(each) for each in value]
    return value


def may_need_refused_file(mesh: Mesh, choice: Refusal, holder: str | None) -> bool:
    """Return whether a refused file may explain the missing provider, which is then not reported."""
    if holder is not None:
        return not loaded_cleanly(mesh, mesh.assignments[holder])
    if choice.code not in (Code.NO_PROVIDER, Code.PIN_BAD, Code.ENVIRONMENT_CROSSED):
        return False
    providers = ("modules/", "spreads/", "nodes/")
    may_provide = any("@" in each or each.startswith(providers) for each in mesh.broken)
    return may_provide or any(not loaded_cleanly(mesh, each) for each in mesh.assignments.values())


def may_be_held(mesh: Mesh, seat: str) -> bool:
    """Return whether an assignment whose file was refused may hold `seat`."""
    modules = [
        mesh.modules.get(mesh.assignments[each].module) for each in mesh.broken & mesh.assignments.keys()
    ]
    return any(module is None or seat in module.seats for module in modules)
