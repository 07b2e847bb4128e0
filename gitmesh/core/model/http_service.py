"""The contract through which one service calls another. Every module with an HTTP port provides it (B27).

The provision is derived for each assignment and is absent from `Module.provides`, so that a service which
nobody calls is no provider, and one that is called can still have previews and replicas.
"""

from __future__ import annotations

from gitmesh.core.model.mesh import Assignment, Contract, Mesh, Module, ProviderKind, Provision, Requirement
from gitmesh.core.model.reference import Ref, Text, references
from gitmesh.core.model.route import written_ask

HTTP_SERVICE = "http-service"
SERVICE_ASK = "service"
"""The ask that names the service to call. It defaults to the requirement's name."""


def is_service_contract(mesh: Mesh, contract: str) -> bool:
    """Return whether `contract` is the built-in one. A mesh may define its own under the same name."""
    return contract == HTTP_SERVICE and contract not in mesh.contract_files


def called_name(requirement: Requirement) -> str:
    """Return the name of the service to call. A reference stays as written, and so names no service."""
    written = requirement.asks.get(SERVICE_ASK)
    return "".join(map(str, written)) if written and isinstance(written, tuple) else requirement.name


def provision_of(mesh: Mesh, provider: Assignment, contract: str) -> Provision | None:
    """Return how the assignment provides `contract`, or None if it does not."""
    module = mesh.modules[provider.module]
    if contract in module.provides or not is_service_contract(mesh, contract):
        return module.provides.get(contract)
    port, route = http_port(module)
    if port is None:
        return None
    if route and route.optional and not provider.opts_into(route.name):
        route = None
    if route and provider.replicas:
        name = Ref(route.name, "name")
        serves: dict[str, Text] = {"url": (Ref(route.name, "url"),), "host": (name,), "port": ("443",)}
    else:
        scheme, prefix = _scheme_and_prefix(mesh.contracts.get("route"), provider, route)
        url = (f"{scheme}://", Ref(port.name, "address"), prefix)
        serves = {"url": url, "host": (Ref(port.name, "host"),), "port": (Ref(port.name, "port"),)}
    return Provision(contract, port.at, serves=serves)


def http_port(module: Module) -> tuple[Requirement | None, Requirement | None]:
    """Return the port behind the route `web` or the first route, and that route; or else the port `http`."""
    requires = module.requires
    routes = [each for each in requires.values() if each.contract == "route"]
    route = requires["web"] if requires.get("web") in routes else next(iter(routes), None)
    upstream = route.asks.get("upstream") if route else None
    read = [each.requirement for each in references(upstream)] if isinstance(upstream, tuple) else []
    for name in (*read, "http"):
        port = requires.get(name)
        is_port = port is not None and (port.kind, port.contract) == (ProviderKind.HOST, "port")
        # No container can reach a port on loopback.
        if port and is_port and not port.optional and port.asks.get("reach") != "local":
            return port, route if name in read else None
    return None, None


def _scheme_and_prefix(
    contract: Contract | None, provider: Assignment, route: Requirement | None
) -> tuple[str, str]:
    """Return what the edge would use, so that a caller's paths work the same with and without it."""
    if contract is None or route is None:
        return "http", ""
    scheme, path, is_stripped = (
        written_ask(contract, provider, route, each) for each in ("scheme", "path", "strip-path")
    )
    return "https" if scheme == "https" else "http", "" if is_stripped else str(path or "")
