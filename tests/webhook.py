"""A local webhook server for tests of notifications."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any


class Webhook:
    """A server that records notifications and responds with `code`."""

    def __init__(self) -> None:
        self.heard: list[dict[str, Any]] = []
        self.code = 200
        self.retry_after = ""
        self.requests = 0
        hook = self

        class Answer(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                said = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                hook.requests += 1
                if hook.code == 200:
                    hook.heard.append(said)
                self.send_response(hook.code)
                self.send_header("Location", "/elsewhere")
                self.send_header("Retry-After", hook.retry_after)
                self.end_headers()

            def do_GET(self) -> None:
                hook.requests += 1
                self.send_response(hook.code)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                """Suppress request logging."""

        self.server = HTTPServer(("127.0.0.1", 0), Answer)
        self.url = f"http://127.0.0.1:{self.server.server_port}/hook"

    def texts(self) -> list[str]:
        """Return and clear the received messages."""
        said = [each["message"] for each in self.heard]
        self.heard.clear()
        return said


@contextmanager
def serving_webhook() -> Iterator[Webhook]:
    hook = Webhook()
    thread = threading.Thread(target=hook.server.serve_forever, args=(0.01,), daemon=True)
    thread.start()
    try:
        yield hook
    finally:
        hook.server.shutdown()
        hook.server.server_close()
        thread.join()
