"""The PostgreSQL adapter: object ownership, password handling and unmanaged roles."""

from __future__ import annotations

import os
import shutil
import subprocess
import threading
import time
from base64 import b64encode
from pathlib import Path
from urllib.parse import quote

import pytest
from msgspec.structs import replace

from gitmesh.host.adapters.base import (
    Backend,
    BackendDownError,
    BackendTimeoutError,
    Consumer,
    Credential,
    RejectedError,
    login_of,
)
from gitmesh.host.adapters.postgres import Postgres
from gitmesh.host.adapters.postgres_session import PostgresSession, verifier
from gitmesh.host.providers.login_checks import NoCheckError, authenticate
from gitmesh.trust.secret import Secret
from tests.host.adapter_benches import (
    PASSWORDS,
    PostgresBench,
    as_admin,
    consumer,
    credential,
    eventually,
    signed_in,
)
from tests.processes import unique_secret, watch_processes
from tests.real import require
from tests.tracebacks import format_with_locals


@pytest.fixture
def real(request: pytest.FixtureRequest) -> PostgresBench:
    return PostgresBench(request)


@pytest.mark.real
@pytest.mark.rule("D5")
def test_objects_created_by_a_login_belong_to_the_consumer(real: PostgresBench) -> None:
    app = consumer()
    a, b = credential(app), credential(app, "b")
    for each in (a, b):
        real.adapter.ensure(real.backend, app, each)
    with signed_in(real, a.login, a.secret, app.as_) as session:
        session.run("CREATE TABLE plain (n int)")
        session.run("CREATE SCHEMA own")
        session.run("SET ROLE NONE")
        session.run("CREATE TABLE public.stubborn (n int)")
    with as_admin(real, app.as_) as session:
        owners = dict(session.run("SELECT tablename, tableowner FROM pg_tables WHERE schemaname = 'public'"))
    assert owners == {"plain": app.as_, "stubborn": a.login}
    real.adapter.retire(real.backend, app, "a")
    with signed_in(real, b.login, b.secret, app.as_) as session:
        session.run("DROP TABLE plain")
        session.run("DROP SCHEMA own")
        session.run("ALTER TABLE stubborn ADD COLUMN m int")


@pytest.mark.real
@pytest.mark.rule("D2")
def test_both_logins_can_alter_each_others_objects(real: PostgresBench) -> None:
    app = consumer()
    a, b = credential(app), credential(app, "b")
    for each in (a, b):
        real.adapter.ensure(real.backend, app, each)
    with signed_in(real, a.login, a.secret, app.as_) as session:
        session.run("CREATE TABLE first (n serial)")
        for reset in (
            "DISCARD ALL",
            "RESET ROLE",
            "RESET SESSION AUTHORIZATION",
        ):  # as pools do between users
            session.run(reset)
        session.run("CREATE TABLE second (n serial)")
    with signed_in(real, b.login, b.secret, app.as_) as session:
        session.run("ALTER TABLE first ADD COLUMN m int")
        session.run("INSERT INTO second DEFAULT VALUES")
        session.run("DROP TABLE second")


@pytest.mark.real
@pytest.mark.rule("D2")
def test_ensure_keeps_sessions_and_retire_ends_them(real: PostgresBench) -> None:
    app = consumer()
    a, b = credential(app), credential(app, "b")
    for each in (a, b):
        real.adapter.ensure(real.backend, app, each)
    with (
        signed_in(real, a.login, a.secret, app.as_) as of_a,
        signed_in(real, b.login, b.secret, app.as_) as of_b,
    ):
        real.adapter.ensure(real.backend, app, a)
        real.adapter.ensure(real.backend, app, credential(app, secret="GMCANARYother"))
        assert of_a.one("SELECT 1") == of_b.one("SELECT 1") == 1
        real.adapter.retire(real.backend, app, "a")
        with pytest.raises(BackendDownError):
            of_a.one("SELECT 1")
        assert of_b.one("SELECT 1") == 1


@pytest.mark.real
def test_the_verifier_is_written_only_when_the_password_changes(real: PostgresBench) -> None:
    app = consumer()

    def stored() -> str:
        with as_admin(real) as session:
            query = "SELECT rolpassword FROM pg_authid WHERE rolname = :login"
            return str(session.one(query, login=login_of(app, "a")))

    seen = []
    for secret in ("GMCANARYone", "GMCANARYone", "GMCANARYtwo"):
        real.adapter.ensure(real.backend, app, credential(app, secret=secret))
        seen.append(stored())
    assert seen[0] == seen[1] != seen[2]
    assert all(each.startswith("SCRAM-SHA-256$4096:") for each in seen)


@pytest.mark.real
def test_database_is_created_with_requested_locale(real: PostgresBench) -> None:
    app = consumer(locale="C")
    real.adapter.ensure(real.backend, app, credential(app))
    query = (
        "SELECT datcollate, datctype, pg_encoding_to_char(encoding) FROM pg_database WHERE datname = :name"
    )
    with as_admin(real) as session:
        assert list(session.run(query, name=app.as_)[0]) == ["C", "C", "UTF8"]


@pytest.mark.real
def test_only_requested_extensions_are_installed(real: PostgresBench) -> None:
    app = consumer(extensions=["citext", "earthdistance"])
    real.adapter.ensure(real.backend, app, credential(app))
    real.adapter.ensure(real.backend, app, credential(app))
    with signed_in(real, login_of(app, "a"), credential(app).secret, app.as_) as session:
        assert session.one("SELECT 'A'::citext = 'a'::citext") is True
        names = {row[0] for row in session.run("SELECT extname FROM pg_extension")}
    assert names == {"plpgsql", "citext", "cube", "earthdistance"}


@pytest.mark.real
@pytest.mark.parametrize("asked", [["no_such_extension"], ['citext"; SELECT 1; --'], "citext", [7]])
def test_invalid_extension_is_rejected(real: PostgresBench, asked: object) -> None:
    app = consumer(extensions=asked)
    with pytest.raises(RejectedError):
        real.adapter.ensure(real.backend, app, credential(app))


@pytest.mark.parametrize("as_", ['x"; DROP', "postgres", "template1", "pg_x", "a" * 19, "", "Ä", "a-b"])
def test_invalid_identity_is_rejected_before_connecting(as_: str) -> None:
    app = Consumer("app@athens.database", as_)
    nowhere = Backend("127.0.0.1", 1, "postgres", Secret("GMCANARY"))
    for verb in (Postgres().remove, Postgres().purge):
        with pytest.raises(RejectedError, match="identity"):
            verb(nowhere, app)
    with pytest.raises(RejectedError, match="identity"):
        Postgres().ensure(nowhere, app, Credential("a", f"{as_}_a", Secret("GMCANARY")))


@pytest.mark.real
def test_no_consumer_is_given_a_role_that_is_not_its_own(real: PostgresBench) -> None:
    app, powerful, foreign = consumer(), consumer(), consumer()
    real.adapter.ensure(real.backend, app, credential(app))
    with as_admin(real) as session:
        session.run(f"CREATE ROLE {powerful.as_} CREATEDB")
        session.run(f"CREATE ROLE {foreign.as_}_a LOGIN")
        session.run(f"CREATE DATABASE {foreign.as_}")
    for other, why in (
        (consumer(login_of(app, "a")), "is a login of"),
        (powerful, "server-wide privileges"),
        (foreign, "is not a login of"),
    ):
        with pytest.raises(RejectedError, match=why):
            real.adapter.ensure(real.backend, other, credential(other))
    with pytest.raises(RejectedError, match="is not a login of"):
        real.adapter.retire(real.backend, foreign, "a")
    with as_admin(real) as session:
        session.run(f"DROP ROLE {foreign.as_}_a")
    with pytest.raises(RejectedError, match="already exists and belongs to postgres"):
        real.adapter.ensure(real.backend, foreign, credential(foreign))
    # The login exists by now, and anybody may connect. That must not let a new service start.
    with pytest.raises(NoCheckError):
        sign_in_as_owner(real, foreign)
    own = consumer()
    real.adapter.ensure(real.backend, own, credential(own))
    sign_in_as_owner(real, own)
    with pytest.raises(RejectedError, match="was not dropped"):
        real.adapter.purge(real.backend, foreign)


def sign_in_as_owner(real: PostgresBench, app: Consumer) -> None:
    fields = {"host": real.backend.address, "port": str(real.backend.port), "database": app.as_}
    authenticate("postgres", fields, credential(app).secret, login_of(app, "a"), as_owner=True)


@pytest.mark.real
def test_login_with_a_suffix_is_rejected(real: PostgresBench) -> None:
    app = consumer()
    affixed = Credential("a", f"{app.as_}_a@example.org", Secret("GMCANARY"))
    with pytest.raises(RejectedError, match="without a prefix or suffix"):
        real.adapter.ensure(real.backend, app, affixed)


@pytest.mark.real
def test_required_tls_rejects_a_plaintext_server(real: PostgresBench) -> None:
    app = replace(consumer(), serves={"tls": "require"})
    encrypted = replace(real.backend, serves=app.serves)
    for verb in (
        lambda: real.adapter.inventory(encrypted),
        lambda: real.adapter.ensure(encrypted, app, credential(app)),
        lambda: real.adapter.confirm(real.backend, app, credential(app)),
        lambda: real.adapter.apply(encrypted, Secret("GMCANARYnew")),
    ):
        with pytest.raises(RejectedError, match="TLS"):
            verb()


@pytest.mark.real
def test_connections_use_tls_if_required(real: PostgresBench) -> None:
    _certificate(real.server.log.parent / "data")
    app = replace(consumer(), serves={"tls": "require"})
    given = credential(app)
    with as_admin(real) as session:
        session.run("ALTER SYSTEM SET ssl = on")
        session.run("SELECT pg_reload_conf()")
        try:
            eventually(lambda: session.one("SHOW ssl") == "on")
            real.adapter.ensure(replace(real.backend, serves=app.serves), app, given)
            real.adapter.confirm(real.backend, app, given)
            with PostgresSession(
                real.server.address, real.server.port, given.login, given.secret, app.as_, tls="require"
            ):
                found = session.run(
                    "SELECT ssl FROM pg_stat_ssl NATURAL JOIN pg_stat_activity WHERE usename = :n",
                    n=given.login,
                )
                assert found == [[True]]
            _rotate_admin_over_tls(real, session)
        finally:
            session.run("ALTER SYSTEM RESET ssl")
            session.run("SELECT pg_reload_conf()")
            eventually(lambda: session.one("SHOW ssl") == "off")


def _rotate_admin_over_tls(real: PostgresBench, session: PostgresSession) -> None:
    """Change the administrator password on a TLS-only server, even if no consumer requires TLS."""
    rules = real.server.log.parent / "data/pg_hba.conf"
    before, new = rules.read_text(), Secret("GMCANARYnew")
    rules.write_text("hostssl all all all scram-sha-256\n")
    try:
        session.run("SELECT pg_reload_conf()")
        eventually(lambda: _refuses_plain(real))
        real.adapter.apply(replace(real.backend, serves={"tls": "require"}), new)
        assert real.backend.admin is not None
        real.adapter.apply(replace(real.backend, admin=new), real.backend.admin)
    finally:
        rules.write_text(before)


def _refuses_plain(real: PostgresBench) -> bool:
    try:
        with as_admin(real):
            return False
    except RejectedError:
        return True


def _certificate(folder: Path) -> None:
    """Create a self-signed server certificate in `folder`."""
    require(shutil.which("openssl"), "no openssl is installed here")
    names = ["-keyout", str(folder / "server.key"), "-out", str(folder / "server.crt")]
    kind = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", "/CN=postgres"]
    subprocess.run(["openssl", "req", "-x509", *kind, *names], check=True, capture_output=True)
    owner = folder.stat()
    for file in ("server.key", "server.crt"):
        os.chown(folder / file, owner.st_uid, owner.st_gid)
        (folder / file).chmod(0o600)


@pytest.mark.real
def test_locked_server_times_out(real: PostgresBench) -> None:
    app = consumer()
    real.adapter.ensure(real.backend, app, credential(app))
    with as_admin(real) as session:
        session.run("BEGIN")
        session.run("LOCK TABLE pg_auth_members IN ACCESS EXCLUSIVE MODE")
        with pytest.raises(BackendTimeoutError):
            Postgres(limit=0.3).ensure(real.backend, app, credential(app))


def encoded_forms(secret: str) -> set[str]:
    """Return the encodings in which a secret could appear in a log."""
    raw = secret.encode()
    return {
        secret,
        quote(secret),
        raw.hex(),
        b64encode(raw).decode(),
        repr(secret)[1:-1],
        secret.replace("'", "''"),
    }


@pytest.mark.real
@pytest.mark.rule("C10")
@pytest.mark.rule("S53")
def test_row_53_no_password_shows_in_the_servers_log_views_or_processes(real: PostgresBench) -> None:
    app = consumer()
    own = unique_secret()
    passwords = [each + own for each in PASSWORDS]
    queries: list[str] = []
    done = threading.Event()

    def watch() -> None:
        with as_admin(real) as session:
            while not done.is_set():
                queries.extend(str(row) for row in session.run("SELECT query FROM pg_stat_activity"))
                time.sleep(0.002)

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        with watch_processes() as processes:
            for password in passwords:
                given = credential(app, secret=password)
                real.adapter.ensure(real.backend, app, given)
                real.adapter.confirm(real.backend, app, given)
                with pytest.raises(RejectedError):
                    real.authenticate(app, credential(app, secret=password + "wrong"))
            real.adapter.remove(real.backend, app)
    finally:
        done.set()
        watcher.join()
    seen = "\n".join(queries) + real.server.log.read_text(errors="replace")
    assert f'CREATE ROLE "{app.as_}"' in seen
    assert "GMCANARY" not in seen
    seen += b"\n".join(processes).decode(errors="replace")
    assert own not in seen
    assert not [form for password in passwords for form in encoded_forms(password) if form in seen]
    assert "SCRAM-SHA-256$" not in seen


@pytest.mark.real
@pytest.mark.rule("C10")
@pytest.mark.rule("S53")
def test_row_53_no_error_carries_a_frame_that_holds_a_password(real: PostgresBench) -> None:
    app, secret = consumer(), Secret(PASSWORDS[1])
    unreached = replace(real.backend, admin=Secret("GMCANARYwrong"))
    with pytest.raises(RejectedError) as signing_in:
        real.adapter.ensure(unreached, app, credential(app))
    with as_admin(real) as session, pytest.raises(RejectedError) as setting:
        session.run(Secret(f"ALTER ROLE no_such_role PASSWORD '{verifier(secret).text()}'"))
    with pytest.raises(RejectedError) as preparing:
        verifier(Secret("GMCANARY\u0007"))
    for error in (signing_in.value, setting.value, preparing.value):
        shown = format_with_locals(error)
        assert "<secret>" in shown
        assert "GMCANARY" not in shown
        assert "SCRAM-SHA-256$" not in shown


@pytest.mark.real
def test_altered_login_can_be_retired_after_the_printed_fix(real: PostgresBench) -> None:
    app = consumer()
    real.adapter.ensure(real.backend, app, credential(app))
    with as_admin(real) as session:
        session.run(f"ALTER ROLE {app.as_}_a RESET ALL; ALTER ROLE {app.as_}_a CREATEDB")
        with pytest.raises(RejectedError, match="belong to this consumer, run: ") as rejected:
            real.adapter.retire(real.backend, app, "a")
        session.run(str(rejected.value).rpartition(": ")[2])
        real.adapter.retire(real.backend, app, "a")
        assert not session.run(f"SELECT 1 FROM pg_roles WHERE rolname = '{app.as_}_a' AND rolcanlogin")
