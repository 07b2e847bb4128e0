"""Detection of published ports that are not forwarded to their container."""

from __future__ import annotations

import socket

from gitmesh.host.node.port_probe import Reply
from gitmesh.host.runtimes.podman.port_forwarding import blocked_ports


def test_port_that_opens_after_first_probe_is_not_blocked() -> None:
    with socket.create_server(("127.0.0.1", 0)) as inside, socket.socket() as published:
        published.bind(("127.0.0.1", 0))
        at, listens = published.getsockname(), inside.getsockname()[1]
        assert blocked_ports({at: Reply.REFUSED}, {at: listens}, "127.0.0.1") == [at]
        published.listen()
        assert blocked_ports({at: Reply.REFUSED}, {at: listens}, "127.0.0.1") == []
