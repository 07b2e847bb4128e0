"""A database import preserves behaviour that the application implicitly relied on."""

from __future__ import annotations

import subprocess

import pytest

from gitmesh.core.data.copy_commands import _stop, import_command
from gitmesh.core.model.mesh import SourceDatabase
from tests.host.adapter_benches import consumer, credential
from tests.host.restore.test_database_copy import (
    SERVERS,
    ServerPair,
    as_administrator,
    query_mariadb,
    query_postgres,
    two_servers,
    without_progress,
)
from tests.host.sample_declaration import DATABASE
from tests.lab.mesh import code_blocks
from tests.real import PROJECT

pytestmark = [pytest.mark.real, pytest.mark.rule("G8")]


def imported(two: ServerPair, database: str) -> str:
    """Import a database from the old server as its administrator and return the output."""
    old = (two.folder / "hellas.store.db.sparta").read_text()
    (two.folder / "db-1").write_text(f"{old}export ROOT_FILE={two.folder}/password\n")
    source = SourceDatabase("sparta", "podman", "db-1", database, str(two.old.login), "ROOT_FILE", ())
    command = str(import_command("hellas", two.specs, DATABASE, source))
    done = two.run(command.replace("exec db-1", "exec - db-1"))
    assert (done.returncode, without_progress(done.stderr)) == (0, "")
    return done.stdout


@pytest.mark.system
def test_import_keeps_four_byte_utf8_and_routine_comments() -> None:
    """Dumps use three-byte UTF-8 with MySQL 5.7, or if an option file selects it."""
    who = consumer()
    given = credential(who)
    with two_servers("mariadb", who, given) as two:
        dump = two.folder / "mariadb-dump"
        dump.write_text(dump.read_text().replace('"$@"', '--default-character-set=utf8 "$@"'))
        body = "BEGIN -- it's why\n RETURN 1; END"
        for statement in (
            "CREATE TABLE posts (said text) SELECT _utf8mb4 x'F09F9880' AS said",
            f"CREATE FUNCTION one() RETURNS int DETERMINISTIC {body}",
            "CREATE EVENT daily ON SCHEDULE EVERY 1 DAY DO BEGIN /* why */ SELECT 1; -- so\n END",
        ):
            query_mariadb(two.old, given.login, given.secret, statement)
        imported(two, who.as_)
        assert query_mariadb(two.new, given.login, given.secret, "SELECT hex(said) FROM posts") == [
            ("F09F9880",)
        ]
        assert body in str(as_administrator(two.new, f"SHOW CREATE FUNCTION {who.as_}.one")[0][2])


@pytest.mark.system
def test_import_keeps_the_search_path_of_the_old_user() -> None:
    who = consumer()
    given = credential(who)
    with two_servers("postgres", who, given) as two:
        as_administrator(two.old, "CREATE ROLE ada", "CREATE DATABASE old")
        psql = "podman exec - hellas.store.db.sparta psql -qU postgres old"
        made = "CREATE SCHEMA AUTHORIZATION ada CREATE TABLE users (n int); INSERT INTO ada.users VALUES (7)"
        forced = "ALTER TABLE ada.users ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY"
        policy = "CREATE POLICY p ON ada.users FOR SELECT TO pg_monitor, ada USING (n > 0)"
        for statement, path in (
            (f"{made}; {forced}; {policy}", "ada, public"),
            ('ALTER SCHEMA ada RENAME TO "Shop"; ALTER ROLE ada SET search_path = "Shop"', '"Shop"'),
            ('ALTER ROLE ada IN DATABASE old SET search_path = public, "Shop"', 'public, "Shop"'),
        ):
            assert two.run(f"{psql} -c '{statement}'").returncode == 0
            assert "note: the database uses row security" in imported(two, "old")
            asked = "SELECT n, current_setting('search_path') FROM users"
            assert query_postgres(two.new, given.login, given.secret, asked) == [[7, path]]
            as_administrator(two.new, f"DROP DATABASE {who.as_} WITH (FORCE)")


@pytest.mark.parametrize(("runs", "is_stopped"), [("db-1", True), ("db-1 job-1", False)])
def test_a_container_that_is_gone_counts_as_stopped(runs, is_stopped):
    source = SourceDatabase("sparta", "docker", "db-1", "old", "root", "", ())
    played = f'ssh() {{ eval "$2"; }}; docker() {{ [ $1 = ps ] && printf "%s\\n" {runs}; }}'
    done = subprocess.run(["sh", "-c", f"{played}; {_stop(source, ['web-1', 'job-1'])}"], capture_output=True)
    assert (done.returncode == 0) == is_stopped


@pytest.mark.parametrize("kind", SERVERS)
@pytest.mark.system(except_for=["postgres"])
def test_dump_for_return_to_compose_names_no_login(kind):
    page = (PROJECT / "docs/how-to/adopt-containers.md").read_text().partition("## Return to Docker")[2]
    (command,) = (each for each in code_blocks(page) if f"hellas.{kind}" in each)
    who, ask = consumer(), SERVERS[kind][-1]
    given = credential(who)
    made = [
        "CREATE TABLE t (s text)",
        "INSERT INTO t VALUES ('DEFINER=`kept`')",
        "CREATE VIEW v AS SELECT s FROM t",
    ]
    if kind == "mariadb":
        made += ["CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET @n = 1", "CREATE PROCEDURE p() DO 1"]
    with two_servers(kind, who, given) as two:
        for statement in made:
            ask(two.new, given.login, given.secret, statement)
        inside = (two.folder / "hellas.store.db.delphi").read_text()
        (two.folder / f"hellas.{kind}.{kind}").write_text(
            f"{inside}export MARIADB_ROOT_PASSWORD_FILE=password\n"
        )
        done = two.run(command.replace("forge_athens", who.as_))
        lines = (two.folder / "forge.sql").read_text().splitlines()
    assert (done.returncode, done.stderr) == (0, "") and any("DEFINER=`kept`" in each for each in lines)
    assert not [each for each in lines if who.as_ in each and not each.startswith("--")]
