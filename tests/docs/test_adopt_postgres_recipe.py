"""Run the PostgreSQL scripts of docs/how-to/adopt-containers.md against a real server."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh.app.demo.postgres import PostgresServer, find_postgres
from gitmesh.host.adapters.base import Backend
from gitmesh.host.adapters.postgres import Postgres
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.trust.secret import Secret
from tests.host.adapter_benches import consumer, credential
from tests.host.servers import ADDRESS, free_port
from tests.real import PROJECT, require

PASSWORD = "GMCANARYvault"
BEFORE = """\
CREATE TABLE repository (id serial PRIMARY KEY, name text);
CREATE SEQUENCE tickets;
CREATE TYPE state AS ENUM ('open');
CREATE VIEW names AS SELECT name FROM repository;
INSERT INTO repository (name) VALUES ('hellas');
"""


def run_postgres_program(name: str, *arguments: str, given: str = "") -> None:
    """Run a PostgreSQL program as the server's user."""
    binaries = find_postgres()
    require(binaries, "no PostgreSQL server is installed here (Debian: postgresql)")
    user = () if os.geteuid() else ("setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups")
    done = subprocess.run(
        [*user, f"{binaries}/{name}", *arguments], input=given, capture_output=True, text=True, cwd="/"
    )
    assert done.returncode == 0, done.stderr


@pytest.fixture
def folder() -> Iterator[Path]:
    """Yield a directory owned by the server's user, who cannot enter pytest's."""
    made = Path(tempfile.mkdtemp(prefix="gitmesh-adopted-"))
    if not os.geteuid():
        shutil.chown(made, "postgres")
    yield made
    shutil.rmtree(made)


@pytest.mark.real
@pytest.mark.rule("E6", "G13")
@pytest.mark.parametrize("superuser", ["gitea", "postgres"])
@pytest.mark.system(except_for=["gitea"])
def test_superuser_database_gets_an_unprivileged_owner(folder: Path, superuser: str) -> None:
    run_postgres_program("initdb", "--username=gitea", "--auth=trust", "--no-sync", f"--pgdata={folder}/data")
    (folder / "data/pg_hba.conf").write_text("host all all 127.0.0.0/8 trust\n")
    (folder / "password").write_text(PASSWORD)
    binaries, port = find_postgres() or Path(), free_port()
    server = PostgresServer(binaries, folder / "data", folder / "password", ADDRESS, port, log=folder / "log")
    reached = (f"--host={ADDRESS}", f"--port={server.port}", "--username=gitea", "--set=ON_ERROR_STOP=1")
    text = (PROJECT / "docs/how-to/adopt-containers.md").read_text()
    text = text.replace("/run/secrets/postgres_password_file", f"{folder}/password")
    (script,) = re.findall(r"psql -U gitea gitea <<'END'\n(.*?)^END$", text, re.S | re.M)
    (password_alone,) = re.findall(r"psql -U postgres <<'END'\n(.*?)^END$", text, re.S | re.M)
    with server:
        run_postgres_program("psql", *reached, "postgres", given="CREATE DATABASE gitea;")
        run_postgres_program("psql", *reached, "gitea", given=BEFORE)
        with pytest.raises(AssertionError, match='"other" does not exist'):
            run_postgres_program(
                "psql", *reached[:3], "gitea", given=script.replace("DATABASE gitea", "DATABASE other")
            )
        run_postgres_program("psql", *reached[:3], "gitea", given=script)
        if superuser == "postgres":  # the role now exists; give it a different password
            given = f"ALTER ROLE postgres PASSWORD 'its own';\n{password_alone}"
            run_postgres_program("psql", *reached, "--username=postgres", given=given)
    (folder / "data/pg_hba.conf").write_text("host all all 127.0.0.0/8 scram-sha-256\n")
    forge = consumer("gitea")
    login = credential(forge)
    with server:
        Postgres().ensure(Backend(ADDRESS, server.port, "postgres", Secret(PASSWORD)), forge, login)
        with PostgresSession(ADDRESS, server.port, login.login, login.secret, "gitea") as session:
            assert session.one("SELECT name FROM names") == "hellas"
            session.run("ALTER TABLE repository ADD COLUMN about text")
            session.run("ALTER TYPE state ADD VALUE 'closed'")
            session.run("INSERT INTO repository (name) VALUES ('new')")
            assert session.one("SELECT nextval('tickets')") == 1
