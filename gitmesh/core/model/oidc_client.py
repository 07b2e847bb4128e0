"""An application's own client at an external OpenID Connect provider.

Values such as `sso.client-id` replace the fields that the provider serves to all of its consumers.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.core.model.mesh import Assignment, Contract, Mesh, ProviderKind, Requirement, Schema

CLIENT_ID, CLIENT_SECRET = "client-id", "client-secret"
_URL: Schema = {"type": "string", "format": "uri"}
_SETTINGS: dict[str, Schema] = {
    CLIENT_ID: {"type": "string", "minLength": 1},
    CLIENT_SECRET: {"type": "string", "minLength": 1, "description": "The name of a handed secret."},
    # Some providers, such as authentik, have these for each client.
    "issuer": _URL,
    "discovery-url": _URL,
    "jwks-url": _URL,
}


def client_settings(contract: Contract | None) -> dict[str, Schema]:
    """Return the schemas of the contract's fields that an assignment may set."""
    # A mesh from an earlier release may have its own `oidc` contract, which cannot be automatic.
    if contract is None or contract.name != "oidc" or not contract.automatic:
        return {}
    return {name: schema for name, schema in _SETTINGS.items() if name in contract.fields}


def secret_requirement_name(client: Requirement) -> str:
    return f"{client.name}-own-{CLIENT_SECRET}"


def client_secret_requirements(mesh: Mesh, assignment: Assignment) -> Iterator[Requirement]:
    """Yield a requirement for each client secret that the assignment names."""
    for client in mesh.modules[assignment.module].requires.values():
        if client.contract != "oidc" or (client.optional and not assignment.opts_into(client.name)):
            continue
        key = f"{client.name}.{CLIENT_SECRET}"
        handed = assignment.values.get(key)
        if isinstance(handed, str) and CLIENT_SECRET in client_settings(mesh.contracts.get("oidc")):
            # The line is never quoted, because the user may have written the secret instead of its name.
            at = replace(assignment.at.child("values", key), shown=False)
            name, asks = secret_requirement_name(client), {"source": ("operator",)}
            yield Requirement(name, ProviderKind.MODULE, "secret", at, asks, default=handed)
