"""Moving a database between providers: the consumer stops and the printed command copies the data."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace

from gitmesh.core.data.copy_commands import copy_commands, import_command, stamp_of
from gitmesh.core.model.declaration import (
    AssignmentSpec,
    CheckSpec,
    ConsumerSpec,
    ContainerSpec,
    FileSpec,
    ProvisionSpec,
    PublishSpec,
    SecretHole,
    TextWithHoles,
)
from gitmesh.core.model.mesh import SourceDatabase
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import Adapter, Backend, Consumer, Credential, ResourceGoneError
from gitmesh.host.adapters.mariadb import MariaDB
from gitmesh.host.adapters.mariadb_session import MariadbSession
from gitmesh.host.adapters.postgres import Postgres
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.data import provider_moves
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.providers import sign_in
from gitmesh.host.providers.login_checks import MissingStampError, authenticate
from gitmesh.host.providers.provision import ProvisionResult
from tests.host.adapter_benches import consumer, credential
from tests.host.apply.converging_nodes import RollbackNode
from tests.host.restore.simulated_containers import MARIADB_CLIENT, in_postgres, simulated_environment
from tests.host.sample_declaration import ADMIN, DATABASE, DECLARATION, VALUES, with_assignment
from tests.host.servers import ADMIN as PASSWORD
from tests.host.servers import mariadb_backend, mariadb_in, postgres_backend, postgres_in, temporary_server

APP = "app@athens"
COMMAND = "ssh root@sparta …"
MOVING = with_assignment(DECLARATION, APP, moving={"database": "store@sparta"}, bring={"database": COMMAND})


@pytest.mark.rule("G8", "G10")
def test_consumer_is_stopped_while_its_data_moves(tmp_path: Path) -> None:
    node = RollbackNode(tmp_path)
    node.settle(1, DECLARATION, 60)
    for now in (120, 180):
        done = node.settle(2, MOVING, now)
        (app,) = (each for each in done.outcomes if each.assignment == APP)
        assert app.failed == {
            "database": "since 1970-01-01 00:02 UTC the service is stopped, and its data is at store@sparta; "
            f"copy the data: {COMMAND}; then run in the mesh repository: gitmesh assign app athens "
            "--moved database; skip the copy if you are reverting a move that copied nothing; "
            "if that server is gone, restore a backup instead of copying; "
            "or, to start with no data: gitmesh assign app athens --fresh database"
        }
        assert not app.kept and APP not in done.running and not node.runtime.running[APP]
    assert not list(tmp_path.glob("**/app@athens")), "no boot starts it"
    assert (tmp_path / "var/lib/mesh/app/data").is_dir()
    assert APP in node.settle(3, DECLARATION, 240).works


@pytest.mark.rule("B11", "D9")
def test_consumer_uses_old_provider_until_new_one_is_ready(tmp_path: Path) -> None:
    node = RollbackNode(tmp_path)
    node.settle(1, DECLARATION, 60)
    node.runtime.take()
    node.settle(2, MOVING, 120, Values({ADMIN: VALUES.secrets[ADMIN]}))
    assert node.runtime.take() == [] and APP in node.runtime.running


@pytest.mark.rule("G8")
@pytest.mark.parametrize("command", [COMMAND, ""])
def test_consumer_stops_using_old_provider_after_moved(tmp_path: Path, command: str) -> None:
    node = RollbackNode(tmp_path)
    node.settle(1, DECLARATION, 60)
    declared = with_assignment(DECLARATION, APP, bring={"database": command})
    old = replace(VALUES.secrets[DATABASE], by="store@sparta")
    done = node.settle(2, declared, 120, replace(VALUES, secrets={**VALUES.secrets, DATABASE: old}))
    (app,) = (each for each in done.outcomes if each.assignment == APP)
    assert not node.runtime.running[APP]
    assert "marks as moved" in app.failed["database"] and command in app.failed["database"]
    assert "store@sparta" not in app.failed["database"], "the data may never have been where its login is"
    assert APP in node.settle(2, declared, 180).works


@pytest.mark.rule("G8")
def test_missing_database_after_moved_shows_copy_command(monkeypatch: pytest.MonkeyPatch) -> None:
    def finds_none(*_: object, **__: object) -> None:
        raise ResourceGoneError("no such database")

    monkeypatch.setattr(sign_in, "authenticate", finds_none)
    checks = {"database": CheckSpec("postgres", DATABASE)}
    declared, provided = (
        with_assignment(DECLARATION, APP, bring={"database": COMMAND}, checks=checks),
        ProvisionResult(),
    )
    sign_in.sign_in_all(declared, [APP], VALUES, confirmed={}, provision_result=provided)
    ((_, why),) = provided.failed
    assert f"copy the data: {COMMAND}" in why


@pytest.mark.rule("G8")
def test_reverted_move_message_covers_both_locations() -> None:
    own = str(DECLARATION.secrets[DATABASE].by)
    reverted = with_assignment(MOVING, APP, moving={"database": own})
    filled = provider_moves.stop_moving_consumers(reverted, VALUES, fill(reverted, VALUES))
    message = filled.awaiting_data[APP]["database"]
    assert (
        f"its data is still at {own}, so confirm that: gitmesh assign app athens --moved database" in message
    )
    assert f"if it did, first copy the data: {COMMAND}" in message


# --- the commands --------------------------------------------------------------------------------------


def in_mariadb(server: Any) -> str:
    return f"export SOCKET={server.folder}/socket\n"


Rows = Callable[[Backend, str, Any, str], Any]


def query_postgres(backend: Backend, login: str, secret: Any, statement: str) -> Any:
    assert backend.address is not None and backend.port is not None
    with PostgresSession(
        backend.address, backend.port, login, secret, backend.name_of(login[:-2])
    ) as session:
        return session.run(statement)


def query_mariadb(backend: Backend, login: str, secret: Any, statement: str) -> Any:
    assert backend.address is not None and backend.port is not None
    with MariadbSession(backend.address, backend.port, login, secret, backend.name_of(login[:-2])) as session:
        return session.run(statement)


SERVERS: Mapping[str, tuple[Adapter, Any, Callable[[Any], Backend], Callable[[Any], str], Rows]] = {
    "postgres": (Postgres(), postgres_in, postgres_backend, in_postgres, query_postgres),
    "mariadb": (MariaDB(), mariadb_in, mariadb_backend, in_mariadb, query_mariadb),
}


def without_progress(stderr: str) -> str:
    """Drop the progress lines that `gitmesh restore` prints on a slow machine."""
    steps = r"read [\d,]+ MB|loading the dump|backing up|transferring ownership"
    return re.sub(rf"(?m)^ *(?:\d+m)?\d+s +(?:{steps}) .*\n", "", stderr)


@dataclass(frozen=True)
class ServerPair:
    """An old and a new server that both have the consumer's database. `server` runs the new one."""

    specs: Mapping[str, AssignmentSpec]
    old: Backend
    new: Backend
    server: Any
    folder: Path
    environment: Mapping[str, str]

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a shell command, suffixing container names with their node because both share this host."""
        command = re.sub(r'(ssh root@(\w+) "podman exec --interactive \S+)', r"\1.\2", command)
        return subprocess.run(
            ["bash", "-c", command], cwd=self.folder, env=self.environment, capture_output=True, text=True
        )

    def copy(self) -> subprocess.CompletedProcess[str]:
        """Run the copy command for a first move."""
        return self.run(copy_commands("hellas", self.specs, APP, origins=self.specs[APP].moving)["database"])


@contextmanager
def two_servers(kind: str, who: Consumer, given: Credential) -> Iterator[ServerPair]:
    adapter, make, backend_of, inside, _ = SERVERS[kind]
    specs = {"app@athens": AssignmentSpec(who.as_, moving={"database": "store@sparta"})}
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="gitmesh-bring-")))
        (folder / "password").write_text(PASSWORD)
        backends = []
        for node in ("sparta", "delphi"):
            server = stack.enter_context(temporary_server(make))
            backend = backend_of(server)
            adapter.ensure(backend, who, given)
            backends.append(backend)
            secret = FileSpec(
                "text", "0:0", "0400", TextWithHoles((SecretHole(f"store@{node}.admin"),)), secret=True
            )
            db = ContainerSpec(
                "x", publish=(PublishSpec("10.7.0.12", int(backend.port or 0), 5432, "tcp", "mesh"),),
                files={str(folder / "password"): secret},
            )  # fmt: skip
            served = (ConsumerSpec("app@athens.database", who.as_, "athens", ""),) if node == "delphi" else ()
            provision = ProvisionSpec(
                kind, port=backend.port, login=backend.login, admin=f"store@{node}.admin", consumers=served
            )
            specs[f"store@{node}"] = AssignmentSpec(
                f"store_{node}", containers={"db": db}, provides={"a-database": provision}
            )
            (folder / f"hellas.store.db.{node}").write_text(inside(server))
        (folder / "hellas.store.db").write_text(inside(server))
        yield ServerPair(
            specs, backends[0], backends[1], server, folder, simulated_environment(folder, specs)
        )


@pytest.mark.real
@pytest.mark.rule("G8")
@pytest.mark.parametrize("kind", SERVERS)
@pytest.mark.system(except_for=["postgres"])
def test_copy_command_transfers_the_database(kind: str) -> None:
    adapter, *_, ask = SERVERS[kind]
    who = consumer()
    given = credential(who)
    with two_servers(kind, who, given) as two:
        specs, old, new = two.specs, two.old, two.new
        ask(old, given.login, given.secret, "CREATE TABLE kept (n int)")
        ask(old, given.login, given.secret, "INSERT INTO kept VALUES (7)")
        # The consumer has used the new server before.
        ask(new, given.login, given.secret, "CREATE TABLE kept (n int PRIMARY KEY)")
        ask(
            new,
            given.login,
            given.secret,
            "CREATE TABLE since_dropped (n int, FOREIGN KEY (n) REFERENCES kept (n))",
        )
        stamp, next_stamp = (stamp_of("hellas", specs, DATABASE, each) for each in ("o1", "o2"))
        assert stamp is not None and next_stamp is not None

        def is_stamped(wanted: str) -> bool:
            fields = {"host": str(new.address), "port": str(new.port), "database": who.as_}
            try:
                authenticate(kind, fields, given.secret, given.login, stamp=wanted)
            except MissingStampError:
                return False
            return True

        assert not is_stamped("o1")
        command = copy_commands("hellas", specs, APP, origins=specs[APP].moving, stamps={"database": stamp})[
            "database"
        ]
        done = two.run(command)
        assert (done.returncode, without_progress(done.stderr)) == (0, ""), done.stderr
        adapter.ensure(new, who, given)  # as the next pull does
        assert is_stamped("o1")
        assert two.run(next_stamp.command).returncode == 0
        ask(new, given.login, given.secret, "CREATE TABLE since_dropped (n int)")
        ask(new, given.login, given.secret, "INSERT INTO kept VALUES (8)")

        def has(backend: Backend) -> list[str]:
            return [str(row[0]) for row in ask(backend, given.login, given.secret, "SELECT n FROM kept")]

        assert sorted(has(new)) == ["7", "8"]
        ask(new, given.login, given.secret, "ALTER TABLE kept ADD COLUMN m int")
        # The previous database is saved, and a failed copy changes nothing.
        assert count_saved_copies(two.server, new, who.as_) == 1
        adapter.purge(old, who)
        done = two.run(command)
        assert done.returncode and sorted(has(new)) == ["7", "8"], done.stderr
        assert is_stamped("o2"), "a copy that failed stamps nothing"
        adapter.purge(new, who)
        assert count_saved_copies(two.server, new, who.as_) == 0


def as_administrator(backend: Backend, *statements: str) -> Any:
    """Run the statements as administrator and return the last result."""
    assert backend.address and backend.port and backend.admin and backend.login
    at = (backend.address, backend.port, backend.login, backend.admin)
    with MariadbSession(*at) if backend.login == "root" else PostgresSession(*at, "postgres") as session:
        return [session.run(each) for each in statements][-1]


@pytest.mark.real
@pytest.mark.rule("G8")
def test_partial_mariadb_copy_fails_the_login_check() -> None:
    who = consumer()
    given = credential(who)
    with two_servers("mariadb", who, given) as two:
        fields = {"host": str(two.new.address), "port": str(two.new.port), "database": who.as_}

        def ask(*statements: str, at: Backend = two.old) -> Any:
            return [query_mariadb(at, given.login, given.secret, each) for each in statements][-1]

        def fails() -> None:
            assert two.copy().returncode
            with pytest.raises(ResourceGoneError):  # the next pull
                MariaDB().ensure(two.new, replace(who, begins=False), given)
            with pytest.raises(ResourceGoneError):
                authenticate("mariadb", fields, given.secret, given.login)

        MariaDB().purge(two.new, who)
        with pytest.raises(ResourceGoneError):
            MariaDB().ensure(two.new, replace(who, begins=False), given)
        ask("CREATE TABLE a (n int)", "CREATE TABLE gone (n int)", "CREATE VIEW b AS SELECT n FROM gone")
        ask("DROP TABLE gone", f"ALTER DATABASE {who.as_} COLLATE latin1_bin")
        fails()  # the dump
        ask("DROP VIEW b", "CREATE TABLE large AS SELECT repeat('x', 200000) AS n")
        far = f"CREATE VIEW {who.as_}.far AS SELECT n FROM elsewhere.t"
        as_administrator(two.old, "CREATE DATABASE elsewhere", "CREATE TABLE elsewhere.t (n int)", far)
        fails()  # the load
        ask("DROP VIEW far")
        # Kill the parent process in the middle of the load.
        cut = f'case "$*" in *{who.as_}) sed /large/Q | real "$@"; kill -9 $PPID; exit ;; esac\n'
        real = (
            MARIADB_CLIENT.replace('exec /usr/bin/"${0##*/}"', "real() { /usr/bin/mariadb").rstrip() + "; }\n"
        )
        (two.folder / "mariadb").write_text(f'{real}{cut}real "$@"\n')
        fails()
        assert ask("SHOW TABLES LIKE 'a'", at=two.new)
        (two.folder / "mariadb").write_text(MARIADB_CLIENT)
        assert two.copy().returncode == 0
        authenticate("mariadb", fields, given.secret, given.login)
        assert sorted(row[0] for row in ask("SHOW TABLES", at=two.new)) == ["a", "large"]
        assert ask("SELECT @@collation_database", at=two.new)[0][0] == "latin1_bin"
        ask("INSERT INTO a VALUES (1)", at=two.new)
        as_administrator(two.old, far)
        ask("DROP TABLE large", at=two.new)
        assert two.copy().returncode and ask("SELECT n FROM a", at=two.new), "what was there is left alone"


@pytest.mark.real
@pytest.mark.rule("G8")
@pytest.mark.system
def test_postgres_copy_keeps_locale_and_settings() -> None:
    who = consumer()
    given, name = credential(who), who.as_
    with two_servers("postgres", who, given) as two:
        as_administrator(
            two.old,
            f"DROP DATABASE {name}",
            f"CREATE DATABASE {name} OWNER {name} TEMPLATE template0 ENCODING LATIN9 LOCALE 'C'",
            f"ALTER DATABASE {name} SET search_path = app, public",
            f"ALTER DATABASE {name} SET app.motto = 'it''s $two\nlines'",
            f"ALTER DATABASE {name} SET default_transaction_read_only = on",
            f"ALTER ROLE {given.login} IN DATABASE {name} SET timezone = 'Europe/Berlin'",
        )
        done = two.copy()
        assert (done.returncode, without_progress(done.stderr)) == (0, "")
        beside = (
            "SELECT encoding, datcollate, datdba::regrole::text, setrole::regrole::text, setconfig FROM "
            f"pg_database d JOIN pg_db_role_setting ON setdatabase = d.oid WHERE datname = '{name}' "
            "ORDER BY 4"
        )
        assert as_administrator(two.new, beside) == as_administrator(two.old, beside) != []


@pytest.mark.system
@pytest.mark.real
@pytest.mark.rule("G8")
def test_postgres_copies_many_large_objects_atomically() -> None:
    who = consumer()
    given = credential(who)
    with two_servers("postgres", who, given) as two:
        quiet = ("log_statement = none", "log_min_duration_statement = -1")
        as_administrator(two.new, *(f"ALTER ROLE postgres SET {each}" for each in quiet))
        as_administrator(two.new, "ALTER SYSTEM SET max_locks_per_transaction = 10")
        two.server.stop()
        two.server.start()
        make = "SELECT count(lo_from_bytea(0, 'x')) FROM generate_series(1, 5000)"
        query_postgres(two.old, given.login, given.secret, make)
        done = two.copy()
        assert (done.returncode, without_progress(done.stderr)) == (0, "")
        dump, load = copy_commands("hellas", two.specs, APP, origins=two.specs[APP].moving)["database"].split(
            " | "
        )
        assert two.run(f"{dump} | head -c -1000 | {load}").returncode
        count = "SELECT count(lo_get(oid)) FROM pg_largeobject_metadata"
        assert query_postgres(two.new, given.login, given.secret, count) == [[5000]]
        assert not as_administrator(two.new, "SELECT FROM pg_database WHERE datname LIKE '%brought%'")


_NAMING_THEIR_DATABASE = (
    "CREATE SEQUENCE numbers START WITH 5",
    "CREATE TABLE counted (n int DEFAULT nextval(numbers), m int)",
    "CREATE TRIGGER earlier BEFORE INSERT ON counted FOR EACH ROW SET NEW.m = 7",
    "ALTER DATABASE old COLLATE utf8mb4_unicode_ci",
)
"""Statements whose MariaDB dump contains the database name."""
_COMMENT_AND_OWNERS = (
    "SELECT DISTINCT obj_description('kept'::regclass), pg_get_userbyid(extowner)::text FROM pg_extension"
)


@pytest.mark.real
@pytest.mark.parametrize("kind", SERVERS)
@pytest.mark.system
def test_imported_database_is_owned_by_the_consumer(kind: str) -> None:
    """The source has a different name and owner, and that owner is dropped afterwards."""
    adapter, make, backend_of, inside, ask = SERVERS[kind]
    who = replace(consumer(), asks={"extensions": ["cube", "earthdistance", "uuid-ossp"]})
    before = replace(who, to="old@athens.database", as_="old")
    given, had = credential(who), credential(before)
    with TemporaryDirectory(prefix="gitmesh-bring-") as name, temporary_server(make) as server:
        folder, backend = Path(name), backend_of(server)
        for file, text in {
            "password": PASSWORD, "hellas.store.db": inside(server),
            "db-1": f"{inside(server)}export ROOT_FILE={folder}/password\n",
        }.items():  # fmt: skip
            (folder / file).write_text(text)
        adapter.ensure(backend, before, had)
        adapter.ensure(backend, who, given)
        ask(backend, had.login, had.secret, "CREATE TABLE kept AS SELECT 'DEFINER=ada' AS n")
        ask(backend, had.login, had.secret, "CREATE VIEW seen AS SELECT n FROM kept")
        if kind == "postgres":
            ask(backend, had.login, had.secret, "ALTER DATABASE old SET search_path = public, kept")
            ask(backend, had.login, had.secret, "COMMENT ON TABLE kept IS '@omit'")
        else:
            for statement in _NAMING_THEIR_DATABASE:
                ask(backend, had.login, had.secret, statement)
        store = specs_with_adapter(kind)["store@delphi"]
        secret = FileSpec("text", "0:0", "0400", TextWithHoles((SecretHole(ADMIN),)), secret=True)
        served = (ConsumerSpec(DATABASE, who.as_, "athens", "", asks=who.asks),)
        provision = replace(store.provides["a-database"], login=backend.login, admin=ADMIN, consumers=served)
        db = replace(store.containers["db"], files={f"{folder}/password": secret})
        specs = {"store@delphi": replace(store, containers={"db": db}, provides={"a-database": provision})}
        source = SourceDatabase(
            "athens", "docker", "db-1", "old", str(backend.login), "ROOT_FILE", ("web-1", "db-1")
        )
        command = str(import_command("hellas", specs, DATABASE, source))
        environment = simulated_environment(folder, specs)
        done = subprocess.run(["sh", "-c", command], env=environment, capture_output=True, text=True)
        assert (done.returncode, without_progress(done.stderr)) == (0, ""), command
        adapter.purge(backend, before)
        assert subprocess.run(["sh", "-c", command], env=environment, capture_output=True).returncode
        asked = [each for each in (folder / "asked").read_text().splitlines() if "update" not in each]
        assert asked[:3] == ["stop web-1", "exec db-1", "stop db-1"]
        assert asked[3:] == ["stop web-1", "exec db-1"], "after a dump that failed its server runs on"
        ask(backend, given.login, given.secret, "ALTER TABLE kept ADD COLUMN m int")
        assert ask(backend, given.login, given.secret, "SELECT n FROM seen")[0][0] == "DEFINER=ada"
        if kind == "postgres":
            assert ask(backend, given.login, given.secret, "SHOW search_path")[0][0] == "public, kept"
            assert ask(backend, given.login, given.secret, _COMMENT_AND_OWNERS) == [["@omit", backend.login]]
        else:
            ask(backend, given.login, given.secret, "INSERT INTO counted (m) VALUES (0)")
            found = ask(backend, given.login, given.secret, "SELECT n, m, @@collation_database FROM counted")
            assert found == [(5, 7, "utf8mb4_unicode_ci")]


def count_saved_copies(server: Any, backend: Backend, as_: str) -> int:
    """Return how many replaced versions of the database the server has saved."""
    if isinstance(backend.login, str) and backend.login == "root":
        files = Path(server.folder).glob(f"**/{as_}_until_*/dump.*")
        return sum("since_dropped" in each.read_text() for each in files)
    assert backend.address is not None and backend.port is not None and backend.admin is not None
    with PostgresSession(backend.address, backend.port, "postgres", backend.admin, "postgres") as session:
        found = session.run("SELECT datname FROM pg_database")
    return sum(str(row[0]).startswith(f"{as_}_until_") for row in found)


def test_redis_has_no_copy_command() -> None:
    origins = specs_with_adapter("redis")[APP].moving
    assert copy_commands("hellas", specs_with_adapter("redis"), APP, origins=origins) == {}
    assert list(copy_commands("hellas", specs_with_adapter("postgres"), APP, origins=origins)) == ["database"]


def test_shell_unsafe_login_gets_no_copy_command() -> None:
    specs = specs_with_adapter("postgres")
    for id_, spec in specs.items():
        provides = {name: replace(each, login='me"; id; "') for name, each in spec.provides.items()}
        specs[id_] = replace(spec, provides=provides)
    assert copy_commands("hellas", specs, APP, origins=specs[APP].moving) == {}


def specs_with_adapter(adapter: str) -> dict[str, AssignmentSpec]:
    served = (ConsumerSpec(DATABASE, "app_athens", "athens", ""),)
    db = ContainerSpec("x", publish=(PublishSpec("10.7.0.12", 31000, 5432, "tcp", "mesh"),))
    provision = ProvisionSpec(adapter, port=31000, login="postgres", consumers=served)
    new = AssignmentSpec("store_delphi", containers={"db": db}, provides={"a-database": provision})
    old = replace(new, provides={"a-database": replace(provision, consumers=())})
    app = AssignmentSpec("app_athens", moving={"database": "store@sparta"})
    return {"app@athens": app, "store@sparta": old, "store@delphi": new}


@pytest.mark.rule("G8")
def test_return_to_unstamped_server_needs_local_confirmation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stamp, earlier = (
        stamp_of("hellas", specs_with_adapter("redis"), DATABASE, each) for each in ("o2", "o1")
    )
    assert stamp is not None and earlier is not None
    checks = {"database": CheckSpec("redis", DATABASE)}
    declared = with_assignment(
        DECLARATION, APP, bring={"database": ""}, checks=checks, stamps={"database": stamp}
    )
    bundle = MagicMock(declaration=declared, values=VALUES)
    monkeypatch.setattr(provider_moves, "last_confirms", lambda *_: {})
    monkeypatch.setattr("gitmesh.host.providers.login_checks._check_redis_login", lambda *_: None)
    with RootDir(tmp_path) as root:
        for word in (earlier, stamp):
            held = provider_moves.hold_until_copied(root, bundle, fill(declared, VALUES), lambda _: None)
            assert "earlier use" in held.awaiting_data[APP]["database"]
            assert stamp.command in held.awaiting_data[APP]["database"]
            there = word.command.removeprefix("ssh root@athens").replace("/var/", f"{tmp_path}/var/")
            subprocess.run(f"sh -c {there}", shell=True, check=True)
        assert (
            APP
            in provider_moves.hold_until_copied(
                root, bundle, fill(declared, VALUES), lambda _: None
            ).assignments
        )
