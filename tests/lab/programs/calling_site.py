"""A site whose pages, except `/health`, need version 1 or 2 of the API at `API_URL`."""

import json
import os
import signal
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen


def render():
    with urlopen(os.environ["API_URL"], timeout=15) as response:
        version = json.load(response)["version"]
    if version not in (1, 2):
        raise ValueError(f"unknown API version {version}")
    return {"api": version, "colour": os.environ.get("COLOUR", "")}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        try:
            status, body = 200, json.dumps({} if self.path == "/health" else render()).encode()
        except (OSError, ValueError) as error:
            print(f"{type(error).__name__}: {error}", file=sys.stderr, flush=True)
            status, body = 500, b"Internal Server Error"
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        self.do_GET()

    def log_message(self, *_):
        pass


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer(("", 8080), Handler).serve_forever()
