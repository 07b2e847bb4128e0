"""Benches for the adapter conformance tests: an adapter, its backend and a consumer's client."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Generic, Protocol

import pytest
from msgspec.structs import replace

from gitmesh.app.demo.postgres import PostgresServer
from gitmesh.core.model.rotation import Slot
from gitmesh.host.adapters.base import Adapter, Backend, Consumer, Credential, login_of, require_credential
from gitmesh.host.adapters.postgres import Postgres
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.providers.login_checks import authenticate
from gitmesh.trust.secret import Secret
from tests.host.fake_adapter import FakeAdapter, FakeServer
from tests.host.servers import (
    ADDRESS,
    HOST,
    Kind,
    Make,
    free_port,
    postgres_backend,
    postgres_in,
    temporary_server,
)

PASSWORDS = (
    "GMCANARY0abcdefghij0123456789abcdefghij01",
    'GMCANARY it\'s "quoted"; DROP ROLE x; --',
    "GMCANARY\\back\\\\slash",
    "GMCANARY 100%s %d $1 :name $$ ",
    "GMCANARY-é-ß-日本-ﬁ",
)
_numbers = itertools.count()


class Bench(Protocol):
    """An adapter and its backend, with methods to access the backend as a consumer."""

    adapter: Adapter
    backend: Backend

    def consumer(self, as_: str | None = None) -> Consumer:
        """Return a new consumer whose parameters suit this backend."""

    def given(self, consumer: Consumer) -> Credential | None:
        """Return the consumer's first credential, or None if the contract has no credentials."""

    def rows(self, consumer: Consumer, credential: Credential | None) -> list[str]:
        """Connect as the consumer and return the rows in its resource."""

    def put(self, consumer: Consumer, credential: Credential | None, row: str) -> None:
        """Connect as the consumer and write a row to its resource."""

    def authenticate(self, consumer: Consumer, credential: Credential | None) -> None:
        """Run the login check that the consumer's node performs."""

    def down(self) -> Backend:
        """Return an unreachable backend."""

    def slow(self) -> SlowBackend:
        """Return a backend that never responds, with an adapter that times out quickly."""

    def rebuild(self) -> Backend:
        """Replace the backend with an empty one and return it."""


@dataclass
class SlowBackend:
    adapter: Adapter
    backend: Backend


class LoginBench:
    """Base class for benches of adapters that create logins."""

    def consumer(self, as_: str | None = None) -> Consumer:
        return consumer(as_)

    def given(self, consumer: Consumer) -> Credential | None:
        return credential(consumer)


class FakeBench(LoginBench):
    def __init__(self) -> None:
        self.server = FakeServer(Secret("GMCANARYadmin"))
        self.adapter: Adapter = FakeAdapter(self.server)
        self.backend = Backend(admin=self.server.admin)

    def rows(self, consumer: Consumer, credential: Credential | None) -> list[str]:
        credential = require_credential(consumer, credential)
        return list(self.server.sign_in(credential.login, credential.secret, consumer.as_))

    def put(self, consumer: Consumer, credential: Credential | None, row: str) -> None:
        credential = require_credential(consumer, credential)
        self.server.sign_in(credential.login, credential.secret, consumer.as_).append(row)

    def authenticate(self, consumer: Consumer, credential: Credential | None) -> None:
        credential = require_credential(consumer, credential)
        self.rows(consumer, credential)

    def down(self) -> Backend:
        self.server.state = "down"
        return self.backend

    def slow(self) -> SlowBackend:
        self.server.state = "slow"
        return SlowBackend(self.adapter, self.backend)

    def rebuild(self) -> Backend:
        self.server.resources.clear()
        self.server.logins.clear()
        return self.backend


class ServerBench(Generic[Kind]):
    """Base class for benches that use a real server, shared by the tests of a module."""

    def __init__(
        self,
        request: pytest.FixtureRequest,
        adapter: Callable[..., Adapter],
        make: Make[Kind],
        reached: Callable[[Kind], Backend],
    ) -> None:
        self._request, self._adapter, self._make, self._reached = request, adapter, make, reached
        self.adapter = adapter()
        self._use(request.getfixturevalue("servers").shared(make))

    def _use(self, server: Kind) -> None:
        self.server = server
        self.backend = self._reached(server)

    def down(self) -> Backend:
        return replace(self.backend, port=free_port())

    def slow(self) -> SlowBackend:
        port = self._request.getfixturevalue("silent_port")
        return SlowBackend(self._adapter(limit=0.2), replace(self.backend, address="127.0.0.1", port=port))

    def rebuild(self) -> Backend:
        """Switch to a new server that is stopped when the test ends."""
        running = ExitStack()
        self._request.addfinalizer(running.close)
        self._use(running.enter_context(temporary_server(self._make)))
        return self.backend


class PostgresBench(ServerBench[PostgresServer], LoginBench):
    def __init__(self, request: pytest.FixtureRequest) -> None:
        super().__init__(request, Postgres, postgres_in, postgres_backend)

    def _session(self, consumer: Consumer, credential: Credential | None) -> PostgresSession:
        credential = require_credential(consumer, credential)
        backend = self.backend
        assert backend.address is not None
        assert backend.port is not None
        return PostgresSession(
            backend.address, backend.port, credential.login, credential.secret, consumer.as_
        )

    def rows(self, consumer: Consumer, credential: Credential | None) -> list[str]:
        credential = require_credential(consumer, credential)
        with self._session(consumer, credential) as session:
            if session.one("SELECT to_regclass('rows')") is None:
                return []
            return [row[0] for row in session.run("SELECT line FROM rows ORDER BY line")]

    def put(self, consumer: Consumer, credential: Credential | None, row: str) -> None:
        credential = require_credential(consumer, credential)
        with self._session(consumer, credential) as session:
            session.run("CREATE TABLE IF NOT EXISTS rows (line text)")
            session.run("INSERT INTO rows VALUES (:row)", row=row)

    def authenticate(self, consumer: Consumer, credential: Credential | None) -> None:
        credential = require_credential(consumer, credential)
        fields = {"host": HOST, "port": str(self.backend.port), "database": consumer.as_, "tls": "disable"}
        authenticate("postgres", fields, credential.secret, credential.login, hosts={HOST: ADDRESS})


def consumer(as_: str | None = None, **asks: object) -> Consumer:
    """Return a consumer, by default with an identity that no other test uses."""
    as_ = as_ or f"app{next(_numbers)}_athens"
    return Consumer(f"{as_}@athens.database", as_, asks, {"tls": "disable"})


def credential(of: Consumer, slot: Slot = "a", secret: str = PASSWORDS[0]) -> Credential:
    return Credential(slot, login_of(of, slot), Secret(secret))


@contextmanager
def signed_in(bench: PostgresBench, login: str, secret: Secret, database: str) -> Iterator[PostgresSession]:
    with PostgresSession(bench.server.address, bench.server.port, login, secret, database) as session:
        yield session


@contextmanager
def as_admin(bench: PostgresBench, database: str = "postgres") -> Iterator[PostgresSession]:
    assert bench.backend.admin is not None
    with signed_in(bench, "postgres", bench.backend.admin, database) as session:
        yield session


def eventually(holds: Callable[[], bool]) -> None:
    for _ in range(500):
        if holds():
            return
        time.sleep(0.02)
    pytest.fail("it did not come to hold")
