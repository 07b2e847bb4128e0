"""A release job waits for what its commit requests from a provider, on whichever node that runs."""

import pytest
from msgspec.structs import replace

from gitmesh.core.model.record import EMPTY
from gitmesh.host.adapters.postgres import Postgres
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.pull.provider_readiness import provider_problem
from tests.core.commit_sequence import declared, resolve_next
from tests.core.test_start_first import shop
from tests.host.adapter_benches import consumer, credential
from tests.host.sample_declaration import DATABASE, VALUES, with_assignment
from tests.host.servers import postgres_backend, postgres_in, temporary_server

ID = "shop@athens"


@pytest.mark.system
@pytest.mark.real
def test_job_waits_for_its_database_and_extension() -> None:
    job = {"at": "release", "like": "web", "command": ["migrate"]}
    files = shop(
        {
            "jobs.migrate": job,
            "requires.database.extensions": ["citext"],
            "containers.web.env.URL_FILE.file": "${database:url}",
        }
    )
    declaration, who = declared(resolve_next(EMPTY, files)[0]), consumer("shop_athens")
    check, given = declaration.assignments[ID].checks["database"], credential(who, secret="x" * 32)
    values = Values({check.secret: replace(VALUES.secrets[DATABASE], value=given.secret, slot="a")})
    with temporary_server(postgres_in) as server:
        check = replace(check, fields={**check.fields, "host": server.address, "port": str(server.port)})
        declaration = with_assignment(declaration, ID, checks={"database": check})
        version = fill(declaration, values).assignments[ID]
        assert provider_problem(declaration, values, version)
        Postgres().ensure(postgres_backend(server), who, given)
        assert "citext" in provider_problem(declaration, values, version)
        Postgres().ensure(postgres_backend(server), replace(who, asks={"extensions": ["citext"]}), given)
        assert provider_problem(declaration, values, version) == ""
