"""Find and check the connection limits of database consumers."""

from __future__ import annotations

import re
from collections.abc import Iterator

from gitmesh.core.model.connection_limit import (
    CONNECTIONS,
    LIMIT_SCHEMA,
    LIMITING_ADAPTERS,
    default_limit,
    limit_settings,
)
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.resolve.bindings import Binding, value_type_refusal
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

_SERVER_LIMIT = re.compile(r"\bmax[_-]connections=([0-9]{1,5})\b")


def limit_key(binding: Binding) -> str:
    return f"{binding.requirement.name}.{CONNECTIONS}"


def connection_limit(binding: Binding) -> int:
    """Return the consumer's limit, or 0 for none."""
    value = binding.consumer.values.get(limit_key(binding)) if limit_settings(binding.contract) else None
    return value if isinstance(value, int) else 0


def initial_limit(mesh: Mesh, binding: Binding) -> int:
    """Return the limit for a new consumer, or 0 if its provider supports none."""
    if not (limit_settings(binding.contract) and _is_enforced(mesh, binding)):
        return 0
    return default_limit(declared_server_limit(mesh, binding))


def declared_server_limit(mesh: Mesh, binding: Binding) -> int:
    """Return the `max_connections` in the provider's command, or 0 if it has none."""
    server_limit = 0
    for container in mesh.modules[module_of(binding.by)].containers.values():
        if found := _SERVER_LIMIT.search(str(container.command)):
            server_limit = int(found[1])
    return server_limit


def _is_enforced(mesh: Mesh, binding: Binding) -> bool:
    provision = mesh.modules[module_of(binding.by)].provides.get(binding.contract.name)
    provisioner = provision.provisioner if provision else None
    return provisioner is not None and provisioner.adapter in LIMITING_ADAPTERS


def check_connection_limits(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse a limit that is mistyped, or that its provider would not enforce."""
    for binding in draft.bindings.values():
        consumer = binding.consumer
        if not limit_settings(binding.contract) or (key := limit_key(binding)) not in consumer.values:
            continue
        subject, at, value = f"{consumer.id}.{key}", consumer.at.child("values", key), consumer.values[key]
        if refusal := value_type_refusal(consumer, binding.requirement, at, LIMIT_SCHEMA, value):
            yield refusal
        elif not _is_enforced(draft.mesh, binding):
            fix = Fix("remove the value", f"gitmesh set {consumer.id} {key} --unset")
            message = f"{binding.by} cannot limit connections; only the adapters `postgres` and `mariadb` can"
            yield Refusal(Code.KEY_UNKNOWN, subject, message, at, answers=(fix,))
