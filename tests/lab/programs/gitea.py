"""A stand-in for Gitea that uses its settings, stores visits in its database and lists them.

Like Gitea, it reads the password file once at startup, and `/api/healthz` checks the database login.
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


def run_psql(statement: str, path: str = "") -> subprocess.CompletedProcess[str]:
    command = ["psql", "--no-psqlrc", "--quiet", "-At", "-v", "ON_ERROR_STOP=1", "-v", f"path={path}"]
    return subprocess.run(
        command, input=statement, env={**os.environ, **LOGIN}, capture_output=True, text=True, check=False
    )


class VisitHandler(BaseHTTPRequestHandler):
    """A handler that records every path outside `/api/` as a visit."""

    def do_GET(self) -> None:
        """Respond with all visits, or with the database error."""
        if self.path.startswith("/api/") and self.path != "/api/healthz":
            self.send_error(404)
            return
        healthy = self.path == "/api/healthz"
        result = run_psql("select 1") if healthy else run_psql(VISIT, self.path.strip("/"))
        self.send_response(500 if result.returncode else 200)
        self.end_headers()
        self.wfile.write((result.stdout or result.stderr).encode())


if __name__ == "__main__":
    if len(sys.argv) > 1:  # the module's setup job, which needs only the database
        sys.exit(run_psql("select 1").returncode)
    # PID 1 ignores SIGTERM without a handler, which would delay each stop by ten seconds.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    ThreadingHTTPServer(("", 3000), VisitHandler).serve_forever()
