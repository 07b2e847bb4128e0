"""Explain why a server refuses connections. Messages have limits, but no counts that change every report."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from gitmesh.core.model.connection_limit import CONNECTIONS, default_limit
from gitmesh.core.model.declaration import ConsumerSpec, ProvisionSpec
from gitmesh.core.model.ids import assignment_of
from gitmesh.host.adapters.base import (
    Backend,
    BackendDownError,
    BackendTimeoutError,
    RejectedError,
    parse_login,
)
from gitmesh.host.adapters.connection_usage import COUNTED_ADAPTERS, database_usage
from gitmesh.host.providers.backends import describe_backend

_NEAR_LARGEST = 0.75
"""Users this close to the largest are named with it, because their order changes from pull to pull."""
_MAX_NAMED = 3


def describe_full_server(backend: Backend, spec: ProvisionSpec, error: Exception) -> str:
    """Name a full server's largest user and the commands that limit it, if the server can be asked."""
    problem = f"{describe_backend(spec)} has no free connections"
    by_login, server_limit = _open_connections(backend, spec.adapter or "")
    if not by_login:
        return f"{problem}: {error}"
    by_requirement = {each.to: each for each in spec.consumers}
    counts = _count_by_user(by_login, {each.as_: each for each in spec.consumers})
    least = max(counts.values()) * _NEAR_LARGEST
    largest = sorted(user for user, count in counts.items() if count >= least)[:_MAX_NAMED]
    names = " and ".join(
        assignment_of(each) if each in by_requirement else f"the unmanaged login {each}" for each in largest
    )
    first = next((by_requirement[each] for each in largest if each in by_requirement), None)
    fix = f"; {_freeing_steps(first, counts[first.to], server_limit)}" if first else ""
    return f"{problem}: {names} {'use' if largest[1:] else 'uses'} the most of its {server_limit}{fix}"


def _open_connections(backend: Backend, adapter: str) -> tuple[dict[str, int], int]:
    """Return the connections by login and the server's limit, or none if the server cannot tell."""
    if adapter not in COUNTED_ADAPTERS:
        return {}, 0
    try:
        rows, _, server_limit = COUNTED_ADAPTERS[adapter](backend)
    except (BackendDownError, BackendTimeoutError, RejectedError):
        return {}, 0
    return {str(login): int(count) for login, count in rows}, int(server_limit)


def _count_by_user(by_login: Mapping[str, int], consumers: Mapping[str, ConsumerSpec]) -> dict[str, int]:
    """Return the connections by requirement ID or unmanaged login."""
    counts: dict[str, int] = {}
    for name, count in by_login.items():
        login = parse_login(name)
        user = consumers[login.as_].to if login and login.as_ in consumers else name
        counts[user] = counts.get(user, 0) + count
    return counts


def _freeing_steps(consumer: ConsumerSpec, held: int, server_limit: int) -> str:
    """The restart comes first: a limit frees no connection, and the git host may need one to accept it."""
    if 0 < consumer.connections <= held:
        return f"it already has a limit, so only {_closing_hint(consumer)}"
    limit = min(default_limit(server_limit), server_limit // 2)
    if 0 < consumer.connections <= limit:
        limit = max(1, consumer.connections // 2)
    action = "lower its limit" if consumer.connections else "limit it"
    return f"first {_closing_hint(consumer)}; then {action}: {_set_command(consumer, limit)}"


def describe_reached_limit(backend: Backend, spec: ProvisionSpec, consumer: ConsumerSpec) -> str:
    """Return the provider's complaint about a consumer that holds all the connections that it may."""
    limit = consumer.connections
    if spec.adapter and spec.adapter in COUNTED_ADAPTERS:  # a manual limit may be in force
        with suppress(BackendDownError, BackendTimeoutError, RejectedError):
            (usage,) = database_usage("", spec.adapter, backend, [consumer]).consumers
            limit = usage.limit or limit
    return (
        f"refuses further connections because the service uses all {limit} that its limit allows; "
        f"first {_closing_hint(consumer)}; "
        f"then, only if it needs more in normal use, raise the limit: {_set_command(consumer, 'NUMBER')}"
    )


def _set_command(consumer: ConsumerSpec, limit: int | str) -> str:
    assignment, _, requirement = consumer.to.partition(".")
    return f"gitmesh set {assignment} {requirement}.{CONNECTIONS}={limit} --sync"


def _closing_hint(consumer: ConsumerSpec) -> str:
    service = assignment_of(consumer.to)
    return f"close its connections, which interrupts it: gitmesh restart {service} --stop-first"
