"""Database servers outside the mesh. A module administers one, but its node stores no data."""

from __future__ import annotations

from msgspec import Struct

from gitmesh.core.model.codec import decode
from gitmesh.core.model.declaration import AssignmentSpec, CheckSpec, FillableText
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Mesh, Module, Provision

HOSTED = "hosted"
"""The provisioner's key. In a declaration, the option of this name holds the encoded `HostedServer`."""
BUNDLED_MODULE = "postgres-external"
VERIFY_FULL = "verify-full"
SYSTEM_AUTHORITIES = "/etc/ssl/certs/ca-certificates.crt"
"""The public authorities in Debian, Ubuntu and Alpine. libpq reads them only if it is told to."""
NOT_BACKED_UP = "on a hosted server, which gitmesh does not back up"


class HostedServer(Struct, frozen=True, kw_only=True):
    """How to administer the server. Each field is the module's operator value of the same name."""

    host: str
    port: int
    login: str
    tls: str
    database: str = "postgres"
    authority: str = ""
    plain_passwords: bool = False


SETTINGS = {
    "host": "string",
    "port": "integer",
    "login": "string",
    "tls": "string",
    "database": "string",
    "authority": "string",
    "plain-passwords": "boolean",
}
"""The operator values that a module with `hosted` must define, with their types."""
MAX_CONNECTIONS = "max-connections"
"""The operator value with the server's total of connections. Modules from before 0.6.0 lack it."""


def is_hosted(provision: Provision | None) -> bool:
    return bool(provision and provision.provisioner and provision.provisioner.options.get(HOSTED))


def administers_hosted_server(module: Module) -> bool:
    return any(map(is_hosted, module.provides.values()))


def is_hosted_by(mesh: Mesh, provider: str, contract: str) -> bool:
    """Return whether the assignment `provider` keeps the resources of `contract` outside the mesh."""
    module = mesh.modules.get(module_of(provider))
    return module is not None and is_hosted(module.provides.get(contract))


def declared_server(spec: AssignmentSpec) -> HostedServer | None:
    """Return the server that a declared assignment administers."""
    options = (each.options[HOSTED] for each in spec.provides.values() if HOSTED in each.options)
    return next((decode(HostedServer, each) for each in options), None)


def connection_settings(check: CheckSpec) -> tuple[FillableText, ...] | None:
    """Return how a consumer reaches its hosted server, or None. Only such a check has `authority`."""
    if "authority" not in check.fields:
        return None
    return tuple(check.fields.get(name, "") for name in ("host", "port", "tls", "authority"))


def authority_path(requirement: str) -> str:
    """Return the file in a consumer's containers that holds the server's authority."""
    return f"/etc/ssl/gitmesh/{requirement}.pem"
