"""What each copy of a replicated edge knows about the others."""

from __future__ import annotations

from msgspec import Struct

EDGE_PEERS = "peers"
"""The adapter option with the edge's `EdgePeers`."""
HEALTH_PATH = "/.gitmesh/health"


class EdgePeer(Struct, frozen=True):
    """Another copy at its private `address`. `probe` is the port that shows whether it is reachable."""

    address: str
    http: int
    probe: int
    node: str


class EdgePeers(Struct, frozen=True):
    """The `others` of the copy whose private address is `own`."""

    own: str
    others: tuple[EdgePeer, ...]
