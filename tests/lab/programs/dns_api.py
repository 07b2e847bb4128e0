"""A DNS provider's API for lego's `httpreq`, which stores TXT records in pebble-challtestsrv.

Usage: dns_api.py TOKEN-FILE. Like DuckDNS, it makes lego print a rejected token.
"""

import base64
import json
import sys
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path


class Api(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        record = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        token = base64.b64decode(self.headers["Authorization"].split()[1]).partition(b":")[2]
        if token != Path(sys.argv[1]).read_bytes():
            self.respond(403, b"unknown token " + token)
            return
        zone = HTTPConnection("127.0.0.1", 8055)
        action = "/set-txt" if self.path == "/present" else "/clear-txt"
        zone.request("POST", action, json.dumps({"host": record["fqdn"], "value": record["value"]}))
        self.respond(zone.getresponse().status, b"")

    def respond(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)


HTTPServer(("", 8056), Api).serve_forever()
