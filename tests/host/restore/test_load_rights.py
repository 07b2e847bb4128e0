"""Dumps load with their application's rights, on real servers."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from gitmesh.app.demo.postgres import find_postgres
from gitmesh.core.data.copy_commands import DatabaseServer
from gitmesh.core.model.backup import SavedDump
from gitmesh.fsops import RootDir
from gitmesh.host.backup import verify
from gitmesh.host.data.drivers.cluster_dump import copy_cluster
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes import postgres_upgrade
from tests.host.restore.test_database_copy import as_administrator
from tests.host.restore.test_restore import assert_succeeded, restore_bench
from tests.real import require

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.rule("G8")]
REJECTS_SUPERUSERS = """
CREATE FUNCTION plain(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
  ASSERT NOT (SELECT rolsuper FROM pg_roles WHERE rolname = session_user); RETURN n; END $$;
CREATE TABLE t (n int CHECK (plain(n) = n)); INSERT INTO t VALUES (7);
CREATE INDEX ON t (plain(n)); CREATE MATERIALIZED VIEW m AS SELECT plain(n) FROM t"""
TEMPORARY_ROLES = "SELECT rolvaliduntil < now() + '1 min' FROM pg_roles WHERE rolname LIKE '%over'"


@pytest.fixture(autouse=True)
def _without_perl_wrappers(monkeypatch):
    monkeypatch.setenv("PATH", str(find_postgres()), prepend=":")


def test_postgres_functions_never_run_in_a_superusers_session() -> None:
    with restore_bench("postgres") as it:
        it.ask(REJECTS_SUPERUSERS)
        assert_succeeded(it.restore(f"pg_dump --create {it.name}"))
        assert it.ask("TABLE m") == [[7]] and it.ask("SELECT 1 FROM pg_stats WHERE tablename = 't'")
        for edit in (
            "/^CREATE TABLE/iRESET ROLE; CREATE ROLE added;",
            "/^CREATE DATABASE/s/$/ CREATE ROLE added;/",
            f"/^CREATE TABLE/iALTER DATABASE {it.name} SET work_mem TO 999; CREATE ROLE added;",
            "s/template0/other/",
            "/^CREATE TABLE/iGRANT SELECT ON TABLE pg_catalog.pg_authid TO other;",
            r"/^CREATE TABLE/iSELECT 1; \\echo ;",
        ):
            assert it.two.run(f"sed '{edit}' backup | gitmesh restore app -").returncode == 1, edit
            assert not as_administrator(it.two.new, f"{TEMPORARY_ROLES} OR rolname = 'added'")

        psql = it.two.folder / "psql"
        kill = 'case "$*" in *_over\\ *) kill -9 $PPID; exit; esac'
        psql.write_text(f'#!/bin/sh\n{kill}\nexec {find_postgres()}/psql "$@"\n')
        psql.chmod(0o755)
        assert it.two.run("gitmesh restore app backup").returncode
        assert as_administrator(it.two.new, TEMPORARY_ROLES) == [[True]]
        psql.unlink()
        assert_succeeded(it.two.run("gitmesh restore app backup"))
        assert not as_administrator(it.two.new, TEMPORARY_ROLES)


def test_postgres_superuser_objects_need_the_operators_trust() -> None:
    with restore_bench("postgres") as it:
        it.ask("CREATE TABLE t AS SELECT 7 AS n")
        it.inside(f"psql {it.name} -c 'CREATE PUBLICATION p FOR ALL TABLES'")
        refused = it.restore(f"pg_dump {it.name}")
        assert refused.returncode == 1 and "FILE --trust-dump" in refused.stderr and not it.beside()
        assert_succeeded(it.two.run("gitmesh restore app backup --trust-dump"))
        assert it.ask("SELECT n, pubowner::regrole::text FROM t, pg_publication") == [[7, "postgres"]]
        assert it.two.run("gitmesh restore app backup --yes").returncode == 1  # the consent has ended

        as_administrator(it.two.new, f"CREATE ROLE {it.name}_dumps_are_trusted")
        assert_succeeded(it.two.run("gitmesh restore app backup"))
        as_administrator(it.two.new, f"DROP ROLE {it.name}_dumps_are_trusted")


def test_postgres_keeps_an_extensions_configuration_and_grants() -> None:
    """No contributed extension has a configuration table, so this uses Debian's `extension_destdir`."""
    with restore_bench("postgres") as it:
        has_setting = it.ask("SELECT version() ~ 'Debian|Ubuntu' AND version() < 'PostgreSQL 18'")
        require(has_setting[0][0], "this PostgreSQL has no extension_destdir")
        ((shared,),) = as_administrator(it.two.new, "SELECT setting FROM pg_config WHERE name = 'SHAREDIR'")
        it.two.folder.chmod(0o755)
        (folder := Path(f"{it.two.folder}{shared}/extension")).mkdir(parents=True)
        (folder / "units.control").write_text("default_version = '1'\ncomment = 'Units'\n")
        (folder / "units--1.sql").write_text(
            "CREATE TABLE units (id serial);"
            "SELECT pg_extension_config_dump('units', '');"
            "SELECT pg_extension_config_dump('units_id_seq', '');"
        )
        as_administrator(it.two.new, f"ALTER ROLE postgres SET extension_destdir = '{it.two.folder}'")
        it.inside(
            f"psql {it.name} -c 'CREATE EXTENSION units; INSERT INTO units DEFAULT VALUES;"
            f"GRANT SELECT ON units, units_id_seq TO {it.name};"
            "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO other'"
        )
        state = "SELECT id, last_value, is_called, relacl::text, defaclacl::text "
        state += "FROM units, units_id_seq, pg_default_acl, pg_class WHERE relname = 'units'"
        before = it.ask(state)
        for options in ("--create --quote-all-identifiers", "--inserts"):
            assert_succeeded(it.restore(f"pg_dump {options} {it.name}"))
            assert it.ask(state) == before != []


def test_upgrade_loads_current_and_replaced_databases_as_their_application(monkeypatch) -> None:
    def run_locally(*command: str, limit: int) -> subprocess.CompletedProcess[str]:
        variables = [each.removeprefix("--env=") for each in command if each.startswith("--env=")]
        program = command[command.index("bash") :]
        return subprocess.run(["env", *variables, *program], capture_output=True, text=True)

    with restore_bench("postgres") as it, RootDir(it.two.folder) as root:
        source, target = it.two.new, it.two.old
        it.ask(REJECTS_SUPERUSERS, "CREATE EXTENSION citext", f"ALTER DATABASE {it.name} SET work_mem = 999")
        it.ask("CREATE FUNCTION format(text, name, name) RETURNS text RETURN plain(1)")
        it.inside(f"psql {it.name} -c 'CREATE EXTENSION hstore; CREATE EXTENSION pageinspect'")
        assert_succeeded(it.restore(f"pg_dump --create {it.name}"))
        old, new = (
            postgres_upgrade.ClusterServer(root, f"hellas.store.db.{node}", node)
            for node in ("delphi", "sparta")
        )
        for server, backend in ((old, source), (new, target)):
            root.write(f"{server.cluster}/postmaster.pid", f"1\n\n\n{backend.port}\n\n\n\nready".encode())
        monkeypatch.setattr(postgres_upgrade, "run", run_locally)
        monkeypatch.setattr(postgres_upgrade, "SOCKETS", target.address)
        monkeypatch.setenv("POSTGRES_PASSWORD_FILE", os.fspath(it.two.folder / "password"))
        for name in ("PATH", "CONTAINERS"):
            monkeypatch.setenv(name, it.two.environment[name])

        copy_cluster(old, new, source.address)
        assert postgres_upgrade.compare_clusters(old, new) == []
        assert it.ask("TABLE m", at=target) == [[7]]
        for name in (it.name, *it.beside()):
            dump = "pg_dump --create | grep -v restrict"
            assert new.run_script(dump, database=name) == old.run_script(dump, database=name)
            owners = "SELECT extname || extowner::regrole FROM pg_extension"
            assert new.query_names(owners, name) == old.query_names(owners, name)

        as_administrator(source, "CREATE TABLE stray ()", f"ALTER TABLE stray OWNER TO {it.name}")
        with pytest.raises(ContainerError, match=f"{it.name}_dumps_are_trusted"):
            copy_cluster(old, new, source.address)


def test_mariadb_dump_reaches_only_its_own_database() -> None:
    with restore_bench("mariadb") as it:
        accounts = "SELECT user, host, authentication_string FROM mysql.user ORDER BY 1, 2"
        before = as_administrator(it.two.new, accounts)
        it.ask("CREATE TABLE t AS SELECT 'kept' AS word")
        as_administrator(
            it.two.new,
            "CREATE TABLE other.t (n int)",
            f"CREATE FUNCTION {it.name}.f() RETURNS text RETURN current_user()",
        )
        assert_succeeded(it.restore(f"mariadb-dump -R {it.name} | sed '1aSET @@SESSION.SQL_LOG_BIN= 0;'"))
        assert it.ask("SELECT f()") == [[f"{it.given.login}@%"]]
        for statement, code in (
            ("SELECT * FROM other.t;", 1142),
            ("create definer = root view v as select 1;", 1227),
            (f"CREATE DATABASE {it.name} CHARSET utf8mb4; DROP TABLE other.t;", 1142),
            ('LOAD DATA LOCAL INFILE "backup" INTO TABLE t;', 4166),
            (f'EXECUTE IMMEDIATE IF(database() = "{it.name}", "DROP TABLE other.t", "DO 0");', 1142),
        ):
            done = it.two.run(f"sed '/^UNLOCK/a{statement}' backup | gitmesh restore app -")
            assert done.returncode == 1 and f"ERROR {code}" in done.stderr, statement
            assert as_administrator(it.two.new, accounts) == before


def test_postgres_keeps_what_an_operator_commonly_adds() -> None:
    with restore_bench("postgres") as it:
        it.ask("CREATE EXTENSION citext", "CREATE TABLE t AS SELECT 'a'::citext AS word")
        it.inside(
            f"psql {it.name} -c 'CREATE EXTENSION pg_trgm; CREATE EXTENSION pgstattuple;"
            "CREATE EXTENSION dblink; CREATE ROLE reports; CREATE SCHEMA notes;"
            "CREATE TABLE notes.n (id serial, word text); CREATE VIEW v AS TABLE t;"
            "CREATE INDEX ON notes.n USING gin (word gin_trgm_ops); SELECT lo_create(7);"
            f"GRANT CONNECT ON DATABASE {it.name} TO reports; GRANT USAGE ON SCHEMA public, notes TO reports;"
            "GRANT SELECT ON ALL TABLES IN SCHEMA public, notes TO reports;"
            f"ALTER DEFAULT PRIVILEGES FOR ROLE {it.name}, postgres GRANT SELECT ON TABLES TO reports;"
            "REVOKE ALL ON FUNCTION dblink_connect(text) FROM PUBLIC;"
            "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO reports'"
        )
        it.pull()
        contents = f"pg_dump --create {it.name} | grep -v restrict"
        before = it.inside(contents)
        for options in ("--quote-all-identifiers", "--format=custom"):
            assert_succeeded(it.restore(f"pg_dump --create {options} {it.name}"))
            assert it.inside(contents) == before


@pytest.mark.parametrize("needs_trust", [False, True])
def test_verification_finds_dumps_that_need_trust(monkeypatch, tmp_path, needs_trust: bool) -> None:
    with restore_bench("postgres") as it:
        it.ask("CREATE TABLE t AS SELECT 7 AS n")
        if needs_trust:
            it.inside(f"psql {it.name} -c 'CREATE PUBLICATION p FOR ALL TABLES'")
        it.inside(f"pg_dump --create {it.name} >backup")
        server = DatabaseServer("postgres", "", "hellas.store.db.sparta", "postgres", "")
        monkeypatch.setattr(verify, "_start_server", lambda *_: server)
        monkeypatch.setattr(verify, "remove_helper_containers", lambda _: None)
        for name in ("PATH", "CONTAINERS"):
            monkeypatch.setenv(name, it.two.environment[name])
        dump = SavedDump(engine="postgres", image="", name=it.name, path="", tables=1)
        assert verify._check_dump(dump, it.two.folder / "backup", tmp_path / "server") is needs_trust


def test_mariadb_loads_triggers_and_functions_with_binary_logging() -> None:
    with restore_bench("mariadb") as it:
        it.ask(
            "CREATE TABLE t (n int)",
            "CREATE FUNCTION f() RETURNS int DETERMINISTIC RETURN 7",
            "CREATE TRIGGER seven BEFORE INSERT ON t FOR EACH ROW SET NEW.n = f()",
            "CREATE VIEW v AS SELECT n FROM t",
        )
        as_administrator(it.two.new, "SET GLOBAL log_bin_trust_function_creators = 0")
        settings = "SELECT @@log_bin_trust_function_creators, @@GLOBAL.max_allowed_packet"
        before = it.ask(settings)
        assert_succeeded(it.restore(f"mariadb-dump -R {it.name}"))
        assert it.ask("INSERT INTO t VALUES (1)", "SELECT n FROM v") == [[7]]
        assert it.ask(settings) == before
