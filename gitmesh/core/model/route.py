"""The options of the `route` contract, and the requirements that they imply."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from gitmesh.core.model.hostname import canonical_hostname
from gitmesh.core.model.mesh import Assignment, Contract, Json, Mesh, Module, ProviderKind, Requirement

OPTIONS = frozenset(
    (
        *("aliases", "redirects", "path", "strip-path", "paths", "certificate", "sticky"),
        *("sign-in", "groups", "public-paths", "private-paths", "allow"),
    )
)
PODMAN_POOL = "10.89.0.0/16"
"""The addresses from which the edge sees the containers of its own node connect."""
FORWARD_AUTH = "forward-auth"
SERVICE_STOPPED = "service-stopped"
"""The entry in a declared route's asks that marks its service as stopped."""
START_FIRST_PORTS = "start-first-ports"
"""The entry in a declared route's asks that lists the ports which the node switches between containers."""
HEALTH_PATHS = "health-paths"
"""The entry in a replicated route's asks with the path of each HTTP check, by the lead's port."""
PROXIES = "proxies"
"""The route's field that lists the address of every copy of its edge."""
LEAD_REVOKED = "lead-revoked"
"""The entry in a replicated route's asks that leaves all requests to the replicas."""
SIGN_IN_SERVER = "sign-in-server"
"""The ask that the controller adds for the edge: the provider of `forward-auth` (`by`) and its `address`."""


def has_options(contract: Contract | None) -> bool:
    """Return whether this is a `route` contract from 0.3.0 on. An older one may have its own `path`."""
    return contract is not None and contract.name == "route" and "public-paths" in contract.asks


def sign_in_requirement(route: Requirement) -> Requirement:
    name = f"{route.name}-sign-in"
    return Requirement(name, ProviderKind.MODULE, FORWARD_AUTH, route.at, as_word=route.as_word)


def certificate_requirement(route: Requirement) -> Requirement:
    asks = {"source": ("operator",), "lines": ("many",)}
    return Requirement(f"{route.name}-certificate", ProviderKind.MODULE, "secret", route.at, asks)


def is_certificate_key(mesh: Mesh, module: Module, key: str) -> bool:
    """Return whether a key of `values` is the `certificate` option of one of the module's routes."""
    name, _, ask = key.partition(".")
    route = module.requires.get(name)
    return ask == "certificate" and route is not None and has_options(mesh.contracts.get(route.contract))


def with_sign_in(module: Module) -> Mapping[str, Requirement]:
    """Return the module's requirements and those that sign-in would add, which can also be pinned."""
    implied = (sign_in_requirement(each) for each in module.requires.values() if each.contract == "route")
    return {**module.requires, **{each.name: each for each in implied if each.name not in module.requires}}


def implied_requirements(mesh: Mesh, assignment: Assignment) -> Iterator[Requirement]:
    """Yield the requirements for the sign-in and certificates of the assignment's routes.

    The options are not validated yet.
    """
    if not has_options(contract := mesh.contracts.get("route")) or contract is None:
        return
    for route in mesh.modules[assignment.module].requires.values():
        if route.contract != "route" or (route.optional and not assignment.opts_into(route.name)):
            continue
        if written_ask(contract, assignment, route, "sign-in") is True:
            name, aliases = (written_ask(contract, assignment, route, each) for each in ("name", "aliases"))
            names = map(_literal, [name, *(aliases if isinstance(aliases, list) else ())])
            asks = {"names": [(canonical_hostname(each),) for each in names if isinstance(each, str)]}
            yield replace(sign_in_requirement(route), asks=asks)
        if (handed := written_ask(contract, assignment, route, "certificate")) and isinstance(handed, str):
            # The line is never quoted, because the user may have written the key instead of its name.
            at = replace(assignment.at.child("values", f"{route.name}.certificate"), shown=False)
            yield replace(certificate_requirement(route), at=at, default=handed)


def written_ask(contract: Contract, assignment: Assignment, route: Requirement, ask: str) -> Json:
    """Return a route's ask from the assignment, the module or the contract, without validating it."""
    default = contract.asks[ask].default if ask in contract.asks else None
    return _literal(assignment.values.get(f"{route.name}.{ask}", route.asks.get(ask, default)))


def _literal(value: Json) -> Json:
    return "".join(map(str, value)) if isinstance(value, tuple) else value
