"""Unmodified modules declare everything that their adapter and login check need on real servers."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.codec import decode, encode
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.resolver import resolve
from gitmesh.host.fill.holes import SecretValue, Values
from gitmesh.host.providers.provision import PreviousProvision, ProvisionResult, provide
from gitmesh.host.providers.sign_in import sign_in_all
from gitmesh.repo.load.commit import load
from gitmesh.trust.secret import Secret
from tests.authoring.test_example_modules import mesh_of
from tests.host.servers import ADDRESS, ADMIN, Servers, mariadb_in, rabbitmq_in
from tests.test_template import template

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


@pytest.mark.rule("D2")
def test_rabbitmq_module_provisions_a_consumer(servers: Servers) -> None:
    server = servers.shared(rabbitmq_in)
    api = int((server.folder / "api").read_text())
    declarations = declared(mesh_of("rabbitmq"), {5672: server.port, 15672: api})
    assert_provisions(declarations, "rabbitmq@sparta", "courier@athens.broker", "admin")
