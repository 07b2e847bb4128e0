"""The RabbitMQ adapter: permissions, queue ownership and password handling."""

from __future__ import annotations

import os
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

import amqp
import pytest
from msgspec.structs import replace

from gitmesh.host.adapters.amqp_session import sign_in
from gitmesh.host.adapters.base import (
    Backend,
    BackendDownError,
    BackendTimeoutError,
    BrokenResourceError,
    Consumer,
    Credential,
    Login,
    RejectedError,
    SessionLimitError,
    login_of,
)
from gitmesh.host.adapters.rabbitmq import RabbitMQ
from gitmesh.trust.secret import Secret
from tests.canary import encodings
from tests.host.adapter_benches import PASSWORDS, consumer, credential
from tests.host.server_benches import RabbitMQBench
from tests.host.servers import ADMIN, free_port, skip_without_current_rabbitmq


@pytest.fixture
def real(request: pytest.FixtureRequest) -> RabbitMQBench:
    return RabbitMQBench(request)


def provisioned_consumer(bench: RabbitMQBench) -> Consumer:
    """Return a new consumer with both logins provisioned."""
    app = bench.consumer()
    for slot in ("a", "b"):
        bench.adapter.ensure(bench.backend, app, credential(app, slot))
    return app


@pytest.mark.real
def test_default_settings_refuse_transient_shared_queues(real: RabbitMQBench) -> None:
    """The bundled module permits them. Its test proves nothing unless this server refuses them."""
    skip_without_current_rabbitmq()
    app = provisioned_consumer(real)
    with pytest.raises(amqp.InternalError), real.queue(app, credential(app)) as channel:
        channel.queue_declare("pidbox", durable=False, exclusive=False)


@pytest.mark.real
@pytest.mark.rule("D2")
@pytest.mark.rule("D5")
def test_both_logins_share_queues_and_exchanges(real: RabbitMQBench) -> None:
    app = provisioned_consumer(real)
    with real.queue(app, credential(app)) as channel:
        channel.exchange_declare("news", "fanout", durable=True, auto_delete=False)
    real.put(app, credential(app), "by a")
    real.adapter.retire(real.backend, app, "a")
    assert real.rows(app, credential(app, "b")) == ["by a"]
    with real.queue(app, credential(app, "b")) as channel:
        channel.queue_bind("rows", "news")
        channel.exchange_delete("news")
        channel.queue_delete("rows")


@pytest.mark.real
@pytest.mark.rule("C2")
def test_login_is_confined_to_its_virtual_host(real: RabbitMQBench) -> None:
    app, other = provisioned_consumer(real), provisioned_consumer(real)
    given = credential(app)
    for vhost in (other.as_, "/"):
        with pytest.raises(RejectedError, match="refused"):
            sign_in("127.0.0.6", real.server.port, given.login, given.secret, vhost)
    assert real.asked("GET", "whoami", signed_in=(given.login, given.secret)) == 401


@pytest.mark.real
@pytest.mark.rule("D2")
def test_ensure_keeps_sessions_and_retire_ends_them(real: RabbitMQBench) -> None:
    app = provisioned_consumer(real)
    with real.queue(app, credential(app, "b")) as of_b:
        with pytest.raises((OSError, amqp.AMQPError)), real.queue(app, credential(app)) as of_a:
            real.adapter.ensure(real.backend, app, credential(app, secret="GMCANARYother"))
            assert of_a.basic_get("rows") is None
            real.adapter.retire(real.backend, app, "a")
            of_a.connection.drain_events(timeout=30)
        assert of_b.basic_get("rows") is None


@pytest.mark.real
@pytest.mark.rule("D2", "G9")
@pytest.mark.parametrize("of", ["vhost", "user"])
def test_connection_limit_is_distinguished_from_wrong_password(real: RabbitMQBench, of: str) -> None:
    app = provisioned_consumer(real)
    limited = app.as_ if of == "vhost" else login_of(app, "a")
    real.asked("PUT", f"{of}-limits/{limited}/max-connections", {"value": 1})
    with real.queue(app, credential(app)):
        until = time.monotonic() + 30
        while True:
            try:
                real.adapter.confirm(real.backend, app, credential(app))
            except SessionLimitError as full:
                assert "limit (1) is reached" in str(full)
                break
            assert time.monotonic() < until, "the server counts a connection a little later"
        with pytest.raises(RejectedError, match="ACCESS_REFUSED") as wrong:
            real.adapter.confirm(real.backend, app, credential(app, secret="GMCANARYwrong"))
        assert not isinstance(wrong.value, SessionLimitError)
    real.asked("PUT", f"{of}-limits/{limited}/max-connections", {"value": 0})
    with pytest.raises(RejectedError, match="limit") as closed:
        real.adapter.confirm(real.backend, app, credential(app))
    assert not isinstance(closed.value, SessionLimitError)


@pytest.mark.real
@pytest.mark.rule("D5")
@pytest.mark.system
def test_graceful_retire_keeps_open_sessions(real: RabbitMQBench) -> None:
    app, until = provisioned_consumer(real), time.monotonic() + 60
    given, at = credential(app), ("127.0.0.6", real.server.port)
    with real.queue(app, given) as at_work:
        while not real.asked("GET", "connections"):
            assert time.monotonic() < until, "the server tells of it a little later"
        for _ in range(3):
            real.adapter.retire(real.backend, app, "a", at_once=False)
            with pytest.raises(RejectedError):
                sign_in(*at, given.login, given.secret, app.as_)
            assert real.adapter.inventory(real.backend).lingering == {Login(app.as_, "a")}
            assert at_work.basic_get("rows") is None
    while real.adapter.inventory(real.backend).lingering:
        assert time.monotonic() < until
        real.adapter.retire(real.backend, app, "a", at_once=False)


@pytest.mark.real
def test_revoked_permissions_are_restored(real: RabbitMQBench) -> None:
    app = provisioned_consumer(real)
    less = {"configure": "", "write": ".*", "read": ".*"}
    real.asked("PUT", f"permissions/{app.as_}/{login_of(app, 'a')}", less)
    with pytest.raises(RejectedError, match="lacks full permissions"):
        real.adapter.confirm(real.backend, app, credential(app))
    real.adapter.ensure(real.backend, app, credential(app))
    real.adapter.confirm(real.backend, app, credential(app))


@pytest.mark.real
@pytest.mark.rule("D4")
def test_password_change_keeps_the_administrator_tag(real: RabbitMQBench) -> None:
    assert real.backend.admin is not None
    new = Secret("GMCANARYnew")
    real.adapter.apply(real.backend, new)
    try:
        assert real.asked("GET", "whoami", signed_in=("mesh", new))["tags"] == ["administrator"]
    finally:
        real.adapter.apply(replace(real.backend, admin=new), real.backend.admin)


@pytest.mark.real
@pytest.mark.rule("C10")
@pytest.mark.rule("S53")
def test_row_53_the_server_keeps_no_password(real: RabbitMQBench) -> None:
    app = real.consumer()
    for password in PASSWORDS:
        real.adapter.ensure(real.backend, app, credential(app, secret=password))
        real.adapter.confirm(real.backend, app, credential(app, secret=password))
    real.adapter.retire(real.backend, app, "a")
    folder = real.server.folder
    until = time.monotonic() + 30
    while not any(
        f"Deleted user '{login_of(app, 'a')}'" in each.read_text() for each in folder.glob("logs/*")
    ):
        assert time.monotonic() < until, "the server writes its log a little later, but it does"
        time.sleep(0.1)
    kept = [each for each in folder.rglob("*") if each.is_file()]
    assert [each for each in kept if b"GMCANARY" in each.read_bytes()] == []


class Recorder(BaseHTTPRequestHandler):
    """A fake API that returns 404 for GET, accepts every PUT and records the request bodies."""

    heard: list[bytes]

    def do_GET(self) -> None:
        self.send_response(404)
        self.end_headers()

    def do_PUT(self) -> None:
        self.heard.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(204)
        self.end_headers()

    def log_message(self, format: str, *_: object) -> None:
        """Suppress request logging."""


@pytest.mark.rule("C10")
def test_no_password_of_a_consumer_is_sent() -> None:
    heard: list[bytes] = []
    app = consumer()
    with ThreadingHTTPServer(("127.0.0.1", 0), type("Its", (Recorder,), {"heard": heard})) as server:
        Thread(target=server.serve_forever).start()
        backend = Backend("127.0.0.1", server.server_port, "mesh", Secret(ADMIN))
        RabbitMQ().ensure(backend, app, credential(app))
        server.shutdown()
    assert any(b"password_hash" in each for each in heard)
    assert not any(encodings(each) for each in heard)


@pytest.mark.rule("D5")
def test_inventory_works_without_password_hashes(monkeypatch: pytest.MonkeyPatch) -> None:
    """RabbitMQ omits password hashes from version 4.4."""
    app, changes = consumer(), []
    users = [{"name": login_of(app, each), "tags": [], "has_password": each == "a"} for each in ("a", "b")]
    answers: dict[str, Any] = {
        "users": users, **{f"users/{each['name']}": each for each in users}, "vhosts": [], "connections": [],
        "permissions": [{"user": each["name"], "vhost": app.as_} for each in users],
    }  # fmt: skip

    def asked(_: str, __: object, method: str, path: str, *___: object, **____: object) -> Any:
        said = answers.get(path.removeprefix("/api/"))
        if method != "GET":
            changes.append(method)
        return 404 if said is None else 200, said, ""

    monkeypatch.setattr("gitmesh.host.adapters.rabbitmq.request_json", asked)
    backend = Backend("127.0.0.1", 1, "mesh", Secret(ADMIN))
    found = RabbitMQ().inventory(backend)
    assert found.logins == {Login(app.as_, "a")} and found.lingering == {Login(app.as_, "b")}
    RabbitMQ().retire(backend, app, "a", at_once=False)
    RabbitMQ().retire(backend, app, "b", at_once=False)
    assert changes == ["PUT", "DELETE"]
    answers.clear()  # behave like the metrics port
    with pytest.raises(RejectedError, match="does not serve the RabbitMQ management API"):
        RabbitMQ().inventory(backend)


@pytest.mark.real
def test_unmanaged_user_is_not_modified(real: RabbitMQBench) -> None:
    for tags, vhost in (("monitoring", None), ("", "%2F")):
        app = real.consumer()
        login = login_of(app, "a")
        real.asked("PUT", f"users/{login}", {"password": "GMCANARY", "tags": tags})
        if vhost is not None:
            real.asked("PUT", f"permissions/{vhost}/{login}", {"configure": "", "write": "", "read": "x"})
        with pytest.raises(RejectedError, match="already exists"):
            real.adapter.ensure(real.backend, app, credential(app))
        with pytest.raises(RejectedError, match=f"is not a login of.*delete_user {login}"):
            real.adapter.remove(real.backend, app)


@contextmanager
def answering(answer: bytes) -> Iterator[int]:
    """Yield the port of a server that replies once with `answer` and then stays silent."""
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def serve() -> None:
            connection, _ = listening.accept()
            with connection, suppress(ConnectionError):
                connection.recv(4096)
                connection.sendall(answer)
                while connection.recv(4096):
                    pass

        server = Thread(target=serve)
        server.start()
        yield listening.getsockname()[1]
        server.join()


@pytest.mark.parametrize(
    ("answer", "outcome"),
    [
        (b"", BackendTimeoutError),
        (bytes(20), RejectedError),
        (b"\1\0\0\0\0\0\4\0\x0a\0\x32\xce", RejectedError),
    ],
    ids=["silent", "no-frame", "half-a-method"],
)
def test_non_amqp_server_raises_an_adapter_error(answer: bytes, outcome: type[Exception]) -> None:
    with answering(answer) as port, pytest.raises(outcome):
        sign_in("127.0.0.1", port, "app_a", Secret("GMCANARY"), "app", limit=0.3)


def test_unreachable_broker_raises_backend_down() -> None:
    with pytest.raises(BackendDownError):
        sign_in("127.0.0.1", free_port(), "app_a", Secret("GMCANARY"), "app")


@pytest.mark.parametrize(
    ("changes", "login", "secret", "why"),
    [
        ({"as_": "a/b"}, "a/b_a", "GMCANARY", "identity"),
        ({}, "app_athens_a@example.org", "GMCANARY", "without a prefix or suffix"),
    ],
)
def test_invalid_identity_or_login_is_rejected(
    changes: dict[str, Any], login: str, secret: str, why: str
) -> None:
    app = replace(Consumer("app@athens.broker", "app_athens"), **changes)
    with pytest.raises(RejectedError, match=why):
        RabbitMQ().ensure(
            Backend("127.0.0.1", 1, "mesh", Secret("GMCANARY")), app, Credential("a", login, Secret(secret))
        )


@pytest.mark.real
def test_provider_must_serve_amqp_host_and_port(real: RabbitMQBench) -> None:
    app = replace(provisioned_consumer(real), serves={"host": "127.0.0.6"})
    with pytest.raises(RejectedError, match="serve the `host` and `port`"):
        real.adapter.confirm(real.backend, app, credential(app))


@pytest.mark.real
@pytest.mark.rule("C2", "D5")
def test_manual_permissions_are_reported_and_allow_retirement(real: RabbitMQBench) -> None:
    app = real.consumer()
    given = credential(app)
    real.adapter.ensure(real.backend, app, given)
    real.asked("PUT", f"users/{given.login}", {"password": PASSWORDS[0], "tags": "management"})
    with pytest.raises(BrokenResourceError, match="the tag management"):
        real.adapter.confirm(real.backend, app, given)
    real.adapter.ensure(real.backend, app, given)
    real.adapter.confirm(real.backend, app, given)
    real.asked("PUT", f"permissions/%2F/{given.login}", {"configure": "", "write": "", "read": ".*"})
    with pytest.raises(BrokenResourceError, match=f"rabbitmqctl clear_permissions -p / {given.login}"):
        real.adapter.confirm(real.backend, app, given)
    assert Login(app.as_, "a") in real.adapter.inventory(real.backend).logins
    real.adapter.retire(real.backend, app, "a")
    with pytest.raises(RejectedError):
        real.authenticate(app, given)


@pytest.mark.real
def test_blocked_publishing_is_reported(real: RabbitMQBench) -> None:
    def limit_disk(free: str) -> None:
        command = [Path(real.server.command[0]).with_name("rabbitmqctl"), "set_disk_free_limit", free]
        subprocess.run(command, env={"PATH": os.defpath, **real.server.environment}, check=True)

    assert not real.adapter.inventory(real.backend).failures
    limit_disk("900000GB")
    try:
        (output,) = real.adapter.inventory(real.backend).failures
    finally:
        limit_disk("50MB")
    assert "blocks messages" in output and "disk" in output
