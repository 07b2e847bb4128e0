"""Manual changes to a PostgreSQL server, such as restores and grants, are repaired or reported."""

from __future__ import annotations

import re
import time
from pathlib import Path
from typing import Any

import pg8000.native
import pytest
from msgspec.structs import replace

from gitmesh.host.adapters.base import (
    BrokenResourceError,
    Consumer,
    Credential,
    Login,
    RejectedError,
    ResourceGoneError,
    SessionLimitError,
    login_of,
)
from gitmesh.host.adapters.postgres import Postgres
from gitmesh.host.adapters.postgres_session import PostgresSession
from tests.host.adapter_benches import PostgresBench, as_admin, consumer, credential, eventually, signed_in
from tests.host.servers import ADDRESS, ADMIN


@pytest.fixture
def real(request: pytest.FixtureRequest) -> PostgresBench:
    return PostgresBench(request)


BACKUP = """
CREATE TABLE members (id serial PRIMARY KEY, name text);
INSERT INTO members (name) VALUES ('Ada');
CREATE SCHEMA own;
CREATE TABLE own."Odd ""one" (n int GENERATED ALWAYS AS IDENTITY);
CREATE SCHEMA api;
CREATE FUNCTION api.answer() RETURNS int LANGUAGE sql AS 'SELECT 42';
CREATE SCHEMA empty;
CREATE VIEW names AS SELECT name FROM members;
CREATE MATERIALIZED VIEW copied AS SELECT name FROM members;
CREATE SEQUENCE tickets;
CREATE TYPE mood AS ENUM ('fine');
CREATE DOMAIN port AS int;
CREATE FUNCTION greet(mood) RETURNS int LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION rights() RETURNS name SECURITY DEFINER LANGUAGE sql AS 'SELECT current_user';
CREATE FUNCTION for_nobody() RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT 1';
REVOKE ALL ON FUNCTION for_nobody() FROM PUBLIC;
SELECT lo_from_bytea(4711, 'x');
CREATE AGGREGATE how_many(*) (SFUNC = int8inc, STYPE = int8, INITCOND = '0');
CREATE EXTENSION citext VERSION '1.4'
"""


def restored(real: PostgresBench, app: Consumer, owner: str = "postgres") -> None:
    """Drop, create and load the database as superuser, as in a typical manual restore."""
    with as_admin(real) as session:
        session.run(f"DROP DATABASE IF EXISTS {app.as_} WITH (FORCE)")
        session.run(f"CREATE DATABASE {app.as_} OWNER {owner}")
    with as_admin(real, app.as_) as session:
        for statement in BACKUP.split(";\n"):
            session.run(statement)


@pytest.mark.real
@pytest.mark.rule("D5", "E2")
@pytest.mark.parametrize("for_itself", [True, False])
def test_restored_database_is_transferred_to_the_consumer(real: PostgresBench, for_itself: bool) -> None:
    app, other = consumer(), consumer()
    given = credential(app)
    for each in (app, other):
        real.adapter.ensure(real.backend, each, credential(each))
    with as_admin(real) as session:
        session.run(f"DROP DATABASE {app.as_}")
    with pytest.raises(ResourceGoneError):
        real.authenticate(app, given)
    restored(real, app, "postgres" if for_itself else app.as_)
    with pytest.raises(BrokenResourceError):
        real.adapter.confirm(real.backend, app, given)
    real.adapter.ensure(real.backend, replace(app, begins=False), given)
    real.adapter.confirm(real.backend, app, given)
    with signed_in(real, given.login, given.secret, app.as_) as session:
        for statement in (
            "INSERT INTO members (name) VALUES ('Bob')",
            "ALTER TABLE members ADD COLUMN more int",
            "CREATE TABLE further (n int)",
            'DROP TABLE own."Odd ""one"',
            "CREATE OR REPLACE VIEW names AS SELECT name FROM members",
            "REFRESH MATERIALIZED VIEW copied",
            "ALTER TYPE mood ADD VALUE 'better'",
            "DROP FUNCTION greet",
            "DROP FUNCTION api.answer",
            "DROP SCHEMA empty",
            "DROP AGGREGATE how_many(*)",
            "SELECT lo_unlink(4711)",
        ):
            session.run(statement)
        assert session.one("SELECT rights()") == app.as_, "nothing it may call runs as a superuser"
        assert session.one("SELECT extversion FROM pg_extension WHERE extname = 'citext'") != "1.4"
        kept = "SELECT pg_get_userbyid(proowner) FROM pg_proc WHERE proname = 'for_nobody'"
        assert session.one(kept) == "postgres", "what it may not call stays a superuser's"
    with pytest.raises(RejectedError), signed_in(real, login_of(other, "a"), given.secret, app.as_):
        pass


@pytest.mark.real
@pytest.mark.rule("D5", "E2")
@pytest.mark.parametrize(
    "made",
    [
        "SCHEMA empty",
        "FUNCTION public.answer() RETURNS int LANGUAGE sql AS 'SELECT 42'",
        "TYPE mood AS ENUM ()",
    ],
)
def test_non_table_objects_are_transferred_to_the_consumer(real: PostgresBench, made: str) -> None:
    app = consumer()
    given = credential(app)
    real.adapter.ensure(real.backend, app, given)
    with signed_in(real, given.login, given.secret, app.as_) as session:
        session.run("CREATE TABLE own (n int)")
    with as_admin(real, app.as_) as session:
        session.run("CREATE TEMPORARY TABLE passing (n int)")
        real.adapter.confirm(real.backend, app, given)
        session.run(f"CREATE {made}")
    with pytest.raises(BrokenResourceError, match="some objects in the database"):
        real.adapter.confirm(real.backend, app, given)
    real.adapter.ensure(real.backend, app, given)
    real.adapter.confirm(real.backend, app, given)
    with signed_in(real, given.login, given.secret, app.as_) as session:
        session.run(f"DROP {' '.join(made.split()[:2])}")


@pytest.mark.real
@pytest.mark.rule("E2", "G9")
@pytest.mark.parametrize("knows_its_version", [True, False])
def test_collation_mismatch_is_reported_with_a_fix(real: PostgresBench, knows_its_version: bool) -> None:
    app = consumer()
    real.adapter.ensure(real.backend, app, credential(app))
    with as_admin(real) as session:
        if session.one("SELECT current_setting('server_version_num')::int < 150000"):
            assert _remarks_of(real, app) == [], "it records no version, so that none can be wrong"
            return
        session.run(f"DROP DATABASE {app.as_}")
        sorting = "LOCALE_PROVIDER icu ICU_LOCALE 'en' ENCODING 'UTF8' LOCALE 'C.UTF-8'"
        session.run(f"CREATE DATABASE {app.as_} OWNER {app.as_} TEMPLATE template0 {sorting}")
        real.adapter.ensure(real.backend, app, credential(app))
        assert _remarks_of(real, app) == []
        older = "'1.0'" if knows_its_version else "NULL"
        session.run(f"UPDATE pg_database SET datcollversion = {older} WHERE datname = :name", name=app.as_)
    real.adapter.confirm(real.backend, app, credential(app))
    (remark,) = _remarks_of(real, app)
    assert ("REFRESH COLLATION VERSION" in remark) is knows_its_version
    with as_admin(real, app.as_) as session:
        for statement in remark.partition("in that database, run: ")[2].partition(" (see ")[0].split("; "):
            session.run(statement)
    assert _remarks_of(real, app) == []


def _remarks_of(real: PostgresBench, app: Consumer) -> list[str]:
    found = real.adapter.inventory(real.backend)
    assert found is not None
    return [each for each in found.remarks if app.as_ in each]


@pytest.mark.real
@pytest.mark.rule("E2", "G9")
def test_failed_repair_does_not_block_other_repairs(real: PostgresBench) -> None:
    """An event trigger rejects changes to one table and the update of one extension."""
    app = consumer()
    given = credential(app)
    real.adapter.ensure(real.backend, app, given)
    with as_admin(real, app.as_) as session:
        for statement in (
            "CREATE TABLE theirs (n int)",
            "CREATE TABLE stubborn (n int)",
            "CREATE EXTENSION citext VERSION '1.4'",
            "CREATE EXTENSION hstore VERSION '1.4'",
            "CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN"
            " IF current_query() ~ 'stubborn|citext' THEN RAISE 'not this one'; END IF; END $$",
            "CREATE EVENT TRIGGER refuse ON ddl_command_start EXECUTE FUNCTION refuse()",
        ):
            session.run(statement)
    with pytest.raises(RejectedError, match="not this one"):
        real.adapter.ensure(real.backend, app, given)
    with as_admin(real, app.as_) as session:
        owners = "SELECT relname FROM pg_class WHERE relowner = CAST(:owner AS regrole) AND relkind = 'r'"
        assert session.run(owners, owner=app.as_) == [["theirs"]]
        versions = dict(session.run("SELECT extname, extversion FROM pg_extension"))
        assert versions["citext"] == "1.4" != versions["hstore"]
    # Some extensions can only be updated by the first statement of a session.
    output = [line for line in real.server.log.read_text().splitlines() if "statement: " in line]
    (updates,) = (line for line in output if 'ALTER EXTENSION "hstore" UPDATE' in line)
    session_id = re.search(r"\[\d+\]", updates)
    assert session_id is not None
    assert next(line for line in output if session_id[0] in line) == updates


@pytest.mark.real
@pytest.mark.rule("G13")
def test_printed_fix_adopts_an_existing_database(real: PostgresBench) -> None:
    app = consumer()
    before = f"{app.as_}_before"
    with as_admin(real) as session:
        session.run(f"CREATE ROLE {before}")
    restored(real, app, before)
    with as_admin(real, app.as_) as session:
        session.run(f"ALTER TABLE members OWNER TO {before}")
    with pytest.raises(RejectedError, match=f"already exists and belongs to {before}") as rejected:
        real.adapter.ensure(real.backend, app, credential(app))
    with as_admin(real) as session:
        session.run(str(rejected.value).rpartition(": ")[2])
    real.adapter.ensure(real.backend, app, credential(app))
    real.adapter.confirm(real.backend, app, credential(app))
    with signed_in(real, login_of(app, "a"), credential(app).secret, app.as_) as session:
        assert session.one("SELECT name FROM members") == "Ada"
        session.run("ALTER TABLE members ADD COLUMN more int")


@pytest.mark.real
@pytest.mark.rule("C2")
@pytest.mark.parametrize(
    "right",
    [
        "ALTER ROLE {0}_a SUPERUSER",
        "GRANT {1} TO {0}",
        "GRANT pg_read_all_data TO {0}_a",
        "CREATE ROLE {0}_dba SUPERUSER ROLE {0}",
        "GRANT CONNECT ON DATABASE {1} TO {0}",
        "GRANT CONNECT ON DATABASE {1} TO {0}_a",
        "CREATE ROLE {0}_readers ROLE {0}; GRANT CONNECT ON DATABASE {1} TO {0}_readers",
    ],
)
def test_undeclared_grant_is_reported_with_a_fix(real: PostgresBench, right: str) -> None:
    app, other = consumer(), consumer()
    new = credential(app, secret="GMCANARYnew")
    for each in (app, other):
        real.adapter.ensure(real.backend, each, credential(each))
    with as_admin(real) as session:
        session.run(f"CREATE ROLE {app.as_}_backup; GRANT CONNECT ON DATABASE {app.as_} TO {app.as_}_backup")
        session.run(right.format(app.as_, other.as_))
        with pytest.raises(BrokenResourceError) as amiss:
            real.adapter.confirm(real.backend, app, credential(app))
        real.adapter.ensure(real.backend, replace(app, begins=False), new)
        session.run(str(amiss.value).rpartition(": ")[2])
    real.adapter.confirm(real.backend, app, new)


@pytest.mark.real
@pytest.mark.parametrize("of", ["DATABASE {0}", "ROLE {0}_a", "ROLE {0}_a IN DATABASE {0}"])
def test_read_only_consumer_is_reported_with_a_fix(real: PostgresBench, of: str) -> None:
    app = consumer()
    real.adapter.ensure(real.backend, app, credential(app))
    with as_admin(real) as session:
        session.run(f"ALTER {of.format(app.as_)} SET default_transaction_read_only = on")
        real.adapter.ensure(real.backend, replace(app, begins=False), credential(app))
        with pytest.raises(BrokenResourceError, match="read-only") as amiss:
            real.adapter.confirm(real.backend, app, credential(app))
        session.run(str(amiss.value).rpartition(": ")[2])
    real.adapter.confirm(real.backend, app, credential(app))
    real.put(app, credential(app), "written")


@pytest.mark.real
@pytest.mark.rule("D5")
def test_purge_drops_objects_in_other_databases(real: PostgresBench) -> None:
    app, other = consumer(), consumer()
    for each in (app, other):
        real.adapter.ensure(real.backend, each, credential(each))
    with as_admin(real) as session:
        session.run(f"GRANT CREATE ON SCHEMA public TO {app.as_}")
        session.run(f"GRANT CONNECT ON DATABASE {other.as_} TO {app.as_}")
        with signed_in(real, login_of(app, "a"), credential(app).secret, "postgres") as its:
            its.run(f"CREATE TABLE public.{app.as_} (n int)")
            for role in ("RESET ROLE", "SET ROLE NONE"):
                its.run(role)
                its.run("SELECT lo_create(0)")
        real.adapter.purge(real.backend, app)
        assert session.run("SELECT rolname FROM pg_roles WHERE rolname LIKE :n", n=f"{app.as_}%") == []
        assert session.one("SELECT to_regclass(:n)", n=f"public.{app.as_}") is None


@pytest.mark.real
@pytest.mark.rule("D2", "G9")
def test_connection_limit_is_distinguished_from_wrong_password(real: PostgresBench) -> None:
    app = consumer()
    b = credential(app, "b", "GMCANARYb")
    real.adapter.ensure(real.backend, app, credential(app))
    with as_admin(real) as session:
        session.run(f"ALTER DATABASE {app.as_} CONNECTION LIMIT 1")
    with signed_in(real, login_of(app, "a"), credential(app).secret, app.as_):
        real.adapter.ensure(real.backend, app, b)
        with pytest.raises(SessionLimitError, match="too many connections for database"):
            real.adapter.confirm(real.backend, app, b)
        with pytest.raises(RejectedError, match="password") as wrong:
            real.adapter.confirm(real.backend, app, credential(app, "b", "GMCANARYwrong"))
        assert not isinstance(wrong.value, SessionLimitError)


@pytest.mark.real
def test_zero_connection_limit_is_lifted_or_reported(real: PostgresBench) -> None:
    app = consumer()
    real.adapter.ensure(real.backend, app, credential(app))
    with as_admin(real) as session:
        session.run(f"ALTER DATABASE {app.as_} CONNECTION LIMIT 0")
        session.run(f"ALTER ROLE {login_of(app, 'a')} CONNECTION LIMIT 0")
        with pytest.raises(RejectedError, match="ALTER DATABASE"):
            real.adapter.confirm(real.backend, app, credential(app))
        real.adapter.ensure(real.backend, app, credential(app))
        with pytest.raises(RejectedError, match="ALTER ROLE") as named:
            real.adapter.confirm(real.backend, app, credential(app))
        assert named.type is RejectedError, "no rotation may move to it"
        session.run(str(named.value).partition("remove it with: ")[2])
    real.adapter.confirm(real.backend, app, credential(app))


@pytest.mark.real
@pytest.mark.rule("D2", "D5")
def test_graceful_retire_keeps_open_sessions(real: PostgresBench) -> None:
    app = consumer()
    a, b = credential(app), credential(app, "b")
    for each in (a, b):
        real.adapter.ensure(real.backend, app, each)
    with signed_in(real, a.login, a.secret, app.as_) as at_work:
        at_work.run("BEGIN")
        at_work.run("CREATE TABLE rows (line text)")
        real.adapter.retire(real.backend, app, "a", at_once=False)
        with pytest.raises(RejectedError), signed_in(real, a.login, a.secret, app.as_):
            pass
        assert Login(app.as_, "a") in real.adapter.inventory(real.backend).lingering
        at_work.run("INSERT INTO rows VALUES ('kept')")
        at_work.run("COMMIT")
    assert real.rows(app, b) == ["kept"]
    eventually(lambda: _finish_retirement(real, app))


def _finish_retirement(real: PostgresBench, app: Consumer) -> bool:
    real.adapter.retire(real.backend, app, "a", at_once=False)
    return Login(app.as_, "a") not in real.adapter.inventory(real.backend).lingering


@pytest.mark.real
@pytest.mark.rule("E2")
@pytest.mark.parametrize(
    "taken",
    [
        "REVOKE {0} FROM {0}_a",
        "ALTER ROLE {0}_a VALID UNTIL '2020-01-01'",
        "REVOKE ALL ON DATABASE {0} FROM {0}",
    ],
)
def test_revoked_privileges_are_restored(real: PostgresBench, taken: str) -> None:
    app = consumer()
    real.adapter.ensure(real.backend, app, credential(app))
    with as_admin(real) as session:
        session.run(taken.format(app.as_))
    with pytest.raises(RejectedError):
        real.adapter.confirm(real.backend, app, credential(app))
    real.adapter.ensure(real.backend, replace(app, begins=False), credential(app))
    real.adapter.confirm(real.backend, app, credential(app))


@pytest.mark.real
@pytest.mark.rule("C2")
def test_event_trigger_function_stays_owned_by_superuser(real: PostgresBench) -> None:
    """The function runs with the privileges of whoever alters a table, including the administrator."""
    app = consumer()
    real.adapter.ensure(real.backend, app, credential(app))
    with as_admin(real, app.as_) as session:
        session.run("CREATE FUNCTION watch() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'")
        session.run("CREATE EVENT TRIGGER watch ON ddl_command_end EXECUTE FUNCTION watch()")
        real.adapter.ensure(real.backend, app, credential(app))
        assert (
            session.one("SELECT pg_get_userbyid(proowner) FROM pg_proc WHERE proname = 'watch'") == "postgres"
        )
    real.adapter.confirm(real.backend, app, credential(app))


@pytest.mark.real
@pytest.mark.rule("D2", "D5")
def test_rotation_works_if_server_ignores_the_role_setting(
    real: PostgresBench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PostgreSQL 17.1 and 15.9 keep the setting but start each session as the login itself."""
    sign_in = PostgresSession.__init__

    def as_itself(session: PostgresSession, *given: Any, **more: Any) -> None:
        sign_in(session, *given, **more)
        session.run("SET ROLE NONE")

    monkeypatch.setattr(PostgresSession, "__init__", as_itself)
    app = consumer()
    older, newer = credential(app, "a"), credential(app, "b")
    for each in (older, newer):
        real.adapter.ensure(real.backend, app, each)
        real.adapter.confirm(real.backend, app, each)
    with signed_in(real, older.login, older.secret, app.as_) as session:
        assert session.one("SELECT current_user") == older.login
        session.run("CREATE TABLE meanwhile AS SELECT 1 AS n")
    with signed_in(real, newer.login, newer.secret, app.as_) as session:
        session.run("ALTER TABLE meanwhile ADD m int")
    with pytest.raises(BrokenResourceError, match="some objects"):
        real.adapter.confirm(real.backend, app, newer)
    real.adapter.ensure(real.backend, app, newer)
    real.adapter.confirm(real.backend, app, newer)
    real.adapter.retire(real.backend, app, "a")
    with signed_in(real, newer.login, newer.secret, app.as_) as session:
        assert session.one("SELECT n FROM meanwhile") == 1


@pytest.mark.real
@pytest.mark.rule("D5")
def test_role_settings_carry_over_to_the_next_login(real: PostgresBench) -> None:
    app = consumer()
    a, b = credential(app), credential(app, "b")

    def settings(new: Credential) -> list[Any]:
        real.adapter.ensure(real.backend, app, new)
        with signed_in(real, new.login, new.secret, app.as_) as session:
            return session.run("SELECT current_setting('search_path'), current_setting('work_mem')")[0]

    _, usual = settings(a)
    with as_admin(real) as admin:
        admin.run(f'ALTER ROLE {a.login} SET search_path = own, "Odd, one"')
        admin.run(f"ALTER ROLE {a.login} IN DATABASE {app.as_} SET work_mem = '7MB'")
        assert settings(b) == ['own, "Odd, one"', "7MB"]
        admin.run(f"ALTER ROLE {b.login} IN DATABASE {app.as_} RESET work_mem")
        assert settings(b)[1] == usual, "a login that is in use keeps its own"
        admin.run(f"ALTER ROLE {a.login} NOLOGIN")  # like a retired login with an open session
    assert settings(a) == ['own, "Odd, one"', usual]


@pytest.mark.real
def test_trust_authentication_and_read_only_are_reported(real: PostgresBench) -> None:
    real.rebuild()
    with as_admin(real) as admin:
        rules = Path(str(admin.one("SHOW hba_file")))
    real.server.stop()
    rules.write_text(f"{rules.read_text()}host all all 127.0.0.1/32 trust\nlocal all all trust\n")
    real.server.start()
    found = real.adapter.inventory(real.backend)
    assert not found.remarks and not found.failures
    real.server.stop()
    rules.write_text(f"host all all all trust\n{rules.read_text()}")
    (rules.parent / "standby.signal").touch()
    real.server.start()
    found = real.adapter.inventory(real.backend)
    assert f"line 1 of {rules}" in found.remarks[0] and "rejects writes" in found.failures[0]
    with as_admin(real) as admin:
        admin.run(found.failures[0].rpartition(": ")[2])
    assert not real.adapter.inventory(real.backend).failures
    assert "superuser" in found.remarks[0], "trust may have hidden that it has no password"
    rules.write_text("host all all all scram-sha256\n")
    assert f"line 1 of {rules} in the container is invalid" in real.adapter.inventory(real.backend).remarks[0]
    time.sleep(1)  # the server reports file times in whole seconds
    rules.write_text("host all all all scram-sha-256\n")
    (unread,) = real.adapter.inventory(real.backend).remarks
    with as_admin(real) as admin:
        admin.run(unread.rpartition(": ")[2])
    assert any(not real.adapter.inventory(real.backend).remarks for _ in range(100))
    with as_admin(real) as admin:
        admin.run("ALTER ROLE ALL SET default_transaction_read_only = on")
    assert "default_transaction_read_only" in real.adapter.inventory(real.backend).failures[0]


@pytest.mark.real
def test_missing_synchronous_standby_is_reported(real: PostgresBench) -> None:
    real.rebuild()
    with as_admin(real) as admin:
        admin.run("ALTER SYSTEM SET synchronous_standby_names = 'gone'")
    real.server.stop()
    real.server.start()
    another = {"host": ADDRESS, "port": real.server.port, "replication": "database"}
    with pg8000.native.Connection("postgres", password=ADMIN, **another):  # such as a backup
        (output,) = real.adapter.inventory(real.backend).failures
    with as_admin(real) as admin:
        for statement in output.rpartition(": ")[2].split(", then "):
            admin.run(statement)
    assert any(not real.adapter.inventory(real.backend).failures for _ in range(100))


@pytest.mark.real
def test_non_ascii_names_work_in_sql_ascii_database(real: PostgresBench) -> None:
    app = consumer("unencoded")
    login = credential(app, "a")
    real.adapter.ensure(real.backend, app, login)
    with as_admin(real) as admin:
        admin.run(f"DROP DATABASE {app.as_}")
        admin.run(
            f"CREATE DATABASE {app.as_} OWNER {app.as_} TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C'"
        )
    with as_admin(real, app.as_) as admin:
        admin.run("SET client_encoding = UTF8")
        admin.run("CREATE TABLE bücher (n int)")
    real.adapter.ensure(real.backend, app, login)
    real.adapter.confirm(real.backend, app, login)


@pytest.mark.real
def test_observation_changes_only_for_the_consumer_that_drifted(real: PostgresBench) -> None:
    app, other = consumer(), consumer()
    for each in (app, other):
        real.adapter.ensure(real.backend, each, credential(each))
    before = Postgres().observe(real.backend)
    for statement in (
        "ALTER ROLE {0}_a PASSWORD 'other'",
        "ALTER ROLE {0}_a VALID UNTIL '2001-01-01'",
        "ALTER ROLE {0}_a RESET role",
        "ALTER ROLE {0} CREATEDB",
        "GRANT pg_read_all_data TO {0}",
        "GRANT CONNECT ON DATABASE {0} TO PUBLIC",
        "ALTER DATABASE {0} SET default_transaction_read_only = on",
        "CREATE ROLE {0}_b",
        "DROP ROLE {0}_a",
        "DROP DATABASE {0}",
    ):
        with as_admin(real) as session:
            session.run(statement.format(app.as_))
        after = Postgres().observe(real.backend)
        assert {name for name, _ in before.items() ^ after.items()} == {app.as_}, statement
        before = after
