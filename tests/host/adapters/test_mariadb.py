"""The MariaDB adapter: object ownership, privileges and password handling."""

from __future__ import annotations

import socket
import struct
import time
from threading import Thread
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.host.adapters.base import (
    Backend,
    BackendDownError,
    BackendTimeoutError,
    BrokenResourceError,
    Consumer,
    Credential,
    Login,
    RejectedError,
    ResourceGoneError,
    SessionLimitError,
    login_of,
)
from gitmesh.host.adapters.mariadb import MariaDB
from gitmesh.host.adapters.mariadb_session import MariadbSession, password_hash
from gitmesh.trust.secret import Secret
from tests.host.adapter_benches import PASSWORDS, credential
from tests.host.server_benches import MariaDBBench
from tests.host.servers import ADMIN


@pytest.fixture
def real(request: pytest.FixtureRequest) -> MariaDBBench:
    return MariaDBBench(request)


def as_admin(bench: MariaDBBench) -> MariadbSession:
    return bench.session("root", bench.backend.admin)


def provisioned_consumer(bench: MariaDBBench, as_: str | None = None) -> Consumer:
    """Return a new consumer with both logins provisioned."""
    app = bench.consumer(as_)
    for slot in ("a", "b"):
        bench.adapter.ensure(bench.backend, app, credential(app, slot))
    return app


@pytest.mark.real
@pytest.mark.rule("D2")
@pytest.mark.rule("D5")
def test_objects_of_a_retired_login_keep_working(real: MariaDBBench) -> None:
    app = provisioned_consumer(real)
    with real.signed_in(app, credential(app)) as session:
        for statement in (
            "CREATE TABLE said (line text)",
            "CREATE TABLE seen (line text)",
            "CREATE VIEW loud AS SELECT upper(line) FROM said",
            "CREATE TRIGGER sees AFTER INSERT ON said FOR EACH ROW INSERT INTO seen VALUES (new.line)",
            "CREATE PROCEDURE say(what text) INSERT INTO said VALUES (what)",
        ):
            session.run(statement)
    real.adapter.retire(real.backend, app, "a")
    with real.signed_in(app, credential(app, "b")) as session:
        session.run("CALL say('x')")
        assert session.run("SELECT * FROM loud") == [("X",)]
        assert session.run("SELECT * FROM seen") == [("x",)]
        for statement in (
            "ALTER TABLE said ADD COLUMN more int",
            "CREATE OR REPLACE VIEW loud AS SELECT 1",
            "DROP TRIGGER sees",
            "ALTER PROCEDURE say COMMENT 'quietly'",
            "DROP TABLE seen",
        ):
            session.run(statement)


@pytest.mark.real
@pytest.mark.rule("C2")
def test_a_login_reaches_one_database(real: MariaDBBench) -> None:
    app = provisioned_consumer(real)
    alike = app.as_.replace("_", "x")
    with as_admin(real) as session:
        session.run(f"CREATE DATABASE {alike}")
    with real.signed_in(app, credential(app)) as session:
        assert session.run("SHOW DATABASES") == [(app.as_,), ("information_schema",)]
        for statement in (
            f"CREATE TABLE {alike}.t (n int)",
            "SELECT * FROM mysql.global_priv",
            "CREATE USER x",
            f"GRANT SELECT ON {app.as_}.* TO root",
            "SET GLOBAL general_log = 1",
            "SELECT 1 INTO OUTFILE '/tmp/x'",
        ):
            with pytest.raises(RejectedError):
                session.run(statement)


@pytest.mark.real
@pytest.mark.rule("D2")
def test_ensure_keeps_sessions_and_retire_ends_them(real: MariaDBBench) -> None:
    app = provisioned_consumer(real)
    with real.signed_in(app, credential(app)) as of_a, real.signed_in(app, credential(app, "b")) as of_b:
        real.adapter.ensure(real.backend, app, credential(app, secret="GMCANARYother"))
        assert of_a.run("SELECT 1") == of_b.run("SELECT 1") == [(1,)]
        real.adapter.retire(real.backend, app, "a")
        with pytest.raises(BackendDownError):
            of_a.run("SELECT 1")
        assert of_b.run("SELECT 1") == [(1,)]


@pytest.mark.real
def test_revoked_privileges_are_restored(real: MariaDBBench) -> None:
    app = provisioned_consumer(real)
    with as_admin(real) as session:
        session.run(f"REVOKE CREATE ON `{app.as_.replace('_', chr(92) + '_')}`.* FROM {login_of(app, 'a')}")
    with pytest.raises(RejectedError, match="lacks some privileges"):
        real.adapter.confirm(real.backend, app, credential(app))
    real.adapter.ensure(real.backend, app, credential(app))
    real.adapter.confirm(real.backend, app, credential(app))


@pytest.mark.real
@pytest.mark.rule("D4")
def test_admin_password_changes_for_every_host(real: MariaDBBench) -> None:
    assert real.backend.admin is not None
    query = "SELECT Host FROM mysql.user WHERE User = 'root' AND authentication_string = %s ORDER BY Host"
    new = Secret("GMCANARYnew")
    real.adapter.apply(real.backend, new)
    try:
        with real.session("root", new) as session:
            assert session.run(query, password_hash(new)) == [("%",), ("localhost",)]
    finally:
        real.adapter.apply(replace(real.backend, admin=new), real.backend.admin)


@pytest.mark.real
@pytest.mark.rule("C10")
@pytest.mark.rule("S53")
def test_row_53_server_logs_contain_no_passwords(real: MariaDBBench) -> None:
    app = real.consumer()
    for password in PASSWORDS:
        real.adapter.ensure(real.backend, app, credential(app, secret=password))
        real.adapter.confirm(real.backend, app, credential(app, secret=password))
    real.adapter.retire(real.backend, app, "a")
    folder = real.server.folder
    output = {name: (folder / name).read_text(errors="replace") for name in ("log", "general", "slow")}
    binary = "".join(each.read_text(errors="replace") for each in folder.glob("binary*"))
    assert "SHOW GRANTS" in output["general"], "the log is on"
    assert "SHOW GRANTS" in output["slow"]
    for password in PASSWORDS:
        assert password_hash(Secret(password)) in binary, "other servers that follow this one need it"
        assert not any(password_hash(Secret(password)) in text for text in output.values())
    assert "GMCANARY" not in "".join(output.values()) + binary


@pytest.mark.real
def test_unmanaged_user_is_not_modified(real: MariaDBBench) -> None:
    app = real.consumer()
    with as_admin(real) as session:
        session.run(f"GRANT SELECT ON mysql.* TO {login_of(app, 'a')} IDENTIFIED BY 'GMCANARY'")
    for verb in (
        lambda: real.adapter.ensure(real.backend, app, credential(app)),
        lambda: real.adapter.remove(real.backend, app),
        lambda: real.adapter.purge(real.backend, app),
    ):
        with pytest.raises(RejectedError, match=f"already exists.*DROP USER {login_of(app, 'a')}"):
            verb()


@pytest.mark.real
def test_timed_out_statement_does_not_run_later(real: MariaDBBench) -> None:
    """A backup may lock the whole server."""
    app = real.consumer()
    with as_admin(real) as backup:
        backup.run("FLUSH TABLES WITH READ LOCK")
        with pytest.raises(BackendTimeoutError):
            MariaDB(limit=1).ensure(real.backend, app, credential(app))
        until = time.monotonic() + 30
        while backup.run("SELECT ID FROM information_schema.PROCESSLIST WHERE INFO LIKE 'CREATE %%'"):
            assert time.monotonic() < until, "it still waits"
        backup.run("UNLOCK TABLES")
        assert not backup.run("SHOW DATABASES LIKE %s", app.as_)


@pytest.mark.real
@pytest.mark.rule("D5", "E2")
def test_definer_from_a_restored_dump_exists(real: MariaDBBench) -> None:
    """A dump names the login that was active then, but the new server has only the other login."""
    app = real.consumer()
    real.adapter.ensure(real.backend, app, credential(app, "a"))
    b = login_of(app, "b")
    with as_admin(real) as session:
        for statement in (
            f"CREATE TABLE {app.as_}.said (line text)",
            f"CREATE DEFINER={b}@'%%' VIEW {app.as_}.loud AS SELECT upper(line) FROM {app.as_}.said",
            f"CREATE DEFINER={b}@'%%' PROCEDURE {app.as_}.say(what text) INSERT INTO said VALUES (what)",
        ):
            session.run(statement.replace("%%", "%"))
    with real.signed_in(app, credential(app)) as session:
        session.run("CALL say('x')")
        assert session.run("SELECT * FROM loud") == [("X",)]
    with pytest.raises(RejectedError, match="Access denied"), real.signed_in(app, credential(app, "b")):
        pass


@pytest.mark.real
@pytest.mark.rule("D2", "E2")
def test_full_server_restore_keeps_current_logins(real: MariaDBBench) -> None:
    """A dump overwrites the user tables, which the server only reads at its next start."""
    tables, older = ("global_priv", "db"), Secret("GMCANARYolder")
    today = real.rebuild()
    app = provisioned_consumer(real)
    real.adapter.apply(today, older)
    with real.session("root", older) as session:
        session.run("CREATE DATABASE dump")
        for table in tables:
            session.run(f"CREATE TABLE dump.{table} AS SELECT * FROM mysql.{table}")
    real.adapter.apply(replace(today, admin=older), Secret(ADMIN))
    with as_admin(real) as session:
        session.run(f"DROP USER {login_of(app, 'a')}, {login_of(app, 'b')}")
        for table in tables:
            session.run(f"DELETE FROM mysql.{table}")
            session.run(f"INSERT INTO mysql.{table} SELECT * FROM dump.{table}")

    new = credential(app, "a", "GMCANARYnew")
    real.adapter.ensure(today, replace(app, begins=False), new)
    real.adapter.retire(today, app, "b")
    real.server.stop()
    real.server.start()
    real.adapter.confirm(today, app, new)
    inventory = real.adapter.inventory(today)
    assert inventory is not None
    assert inventory.logins == {Login(app.as_, "a")}


@pytest.mark.real
@pytest.mark.rule("D2")
@pytest.mark.parametrize("mode", ["ANSI", "ORACLE", "NO_BACKSLASH_ESCAPES"])
def test_sql_mode_does_not_affect_provisioning(real: MariaDBBench, mode: str) -> None:
    with as_admin(real) as session:
        ((usual,),) = session.run("SELECT @@GLOBAL.sql_mode")
        session.run("SET GLOBAL sql_mode = %s", mode)
        try:
            app = provisioned_consumer(real)
            real.adapter.confirm(real.backend, app, credential(app))
            real.adapter.remove(real.backend, app)
        finally:
            session.run("SET GLOBAL sql_mode = %s", str(usual))


@pytest.mark.real
@pytest.mark.rule("D2", "G9")
def test_a_table_that_is_being_altered_holds_up_no_login(real: MariaDBBench) -> None:
    app, other = real.consumer(), real.consumer()
    real.adapter.ensure(real.backend, app, credential(app))
    with real.signed_in(app, credential(app)) as reading, real.signed_in(app, credential(app)) as altering:
        reading.run("CREATE TABLE rows_ (n int) ENGINE=InnoDB")
        reading.run("BEGIN")
        reading.run("SELECT * FROM rows_")
        waits = Thread(target=altering.run, args=("ALTER TABLE rows_ ADD COLUMN m int",))
        waits.start()
        try:
            with as_admin(real) as session:
                waiting = "SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE LIKE '%% metadata lock'"
                while not session.run(f"{waiting} AND USER = %s", login_of(app, "a")):
                    time.sleep(0.05)
            impatient = MariaDB(limit=3)
            for each in (credential(app, "b"), credential(app, "a", "GMCANARYnew")):
                impatient.ensure(real.backend, app, each)
                impatient.confirm(real.backend, app, each)
            impatient.ensure(real.backend, other, credential(other))
        finally:
            reading.run("COMMIT")
            waits.join()


@pytest.mark.real
@pytest.mark.rule("D2")
def test_a_plugin_that_checks_passwords_refuses_no_consumer(real: MariaDBBench) -> None:
    app, new = real.consumer(), Secret("GMCANARYnew")
    strict = "SELECT @@strict_password_validation"
    with as_admin(real) as session:
        session.run("INSTALL SONAME 'simple_password_check'")
        try:
            for slot in ("a", "b"):
                real.adapter.ensure(real.backend, app, credential(app, slot))
                real.adapter.confirm(real.backend, app, credential(app, slot))
                assert session.run(strict) == [(1,)]
            with pytest.raises(RejectedError, match="strict-password-validation"):
                session.run("CREATE USER somebody IDENTIFIED BY PASSWORD %s", password_hash(new))
            real.adapter.retire(real.backend, app, "a")
            real.adapter.apply(real.backend, new)
            assert real.backend.admin is not None
            real.adapter.apply(replace(real.backend, admin=new), real.backend.admin)
            with pytest.raises(RejectedError):
                session.set_password("ALTER USER nobody IDENTIFIED BY PASSWORD %s", password_hash(new))
            assert session.run(strict) == [(1,)], "also after what failed"
        finally:
            session.run("UNINSTALL SONAME 'simple_password_check'")


@pytest.mark.real
@pytest.mark.rule("D2", "D4")
@pytest.mark.parametrize("shuts_out", [0, 1])
def test_managed_passwords_never_expire(real: MariaDBBench, shuts_out: int) -> None:
    """Logins created by an earlier release inherit the server's password lifetime."""
    as_before = "JSON_REMOVE(Priv, '$.password_lifetime')"
    a_year_old = f"JSON_SET({as_before}, '$.password_last_changed', UNIX_TIMESTAMP() - 366 * 86400)"
    app = provisioned_consumer(real)
    with as_admin(real) as session:

        def passwords_are(made: str) -> None:
            session.run(f"UPDATE mysql.global_priv SET Priv = {made} WHERE Host = '%'")
            session.run("FLUSH PRIVILEGES")

        passwords_are(as_before)
        real.adapter.confirm(real.backend, app, credential(app))
        session.run(
            f"SET GLOBAL default_password_lifetime = 365, disconnect_on_expired_password = {shuts_out}"
        )
        try:
            with pytest.raises(BrokenResourceError, match="set to expire"):
                real.adapter.confirm(real.backend, app, credential(app))
            real.adapter.ensure(real.backend, app, credential(app))
            real.adapter.confirm(real.backend, app, credential(app))
            ((root,),) = session.run("SHOW CREATE USER root@'%'")
            assert "PASSWORD EXPIRE NEVER" in str(root)

            passwords_are(a_year_old)
            with pytest.raises(RejectedError, match="SET PASSWORD"):
                real.adapter.confirm(real.backend, app, credential(app))
            assert Login(app.as_, "a") in real.adapter.inventory(real.backend).logins
            real.adapter.ensure(real.backend, app, credential(app))
            real.adapter.confirm(real.backend, app, credential(app))
        finally:
            session.run("SET GLOBAL default_password_lifetime = 0, disconnect_on_expired_password = 0")


@pytest.mark.real
@pytest.mark.rule("C2")
def test_undeclared_grant_is_reported_with_a_fix(real: MariaDBBench) -> None:
    app, other = provisioned_consumer(real), provisioned_consumer(real)
    with as_admin(real) as session:
        session.run(f"GRANT SELECT ON {other.as_}.* TO {login_of(app, 'a')}")
        with pytest.raises(BrokenResourceError) as amiss:
            real.adapter.confirm(real.backend, app, credential(app))
        real.adapter.ensure(real.backend, app, credential(app, secret="GMCANARYnew"))
        session.run(str(amiss.value).rpartition(": ")[2])
    real.adapter.confirm(real.backend, app, credential(app, secret="GMCANARYnew"))


@pytest.mark.real
@pytest.mark.parametrize("right", ["SELECT ON *.*", "ALL ON {0}.*", "{0}_readers"])
def test_public_grant_is_reported_with_a_fix(real: MariaDBBench, right: str) -> None:
    app = provisioned_consumer(real)
    with as_admin(real) as session:
        session.run(f"CREATE ROLE {app.as_}_readers")
        session.run(f"GRANT {right.format(app.as_)} TO PUBLIC")
        (remark,) = real.adapter.inventory(real.backend).remarks
        session.run(remark.rpartition(": ")[2])
    assert not real.adapter.inventory(real.backend).remarks


@pytest.mark.real
@pytest.mark.rule("D2", "G9")
def test_connection_limit_is_distinguished_from_wrong_password(real: MariaDBBench) -> None:
    app = provisioned_consumer(real)
    with as_admin(real) as session:
        session.run(f"DROP DATABASE {app.as_}")
        with pytest.raises(ResourceGoneError):
            real.authenticate(app, credential(app))
        session.run(f"CREATE DATABASE {app.as_}")
        session.run(f"ALTER USER {login_of(app, 'a')} WITH MAX_USER_CONNECTIONS 1")
    with real.signed_in(app, credential(app)):
        with pytest.raises(SessionLimitError, match="max_user_connections"):
            real.adapter.confirm(real.backend, app, credential(app))
        with pytest.raises(RejectedError, match="Access denied") as wrong:
            real.adapter.confirm(real.backend, app, credential(app, secret="GMCANARYwrong"))
        assert not isinstance(wrong.value, SessionLimitError)


@pytest.mark.real
@pytest.mark.parametrize("bar", ["REQUIRE SSL", "WITH MAX_USER_CONNECTIONS -1"])
def test_manual_login_restriction_is_reported_with_a_fix(real: MariaDBBench, bar: str) -> None:
    app = provisioned_consumer(real)
    with as_admin(real) as session:
        session.run(f"ALTER USER {login_of(app, 'a')} {bar}")
        with pytest.raises(RejectedError, match="remove the restriction with") as named:
            real.adapter.confirm(real.backend, app, credential(app))
        assert not isinstance(named.value, SessionLimitError)
        session.run(str(named.value).partition("remove the restriction with: ")[2])
    real.adapter.confirm(real.backend, app, credential(app))


@pytest.mark.real
@pytest.mark.rule("D2", "D5")
def test_graceful_retire_keeps_open_sessions(real: MariaDBBench) -> None:
    app = provisioned_consumer(real)
    with real.signed_in(app, credential(app)) as at_work:
        at_work.run("CREATE TABLE its_rows (line text)")
        at_work.run("BEGIN")
        at_work.run("INSERT INTO its_rows VALUES ('kept')")
        real.adapter.retire(real.backend, app, "a", at_once=False)
        with pytest.raises(RejectedError), real.signed_in(app, credential(app)):
            pass
        assert Login(app.as_, "a") in real.adapter.inventory(real.backend).lingering
        at_work.run("COMMIT")
    assert real.rows(app, credential(app, "b")) == ["kept"]
    until = time.monotonic() + 30
    while Login(app.as_, "a") in real.adapter.inventory(real.backend).lingering:
        assert time.monotonic() < until


def packet(number: int, payload: bytes) -> bytes:
    return struct.pack("<I", len(payload))[:3] + bytes([number]) + payload


HELLO = packet(
    0,
    b"\x0a10.11.0\0" + bytes(4) + b"12345678\0" + struct.pack("<HBHHB", 0xF7FF, 45, 2, 0x28, 21) + bytes(10)
    + b"123456789012\0mysql_native_password\0",
)  # fmt: skip
FINE = bytes((0, 0, 0, 2, 0, 0, 0))


@pytest.mark.rule("C10")
@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (HELLO + packet(2, b"\xfemysql_clear_password\0"), "clear text"),
        (HELLO + packet(2, b"\xfedialog\0\x02Password: "), "clear text"),
        (
            HELLO + packet(2, FINE) + packet(1, FINE) + packet(1, b"\xfb/etc/passwd"),
            "MariaDB protocol",
        ),
        (b"SSH-2.0-OpenSSH_9.2\r\n" * 9, "MariaDB protocol"),
    ],
    ids=["clear", "dialog", "a-file", "ssh"],
)
def test_hostile_server_never_receives_the_password(answer: bytes, why: str) -> None:
    heard = []
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def serve() -> None:
            connection, _ = listening.accept()
            with connection:
                connection.sendall(answer)
                while more := connection.recv(4096):
                    heard.append(more)

        server = Thread(target=serve)
        server.start()
        port = listening.getsockname()[1]
        with (
            pytest.raises(RejectedError, match=why),
            MariadbSession("127.0.0.1", port, "app_a", Secret("GMCANARY"), limit=5) as session,
        ):
            session.run("SELECT 1")
        server.join()
    assert b"GMCANARY" not in b"".join(heard)


@pytest.mark.parametrize(
    ("changes", "login", "secret", "why"),
    [
        ({"as_": "mysql"}, "mysql_a", "GMCANARY", "identity"),
        ({"as_": "a`b"}, "a`b_a", "GMCANARY", "identity"),
        ({}, "app_athens_a@example.org", "GMCANARY", "without a prefix or suffix"),
    ],
)
def test_invalid_identity_or_login_is_rejected(
    changes: dict[str, Any], login: str, secret: str, why: str
) -> None:
    app = replace(Consumer("app@athens.database", "app_athens"), **changes)
    with pytest.raises(RejectedError, match=why):
        MariaDB().ensure(
            Backend("127.0.0.1", 1, "root", Secret("GMCANARY")), app, Credential("a", login, Secret(secret))
        )


def test_empty_password_is_rejected() -> None:
    with pytest.raises(RejectedError, match="empty"):
        password_hash(Secret(""))
    with pytest.raises(RejectedError, match="empty"):
        MariadbSession("127.0.0.1", 1, "app_a", Secret(""))


@pytest.mark.real
@pytest.mark.parametrize("setting", ["read_only", "tx_read_only"])
def test_read_only_server_is_reported(real: MariaDBBench, setting: str) -> None:
    assert not real.adapter.inventory(real.backend).failures
    with as_admin(real) as admin:
        admin.run(f"SET GLOBAL {setting} = ON")
        try:
            (output,) = real.adapter.inventory(real.backend).failures
        finally:
            admin.run(f"SET GLOBAL {setting} = OFF")
    assert "rejects writes" in output and "read_only" in output


@pytest.mark.real
@pytest.mark.rule("D5")
@pytest.mark.parametrize(
    "made",
    [
        "VIEW v AS SELECT * FROM t",
        "TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET NEW.n = 1",
        "PROCEDURE p() SELECT 1",
        "EVENT e ON SCHEDULE EVERY 1 DAY DO DELETE FROM t",
    ],
)
def test_dropped_definer_is_restored_or_reported(real: MariaDBBench, made: str) -> None:
    app = provisioned_consumer(real)
    given, old = credential(app, "b"), f"{app.as_}_old"
    with real.signed_in(app, credential(app)) as session:
        session.run("CREATE TABLE t (n int)")
        session.run(f"CREATE {made}")
    real.adapter.retire(real.backend, app, "a")
    real.adapter.confirm(real.backend, app, given)
    with real.session("root", real.backend.admin, app.as_) as admin:
        admin.run(f"DROP USER {login_of(app, 'a')}")
        with pytest.raises(BrokenResourceError, match=login_of(app, "a")):
            real.adapter.confirm(real.backend, app, given)
        real.adapter.ensure(real.backend, app, given)
        admin.run(f"CREATE DEFINER={old} SQL SECURITY INVOKER VIEW harmless AS SELECT * FROM t")
        real.adapter.confirm(real.backend, app, given)

        admin.run(f"CREATE OR REPLACE DEFINER={old}@localhost {made}")
        with pytest.raises(BrokenResourceError, match=old) as broken:
            real.adapter.confirm(real.backend, app, given)
        for each in str(broken.value).rpartition(": ")[2].split("; "):
            admin.run(each)
    real.adapter.confirm(real.backend, app, given)
    with real.signed_in(app, given) as session:
        session.run({"V": "SELECT * FROM v", "P": "CALL p()"}.get(made[0], "INSERT INTO t VALUES (0)"))
