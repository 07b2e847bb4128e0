"""Connections are counted by consumer, also while the server is full."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from gitmesh.core.model.declaration import ConsumerSpec
from gitmesh.host.adapters.base import BackendFullError
from gitmesh.host.adapters.connection_usage import database_usage
from tests.host.adapter_benches import PostgresBench, as_admin, consumer, credential, signed_in
from tests.host.server_benches import MariaDBBench

pytestmark = pytest.mark.real


def check_counts(bench, adapter: str, limit_logins, sign_in) -> None:
    """One consumer has a limit and uses both of its logins, one is idle, and one fills the server."""
    modest, idle, leaking = apps = [consumer() for _ in range(3)]
    for app in apps:
        for slot in "ab":
            bench.adapter.ensure(bench.backend, app, credential(app, slot))
    limit_logins(modest, idle)
    with ExitStack() as sessions:
        for slot in "aab":
            sessions.enter_context(sign_in(modest, credential(modest, slot)))
        leaked = 0
        with pytest.raises(BackendFullError):
            while sessions.enter_context(sign_in(leaking, credential(leaking))):
                leaked += 1
        specs = [ConsumerSpec(each.to, each.as_, "athens", "") for each in apps]
        found = database_usage("server@sparta", adapter, bench.backend, specs)
    assert {each.requirement: (each.connections, each.limit) for each in found.consumers} == {
        modest.to: (3, 5),
        idle.to: (0, 7),
        leaking.to: (leaked, None),
    }
    assert found.connections == found.limit == leaked + 3


def test_postgres(request: pytest.FixtureRequest) -> None:
    bench = PostgresBench(request)
    with as_admin(bench) as session:
        session.run("ALTER SYSTEM SET max_connections = 12")
    bench.server.stop()
    bench.server.start()

    def limit_logins(modest, idle) -> None:
        with as_admin(bench) as session:
            session.run(f"ALTER ROLE {modest.as_}_a CONNECTION LIMIT 5")
            session.run(f"ALTER DATABASE {modest.as_} CONNECTION LIMIT 6")
            session.run(f"ALTER DATABASE {idle.as_} CONNECTION LIMIT 7")

    check_counts(
        bench, "postgres", limit_logins, lambda app, its: signed_in(bench, its.login, its.secret, app.as_)
    )


def test_mariadb(request: pytest.FixtureRequest) -> None:
    bench = MariaDBBench(request)

    def limit_logins(modest, idle) -> None:
        with bench.session("root", bench.backend.admin) as session:
            session.run("SET GLOBAL max_connections = 12")
            session.run(f"ALTER USER {modest.as_}_a WITH MAX_USER_CONNECTIONS 5")
            session.run(f"ALTER USER {idle.as_}_a WITH MAX_USER_CONNECTIONS 7")

    check_counts(bench, "mariadb", limit_logins, bench.signed_in)
