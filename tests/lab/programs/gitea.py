"""A stand-in for Gitea: it takes the same settings, and shows all visits, which it keeps in its database.

`/api/healthz` answers as Gitea's does, by whether the database lets it in. It is handed a password as a file,
and reads that at its start, as Gitea does.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

DATABASE = "GITEA__database__"
HOST, _, PORT = os.environ[f"{DATABASE}HOST"].partition(":")
PASSWORD = Path(os.environ[f"{DATABASE}PASSWD__FILE"]).read_text().strip()
LOGIN = {
    "PGHOST": HOST,
    "PGPORT": PORT,
    "PGDATABASE": os.environ[f"{DATABASE}NAME"],
    "PGUSER": os.environ[f"{DATABASE}USER"],
    "PGPASSWORD": PASSWORD,
    "PGCONNECT_TIMEOUT": "3",
}
VISIT = """\
create table if not exists visit (number serial primary key, path text not null);
insert into visit (path) values (:'path');
select string_agg(path, ' ' order by number) from visit;
"""


def ask(statement: str, path: str = "") -> subprocess.CompletedProcess[str]:
    """What psql says."""
    command = ["psql", "--no-psqlrc", "--quiet", "-At", "-v", "ON_ERROR_STOP=1", "-v", f"path={path}"]
    return subprocess.run(
        command, input=statement, env={**os.environ, **LOGIN}, capture_output=True, text=True, check=False
    )


class Page(BaseHTTPRequestHandler):
    """Each path is a visit, but those under `/api/`."""

    def do_GET(self) -> None:
        """Answer with all visits so far, or with why there are none."""
        if self.path.startswith("/api/") and self.path != "/api/healthz":
            self.send_error(404)
            return
        healthy = self.path == "/api/healthz"
        done = ask("select 1") if healthy else ask(VISIT, self.path.strip("/"))
        self.send_response(500 if done.returncode else 200)
        self.end_headers()
        self.wfile.write((done.stdout or done.stderr).encode())


if __name__ == "__main__":
    if len(sys.argv) > 1:  # the module's job before the first start, which needs the database alone
        sys.exit(ask("select 1").returncode)
    # The first process of a container is deaf to it otherwise, and each stop would take ten seconds.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    ThreadingHTTPServer(("", 3000), Page).serve_forever()
