"""What `gitmesh top` measures on a node. As JSON, these are the objects of schemas/top.json."""

from __future__ import annotations

from msgspec import Struct


class ContainerUsage(Struct, frozen=True, kw_only=True, rename="kebab"):
    """A container's use of its node. A figure is None if the container is not running."""

    assignment: str
    container: str
    slot: str | None = None
    """`a` or `b` for a start-first container."""
    state: str
    cpu_percent: float | None = None
    """100 is one whole CPU."""
    memory_bytes: int | None = None
    memory_limit_bytes: int | None = None
    restarts: int = 0
    uptime_seconds: int | None = None


class ConsumerUsage(Struct, frozen=True, rename="kebab"):
    """The open connections of a requirement's logins, and their limit if they have one."""

    requirement: str
    connections: int
    limit: int | None = None


class UsageFailure(Struct, frozen=True):
    message: str
    command: str | None = None


class DatabaseUsage(Struct, frozen=True, rename="kebab"):
    """A server's connections from all clients. `limit` omits those reserved for the administrator."""

    server: str
    connections: int | None = None
    limit: int | None = None
    consumers: tuple[ConsumerUsage, ...] = ()
    error: UsageFailure | None = None


class NodeUsage(Struct, frozen=True, rename="kebab"):
    """A node's figures, or the `error` that prevented reading them."""

    node: str
    containers: tuple[ContainerUsage, ...] = ()
    databases: tuple[DatabaseUsage, ...] = ()
    runs_containers: bool = True
    error: UsageFailure | None = None
