"""Send argv[3] requests per second to the site argv[1] and hold a WebSocket, until SIGTERM.

Appends a JSON line to argv[2] for each request and WebSocket connection. No request waits for another, or is
retried. Half of them are POSTs, which the proxy cannot repeat either.
"""

from __future__ import annotations

import asyncio
import json
import signal
import ssl
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import cycle
from pathlib import Path
from threading import Event, Thread
from typing import Any
from urllib.request import urlopen

from websockets.asyncio.client import connect
from websockets.exceptions import ConnectionClosed

SITE, LOG = sys.argv[1:3]
CONTEXT = ssl.create_default_context()
RATE = int(sys.argv[3])
REQUESTS = [("slow", b"x"), ("task", b"x"), *[("quick", None), ("quick", b"x")] * (RATE - 1)]


@contextmanager
def logged(kind: str) -> Iterator[dict[str, Any]]:
    visit: dict[str, Any] = {"kind": kind, "began": time.time()}
    try:
        yield visit
    except Exception as error:  # every kind of failure is a result, which the thread pool would discard
        visit["error"] = repr(error)
    visit["seconds"] = time.time() - visit["began"]
    with Path(LOG).open("a") as log:
        log.write(json.dumps(visit) + "\n")


def request(kind: str, body: bytes | None) -> None:
    with logged(kind) as visit, urlopen(f"https://{SITE}/{kind}", body, 90, context=CONTEXT) as response:
        visit["server"] = json.load(response)


async def hold_websocket() -> None:
    """Log each connection with the time since the previous one last responded."""
    last_pong = time.time()
    while True:
        with logged("websocket") as visit:
            visit["began"] = last_pong
            socket = await connect(f"wss://{SITE}/", ssl=CONTEXT)
            visit["server"] = json.loads(await socket.recv())
        if "error" in visit:
            await asyncio.sleep(1)
            continue
        with suppress(ConnectionClosed):
            while True:
                pong = await socket.ping()
                await pong
                last_pong = time.time()
                await asyncio.sleep(0.2)


if __name__ == "__main__":
    stopped, began = Event(), time.monotonic()
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    Thread(target=asyncio.run, args=(hold_websocket(),), daemon=True).start()
    with ThreadPoolExecutor(900) as pool:
        for tick, (kind, body) in enumerate(cycle(REQUESTS)):
            time.sleep(max(0, began + tick / RATE - time.monotonic()))
            if stopped.is_set():
                break
            pool.submit(request, kind, body)
