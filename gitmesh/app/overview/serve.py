"""Serve the web overview from memory on loopback, and keep it current."""

from __future__ import annotations

import gc
import mimetypes
import re
import time
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from threading import Thread
from urllib.parse import unquote

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.overview.write import write_site
from gitmesh.report.web.model import MeshSnapshot
from gitmesh.report.web.pages import SiteRenderer
from gitmesh.text.safe import safe

_LOOPBACK_HOST = re.compile(r"(localhost|127\.0\.0\.1|\[::1\])(:\d+)?", re.IGNORECASE)
"""Any other name may belong to a website that points it at loopback. An SSH tunnel may change the port."""


class OverviewServer(ThreadingTCPServer):
    """Serves the newest snapshot, and also writes it to `folder` if one is given."""

    allow_reuse_address = daemon_threads = True

    def __init__(self, port: int, snapshot: MeshSnapshot, folder: Path | None, interval: int) -> None:
        self.folder, self.interval = folder, interval
        self.site = SiteRenderer(snapshot, interval)
        try:
            super().__init__(("127.0.0.1", port), _PageHandler)
        except OSError as error:
            message = f"cannot listen on 127.0.0.1:{port}: {error.strerror}"
            raise CommandError(message, "gitmesh overview --serve --port 0") from None
        self.url = f"http://127.0.0.1:{self.server_address[1]}/"

    def run(self, collect: Callable[[MeshSnapshot], MeshSnapshot]) -> None:
        """Serve and refresh until interrupted."""
        Thread(target=self.serve_forever, daemon=True).start()
        try:
            while True:
                time.sleep(self.interval)
                self.refresh(collect)
                gc.collect()  # the CLI disables automatic collection
        finally:
            self.shutdown()

    def refresh(self, collect: Callable[[MeshSnapshot], MeshSnapshot]) -> None:
        """Replace the snapshot. If that fails, keep the last one and show the error on every page."""
        snapshot, failure = self.site.snapshot, ""
        try:
            snapshot = collect(snapshot)
            if self.folder:
                write_site(self.folder, SiteRenderer(snapshot).render_all())
        except (CommandError, OSError) as error:
            failure = str(error)
            if failure != self.site.failure:
                warn(safe(f"warning: could not refresh the overview: {failure}"))
        self.site = SiteRenderer(snapshot, self.interval, failure)


class _PageHandler(BaseHTTPRequestHandler):
    server: OverviewServer
    timeout = 30

    def handle(self) -> None:
        with suppress(ConnectionError):  # the browser left the page
            super().handle()

    def do_GET(self) -> None:
        if not _LOOPBACK_HOST.fullmatch(self.headers.get("Host", "")):
            self.send_error(HTTPStatus.MISDIRECTED_REQUEST, explain=f"Open {self.server.url} instead")
            return
        site, name = self.server.site, unquote(self.path.partition("?")[0])[1:] or "index.html"
        if name not in site.paths:
            self.send_error(HTTPStatus.NOT_FOUND)
            return
        content = site.render(name)
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", f"{mimetypes.guess_type(name)[0]}; charset=utf-8")
        self.send_header("Content-Length", str(len(content)))
        self.send_header("Content-Security-Policy", f"{site.policy}; frame-ancestors 'none'")
        self.send_header("Cross-Origin-Resource-Policy", "same-origin")
        self.send_header("X-Content-Type-Options", "nosniff")
        self.send_header("Cache-Control", "no-cache")
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(content)

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, *_: object, **__: object) -> None:
        """Log nothing, because open pages poll the server."""
