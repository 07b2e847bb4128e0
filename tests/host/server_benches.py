"""Benches for the redis, mariadb, rabbitmq, edge and exec adapters (see `adapter_benches`)."""

from __future__ import annotations

import hashlib
import os
import socket
import ssl
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Thread
from typing import Any

import amqp
import pytest
from msgspec.structs import replace

from gitmesh.core.model.mesh import Json
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.amqp_session import sign_in
from gitmesh.host.adapters.base import (
    Adapter,
    Backend,
    Consumer,
    Credential,
    NotReadyError,
    RejectedError,
    require_credential,
)
from gitmesh.host.adapters.edge.adapter import CaddyEdge
from gitmesh.host.adapters.exec import Exec
from gitmesh.host.adapters.http_api import request_json
from gitmesh.host.adapters.mariadb import MariaDB
from gitmesh.host.adapters.mariadb_session import MariadbSession
from gitmesh.host.adapters.rabbitmq import RabbitMQ
from gitmesh.host.adapters.redis import DATABASE_NUMBERS_KEY, Redis
from gitmesh.host.adapters.redis_session import RedisSession
from gitmesh.host.providers.login_checks import authenticate
from gitmesh.host.runtimes.container_exec import ContainerShell
from gitmesh.trust.secret import Secret
from tests.host.adapter_benches import LoginBench, ServerBench, SlowBackend, consumer
from tests.host.servers import (
    ADDRESS,
    HOST,
    Make,
    Server,
    caddy_backend,
    caddy_in,
    mariadb_backend,
    mariadb_in,
    rabbitmq_backend,
    rabbitmq_in,
    redis_backend,
    redis_in,
)


class RedisBench(ServerBench[Server], LoginBench):
    """A bench that stores rows in a list under the consumer's key prefix."""

    def __init__(self, request: pytest.FixtureRequest) -> None:
        super().__init__(request, Redis, redis_in, redis_backend)

    def number(self, consumer: Consumer) -> int:
        """Return the database number allocated to the consumer."""
        with self.session("default", self.backend.admin) as admin:
            return int(admin.run("HGET", DATABASE_NUMBERS_KEY, consumer.as_) or 0)

    def session(self, login: str, secret: Secret | None, number: int = 0) -> RedisSession:
        assert self.backend.port is not None
        assert secret is not None
        return RedisSession(ADDRESS, self.backend.port, login, secret, number)

    def rows(self, consumer: Consumer, credential: Credential | None) -> list[str]:
        credential = require_credential(consumer, credential)
        with self.session(credential.login, credential.secret, self.number(consumer)) as session:
            return [str(each) for each in session.run("LRANGE", f"{consumer.as_}:rows", 0, -1)]

    def put(self, consumer: Consumer, credential: Credential | None, row: str) -> None:
        credential = require_credential(consumer, credential)
        with self.session(credential.login, credential.secret, self.number(consumer)) as session:
            session.run("RPUSH", f"{consumer.as_}:rows", row)

    def authenticate(self, consumer: Consumer, credential: Credential | None) -> None:
        credential = require_credential(consumer, credential)
        number = str(self.number(consumer))
        fields = {"host": HOST, "port": str(self.backend.port), "prefix": f"{consumer.as_}:", "db": number}
        authenticate("redis", fields, credential.secret, credential.login, hosts={HOST: ADDRESS})


class MariaDBBench(ServerBench[Server], LoginBench):
    def __init__(self, request: pytest.FixtureRequest) -> None:
        super().__init__(request, MariaDB, mariadb_in, mariadb_backend)

    def session(self, login: str, secret: Secret | None, database: str | None = None) -> MariadbSession:
        assert self.backend.port is not None
        assert secret is not None
        return MariadbSession(ADDRESS, self.backend.port, login, secret, database)

    def signed_in(self, consumer: Consumer, credential: Credential | None) -> MariadbSession:
        credential = require_credential(consumer, credential)
        return self.session(credential.login, credential.secret, consumer.as_)

    def rows(self, consumer: Consumer, credential: Credential | None) -> list[str]:
        with self.signed_in(consumer, credential) as session:
            if not session.run("SHOW TABLES LIKE 'its_rows'"):
                return []
            return [str(row[0]) for row in session.run("SELECT line FROM its_rows ORDER BY line")]

    def put(self, consumer: Consumer, credential: Credential | None, row: str) -> None:
        with self.signed_in(consumer, credential) as session:
            session.run("CREATE TABLE IF NOT EXISTS its_rows (line text)")
            session.run("INSERT INTO its_rows VALUES (%s)", row)

    def authenticate(self, consumer: Consumer, credential: Credential | None) -> None:
        credential = require_credential(consumer, credential)
        fields = {"host": HOST, "port": str(self.backend.port), "database": consumer.as_}
        authenticate("mariadb", fields, credential.secret, credential.login, hosts={HOST: ADDRESS})


class RabbitMQBench(ServerBench[Server], LoginBench):
    """A bench that stores rows as queue messages, which reading does not consume."""

    def __init__(self, request: pytest.FixtureRequest) -> None:
        super().__init__(request, RabbitMQ, rabbitmq_in, rabbitmq_backend)

    def consumer(self, as_: str | None = None) -> Consumer:
        return replace(consumer(as_), serves={"host": HOST, "port": str(self.server.port)})

    def asked(
        self, method: str, path: str, value: Json = None, signed_in: tuple[str, Secret] | None = None
    ) -> Any:
        """Call the management API, by default as administrator. Return the body, or the status on error."""
        assert self.backend.port is not None
        assert self.backend.admin is not None
        who = signed_in or ("mesh", self.backend.admin)
        at = ADDRESS, self.backend.port
        status, output, _ = request_json(
            "RabbitMQ", at, method, f"/api/{path}", value, basic_auth=who, limit=30
        )
        return status if status >= 400 else output

    @contextmanager
    def queue(self, consumer: Consumer, credential: Credential | None) -> Iterator[amqp.Channel]:
        """Yield a channel with the consumer's queue declared. Unacknowledged messages are requeued."""
        credential = require_credential(consumer, credential)
        login, secret = credential.login, credential.secret
        with (
            sign_in(ADDRESS, self.server.port, login, secret, consumer.as_) as connection,
            connection.channel() as channel,
        ):
            channel.queue_declare("rows", durable=True, auto_delete=False)
            yield channel

    def rows(self, consumer: Consumer, credential: Credential | None) -> list[str]:
        with self.queue(consumer, credential) as channel:
            return [message.body for message in iter(lambda: channel.basic_get("rows"), None)]

    def put(self, consumer: Consumer, credential: Credential | None, row: str) -> None:
        with self.queue(consumer, credential) as channel:
            channel.confirm_select()
            channel.basic_publish_confirm(amqp.Message(row, delivery_mode=2), routing_key="rows")

    def authenticate(self, consumer: Consumer, credential: Credential | None) -> None:
        credential = require_credential(consumer, credential)
        fields = {"host": HOST, "port": str(self.server.port), "vhost": consumer.as_}
        authenticate("amqp", fields, credential.secret, credential.login, hosts={HOST: ADDRESS})


class Upstream(BaseHTTPRequestHandler):
    """A consumer's web server, which serves its rows."""

    rows: list[str]
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        if "Upgrade" in self.headers:
            self._echo()
            return
        body = "".join(f"{each}\n" for each in self.rows).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.do_GET()

    def _echo(self) -> None:
        """Upgrade the connection, as for a WebSocket, and echo each byte."""
        self.send_response(101)
        self.send_header("Upgrade", self.headers["Upgrade"])
        self.send_header("Connection", "Upgrade")
        self.end_headers()
        while byte := self.rfile.read(1):
            self.wfile.write(byte)
        self.close_connection = True

    def log_message(self, format: str, *_: object) -> None:
        """Suppress request logging."""


class PatientEdge(CaddyEdge):
    """An edge adapter that retries `confirm` until the certificate is ready, as later pulls would."""

    def confirm(self, backend: Backend, consumer: Consumer, credential: Credential | None) -> None:
        while True:
            try:
                return super().confirm(backend, consumer, credential)
            except NotReadyError:
                time.sleep(0.02)


class EdgeBench(ServerBench[Server]):
    """A bench that reads rows from the consumer's web server through Caddy over HTTPS."""

    def __init__(self, request: pytest.FixtureRequest, make: Make[Server] = caddy_in) -> None:
        super().__init__(request, PatientEdge, make, caddy_backend)
        self._rows: dict[str, list[str]] = {}

    def consumer(self, as_: str | None = None) -> Consumer:
        made = consumer(as_)
        rows = self._rows[made.as_] = []
        web = ThreadingHTTPServer((ADDRESS, 0), type("Web", (Upstream,), {"rows": rows}))
        Thread(target=web.serve_forever, daemon=True).start()
        self._request.addfinalizer(web.server_close)
        self._request.addfinalizer(web.shutdown)
        name = made.as_.replace("_", "-")
        asks = {"name": f"{name}.example.org", "upstream": f"athens.hellas.internal:{web.server_port}"}
        return replace(made, asks={**asks, "scheme": "http"}, serves={}, address=ADDRESS)

    def given(self, consumer: Consumer) -> Credential | None:
        return None

    def rows(self, consumer: Consumer, credential: Credential | None) -> list[str]:
        with suppress(RejectedError):
            self.adapter.confirm(self.backend, consumer, None)
        status, body = self.fetched(str(consumer.asks["name"]))
        if status != 200:
            raise RejectedError(f"nothing but {status} at {consumer.asks['name']}")
        return body.splitlines()

    def connected(self, name: str, address: str = ADDRESS) -> ssl.SSLSocket:
        """Open a TLS connection to Caddy for the site `name`."""
        port = int((self.server.folder / "https").read_text())
        trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
        return trusting.wrap_socket(socket.create_connection((address, port), 10), server_hostname=name)

    def fetched(self, name: str, address: str = ADDRESS) -> tuple[int, str]:
        """Return the site's HTTP status and body. The status is 0 if no TLS connection can be made."""
        try:
            with self.connected(name, address) as session:
                session.sendall(f"GET / HTTP/1.0\r\nHost: {name}\r\n\r\n".encode())
                with session.makefile("rb") as answer:
                    head, _, body = answer.read().partition(b"\r\n\r\n")
        except (ssl.SSLError, ConnectionRefusedError):
            return 0, ""
        except ConnectionResetError:  # a reload closed the previous listener
            return self.fetched(name, address)
        return int(head.split()[1]), body.decode()

    def put(self, consumer: Consumer, credential: Credential | None, row: str) -> None:
        self._rows[consumer.as_].append(row)

    def authenticate(self, consumer: Consumer, credential: Credential | None) -> None:
        self.rows(consumer, credential)


class ExecBench(LoginBench):
    """A bench that runs `provisioner.py` outside a container and stores rows as files."""

    ADMIN = "GMCANARYadmin"

    def __init__(self, request: pytest.FixtureRequest) -> None:
        self.folder: Path = request.getfixturevalue("tmp_path")
        self.adapter: Adapter = Exec()
        self._number = 0
        self.rebuild()

    @contextmanager
    def enter(self, container: str) -> Iterator[ContainerShell]:
        assert container == "app"
        with TemporaryDirectory(dir="/dev/shm") as memory, RootDir(Path("/")) as root:
            yield ContainerShell(root, memory=memory)
            assert not list(Path(memory).iterdir()), "nothing stays behind"

    def rebuild(self) -> Backend:
        self._number += 1
        self.state = self.folder / f"state{self._number}"
        self.state.mkdir()
        (self.state / "admin").write_text(_digest(self.ADMIN))
        program = Path(__file__).with_name("provisioner.py")
        options = {"in": "app", "command": [sys.executable, "-IS", str(program), str(self.state)]}
        self.backend = Backend(
            login="admin", admin=Secret(self.ADMIN), options=options, enter=self.enter,
            reads_as=(os.geteuid(), os.getegid()),
        )  # fmt: skip
        return self.backend

    def _reached(self, consumer: Consumer, credential: Credential | None) -> Path:
        credential = require_credential(consumer, credential)
        login = self.state / "logins" / consumer.as_ / credential.login
        if not login.exists() or login.read_text() != _digest(credential.secret.text()):
            raise RejectedError(f"{credential.login} can't sign in")
        return self.state / "rows" / consumer.as_

    def rows(self, consumer: Consumer, credential: Credential | None) -> list[str]:
        return [each.read_text() for each in sorted(self._reached(consumer, credential).iterdir())]

    def put(self, consumer: Consumer, credential: Credential | None, row: str) -> None:
        rows = self._reached(consumer, credential)
        (rows / str(len(list(rows.iterdir())))).write_text(row)

    def authenticate(self, consumer: Consumer, credential: Credential | None) -> None:
        self._reached(consumer, credential)

    def down(self) -> Backend:
        (self.state / "down").touch()
        return self.backend

    def slow(self) -> SlowBackend:
        (self.state / "slow").touch()
        return SlowBackend(Exec(limit=0.3), self.backend)


def _digest(value: str) -> str:
    return hashlib.sha256(value.encode()).hexdigest()
