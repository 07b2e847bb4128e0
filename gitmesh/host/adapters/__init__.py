"""The adapter registry. Adapters are imported on demand, so an idle pull loads none."""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module

from gitmesh.host.adapters.base import Adapter, NoAdapterError

ADAPTERS: Mapping[str, str] = {
    "edge": "edge.adapter:CaddyEdge",
    "exec": "exec:Exec",
    "mariadb": "mariadb:MariaDB",
    "postgres": "postgres:Postgres",
    "rabbitmq": "rabbitmq:RabbitMQ",
    "redis": "redis:Redis",
    "s3": "s3:SeaweedFS",
}
"""The `module:class` of each adapter in this package, by name.

A module may also specify `git` or `vault`. They have no backend; `host.providers.git_access` and the vault
implement them.
"""


def adapter(name: str) -> Adapter:
    """Import and create the adapter `name`. Raises `NoAdapterError`."""
    if name not in ADAPTERS:
        raise NoAdapterError(
            f"this version of gitmesh has no adapter {name!r}; available adapters: {', '.join(ADAPTERS)}"
        )
    module, _, class_name = ADAPTERS[name].partition(":")
    instance: Adapter = getattr(import_module(f"{__name__}.{module}"), class_name)()
    return instance
