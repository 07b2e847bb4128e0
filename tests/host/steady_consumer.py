"""A consumer that reconnects continuously during a rotation and counts refusals and lost rows.

It reads its credential file before each connection, like a restarted application, and pauses while the file
is missing. Each connection writes one numbered row.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event, Thread
from types import TracebackType
from typing import Protocol, Self

import amqp

from gitmesh.host.adapters import mariadb_session, postgres_session, redis_session
from gitmesh.host.adapters.amqp_session import sign_in
from gitmesh.host.adapters.base import BackendDownError, BackendTimeoutError, Credential, RejectedError
from gitmesh.trust.secret import Secret

TIMEOUT_SECONDS = 120.0
"""How long to wait for the consumer to make progress."""


def write_credential(credential: Credential, file: Path) -> None:
    """Write the consumer's credential file atomically."""
    staged = file.with_suffix(".new")
    staged.touch(mode=0o600)
    staged.write_text(json.dumps({"user": credential.login, "password": credential.secret.text()}))
    staged.replace(file)


@dataclass
class SteadyConsumer:
    """A context manager that runs the consumer in a thread.

    `check` and `fields` identify the resource, as for `authenticate`. `rate` is the maximum number of
    connections per second. `refused` collects the server's login errors. `unreached` counts failed or broken
    connections separately, because a server may restart. `written` holds the acknowledged rows.
    """

    check: str
    fields: Mapping[str, str]
    file: Path
    rate: float = 20.0
    refused: list[str] = field(default_factory=list)
    unreached: int = 0
    written: set[int] = field(default_factory=set)
    by: dict[str, int] = field(default_factory=dict)
    """The number of successful connections per login."""
    _over: Event = field(default_factory=Event)
    _thread: Thread | None = None

    def __enter__(self) -> Self:
        with self._opened() as rows:
            rows.make()
        self._thread = Thread(target=self._run, name=f"steady {self.check}")
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._over.set()
        assert self._thread is not None
        self._thread.join()

    def goes_on(self, times: int = 3) -> None:
        """Wait until the consumer has written `times` more rows."""
        self._wait(lambda: len(self.written), times)

    def moves_to(self, login: str) -> None:
        """Wait until the consumer has switched to `login`."""
        self._wait(lambda: self.by.get(login, 0), 1)

    def lost(self) -> set[int]:
        """Return the acknowledged rows that the server no longer has."""
        with self._opened() as rows:
            return self.written - rows.all()

    def _opened(self) -> AbstractContextManager[Rows]:
        return open_rows(self.check, self.fields, *self._credential())

    def _wait(self, count: Callable[[], int], more: int) -> None:
        until, wanted = time.monotonic() + TIMEOUT_SECONDS, count() + more
        while count() < wanted:
            assert self._thread is not None
            assert self._thread.is_alive(), "the consumer has ended"
            assert time.monotonic() < until, f"the consumer gets nowhere: {self.refused[-3:]}"
            time.sleep(0.01)

    def _credential(self) -> tuple[str, Secret]:
        output = json.loads(self.file.read_text())
        return output["user"], Secret(output["password"])

    def _runs_with(self, login: str, secret: Secret) -> bool:
        """Return whether this credential is still current.

        If not, a real application would have been restarted, so a delayed attempt does not count as refused.
        """
        try:
            return self._credential() == (login, secret)
        except FileNotFoundError:
            return False

    def _run(self) -> None:
        number, due = 0, time.monotonic()
        while not self._over.wait(due - time.monotonic()):
            due = max(due + 1 / self.rate, time.monotonic())
            try:
                login, secret = self._credential()
            except FileNotFoundError:
                continue
            number += 1
            try:
                with open_rows(self.check, self.fields, login, secret) as rows:
                    rows.add(number)
            except RejectedError as rejected:
                if self._runs_with(login, secret):
                    self.refused.append(str(rejected))
            except (BackendDownError, BackendTimeoutError, OSError, amqp.AMQPError):
                self.unreached += 1
            else:
                self.written.add(number)
                self.by[login] = self.by.get(login, 0) + 1


# --- row storage for each kind of server ---------------------------------------------------------------


class Rows(Protocol):
    """Access to the consumer's rows over one connection."""

    def make(self) -> None:
        """Create the storage if it is missing."""

    def add(self, number: int) -> None:
        """Write a row and wait for the server's acknowledgement."""

    def all(self) -> set[int]:
        """Return all stored rows."""


@contextmanager
def open_rows(check: str, fields: Mapping[str, str], login: str, secret: Secret) -> Iterator[Rows]:
    """Open a new connection and yield its rows. Login errors propagate."""
    at = fields["host"], int(fields["port"])
    match check:
        case "postgres":
            with postgres_session.PostgresSession(*at, login, secret, fields["database"]) as of_postgres:
                yield Table(of_postgres)
        case "mariadb":
            with mariadb_session.MariadbSession(*at, login, secret, fields["database"]) as of_mariadb:
                yield Table(of_mariadb)
        case "redis":
            with redis_session.RedisSession(*at, login, secret, int(fields["db"])) as session:
                yield Members(session, f"{fields['prefix']}steady")
        case "amqp":
            with sign_in(*at, login, secret, fields["vhost"]) as connection, connection.channel() as channel:
                yield Queue(channel)
        case _:
            raise ValueError(f"no rows for {check}")


@dataclass
class Table:
    session: postgres_session.PostgresSession | mariadb_session.MariadbSession

    def make(self) -> None:
        self.session.run("CREATE TABLE IF NOT EXISTS steady (n int)")

    def add(self, number: int) -> None:
        self.session.run(f"INSERT INTO steady VALUES ({number})")

    def all(self) -> set[int]:
        return {int(str(row[0])) for row in self.session.run("SELECT n FROM steady")}


@dataclass
class Members:
    session: redis_session.RedisSession
    key: str

    def make(self) -> None:
        """Do nothing, because Redis creates the set with its first member."""

    def add(self, number: int) -> None:
        self.session.run("SADD", self.key, number)

    def all(self) -> set[int]:
        return {int(each) for each in self.session.run("SMEMBERS", self.key)}


@dataclass
class Queue:
    channel: amqp.Channel

    def make(self) -> None:
        self.channel.queue_declare("steady", durable=True, auto_delete=False)

    def add(self, number: int) -> None:
        self.channel.confirm_select()
        self.channel.basic_publish_confirm(amqp.Message(str(number), delivery_mode=2), routing_key="steady")

    def all(self) -> set[int]:
        """Return all messages without acknowledging them, so that they are requeued."""
        return {int(each.body) for each in iter(lambda: self.channel.basic_get("steady"), None)}
