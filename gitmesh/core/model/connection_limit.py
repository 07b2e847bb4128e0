"""The limit on a service's connections to PostgreSQL or MariaDB, such as `database.connections`.

The key is built in, so that it needs no update of a mesh's contracts or modules.
"""

from __future__ import annotations

from gitmesh.core.model.mesh import Contract, Schema

CONNECTIONS = "connections"
LIMIT_SCHEMA: Schema = {
    "description": "The most connections that the service may hold to its database.",
    "type": "integer",
    "minimum": 1,
    "maximum": 100000,
}
LIMITING_ADAPTERS = ("postgres", "mariadb")
_LEAST_DEFAULT = 60


def limit_settings(contract: Contract | None) -> dict[str, Schema]:
    """Return the limit's schema by name, if the contract is a database's and has no such name itself."""
    if contract is None or contract.credential is None or contract.credential.check not in LIMITING_ADAPTERS:
        return {}
    return {} if CONNECTIONS in (*contract.asks, *contract.fields) else {CONNECTIONS: LIMIT_SCHEMA}


def default_limit(server_limit: int) -> int:
    """Return a third of a server's connections, but enough for two sets of ordinary pools."""
    return max(_LEAST_DEFAULT, server_limit // 3)
