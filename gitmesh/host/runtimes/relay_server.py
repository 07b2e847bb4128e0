"""Relay TCP connections to the edge. The only argument is a JSON list of `RelaySpec`.

Nodes run a copy of this file that outlives gitmesh upgrades, so it imports only the standard library.
"""

from __future__ import annotations

import asyncio
import json
import os
import socket
import sys
import time
from asyncio import StreamReader, StreamWriter
from collections.abc import Mapping
from contextlib import closing, suppress
from functools import partial
from ipaddress import ip_address, ip_network
from typing import Any

_HOLD_SECONDS = 60
"""How long a visitor waits for an edge that is still starting."""


async def _serve(specs: list[Mapping[str, Any]]) -> None:
    servers = []
    for spec in specs:
        address = None if spec["address"] == "::" else spec["address"]  # None listens on both families
        servers.append(await asyncio.start_server(partial(_relay, spec), address, spec["port"], backlog=1024))
    _notify_ready()
    await asyncio.gather(*(each.serve_forever() for each in servers))


def _notify_ready() -> None:
    if path := os.environ.get("NOTIFY_SOCKET"):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.sendto(b"READY=1", "\0" + path[1:] if path.startswith("@") else path)


async def _relay(spec: Mapping[str, Any], from_client: StreamReader, client: StreamWriter) -> None:
    with closing(client), suppress(OSError):
        source, source_port, *_ = client.get_extra_info("peername")
        if spec["sources"] and not any(ip_address(source) in ip_network(each) for each in spec["sources"]):
            return
        from_edge, edge = await _connect(spec["target"], spec["target_port"])
        with closing(edge):
            if spec["names_client"]:
                family, own = f"TCP{ip_address(source).version}", client.get_extra_info("sockname")[0]
                edge.write(f"PROXY {family} {source} {own} {source_port} {spec['port']}\r\n".encode())
            upload = asyncio.create_task(_copy(from_client, edge))
            await _copy(from_edge, client)  # the edge closes idle connections
            upload.cancel()


async def _connect(host: str, port: int) -> tuple[StreamReader, StreamWriter]:
    deadline = time.monotonic() + _HOLD_SECONDS
    while time.monotonic() < deadline:
        with suppress(OSError):
            return await asyncio.wait_for(asyncio.open_connection(host, port), 2)
        await asyncio.sleep(0.25)
    sys.stderr.write(f"cannot reach the edge at {host}, port {port}\n")
    raise TimeoutError


async def _copy(reader: StreamReader, writer: StreamWriter) -> None:
    with suppress(OSError):
        while chunk := await reader.read(1 << 16):
            writer.write(chunk)
            await writer.drain()
    with suppress(OSError):
        writer.write_eof()


if __name__ == "__main__":
    asyncio.run(_serve(json.loads(sys.argv[1])))
