"""Database features that must survive a dump and its load, or be reported."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.model.backup import DumpSpec, dump_login
from gitmesh.host.adapters.mariadb import MariaDB
from gitmesh.host.backup import dumps
from gitmesh.host.backup.logins import reconcile_dump_logins
from gitmesh.trust.secret import Secret
from tests.host.restore.test_database_copy import simulated_environment
from tests.host.restore.test_restore import assert_succeeded, restore_bench

pytestmark = [pytest.mark.system, pytest.mark.real]
PASSWORD = Secret("dump-password")


def test_postgres_keeps_the_search_path_and_the_owners_of_extensions() -> None:
    with restore_bench("postgres") as it:
        store = it.two.specs["store@delphi"]
        (provision,) = store.provides.values()
        asking = replace(provision.consumers[0], asks={"extensions": ["citext"]})
        store = replace(store, provides={"a-database": replace(provision, consumers=(asking,))})
        simulated_environment(it.two.folder, {"store@delphi": store})
        it.inside(f"psql {it.name} -c 'CREATE EXTENSION citext; CREATE EXTENSION pageinspect'")
        it.ask(
            f'CREATE SCHEMA "App"; ALTER DATABASE {it.name} SET search_path = "App", public',
            "CREATE EXTENSION pgcrypto",
            "CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1'",
            "CREATE FUNCTION same() RETURNS int LANGUAGE sql AS 'SELECT one()'",
            "CREATE TABLE t (n int CHECK (n = same())); INSERT INTO t VALUES (1)",
        )
        for options in ("--create --quote-all-identifiers", "--no-owner"):
            assert_succeeded(it.restore(f"pg_dump {options} {it.name}"))
            assert it.ask("TABLE t") == [[1]]
            owned = it.ask("SELECT extname FROM pg_extension WHERE pg_get_userbyid(extowner) = current_user")
            assert owned == [["pgcrypto"]]
        it.ask("DROP EXTENSION pgcrypto")
        it.ask("CREATE EXTENSION hstore SCHEMA public", "ALTER TABLE t ADD tags hstore")
        recipe = """sed '/^CREATE SCHEMA /a CREATE EXTENSION IF NOT EXISTS "hstore";'"""
        assert_succeeded(it.restore(f"""pg_dump --schema='"App"' {it.name} | {recipe}"""))


def test_mariadb_saves_working_views_and_reports_what_it_cannot_save(tmp_path: Path) -> None:
    with restore_bench("mariadb") as it:
        it.ask(
            "CREATE FUNCTION one() RETURNS int DETERMINISTIC RETURN 1",
            "CREATE VIEW calls AS SELECT one() n",
            "CREATE TABLE t (exact float, rounded float, dropped int)",
            "INSERT INTO t VALUES (0.5, 1234567, 0)",
            "CREATE VIEW `left ``over%` AS SELECT dropped FROM t",
            "ALTER TABLE t DROP dropped",
        )
        server = it.two.new
        where = {"provider": "store@delphi", "address": server.address, "port": server.port}
        spec = DumpSpec(engine="mariadb", image="", name=it.name, password="", **where)
        reconcile_dump_logins("mariadb", server, {it.name: PASSWORD})
        with MariaDB().admin_session(server) as session:  # the login as 0.3.0 created it
            session.run("UPDATE mysql.db SET Execute_priv = 'N' WHERE User = %s", dump_login(it.name))
            session.run("FLUSH PRIVILEGES")
        with pytest.raises(dumps.BackupError):
            dumps.inspect_source(spec, PASSWORD)
        reconcile_dump_logins("mariadb", server, {it.name: PASSWORD})

        facts, file = dumps.inspect_source(spec, PASSWORD), tmp_path / "dump.sql"
        for each in (facts, replace(facts, transactional=False)):
            with dumps.start_dump(spec, PASSWORD, each, file, room=1 << 20, in_container=False) as dump:
                dump.finish()
        assert set(dumps.find_omissions(spec, PASSWORD)) == {"left `over%", "t.rounded"}
        it.ask("DROP VIEW calls")
        assert_succeeded(it.two.run(f"gitmesh restore app {file}"))
        assert it.ask("SELECT n FROM calls") == [[1]]
