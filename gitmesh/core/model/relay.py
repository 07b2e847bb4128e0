"""After the edge has moved, its former nodes relay the visitors whom DNS still sends there."""

from __future__ import annotations

from msgspec import Struct

RELAY_PORT = 872
"""The edge's private port for relayed connections. It believes their client address, so it is guarded."""
RELAY_LISTENS = 2443
RELAYED_BY = "relayed-by"
"""The adapter option with the addresses of the relaying nodes."""


class RelaySpec(Struct, frozen=True):
    """A TCP `port` on `address` whose connections go to `target_port` on `target`.

    With `names_client`, each starts with a PROXY protocol header. `sources`, if any, are the only networks
    that may connect.
    """

    address: str
    port: int
    target: str
    target_port: int
    names_client: bool = False
    sources: tuple[str, ...] = ()
