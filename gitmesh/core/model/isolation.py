"""The connections that a service's containers may open, and those that a node has blocked.

Only the sending node can tell which service a connection comes from, so that node filters it. The nodes' own
processes are not filtered, which covers backups, transfers, health checks and provisioning.
"""

from __future__ import annotations

import re
from enum import StrEnum

from msgspec import Struct

from gitmesh.core.model.codec import DecodeError
from gitmesh.core.model.ids import NAME

INTERFACE_ADDRESSES = "interface-addresses"
NO_OUTBOUND = "none"
ANY_OUTBOUND = "any"
MAX_PORT = 65535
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

    def __post_init__(self) -> None:
        _check_protocol(self.protocol)


class Destination(Struct, frozen=True, order=True):
    """A port on `node` that a service may connect to. `module` owns it, unless it is the node's own."""

    node: str
    port: int
    protocol: str = "tcp"
    module: str = ""

    def __post_init__(self) -> None:
        _check_protocol(self.protocol)


def _check_protocol(protocol: str) -> None:
    """Refuse other text, because a node writes the protocol into a script that runs as root."""
    if protocol not in ("tcp", "udp"):
        raise DecodeError(".protocol: expected tcp or udp")


class ServiceTarget(Struct, frozen=True):
    """An entry of `connects` that names a service. An empty `node` or `port` means all of them."""

    module: str
    node: str
    port: str

    @property
    def service(self) -> str:
        return f"{self.module}@{self.node}" if self.node else self.module


def parse_target(text: str) -> ServiceTarget | Destination | None:
    """Parse `SERVICE[@NODE][:PORT-NAME]` or `node:NODE:NUMBER[/udp]`. Return None for anything else."""
    if found := re.fullmatch(rf"({NAME})(?:@({NAME}))?(?::({NAME}))?", text):
        return ServiceTarget(*found.groups(""))
    found = re.fullmatch(rf"node:({NAME}):([1-9][0-9]{{0,4}})(?:/(tcp|udp))?", text)
    if found and int(found[2]) <= MAX_PORT:
        return Destination(found[1], int(found[2]), found[3] or "tcp")
    return None


def format_target(target: ServiceTarget | Destination) -> str:
    """Return an entry of `connects`, reversing `parse_target`."""
    if isinstance(target, ServiceTarget):
        return f"{target.service}:{target.port}" if target.port else target.service
    return f"node:{target.node}:{target.port}/{target.protocol}".removesuffix("/tcp")


class NodeExposure(Struct, frozen=True):
    """A node's further `addresses` or host names, and the `ports` that every service may connect to."""

    addresses: tuple[str, ...] = ()
    ports: tuple[Port, ...] = ()
    interface_addresses: tuple[str, ...] | None = None
    """The node file's list, which that node compares with its interfaces."""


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
    enforced: bool | None = None
    """Whether the node rejects such connections, instead of only recording them."""
