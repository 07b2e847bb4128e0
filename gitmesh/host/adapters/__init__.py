"""The adapters by name. Each is imported when it is asked for, so that a pull with nothing new loads none."""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module

from gitmesh.host.adapters.base import Adapter, NoAdapterError

ADAPTERS: Mapping[str, str] = {
    "edge": "edge:CaddyEdge",
    "exec": "exec:Exec",
    "mariadb": "mariadb:MariaDB",
    "postgres": "postgres:Postgres",
    "rabbitmq": "rabbitmq:RabbitMQ",
    "redis": "redis:Redis",
}
"""Those that this version has, each with its `module:class` in this folder. A module may also name `git` and
`vault`, which have no backend to ask: `host.providers.git_access` and the vault do their work."""


def adapter(name: str) -> Adapter:
    """The adapter called `name`. Raises `NoAdapterError`."""
    if name not in ADAPTERS:
        raise NoAdapterError(
            f"this version of gitmesh has no adapter {name!r}; available adapters: {', '.join(ADAPTERS)}"
        )
    module, _, class_name = ADAPTERS[name].partition(":")
    instance: Adapter = getattr(import_module(f"{__name__}.{module}"), class_name)()
    return instance
