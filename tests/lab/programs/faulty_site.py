"""A site that answers with its version and settings. `FAULT` and `KEY` can break it.

The fault `pages` answers 500 except at `/health`, and `everything` also there. A `KEY` that ends in `wrong`
acts like `pages`.
"""

import json
import os
import signal
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

KEY = os.environ.get("KEY", "").rpartition("-")[2]  # only its label, because the rest is secret
FAULT = "pages" if KEY == "wrong" else os.environ["FAULT"]
PAGE = {"version": int(os.environ["VERSION"]), "key": KEY, "colour": os.environ.get("COLOUR", "")}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        fails = FAULT == "everything" or (FAULT == "pages" and self.path != "/health")
        if fails:
            print(f"RuntimeError: cannot render {self.path}", file=sys.stderr, flush=True)
        body = b"Internal Server Error" if fails else json.dumps(PAGE).encode()
        self.send_response(500 if fails else 200)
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
