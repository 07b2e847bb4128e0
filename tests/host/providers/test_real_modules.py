"""Unmodified modules declare everything that their adapter and login check need on real servers."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.codec import decode, encode
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.record import Record
from gitmesh.core.model.rotation import Phase
from gitmesh.core.resolve.resolver import resolve
from gitmesh.host.adapters.amqp_session import sign_in
from gitmesh.host.adapters.base import RejectedError
from gitmesh.host.fill.holes import SecretValue, Values
from gitmesh.host.providers.provision import PreviousProvision, ProvisionResult, provide
from gitmesh.host.providers.sign_in import sign_in_all
from gitmesh.repo.load.commit import load
from gitmesh.trust.secret import Secret
from tests.host.servers import (
    ADDRESS,
    ADMIN,
    Server,
    Servers,
    mariadb_in,
    rabbitmq_in,
    skip_without_current_rabbitmq,
    temporary_server,
)
from tests.template import bundled_module, template

pytestmark = pytest.mark.real

WIKI = """\
module: wiki
about: Somebody who needs a database, so that what it serves is read.
requires: {database: {module: mariadb-database}}
containers:
  wiki:
    image: docker.io/library/wiki:1.0.0@sha256:DIGEST
    env: {DATABASE_URL_FILE: {file: '${database:url}'}}
""".replace("DIGEST", "0" * 64)


def with_a_wiki() -> dict[str, bytes]:
    """Return the template with a MariaDB consumer added."""
    return template() | {
        "modules/wiki/module.yaml": WIKI.encode(),
        "assignments/sparta/mariadb.yaml": b"",
        "assignments/athens/wiki.yaml": b"",
    }


def declared(files: dict[str, bytes], ports: Mapping[int, int]) -> dict[str, Declaration]:
    """Return the declarations with sparta pointed at the test servers.

    `ports` maps container ports to the ports of the test servers.
    """
    mesh, refusals = load(files)
    resolution = resolve(mesh, Record())
    assert [*refusals, *resolution.refusals] == []
    declarations = build_declarations(resolution)
    text = json.dumps({node: encode(each) for node, each in declarations.items()})
    text = text.replace(declarations["sparta"].address, ADDRESS)
    for spec in declarations["sparta"].assignments.values():
        for publish in (each for container in spec.containers.values() for each in container.publish):
            if publish.listens in ports:
                text = re.sub(rf"\b{publish.port}\b", str(ports[publish.listens]), text)
    return {node: decode(Declaration, each) for node, each in json.loads(text).items()}


def assert_provisions(
    declarations: Mapping[str, Declaration], provider: str, consumer: str, admin: str
) -> None:
    """Assert that provisioning and the consumer's login check both succeed."""
    value = SecretValue("a", 1, Secret("GMCANARY0abcdefghij0123456789abcdefghij01"))
    applying = {f"{provider}.{admin}": SecretValue("a", 1, Secret(ADMIN)), consumer: value}

    def to_vault(secret: str, _: Secret) -> str:
        raise AssertionError(f"nothing here issues {secret}")

    made = provide(
        declarations["sparta"], {provider}, applying, before=PreviousProvision(), to_vault=to_vault
    )
    assert (made.failed, made.waiting, made.not_run) == ([], [], [])
    assert made.confirms[consumer].applied
    read = ProvisionResult()
    running = {consumer.partition(".")[0]}
    sign_in_all(
        declarations["athens"], running, Values({consumer: value}), confirmed={}, provision_result=read
    )
    assert (read.failed, read.waiting, read.not_run) == ([], [], [])
    assert read.confirms[consumer].authenticated


@pytest.mark.rule("D2")
def test_template_mariadb_module_provisions_a_consumer(servers: Servers) -> None:
    declarations = declared(with_a_wiki(), {3306: servers.shared(mariadb_in).port})
    assert_provisions(declarations, "mariadb@sparta", "wiki@athens.database", "root")


def with_a_broker() -> dict[str, bytes]:
    """Return the template with the bundled RabbitMQ, and a consumer of its seat."""
    consumer = WIKI.replace("{module: mariadb-database}", "{module: amqp-vhost, seat: mesh-broker}")
    return (template() | bundled_module("rabbitmq")) | {
        "modules/wiki/module.yaml": consumer.encode(),
        "assignments/sparta/rabbitmq.yaml": b"holds: [mesh-broker]\n",
        "assignments/athens/wiki.yaml": b"",
    }


def configured_rabbitmq_in(folder: Path) -> Server:
    """Set up RabbitMQ with the module's configuration file."""
    skip_without_current_rabbitmq()
    module = load(with_a_broker())[0].modules["rabbitmq"]
    (file,) = module.containers["rabbitmq"].files.values()
    settings = "".join(each if isinstance(each, str) else ADMIN for each in file.text)
    server, config = rabbitmq_in(folder), folder / "rabbitmq.conf"
    config.write_text(re.sub(r"load_definitions.*\n|log.file.level.*\n", "", config.read_text()) + settings)
    return server


@pytest.mark.system
def test_bundled_rabbitmq_permits_transient_shared_queues() -> None:
    """Celery before 5.7 declares such queues, and so does py-amqp by default."""
    with (
        temporary_server(configured_rabbitmq_in) as server,
        sign_in(ADDRESS, server.port, "mesh", Secret(ADMIN), "/", limit=30) as connection,
    ):
        assert connection.channel().queue_declare("pidbox", durable=False, exclusive=False).queue == "pidbox"


@pytest.fixture
def broker(servers: Servers) -> dict[str, Declaration]:
    """Start the bundled RabbitMQ, and return the declarations."""
    server = servers.shared(configured_rabbitmq_in)
    return declared(with_a_broker(), {5672: server.port, 15672: int((server.folder / "api").read_text())})


@pytest.mark.rule("D2")
@pytest.mark.system
def test_bundled_rabbitmq_provisions_and_rotates(broker: dict[str, Declaration]) -> None:
    provider, to = "rabbitmq@sparta", "wiki@athens.database"
    admin, before = SecretValue("a", 1, Secret(ADMIN)), PreviousProvision()
    old, new = (
        SecretValue("a", 1, Secret(f"GMCANARY{1:024}")),
        SecretValue("b", 2, Secret(f"GMCANARY{2:024}")),
    )
    new_admin = SecretValue("b", 2, Secret(f"GMCANARY{3:024}"))

    def signs_in(value: SecretValue) -> bool:
        read = ProvisionResult()
        sign_in_all(
            broker["athens"], {"wiki@athens"}, Values({to: value}), confirmed={}, provision_result=read
        )
        return to in read.confirms and bool(read.confirms[to].authenticated)

    for password, value, accepted in (
        (admin, old, [True, False]),
        (admin, replace(new, phase=Phase.ENSURE, beside=old), [True, True]),
        (
            replace(new_admin, phase=Phase.CHANGE, beside=admin),
            replace(new, phase=Phase.MOVE, beside=old),
            [True, True],
        ),
        (new_admin, replace(new, phase=Phase.RETIRE), [False, True]),
    ):
        applying = {f"{provider}.admin": password, to: value}
        made = provide(broker["sparta"], {provider}, applying, before=before, to_vault=lambda *_: "")
        assert (made.failed, made.waiting, made.not_run) == ([], [], [])
        assert [signs_in(old), signs_in(new)] == accepted
        before = PreviousProvision(made.confirms, made.answers, made.served)
    port = broker["sparta"].assignments[provider].provides["amqp-vhost"].consumers[0].serves["port"]
    with pytest.raises(RejectedError):
        sign_in(ADDRESS, int(port), "guest", Secret("guest"), "/", limit=30)
