"""The Redis adapter: ACLs, database numbers and password handling."""

from __future__ import annotations

import hashlib
import re
import time
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.host.adapters.base import (
    Backend,
    BackendDownError,
    BackendFullError,
    BrokenResourceError,
    Consumer,
    Credential,
    Login,
    RejectedError,
    login_of,
)
from gitmesh.host.adapters.redis import DATABASE_NUMBERS_KEY, Redis
from gitmesh.host.adapters.redis_session import RedisSession
from gitmesh.trust.secret import Secret
from tests.host.adapter_benches import PASSWORDS, credential, eventually
from tests.host.server_benches import RedisBench
from tests.host.servers import ADMIN, redis_backend, redis_in, temporary_server

pytestmark = pytest.mark.real


@pytest.fixture
def real(request: pytest.FixtureRequest) -> RedisBench:
    return RedisBench(request)


def signed_in(bench: RedisBench, app: Consumer, number: int | None = None) -> RedisSession:
    given = credential(app)
    return bench.session(given.login, given.secret, bench.number(app) if number is None else number)


def provisioned_consumer(bench: RedisBench, as_: str | None = None) -> Consumer:
    app = bench.consumer(as_)
    assert bench.adapter.ensure(bench.backend, app, credential(app)).answers == {"db": bench.number(app)}
    return app


@pytest.mark.rule("C2")
def test_a_user_reaches_its_own_keys_and_lists_no_others(real: RedisBench) -> None:
    one, other = provisioned_consumer(real), provisioned_consumer(real)
    assert real.number(one) != real.number(other)
    real.put(one, credential(one), "its own")
    with signed_in(real, one) as session:
        assert session.run("KEYS", "*") == [f"{one.as_}:rows"]
        assert "redis_version" in str(session.run("INFO"))
        assert session.run("EVAL", "return redis.call('LLEN', KEYS[1])", 1, f"{one.as_}:rows") == 1
        for command in (
            ("SELECT", real.number(other)),
            ("SELECT", 0),
            ("GET", f"{other.as_}:rows"),
            ("GET", one.as_),
            ("GET", f"{one.as_}_q:rows"),
            ("EVAL", "return redis.call('GET', 'x')", 0),
            ("PUBLISH", f"{other.as_}:news", "x"),
            ("FLUSHDB",),
            ("CONFIG", "GET", "*"),
            ("ACL", "LIST"),
            ("FUNCTION", "FLUSH"),
            ("MONITOR",),
            ("SWAPDB", 0, 1),
            ("SCRIPT", "FLUSH"),
            ("SCRIPT", "KILL"),
            ("SCRIPT", "DEBUG", "SYNC"),
            ("MEMORY", "PURGE"),
        ):
            with pytest.raises(RejectedError):
                session.run(*command)
    with signed_in(real, one, 0) as session, pytest.raises(RejectedError):
        session.run("HGETALL", DATABASE_NUMBERS_KEY)


def test_excess_rights_from_an_earlier_release_are_revoked(real: RedisBench) -> None:
    """Earlier releases allowed commands that affect all consumers."""
    app = provisioned_consumer(real)
    with real.session("default", real.backend.admin) as session:
        session.run("ACL", "SETUSER", login_of(app, "a"), "+script|flush")
    with pytest.raises(RejectedError, match="SCRIPT FLUSH"):
        real.adapter.confirm(real.backend, app, credential(app))
    real.adapter.ensure(real.backend, app, credential(app))
    real.adapter.confirm(real.backend, app, credential(app))


@pytest.mark.rule("D5")
def test_a_retired_login_has_its_sessions_ended(real: RedisBench) -> None:
    app = provisioned_consumer(real)
    real.adapter.ensure(real.backend, app, credential(app, "b"))
    with signed_in(real, app) as session:
        real.adapter.ensure(real.backend, app, credential(app, secret="GMCANARYother"))
        session.run("PING")
        real.adapter.retire(real.backend, app, "a")
        with pytest.raises((BackendDownError, RejectedError)):
            session.run("PING")
    real.put(app, credential(app, "b"), "b goes on")


@pytest.mark.rule("D5")
def test_graceful_retire_keeps_open_sessions(real: RedisBench) -> None:
    app = provisioned_consumer(real)
    with signed_in(real, app) as at_work:
        for _ in range(2):
            real.adapter.retire(real.backend, app, "a", at_once=False)
            at_work.run("PING")
            with pytest.raises(RejectedError), signed_in(real, app):
                pass
            assert real.adapter.inventory(real.backend).lingering == {Login(app.as_, "a")}
    until = time.monotonic() + 30
    while real.adapter.inventory(real.backend).lingering:
        assert time.monotonic() < until
        real.adapter.retire(real.backend, app, "a", at_once=False)


@pytest.mark.rule("D2", "D5")
@pytest.mark.parametrize("refused", ["MISCONF", "maxmemory"])
def test_logins_rotate_while_the_server_rejects_writes(real: RedisBench, refused: str) -> None:
    app = provisioned_consumer(real)
    settings = {"maxmemory": ("1", "0")}
    if refused == "MISCONF":
        (real.server.folder / "dump.rdb").mkdir()  # makes saving a snapshot fail
        settings = {"appendonly": ("no", "yes"), "save": ("3600 1", "")}
    with real.session("default", real.backend.admin) as admin:
        for name, (now, _) in settings.items():
            admin.run("CONFIG", "SET", name, now)
        try:
            if refused == "MISCONF":
                admin.run("BGSAVE")
            until = time.monotonic() + 30
            while True:
                try:
                    admin.run("SET", "x", "y")
                except RejectedError as rejected:
                    assert refused in str(rejected)
                    break
                assert time.monotonic() < until
            found = real.adapter.inventory(real.backend)
            assert Login(app.as_, "a") in found.logins
            assert re.search(f"rejects writes: .*{refused}", found.failures[0])
            real.adapter.ensure(real.backend, app, credential(app, "b"))
            real.adapter.confirm(real.backend, app, credential(app, "b"))
            real.adapter.retire(real.backend, app, "a")
            with pytest.raises(RejectedError, match="invalid username"):
                real.adapter.confirm(real.backend, app, credential(app))
        finally:
            if refused == "MISCONF":
                (real.server.folder / "dump.rdb").rmdir()
            for name, (_, before) in settings.items():
                admin.run("CONFIG", "SET", name, before)
    real.put(app, credential(app, "b"), "goes on")


@pytest.mark.rule("B12")
def test_rebuilt_server_keeps_database_numbers(real: RedisBench) -> None:
    apps = [provisioned_consumer(real) for _ in range(3)]
    numbers = [real.number(each) for each in apps]
    real.rebuild()
    for app, number in reversed([*zip(apps, numbers, strict=True)]):
        asked = replace(app, answered={"db": number})
        assert real.adapter.ensure(real.backend, asked, credential(app)).answers == {"db": number}


@pytest.mark.rule("B12")
def test_database_numbers_are_recovered_from_acls_after_flush(real: RedisBench) -> None:
    real.rebuild()
    first, second = provisioned_consumer(real), provisioned_consumer(real)
    with real.session("default", real.backend.admin) as session:
        session.run("FLUSHALL")
    assert real.adapter.ensure(real.backend, second, credential(second)).answers == {"db": 2}
    third = provisioned_consumer(real)
    assert real.number(third) == 3
    real.put(third, credential(third), "goes")
    with real.session("default", real.backend.admin) as session:
        session.run("DEL", DATABASE_NUMBERS_KEY)
    real.adapter.purge(real.backend, third)
    with real.session("default", real.backend.admin, 3) as session:
        assert session.run("KEYS", "*") == []
    assert real.adapter.ensure(real.backend, first, credential(first)).answers == {"db": 1}


@pytest.mark.rule("G8")
def test_lost_keys_are_reported(real: RedisBench) -> None:
    app = provisioned_consumer(real)
    with real.session("default", real.backend.admin) as session:
        before = session.run("CONFIG", "GET", "save")[1]
        session.run("FLUSHALL")
        try:
            # Another test may have left a save that failed.
            session.run("CONFIG", "SET", "save", "3600 1", "stop-writes-on-bgsave-error", "no")
            real.adapter.ensure(real.backend, replace(app, begins=False), credential(app, "b"))
            (output,) = real.adapter.inventory(real.backend).failures
            assert "has lost the keys of" in output and app.as_ in output, "a rotation says nothing of that"
            session.run(*output.rpartition("run in database 0: ")[2].split())
            assert not real.adapter.inventory(real.backend).failures
        finally:
            session.run("CONFIG", "SET", "save", before, "stop-writes-on-bgsave-error", "yes")


@pytest.mark.rule("C2")
def test_channels_are_restricted_despite_allchannels_default(real: RedisBench) -> None:
    """This is the default in Redis 6 and in configurations kept from it."""
    setting = ("CONFIG", "SET", "acl-pubsub-default")
    with real.session("default", real.backend.admin) as session:
        session.run(*setting, "allchannels")
        try:
            app = provisioned_consumer(real)
        finally:
            session.run(*setting, "resetchannels")
    with signed_in(real, app) as session:
        session.run("PUBLISH", f"{app.as_}:news", "x")
        with pytest.raises(RejectedError):
            session.run("PUBLISH", "news", "x")


def test_resource_is_recreated_on_a_non_persistent_server(real: RedisBench) -> None:
    app = replace(real.consumer(), begins=False)
    with real.session("default", real.backend.admin) as session:
        session.run("CONFIG", "SET", "appendonly", "no")
    try:
        assert real.adapter.ensure(real.backend, app, credential(app)).made
    finally:
        with real.session("default", real.backend.admin) as session:
            session.run("CONFIG", "SET", "appendonly", "yes")


def test_more_consumers_than_databases_share_them(real: RedisBench) -> None:
    real.rebuild()
    numbers = [real.number(provisioned_consumer(real)) for _ in range(17)]
    assert numbers == [*range(1, 16), 1, 2]


@pytest.mark.rule("E2")
def test_users_outlive_a_restart(real: RedisBench) -> None:
    real.rebuild()
    app = provisioned_consumer(real)
    real.put(app, credential(app), "kept")
    real.server.stop()
    real.server.start()
    while True:
        try:
            assert real.rows(app, credential(app)) == ["kept"]
            break
        except BackendDownError:  # Redis is still loading its data
            time.sleep(0.02)


@pytest.mark.rule("C10")
@pytest.mark.rule("S53")
def test_row_53_the_server_keeps_digests_and_logs_nothing(real: RedisBench) -> None:
    app = real.consumer()
    for password in PASSWORDS:
        real.adapter.ensure(real.backend, app, credential(app, secret=password))
    digest = hashlib.sha256(PASSWORDS[-1].encode()).hexdigest()
    files = [each for each in real.server.folder.rglob("*") if each.is_file()]
    kept = "".join(each.read_text(errors="replace") for each in files)
    with real.session("default", real.backend.admin) as session:
        slow = str(session.run("SLOWLOG", "GET", 128))
    assert f"#{digest}" in kept
    assert "GMCANARY" not in kept + slow


def test_unmanaged_user_is_not_modified(real: RedisBench) -> None:
    app = real.consumer()
    with real.session("default", real.backend.admin) as session:
        session.run("ACL", "SETUSER", login_of(app, "a"), "on", "nopass", "~*", "+@all")
    with pytest.raises(RejectedError, match="already exists"):
        real.adapter.ensure(real.backend, app, credential(app))
    with pytest.raises(RejectedError, match="is not a login of"):
        real.adapter.remove(real.backend, app)


@pytest.mark.parametrize(
    ("changes", "login", "why"),
    [
        ({"as_": "*"}, "*_a", "identity"),
        ({"serves": {"prefix": "app_athens"}}, "app_athens_a", "serve"),
        ({}, "app_athens_a@example.org", "without a prefix or suffix"),
    ],
)
def test_invalid_identity_prefix_or_login_is_rejected(changes: dict[str, Any], login: str, why: str) -> None:
    app = replace(Consumer("app@athens.cache", "app_athens"), **changes)
    with pytest.raises(RejectedError, match=why):
        Redis().ensure(
            Backend("127.0.0.1", 1, "default", Secret("GMCANARY")),
            app,
            Credential("a", login, Secret("GMCANARY")),
        )


@pytest.mark.rule("C2", "E2")
@pytest.mark.parametrize("rule", ["+flushall", "+config", "+select", "-@write", "nopass", ">GMCANARYsecond"])
def test_manually_changed_acl_rules_are_repaired(real: RedisBench, rule: str) -> None:
    app = provisioned_consumer(real)
    number = real.number(app)
    with real.session("default", real.backend.admin) as session:
        session.run("ACL", "SETUSER", login_of(app, "a"), rule)
    with pytest.raises(BrokenResourceError):
        real.adapter.confirm(real.backend, app, credential(app))
    assert real.adapter.ensure(real.backend, app, credential(app)).answers == {"db": number}
    real.adapter.confirm(real.backend, app, credential(app))


@pytest.mark.rule("C2", "D5")
@pytest.mark.parametrize("rule", ["~*", "~cache:*", "(~* +@read)"])
def test_manual_key_patterns_are_reported_and_allow_retirement(real: RedisBench, rule: str) -> None:
    app = provisioned_consumer(real)
    with real.session("default", real.backend.admin) as session:
        session.run("ACL", "SETUSER", login_of(app, "a"), rule)
        for verb in (real.adapter.confirm, real.adapter.ensure):
            with pytest.raises(BrokenResourceError, match="revoke it") as amiss:
                verb(real.backend, app, credential(app))
        session.run(*str(amiss.value).rpartition(": ")[2].split())
        real.adapter.confirm(real.backend, app, credential(app))
        session.run("ACL", "SETUSER", login_of(app, "a"), rule)
    assert Login(app.as_, "a") in real.adapter.inventory(real.backend).logins
    real.adapter.retire(real.backend, app, "a")
    with pytest.raises(RejectedError):
        signed_in(real, app)


@pytest.mark.rule("G8")
def test_manually_restored_keys_are_found(real: RedisBench) -> None:
    app = replace(real.consumer(), begins=False)
    with real.session("default", real.backend.admin, 7) as session:
        session.run("RPUSH", f"{app.as_}:rows", "restored")
    ensured = real.adapter.ensure(real.backend, app, credential(app))
    assert (ensured.answers, ensured.made) == ({"db": 7}, False)
    assert real.rows(app, credential(app)) == ["restored"]


def test_purge_deletes_keys_with_binary_names(real: RedisBench) -> None:
    app, other = provisioned_consumer(real), provisioned_consumer(real)
    number = real.number(app)
    with signed_in(real, app) as session:
        session.run("EVAL", f"redis.call('SET', '{app.as_}:' .. string.char(255, 254), 'x')", 0)
    real.adapter.purge(real.backend, app)
    with signed_in(real, other) as session:
        assert f"db{number}" not in session.run("INFO", "keyspace")


def test_evicted_keys_are_not_reported_lost(real: RedisBench) -> None:
    real.rebuild()
    provisioned_consumer(real)
    with real.session("default", real.backend.admin) as admin:
        admin.run("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "1")
        eventually(lambda: not admin.run("EXISTS", DATABASE_NUMBERS_KEY))
        admin.run("CONFIG", "SET", "maxmemory", "1gb")
        found = real.adapter.inventory(real.backend)
        assert not found.remarks and not found.failures and not admin.run("DBSIZE")
        admin.run("CONFIG", "SET", "maxmemory", "0")
    assert real.adapter.inventory(real.backend).failures, "without a limit it evicts nothing"


def test_a_user_without_a_password_is_reported(real: RedisBench) -> None:
    real.rebuild()
    with real.session("default", real.backend.admin) as admin:
        admin.run("ACL", "SETUSER", "harmless", "on", "nopass", "+ping")
        admin.run("ACL", "SETUSER", "default", "nopass")
        (output,) = real.adapter.inventory(real.backend).remarks
        admin.run(*(each.replace("PASSWORD", ADMIN) for each in output.rpartition(": ")[2].split()))
    assert not real.adapter.inventory(real.backend).remarks


def test_a_database_number_that_the_server_no_longer_has_is_reported(real: RedisBench) -> None:
    real.rebuild()
    app = provisioned_consumer(real)
    with real.session("default", real.backend.admin) as admin:
        admin.run("ACL", "SETUSER", credential(app).login, "-select", "+select|16")
    with pytest.raises(BrokenResourceError, match="`databases 17`"):
        real.adapter.confirm(real.backend, app, credential(app))


def without_config(bench: RedisBench) -> None:
    """Restart the server with CONFIG disabled, as hardening guides recommend."""
    bench.server.stop()
    bench.server.command = (*bench.server.command, "--rename-command", "CONFIG", "")
    bench.server.start()


def test_rotation_works_with_config_disabled(real: RedisBench) -> None:
    real.rebuild()
    app = replace(provisioned_consumer(real), begins=False)
    real.put(app, credential(app), "kept")
    without_config(real)
    new = credential(app, "b")
    real.adapter.ensure(real.backend, app, new)
    real.adapter.confirm(real.backend, app, new)
    real.adapter.retire(real.backend, app, "a")
    assert real.adapter.inventory(real.backend).logins == {Login(app.as_, "b")}
    assert real.rows(app, new) == ["kept"]


def test_provisioning_and_inventory_work_with_config_disabled(real: RedisBench) -> None:
    real.rebuild()
    real.server.command = (*real.server.command, "--databases", "3")
    without_config(real)
    apps = [provisioned_consumer(real) for _ in range(3)]
    assert [real.number(each) for each in apps] == [1, 2, 1]
    with real.session("default", real.backend.admin) as admin:
        admin.run("FLUSHALL")
    (output,) = real.adapter.inventory(real.backend).failures
    assert "has lost the keys of" in output


@pytest.mark.rule("D4")
def test_admin_password_changes_only_once_saved():
    with temporary_server(redis_in) as server:
        backend, new = redis_backend(server), Secret("GMCANARY new")
        users, aside = server.folder / "users.acl", server.folder / "aside"
        users.rename(aside)
        users.mkdir()  # makes saving the ACL file fail
        with pytest.raises(RejectedError):
            Redis().apply(backend, new)
        assert not Redis().inventory(backend).failures, "the one before is in force"
        users.rmdir()
        aside.rename(users)

        with RedisSession(backend.address, backend.port, "default", backend.admin) as killed:
            killed.run("ACL", "SETUSER", "default", "resetpass", ">GMCANARY new")
        Redis().apply(backend, new)
        server.stop()
        server.start()
        assert not Redis().inventory(replace(backend, admin=new)).failures


def test_client_limit_raises_backend_full():
    with temporary_server(redis_in) as server:
        backend = redis_backend(server)
        with RedisSession(backend.address, backend.port, "default", backend.admin) as only:
            only.run("CONFIG", "SET", "maxclients", 1)
            with pytest.raises(BackendFullError, match="max number of clients"):
                Redis().inventory(backend)
