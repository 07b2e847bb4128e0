"""`gitmesh restore` against real servers, with dumps made by their own tools."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any
from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace

from gitmesh.core.data.copy_commands import HALF, WHOLE_MARIADB, copy_commands
from gitmesh.core.model.declaration import ConsumerSpec, DirectorySpec, MountSpec
from gitmesh.host.adapters.base import Backend, Consumer, Credential, RejectedError, ResourceGoneError
from gitmesh.host.adapters.mariadb import MariaDB
from gitmesh.host.adapters.mariadb_session import MariadbSession
from gitmesh.host.adapters.postgres import Postgres
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.adapters.redis import Redis
from gitmesh.host.data.drivers import mariadb_dump
from gitmesh.host.data.drivers.database import databases_of
from gitmesh.trust.secret import Secret
from tests.host.adapter_benches import consumer, credential
from tests.host.restore.test_database_copy import (
    APP,
    SERVERS,
    ServerPair,
    as_administrator,
    simulated_environment,
    specs_with_adapter,
    two_servers,
    without_progress,
)
from tests.host.sample_declaration import DECLARATION
from tests.host.servers import redis_backend, redis_in, temporary_server
from tests.real import PROJECT

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.rule("G8")]
INSIDE = 'MYSQL_PWD="$(cat password)" PGUSER=postgres podman exec -i hellas.store.db'


@dataclass(frozen=True)
class RestoreBench:
    """A consumer whose database is on the new server of `two`, next to a database named `other`."""

    kind: str
    two: ServerPair
    who: Consumer
    given: Credential

    @property
    def name(self) -> str:
        return self.who.as_

    def ask(self, *statements: str, at: Backend | None = None) -> list[list[Any]]:
        """Run statements as the consumer, without pulling first, and return the last result."""
        ask, at = SERVERS[self.kind][-1], at or self.two.new
        rows = [ask(at, self.given.login, self.given.secret, each) for each in statements][-1]
        return [list(each) for each in rows or ()]

    def inside(self, command: str) -> str:
        done = self.two.run(f"{INSIDE} {command}")
        assert done.returncode == 0, done.stderr
        return done.stdout

    def restore(self, dump: str, options: str = "") -> subprocess.CompletedProcess[str]:
        """Run the `dump` command in the container and restore from its output."""
        self.inside(f"{dump} >backup")
        return self.two.run(f"gitmesh restore app backup {options}")

    def with_a_full_disk(self, command: str, begun: str) -> str:
        """Run `command`, nearly fill the disk once the command `begun` succeeds, and return stderr."""
        fill = f"until {begun}; do sleep 0.1; done; head -c 900k /dev/zero >var/lib/gitmesh/full"
        small = f"mount -t tmpfs -o size=1m none var/lib/gitmesh; ({fill}) & {command}; kill $!"
        # Root in a user namespace cannot write to the server's directory.
        own = "-rm" if os.geteuid() else "-m"
        return self.two.run(f"unshare {own} sh -c {shlex.quote(small)}").stderr

    def beside(self) -> list[str]:
        asked = "SHOW DATABASES" if self.kind == "mariadb" else "SELECT datname FROM pg_database"
        found = (row[0] for row in as_administrator(self.two.new, asked))
        return [each for each in found if each.startswith(f"{self.name}_")]

    def pull(self) -> None:
        adapter = SERVERS[self.kind][0]
        adapter.ensure(self.two.new, replace(self.who, begins=False), self.given)
        adapter.confirm(self.two.new, self.who, self.given)


@contextmanager
def restore_bench(kind: str) -> Iterator[RestoreBench]:
    who = consumer()
    given, other = credential(who), replace(who, to="other@athens.database", as_="other")
    with two_servers(kind, who, given) as two:
        SERVERS[kind][0].ensure(two.new, other, credential(other))
        store = two.specs["store@delphi"]
        (provision,) = store.provides.values()
        both = (*provision.consumers, ConsumerSpec(other.to, "other", "athens", ""))
        store = replace(store, provides={"a-database": replace(provision, consumers=both)})
        simulated_environment(two.folder, {"store@delphi": store})
        yield RestoreBench(kind, two, who, given)


def assert_succeeded(done: subprocess.CompletedProcess[str]) -> str:
    assert (done.returncode, without_progress(done.stderr)) == (0, ""), done.stderr
    return done.stdout


def undo_command(said: str) -> str:
    return re.findall(r"podman exec ([^#\n]*)", said)[0]


# --- PostgreSQL ----------------------------------------------------------------------------------------

LOOKS_LIKE_A_DUMP = "\n\\connect other\n-- PostgreSQL database dump complete\nDROP DATABASE other;\n\\.\n"


def test_postgres_restores_every_format_and_keeps_old_data() -> None:
    with restore_bench("postgres") as it:
        before_17 = int(it.ask("SHOW server_version_num")[0][0]) < 170000
        it.ask(
            "CREATE TABLE t (id serial PRIMARY KEY, said text)",
            f"INSERT INTO t (said) VALUES ($${LOOKS_LIKE_A_DUMP}$$ || 'it''s 😀')",
            f"CREATE FUNCTION f() RETURNS text LANGUAGE sql AS $f$ SELECT '{LOOKS_LIKE_A_DUMP}' $f$",
            f"ALTER DATABASE {it.name} SET search_path = public, kept",
            "CREATE FUNCTION one() RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1'",
            "CREATE FUNCTION same() RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT one()'",
            "ALTER TABLE t ADD CHECK (same() = 1), ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
            "CREATE POLICY p ON t USING (true); CREATE MATERIALIZED VIEW m AS TABLE t",
            "CREATE INDEX ON m ((id + same()))" if before_17 else "SELECT",
        )
        asked = "SELECT said, f(), current_setting('search_path') FROM t"
        rows = it.ask(asked)
        for dump in (
            f"pg_dump --create --clean --quote-all-identifiers {it.name} | gzip",
            f"pg_dump --clean --no-owner --inserts --schema=public {it.name} | xz",
            f"pg_dump --format=custom {it.name}",
            f"pg_dump --format=tar {it.name} | gzip",
            "pg_dumpall --clean | sed '/^CREATE TABLE/ipg_dump: warning' | sed 's/$/\\r/'",
        ):
            assert "is restored: 2 tables\n" in assert_succeeded(it.restore(dump)), dump
            assert it.ask("ALTER TABLE t ALTER said SET DEFAULT ''", asked) == rows, dump
            Postgres().confirm(it.two.new, it.who, it.given)
        it.ask("CREATE EXTENSION citext", "CREATE TABLE later AS SELECT 7 AS n, citext 'A' AS a")
        some = f"pg_dump --clean --schema=public {it.name}"
        (way_out,) = re.findall(r"created with --schema.*(sed '.*')", it.restore(some).stderr)
        assert "--schema" not in assert_succeeded(it.restore(f"{some} | {way_out.replace('NAME', 'citext')}"))
        assert "created with --schema" in assert_succeeded(it.restore(f"{some} --exclude-table=later"))
        it.ask("CREATE EXTENSION citext", "CREATE TABLE later AS SELECT 7 AS n")
        address, port = str(it.two.new.address), int(it.two.new.port or 0)
        with PostgresSession(address, port, it.given.login, it.given.secret, it.name):
            output = assert_succeeded(it.two.run("gitmesh restore app@athens - <backup"))
        assert "lacks 1 of the previous tables: public.later" in output
        assert "lacks 1 of the previous extensions: citext" in output
        back = json.loads(
            assert_succeeded(it.two.run(f"podman exec -i {undo_command(output)} --format=json"))
        )
        assert it.ask("TABLE later") == [[7]] and back["restored"]["kept"] in it.beside()
        Postgres().purge(it.two.new, it.who)
        assert not it.beside()


def test_postgres_distinguishes_unreadable_from_missing_database() -> None:
    with restore_bench("postgres") as it:
        it.ask("CREATE TABLE t (n int)")
        it.inside(f"pg_dump {it.name} >backup")
        it.inside("pg_dump postgres >empty")
        as_administrator(it.two.new, f"ALTER DATABASE {it.name} ALLOW_CONNECTIONS false")
        closed = it.two.run("gitmesh restore app backup")
        assert closed.returncode and not it.beside()
        it.inside(re.findall(r"podman exec \S+ (psql .*)", closed.stderr)[0])
        assert "cannot be read" not in assert_succeeded(it.two.run("gitmesh restore app backup"))

        as_administrator(it.two.new, f"ALTER DATABASE {it.name} SET session_preload_libraries = gone")
        assert "contains no tables" in it.two.run("gitmesh restore app empty").stderr
        output = assert_succeeded(it.two.run("gitmesh restore app backup"))
        assert "previous database cannot be read" in output and "locale and settings" in output


def test_postgres_keeps_a_connection_limit_that_is_newer_than_the_dump() -> None:
    with restore_bench("postgres") as it:
        it.ask("CREATE TABLE t (n int)")
        it.inside(f"pg_dump --create {it.name} >backup")
        as_administrator(it.two.new, f"ALTER DATABASE {it.name} CONNECTION LIMIT 9")
        assert_succeeded(it.two.run("gitmesh restore app backup"))
        assert it.ask("SELECT datconnlimit FROM pg_database WHERE datname = current_database()") == [[9]]


@pytest.mark.integration
def test_postgres_rejects_wrong_or_incomplete_dumps() -> None:
    with restore_bench("postgres") as it:
        it.ask("CREATE TABLE t AS SELECT 7 AS n")
        it.inside("psql other -c 'SET ROLE other; CREATE TABLE t AS SELECT 1 AS n'")
        its = f"pg_dump --create {it.name}"
        for dump, why in (
            (f"{its} | sed '/^7$/Q'", "truncated"),
            (f"{its} | gzip | head -c -20", "truncated"),
            (f"{its} --format=custom | head -c -20", "could not read from input file"),
            (f"{its} --schema-only", "without data"),
            (f"{its} | sed 's/n integer/n nothing/'", 'type "nothing" does not exist'),
            (f"{its} | sed -n 'H;${{g;p;p}}'", "several concatenated dumps"),
            ("pg_dump --create --clean other", "of other, not of .* --database other "),
            ("pg_dump other", "of other, not of"),
            (f"pg_dumpall --clean --exclude-database={it.name}", "of other, postgres, not of"),
            ("pg_dump postgres", "contains no tables"),
            ("echo SQLite format 3", "not recognised as pg_dump"),
            ("true", "file is empty"),
            (f"{its} | iconv -t UTF-16", "iconv -f UTF-16"),
            ("tar cz declaration", "tar -xOf"),
        ):
            done = it.restore(dump)
            assert done.returncode == 1 and re.search(f"(?s){why}", done.stderr), (dump, done.stderr)
            assert it.ask("TABLE t") == [[7]] and not it.beside(), dump
        it.inside(f"{its} | sed 's/^7$/8/' >backup")
        assert it.two.run("set -o pipefail; gitmesh restore app backup | true").returncode, "as ssh ends"
        assert it.ask("TABLE t") == [[7]] and not it.beside()
        slow = "sed '/^CREATE TABLE/iSELECT pg_sleep(20);' backup | gitmesh restore app -"
        assert "would fill the disk" in it.with_a_full_disk(slow, f"{INSIDE} psql -l | grep -q _over")
        assert not it.beside()
        psql = it.two.folder / "psql"
        psql.write_text('#!/bin/sh\ncase "$*" in *_over) exit 0; esac\nexec /usr/bin/psql "$@"\n')
        psql.chmod(0o755)
        assert "was stopped" in it.restore(its).stderr, "podman exec ends with 0 then"
        psql.unlink()
        it.inside("psql other -c 'CREATE ROLE gone; GRANT SELECT ON t TO gone'")
        output = assert_succeeded(it.restore("pg_dumpall | sed s/gone/unknown/", "--database other"))
        assert "on this server: unknown" in output and it.ask("UPDATE t SET n = n + 1 RETURNING n") == [[2]]
        assert it.inside("psql other -Atc 'TABLE t'") == "1\n"
        it.ask(
            "CREATE SCHEMA s; CREATE FUNCTION s.one() RETURNS int LANGUAGE sql AS 'SELECT 1'",
            "SET search_path = public, s; CREATE FUNCTION f() RETURNS int LANGUAGE sql AS '\nSELECT\none()';"
            """CREATE FUNCTION s."G"() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN one(); END';"""
            'ALTER TABLE t ADD CHECK (f() = "G"())',
        )
        for _ in "fG":
            (way_out,) = re.findall(r"try: (sed .*) FILE", it.restore(its).stderr)
            its += f" | {way_out.replace('public', 'public, s')}"
        assert_succeeded(it.restore(its))


# --- MariaDB -------------------------------------------------------------------------------------------


def test_mariadb_restores_every_format_and_keeps_old_data() -> None:
    with restore_bench("mariadb") as it:
        body = "BEGIN -- why\r\nRETURN '\nUSE other;\nDROP DATABASE other;\n'; END"
        it.inside("mariadb other -e 'CREATE TABLE t AS SELECT 1 AS n'")
        it.ask(
            "CREATE SEQUENCE s",
            "CREATE TABLE t (n int DEFAULT nextval(s), its text COMMENT 'DEFINER=ada', bytes blob)",
            f"INSERT INTO t VALUES (7, '{it.name}.t', x'000d0aff5c')",
            f"CREATE TRIGGER {it.name}.g BEFORE INSERT ON {it.name}.t FOR EACH ROW SET NEW.n = 1",
            f"CREATE FUNCTION f() RETURNS text {body}",
            f"CREATE VIEW v AS SELECT {it.name}.f()",
            f"ALTER DATABASE {it.name} COLLATE utf8mb4_bin",
            "CREATE VIEW j AS SELECT n FROM t, JSON_TABLE('[1]', '$[*]' COLUMNS (k int PATH '$')) AS one",
            "CREATE TABLE z (n int PRIMARY KEY, m int AS (n + 1))",
            "INSERT INTO z (n) VALUES (1)",
            "CREATE TABLE a (n int, FOREIGN KEY (n) REFERENCES z (n))",
        )

        def all_() -> list[Any]:
            asked = ("SELECT *, @@collation_database FROM t, v", "SHOW FULL COLUMNS FROM t", "SHOW TABLES")
            return [*map(it.ask, asked), len(it.ask("SHOW TRIGGERS"))]

        before = all_()
        for dump in (
            f"mariadb-dump --routines {it.name} | gzip",
            f"mariadb-dump --routines --compact {it.name} | sed '$a-- Dump completed'",
            f"mariadb-dump --routines --system=all --replace --databases {it.name}",
            f"mariadb-dump --routines --skip-comments --skip-quote-names --databases {it.name} other",
            "mariadb-dump --routines --all-databases --add-drop-database | sed '1imariadb-dump: Mind' "
            "| sed '1iWarning: A partial dump' | sed 's/$/\\r/'",
        ):
            it.inside(f"{dump} >backup")
            it.inside("mariadb other -e 'UPDATE t SET n = n + 1'")
            it.ask("DROP VIEW j", "ALTER TABLE t CHANGE n m int", "DROP TRIGGER g", "UPDATE t SET m = 8")
            output = assert_succeeded(it.two.run("gitmesh restore app backup"))
            assert all_() == before, dump
        assert it.inside("mariadb other -Ne 'SELECT n FROM t'") == "6\n"
        assert_succeeded(it.two.run(f"podman exec -i {undo_command(output)}"))
        assert it.ask("SELECT m FROM t") == [[8]]
        it.ask("DROP VIEW v")
        assert "previous routines and events: f\n" in assert_succeeded(it.restore(f"mariadb-dump {it.name}"))
        MariaDB().purge(it.two.new, it.who)
        assert not it.beside()


@pytest.mark.integration
def test_mariadb_rejects_wrong_or_incomplete_dumps() -> None:
    """Reloading a dump could not undo a change, because dumps round a FLOAT to six digits."""
    with restore_bench("mariadb") as it:
        it.ask("CREATE TABLE t (n float) AS SELECT 16777215 AS n")
        made = (
            "CREATE SEQUENCE s; CREATE TABLE t (n int, i int DEFAULT nextval(s));"
            "CREATE DEFINER = gone@localhost TRIGGER g BEFORE INSERT ON other.t FOR EACH ROW SET NEW.n = 7;"
            "ALTER DATABASE other COLLATE utf8mb4_bin"
        )
        it.inside(f"mariadb other -e '{made}'")
        its = f"mariadb-dump --databases {it.name}"
        for dump, why in (
            (f"{its} | sed /^INSERT/Q", "file is truncated"),
            (f"{its} --compact", "may be truncated.*echo '-- Dump completed'"),
            (f"{its} --compact | sed '1i-- Server version: of another program'", "may be truncated"),
            (f"{its} | sed 's/^INSERT INTO /&{it.name}./'", "qualifies table names with their database"),
            (f"{its} --skip-comments | sed -n 'H;${{g;p;s/UNLOCK.*//p}}'", "may be truncated"),
            (f"{its} --no-data", "without data"),
            (f"{its} | sed 's/^UNLOCK/NO/'", "ERROR 1064 .* at line [3-9][0-9]:"),
            ("mariadb-dump other", "of other, not of .* --database other "),
            ("mariadb-dump --add-drop-database --skip-comments --databases other", "of other, not of"),
            ("mariadb-dump --compatible=ansi --skip-comments --databases other", "of other, not of"),
        ):
            done = it.restore(dump)
            assert done.returncode == 1 and re.search(f"(?s){why}", done.stderr), (dump, done.stderr)
            assert it.ask("SELECT n + 0e0 FROM t") == [[16777215]] and not it.beside(), dump
        as_administrator(it.two.new, f"DROP DATABASE {it.name}")
        assert it.restore("mariadb-dump other | sed s/^UNLOCK/NO/", "--database other").returncode
        assert it.name not in MariaDB().inventory(it.two.new).resources
        it.inside("mariadb-dump other | sed '/^UNLOCK/aDO sleep(2);' >backup")
        begun = f"{INSIDE} mariadb {it.name} -e 'DESCRIBE t'"
        assert "would fill the disk" in it.with_a_full_disk(
            "gitmesh restore app backup --database other", begun
        )
        assert not as_administrator(it.two.new, f"SHOW DATABASES LIKE '{it.name}'")
        assert_succeeded(it.restore("mariadb-dump other", "--database other"))
        assert it.ask("INSERT INTO t () VALUES () RETURNING n, i") == [[7, 1]]


def test_mariadb_global_settings_lose_no_rows() -> None:
    with restore_bench("mariadb") as it:
        it.ask("CREATE TABLE t (n int, at timestamp NOT NULL)", "INSERT INTO t VALUES (7, now()), (8, now())")
        as_administrator(it.two.new, "SET GLOBAL sql_select_limit = 2")
        it.ask("INSERT INTO t VALUES (9, now())")
        it.inside(f"mariadb-dump {WHOLE_MARIADB} --skip-disable-keys {it.name} >backup")
        lift = it.two.run("gitmesh restore app backup").stderr.partition("limit with: ")[2].partition("\n")[0]
        assert lift and lift in MariaDB().inventory(it.two.new).remarks[-1]
        as_administrator(
            it.two.new, f"{lift}, GLOBAL autocommit = 0, GLOBAL explicit_defaults_for_timestamp = 0"
        )
        assert_succeeded(it.two.run("gitmesh restore app backup"))
        assert it.ask("SELECT n FROM t") == [[7], [8], [9]]
        assert "ON UPDATE" not in str(it.ask("SHOW CREATE TABLE t"))


def test_mariadb_locks_out_clients_during_restore() -> None:
    with restore_bench("mariadb") as it:
        it.ask("CREATE TABLE t AS SELECT 7 AS n")
        it.inside(f"mariadb-dump {it.name} >backup")
        it.ask("UPDATE t SET n = 8")
        client = it.two.folder / "mariadb"
        real = client.read_text()

        def breaks(at: str, how: str) -> str:
            client.write_text(real.replace("exec", f'case "$*" in *{at}) {how}; exit 1; esac; exec'))
            done = it.two.run("gitmesh restore app backup")
            client.write_text(real)
            assert done.returncode
            return done.stderr

        dump = it.two.folder / "mariadb-dump"
        dump.write_text(real.replace("exec", "ulimit -f >limit; ulimit -f 1; exec"))
        output = it.two.run("gitmesh restore app backup").stderr
        assert "errno 27 on write" in output and (it.two.folder / "limit").read_text().strip().isdecimal()
        assert it.ask("SELECT n FROM t") == [[8]] and not it.beside()
        dump.write_text(real)
        breaks("_over", "kill -9 $PPID")
        assert it.ask("SELECT n FROM t") == [[8]] and len(it.beside()) == 1
        address, port = str(it.two.new.address), int(it.two.new.port or 0)
        with MariadbSession(address, port, it.given.login, it.given.secret, it.name):
            open_ = f"SELECT count(*) FROM information_schema.processlist WHERE user = '{it.given.login}'"
            (it.two.folder / "own").write_bytes(it.given.secret.reveal())
            asked = f'MYSQL_PWD=$(cat password) mariadb -uroot -Ne "{open_}; DO 0" >seen; '
            asked += f"MYSQL_PWD=$(cat own) mariadb -u{it.given.login} -e 'DO 0' 2>>seen"
            output = breaks(it.name, f"{asked}; kill -INT $PPID; sleep 1")
        assert re.match("0\nERROR 1045", (it.two.folder / "seen").read_text())
        assert "interrupted" in output and "is missing until" in output
        breaks(it.name, "kill -9 $PPID")
        assert it.name not in MariaDB().inventory(it.two.new).resources
        with pytest.raises(ResourceGoneError):
            it.pull()
        assert_succeeded(it.two.run(f"podman exec -i {undo_command(output)}"))
        assert it.ask("SELECT n FROM t") == [[8]]
        MariaDB().purge(it.two.new, it.who)
        assert not it.beside()


def test_the_last_load_of_mariadb_does_not_fill_the_disk() -> None:
    with restore_bench("mariadb") as it:
        it.ask("CREATE TABLE t AS SELECT 7 AS n")
        larger = "CREATE TABLE large AS SELECT seq FROM seq_1_to_50000;"
        it.inside(f"mariadb-dump {it.name} | sed '/^UNLOCK/a{larger}' >larger")
        wait = f'DO sleep(2 * (database() = "{it.name}"));'
        it.inside(f"mariadb-dump {it.name} | sed '/^UNLOCK/a{wait}' >slow")
        it.ask("UPDATE t SET n = 8")
        output = it.with_a_full_disk("gitmesh restore app larger", "test -e never")
        assert "errno 27 on write" in output and it.ask("SELECT n FROM t") == [[8]] and not it.beside()
        begun = f"{INSIDE} mariadb {it.name} -e 'DESCRIBE {HALF}'"
        output = it.with_a_full_disk("gitmesh restore app slow", begun)
        assert "would fill the disk" in output and "is missing until" in output
        assert_succeeded(it.two.run(f"podman exec -i {undo_command(output)}"))
        assert it.ask("SELECT n FROM t") == [[8]]


def test_multiline_values_are_not_parsed_as_statements() -> None:
    row = b"INSERT INTO `it's` VALUES ('it\\'s;\n-- said\nUSE other;\n\\\\', \"'\");\n"
    dump = mariadb_dump.MariadbDump(MagicMock(source="app"))
    assert b"".join(dump.contents([*row.splitlines(keepends=True), b"-- Dump completed\n"])) == row + b"\n"


def test_table_text_is_kept_and_float_columns_are_reported() -> None:
    table = (
        b"CREATE TABLE `t` (\n  `host` text DEFAULT 'app.example.org',\n  `lat` float DEFAULT NULL,\n"
        b"  `price` float(7,2)\n) COMMENT='one for each row';\n"
    )
    dump = mariadb_dump.MariadbDump(MagicMock(source="app", is_foreign=False))
    lines = [*table.splitlines(keepends=True), b"LOCK TABLES `t` WRITE;\n", b"-- Dump completed\n"]
    assert b"".join(dump.contents(lines)).startswith(table)
    (remark,) = dump.remarks()
    assert "six digits" in remark and remark.endswith("t.lat")


def test_restore_watches_the_data_disk() -> None:
    specs = specs_with_adapter("postgres")
    store = specs["store@delphi"]
    db = replace(store.containers["db"], mounts={"/var/lib/postgresql/data": MountSpec("/srv/data")})
    places = {each: DirectorySpec(f"/srv/{each}") for each in ("backups", "data")}
    store = replace(store, containers={"db": db}, directories=places)
    (database,) = databases_of(replace(DECLARATION, assignments={"store@delphi": store}))
    assert database.folder == "/srv/data"


def test_large_rows_and_history_of_mariadb_are_copied() -> None:
    """mariadb-dump needs options for both, and the documentation must use the same options."""
    page = " ".join((PROJECT / "docs/how-to/databases.md").read_text().split())
    assert f"mariadb-dump --user=root {WHOLE_MARIADB} --databases" in page
    with restore_bench("mariadb") as it:
        for each in (it.two.old, it.two.new):
            as_administrator(each, "SET GLOBAL general_log = 0, slow_query_log = 0")
        as_administrator(it.two.old, "SET GLOBAL max_allowed_packet = 67108864")
        it.ask(
            "CREATE TABLE large (n longblob) AS SELECT repeat('x', 26000000) AS n",
            "CREATE TABLE past (n int) WITH SYSTEM VERSIONING",
            "INSERT INTO past VALUES (1)",
            "UPDATE past SET n = 2",
            at=it.two.old,
        )
        assert_succeeded(it.two.copy())
        assert it.ask("SELECT @@max_allowed_packet") == [[16777216]]
        all_ = "SELECT length(n) FROM large UNION SELECT n FROM past FOR SYSTEM_TIME ALL ORDER BY 1"
        assert (it.ask(all_), it.ask("SELECT n FROM past")) == ([[1], [2], [26000000]], [[2]])
        # Transaction-precise history cannot be dumped.
        columns = "s bigint unsigned AS ROW START, e bigint unsigned AS ROW END, PERIOD FOR SYSTEM_TIME(s, e)"
        made = f"CREATE TABLE t (n int, {columns}) WITH SYSTEM VERSIONING"
        it.ask("DROP TABLE large", made, "INSERT INTO t (n) VALUES (7)", at=it.two.old)
        assert "transaction-precise history" in it.two.copy().stderr
        option = "--loose-dump-history"
        assert f"`{option}`" in (PROJECT / "docs/how-to/move-service.md").read_text()
        command = copy_commands("hellas", it.two.specs, APP, origins=it.two.specs[APP].moving)["database"]
        assert it.two.run(command.replace(option, "")).returncode == 0
        assert it.ask("SELECT n FROM t") == [[7]]


def test_versioned_rows_stay_current_on_newer_mariadb(monkeypatch: pytest.MonkeyPatch) -> None:
    """A current row ends at the server's maximum timestamp, which is later from MariaDB 11.5.

    Debian has only one version, so the test moves the dump's end timestamps back by one second.
    """
    last, earlier = "2038-01-19 03:14:07.999999", "2038-01-19 03:14:06.999999"
    for name in ("_MAX_TIMESTAMP_2038", "_SERVER_MAX_TIMESTAMP"):
        later = getattr(mariadb_dump, name).replace(last, earlier).replace("4294967295.", "2147483647.")
        monkeypatch.setattr(mariadb_dump, name, later)
    with restore_bench("mariadb") as it:
        it.ask("CREATE TABLE past (n int) WITH SYSTEM VERSIONING", "INSERT INTO past VALUES (1)")
        it.ask("UPDATE past SET n = 7", f"CREATE TABLE plain (t datetime(6)) AS SELECT '{earlier}' AS t")
        backup = it.inside(f"mariadb-dump --dump-history {it.name}")
        if last not in backup:
            pytest.skip("this MariaDB is 11.5 or later")
        asked = MagicMock(source=it.name)
        lines = backup.replace(last, earlier).encode().splitlines(keepends=True)
        (it.two.folder / "read").write_bytes(b"".join(mariadb_dump.MariadbDump(asked).contents(lines)))
        it.inside(f"mariadb {it.name} <read")
        all_ = "SELECT n FROM past UNION ALL SELECT count(*) FROM past FOR SYSTEM_TIME ALL"
        assert it.ask(f"{all_} UNION ALL SELECT count(*) FROM plain WHERE t = '{earlier}'") == [[7], [2], [1]]


def test_a_redis_that_refuses_its_administrator_names_the_recipe() -> None:
    with (
        temporary_server(redis_in) as server,
        pytest.raises(RejectedError, match="gitmesh help backup-restore"),
    ):
        Redis().inventory(replace(redis_backend(server), admin=Secret("GMCANARY-of-another-day")))
