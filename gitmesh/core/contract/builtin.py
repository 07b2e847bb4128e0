"""Built-in contracts for host, mesh and operator requirements, for `secret` and for `http-service`.

See docs/reference/configuration.md for the format.
"""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.model.http_service import HTTP_SERVICE, SERVICE_ASK
from gitmesh.core.model.mesh import (
    Contract,
    ContractCredential,
    ContractParameter,
    Field,
    FieldName,
    ProviderKind,
    Requirement,
    Schema,
)

_TEXT: Schema = {"type": "string"}
_PORT: Schema = {"type": "integer", "minimum": 1, "maximum": 65535}
_OWNER: Schema = {"type": "string", "pattern": "(?:0|[1-9][0-9]{0,9}):(?:0|[1-9][0-9]{0,9})"}
_MODE: Schema = {"type": "string", "pattern": "0[0-7]{3}"}
_LOCATION: Mapping[str, Field] = {"location": Field(_TEXT)}

HOST_CONTRACTS: Mapping[str, Contract] = {
    "directory": Contract(
        "directory",
        _LOCATION,
        {
            "owner": ContractParameter(_OWNER, has_default=True),
            "mode": ContractParameter(_MODE, has_default=True),
        },
    ),
    "volume": Contract("volume", _LOCATION),
    "access": Contract("access", _LOCATION, {"allow": ContractParameter({"enum": ["read", "write"]})}),
    "device": Contract("device", _LOCATION),
    "port": Contract(
        "port",
        {
            "port": Field(_PORT),
            "listens": Field(_PORT),
            "host": Field({"type": "string", "format": "hostname"}),
            "address": Field(_TEXT),
        },
        {
            "listens": ContractParameter(_PORT, has_default=True),
            "number": ContractParameter(_PORT, has_default=True),
            "protocol": ContractParameter(
                {"enum": ["tcp", "udp", "tcp+udp"]}, has_default=True, default="tcp"
            ),
            "reach": ContractParameter(
                {"enum": ["mesh", "public", "local"]}, has_default=True, default="mesh"
            ),
        },
    ),
    "machine": Contract(
        "machine",
        {
            "name": Field({"type": "string", "format": "hostname"}),
            "address": Field(_TEXT),
            "public": Field(_TEXT),
            "arch": Field(_TEXT),
            "cpus": Field({"type": "integer", "minimum": 1}),
            "memory": Field({"type": "integer", "minimum": 0}),
        },
    ),
    "machines": Contract("machines", {"names": Field({"type": "array", "items": _TEXT})}),
}

MESH_CONTRACTS: Mapping[str, Contract] = {
    "identity": Contract("identity", {"as": Field(_TEXT), "dns": Field(_TEXT), "module": Field(_TEXT)}),
    "facts": Contract("facts", {"name": Field(_TEXT), "domain": Field(_TEXT), "timezone": Field(_TEXT)}),
    "registry": Contract(
        "registry",
        dict.fromkeys(("deployed", "backed-up"), Field({"type": "array", "items": _TEXT}))
        | dict.fromkeys(("daily", "weekly", "monthly"), Field({"type": "integer", "minimum": 0})),
    ),
}

SECRET_CONTRACT = Contract(
    "secret",
    {"value": Field(_TEXT, secret=True)},
    {
        "form": ContractParameter(
            {"enum": ["alnum", "hex", "base64", "base64url", "mixed", "text"]}, True, "alnum"
        ),
        "length": ContractParameter({"type": "integer", "minimum": 16, "maximum": 4096}, True, 43),
        "source": ContractParameter({"enum": ["vault", "operator"]}, True, "vault"),
        "lines": ContractParameter({"enum": ["one", "many"]}, True, "one"),
    },
    credential=ContractCredential("value", "vault", "in-place", "none"),
)
"""The default `secret` contract, used if the mesh has no copy in `contracts/`."""

SERVICE_CONTRACT = Contract(
    HTTP_SERVICE,
    {
        "url": Field({"type": "string", "format": "uri"}),
        "host": Field({"type": "string", "format": "hostname"}),
        "port": Field(_PORT),
        "address": Field(_TEXT, derived=(FieldName("host"), ":", FieldName("port"))),
    },
    {SERVICE_ASK: ContractParameter(_TEXT, has_default=True, default="")},
)


def contract_of(requirement: Requirement, contracts: Mapping[str, Contract]) -> Contract | None:
    """Return the requirement's contract, or None if it names an unknown contract."""
    match requirement.kind:
        case ProviderKind.MODULE:
            return contracts.get(requirement.contract)
        case ProviderKind.HOST:
            return HOST_CONTRACTS[requirement.contract]
        case ProviderKind.MESH:
            return MESH_CONTRACTS[requirement.contract]
        case ProviderKind.OPERATOR:
            return Contract("value", {"value": Field(requirement.schema or {})})
