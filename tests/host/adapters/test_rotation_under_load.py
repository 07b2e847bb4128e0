"""Rotate credentials through each adapter while a consumer reconnects continuously."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from gitmesh.core.model.rotation import Slot
from gitmesh.host.adapters.base import Consumer
from tests.host.adapter_benches import PostgresBench, as_admin, credential
from tests.host.server_benches import MariaDBBench, RabbitMQBench, RedisBench
from tests.host.servers import ADDRESS
from tests.host.steady_consumer import SteadyConsumer, write_credential

pytestmark = pytest.mark.real

TURNS = 10

Real = PostgresBench | MariaDBBench | RedisBench | RabbitMQBench
BENCHES: dict[str, type[Real]] = {
    "postgres": PostgresBench, "mariadb": MariaDBBench, "redis": RedisBench, "amqp": RabbitMQBench,
}  # fmt: skip
"""The benches by the name of their contract's login check."""


def fields_of(bench: Real, app: Consumer) -> dict[str, str]:
    """Return the connection fields that the consumer receives."""
    at = {"host": ADDRESS, "port": str(bench.backend.port)}
    match bench:
        case RedisBench():
            return {**at, "db": str(bench.number(app)), "prefix": f"{app.as_}:"}
        case RabbitMQBench():
            return {**at, "port": str(bench.server.port), "vhost": app.as_}
        case _:
            return {**at, "database": app.as_}


def logins_of(bench: Real, app: Consumer) -> set[str]:
    """Query the server directly for the consumer's enabled logins."""
    match bench:
        case PostgresBench():
            with as_admin(bench) as session:
                found = [row[0] for row in session.run("SELECT rolname FROM pg_roles WHERE rolcanlogin")]
        case MariaDBBench():
            with bench.session("root", bench.backend.admin) as of_mariadb:
                query = "SELECT User FROM mysql.global_priv WHERE NOT JSON_EXISTS(Priv, '$.account_locked')"
                query += " OR NOT JSON_VALUE(Priv, '$.account_locked')"
                found = [row[0] for row in of_mariadb.run(query)]
        case RedisBench():
            with bench.session("default", bench.backend.admin) as of_redis:
                found = of_redis.run("ACL", "USERS")
        case RabbitMQBench():
            found = [each["name"] for each in bench.asked("GET", "users")]
    return {str(each) for each in found if str(each).startswith(f"{app.as_}_")}


@pytest.fixture
def memory() -> Iterator[Path]:
    """Yield an in-memory directory for the consumer's secrets."""
    with TemporaryDirectory(dir="/dev/shm") as folder:
        yield Path(folder)


@pytest.mark.rule("D2")
@pytest.mark.rule("D5")
@pytest.mark.parametrize("check", BENCHES)
@pytest.mark.system(except_for=["postgres"])
def test_rotation_refuses_no_login_and_loses_no_row(
    check: str, request: pytest.FixtureRequest, memory: Path
) -> None:
    bench = BENCHES[check](request)
    adapter, backend, app = bench.adapter, bench.backend, bench.consumer()
    slots: tuple[Slot, Slot] = ("a", "b")
    current = credential(app)
    adapter.ensure(backend, app, current)
    write_credential(current, memory / "credential")
    with SteadyConsumer(check, fields_of(bench, app), memory / "credential") as steady:
        for turn in range(1, TURNS + 1):
            following = credential(app, slots[turn % 2], f"GMCANARY{turn}")
            adapter.ensure(backend, app, following)
            steady.goes_on()
            adapter.confirm(backend, app, current)
            adapter.confirm(backend, app, following)
            assert logins_of(bench, app) == {current.login, following.login}
            write_credential(following, memory / "credential")
            steady.moves_to(following.login)
            adapter.retire(backend, app, current.slot)
            steady.goes_on()
            assert logins_of(bench, app) == {following.login}
            current = following
    assert (steady.refused, steady.unreached) == ([], 0)
    assert len(steady.written) >= 7 * TURNS
    assert steady.lost() == set()
