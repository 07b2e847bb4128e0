"""Each adapter creates, finds and purges exactly the resource that its provider serves."""

import shlex

import pytest
from msgspec.structs import replace

from gitmesh.host.adapters.base import Login, RejectedError, ResourceGoneError
from tests.host.adapter_benches import PostgresBench
from tests.host.seaweedfs import S3Bench
from tests.host.server_benches import MariaDBBench, RabbitMQBench

pytestmark = [pytest.mark.real, pytest.mark.rule("B14", "D5")]
BENCHES = {"postgres": PostgresBench, "mariadb": MariaDBBench, "rabbitmq": RabbitMQBench, "s3": S3Bench}
NAMES = {"postgres": "x_{}", "mariadb": "x_{}", "rabbitmq": "/x/{}", "s3": "x-{}"}


@pytest.mark.parametrize("kind", NAMES)
@pytest.mark.system
def test_only_the_served_resource_is_created_and_purged(kind, request):
    bench = BENCHES[kind](request)
    adapter, app, neighbour = bench.adapter, bench.consumer(), bench.consumer()
    own = app.as_.replace("_", "-") if kind == "s3" else app.as_
    # The neighbour has the name that the application would get by default.
    backend = replace(bench.backend, names={app.as_: NAMES[kind].format(own), neighbour.as_: own})
    for each in (neighbour, app):
        assert adapter.ensure(backend, each, bench.given(each)).made
        adapter.confirm(backend, each, bench.given(each))
    found = adapter.inventory(backend)
    assert {app.as_, neighbour.as_} <= found.resources and Login(app.as_, "a") in found.logins
    with pytest.raises(RejectedError):
        adapter.confirm(bench.backend, app, bench.given(app))

    adapter.purge(backend, app)
    assert {app.as_, neighbour.as_} & adapter.inventory(backend).resources == {neighbour.as_}
    adapter.confirm(backend, neighbour, bench.given(neighbour))
    with pytest.raises(ResourceGoneError):
        adapter.ensure(backend, replace(app, begins=False), bench.given(app))


def test_changed_name_does_not_take_over_a_foreign_database(request):
    bench = PostgresBench(request)
    app, foreign = bench.consumer(), bench.consumer()
    for each in (app, foreign):
        bench.adapter.ensure(bench.backend, each, bench.given(each))
    renamed = replace(bench.backend, names={app.as_: foreign.as_})
    with pytest.raises(RejectedError):
        bench.adapter.ensure(renamed, replace(app, begins=False), bench.given(app))
    with pytest.raises(RejectedError):
        bench.adapter.purge(renamed, app)
    bench.adapter.confirm(bench.backend, foreign, bench.given(foreign))


def create_by_hand(bench, name):
    if isinstance(bench, RabbitMQBench):
        bench.asked("PUT", f"vhosts/{name}", {})
        return
    with bench.adapter.admin_session(bench.backend) as session:
        session.run(f"CREATE DATABASE {name}")


def run_printed_fix(bench, fix):
    if isinstance(bench, RabbitMQBench):
        _, _, vhost, _, description = shlex.split(fix)
        bench.asked("PUT", f"vhosts/{vhost}", {"description": description})
        return
    with bench.adapter.admin_session(bench.backend) as session:
        for statement in fix.split("; "):
            session.run(statement)


@pytest.mark.parametrize("kind", ["mariadb", "rabbitmq"])
@pytest.mark.system(except_for=["mariadb"])
def test_hand_made_resource_is_untouched_until_it_is_handed_over(kind, request):
    bench = BENCHES[kind](request)
    adapter, app = bench.adapter, bench.consumer()
    backend = replace(bench.backend, names={app.as_: f"x_{app.as_}"})
    create_by_hand(bench, f"x_{app.as_}")
    for newcomer in (app, replace(app, begins=False, arrives=True)):
        with pytest.raises(RejectedError):
            adapter.ensure(backend, newcomer, bench.given(app))
    with pytest.raises(RejectedError) as refused:
        adapter.purge(backend, app)

    run_printed_fix(bench, str(refused.value).partition("run: ")[2])
    assert not adapter.ensure(backend, app, bench.given(app)).made
    adapter.remove(backend, app)
    assert not adapter.ensure(backend, app, bench.given(app)).made  # an orphan returns
    adapter.confirm(backend, app, bench.given(app))
    adapter.purge(backend, app)
    assert adapter.ensure(backend, app, bench.given(app)).made


@pytest.mark.parametrize("kind", ["mariadb", "rabbitmq"])
@pytest.mark.system(except_for=["mariadb"])
def test_resource_named_after_the_identity_is_still_adopted(kind, request):
    bench = BENCHES[kind](request)
    app = bench.consumer()
    create_by_hand(bench, app.as_)
    assert not bench.adapter.ensure(bench.backend, app, bench.given(app)).made
    bench.adapter.confirm(bench.backend, app, bench.given(app))
