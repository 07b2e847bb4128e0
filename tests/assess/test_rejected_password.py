"""The commands that status suggests if a server rejects its administrator's password."""

import pytest
from msgspec.structs import replace

from gitmesh.assess.overview import suggested_commands
from gitmesh.assess.reported_facts import with_facts
from gitmesh.assess.service_facts import ServiceFacts
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.hosted import HOSTED
from gitmesh.host.adapters.base import SignInError
from gitmesh.host.providers.backends import rejection_message
from tests.host.providers.test_provision import ADMIN, DECLARATION

SERVER = "postgres@sparta"


@pytest.mark.parametrize(
    ("options", "images", "commands"),
    [
        ({HOSTED: {}}, {}, [f"gitmesh hand {ADMIN} --sync", f"gitmesh explain {SERVER}"]),
        ({}, {"postgres": "postgres:18"}, [f"gitmesh logs {SERVER}"]),
    ],
)
def test_only_a_hosted_password_is_supplied_again(options, images, commands):
    provision = replace(DECLARATION.assignments[SERVER].provides["postgres-database"], options=options)
    message = rejection_message(provision, SignInError("wrong password"))
    condition = with_facts(Condition(SERVER, Reason.PROVIDER_REFUSED, message, Severity.FAILED))
    status = MeshStatus("hellas", 1, "c" * 40, [], services={SERVER: ServiceFacts(images=images)})
    assert [each.command for each in suggested_commands(condition, status)] == commands
    assert condition.facts.is_admin_rejected
