"""A node's git remotes, and the SSH keys with which it accesses them on a forge."""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct


class KeyRole(StrEnum):
    """The purpose of a deploy key. On GitHub, one key can access only one repository."""

    NODE = "node"
    """Reads origin, and writes to the mailbox unless the node has a key for that."""
    NODE_MAILBOX = "node-mailbox"
    CONTROLLER = "controller"
    """Writes to origin."""
    CONTROLLER_MAILBOX = "controller-mailbox"
    """Reads the mailbox."""


class RemotesSpec(Struct, frozen=True):
    """The URLs in mesh.yaml. On a forge, also the node's deploy `keys` and the forge's known_hosts lines."""

    origin: str
    mailbox: str
    keys: tuple[KeyRole, ...] = ()
    host_keys: tuple[str, ...] = ()


def key_roles(kind: str, *, controller: bool) -> tuple[KeyRole, ...]:
    """Return the deploy keys that a node needs on this kind of forge."""
    own = (KeyRole.NODE, KeyRole.NODE_MAILBOX) if kind == "github" else (KeyRole.NODE,)
    return (*own, KeyRole.CONTROLLER, KeyRole.CONTROLLER_MAILBOX) if controller else own
