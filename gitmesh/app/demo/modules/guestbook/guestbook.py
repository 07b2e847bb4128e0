"""A web application that stores the body of each POST request. It knows nothing about gitmesh."""

import os
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer

from pg8000.native import Connection


def store(message: str) -> str:
    """Insert a row, and return the response text."""
    if "DATABASE_HOST" not in os.environ:
        return "received, but there is no database to store it in"
    with Connection(
        host=os.environ["DATABASE_HOST"],
        port=int(os.environ["DATABASE_PORT"]),
        database=os.environ["DATABASE_NAME"],
        user=os.environ["DATABASE_USER"],
        password=Path(os.environ["DATABASE_PASSWORD_FILE"]).read_text(),
    ) as database:
        database.run("CREATE TABLE IF NOT EXISTS entries (id serial, login text, message text)")
        insert = "INSERT INTO entries (login, message) VALUES (session_user, :message) RETURNING id, login"
        [[row, login]] = database.run(insert, message=message)
    return f"stored row {row} as {login}"


class GuestbookHandler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        message = self.rfile.read(int(self.headers["Content-Length"])).decode()
        response = store(message)
        self.send_response(HTTPStatus.OK)
        self.end_headers()
        self.wfile.write(response.encode())


if __name__ == "__main__":
    host, port = os.environ["LISTEN"].split(":")
    ThreadingTCPServer.allow_reuse_address = True
    ThreadingTCPServer((host, int(port)), GuestbookHandler).serve_forever()
