"""The connections that a service's containers may open, and those that a node has blocked (0.4.0).

Only the sending node can tell which service a connection comes from, so that node filters it. The nodes' own
processes are not filtered, which covers backups, transfers, health checks and provisioning.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct

MAX_BLOCKED = 32
"""The most blocked connections in one report."""


class Isolation(StrEnum):
    """Whether nodes only record undeclared connections, or also reject them."""

    REPORT = "report"
    ENFORCE = "enforce"


class Port(Struct, frozen=True, order=True):
    """A port of a node. `protocol` is `tcp` or `udp`."""

    port: int
    protocol: str = "tcp"


class Destination(Struct, frozen=True, order=True):
    """A port on `node` that a service may connect to. `module` owns it, unless it is the node's own."""

    node: str
    port: int
    protocol: str = "tcp"
    module: str = ""


class NodeExposure(Struct, frozen=True):
    """A node's public `addresses` or host names, and the `ports` that every service may connect to."""

    addresses: tuple[str, ...] = ()
    ports: tuple[Port, ...] = ()


class BlockedConnection(Struct, frozen=True):
    """An undeclared connection that `assignment` attempted.

    `node` is set if `address` belongs to a node, and `container_of` if it belongs to an assignment's network.
    """

    assignment: str
    address: str
    port: int
    protocol: str
    node: str | None = None
    container_of: str | None = None
