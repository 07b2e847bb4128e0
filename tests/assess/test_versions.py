"""The order of the tags in a service's version."""

from gitmesh.assess.overview import Overview
from gitmesh.assess.service_facts import service_facts
from gitmesh.assess.services import services_of
from gitmesh.assess.status import MeshStatus, NodeStatus
from gitmesh.core.model.declaration_outline import AssignmentOutline, ContainerOutline, DeclarationOutline
from gitmesh.core.model.record import Record


def test_table_starts_with_the_container_that_serves_and_json_keeps_its_order():
    containers = {"redis": ContainerOutline("redis:8.2"), "web": ContainerOutline("shop:1.0", ({},))}
    facts = service_facts([DeclarationOutline({"shop@athens": AssignmentOutline(containers)})], Record())
    node = NodeStatus("athens", 1, assignments={"shop@athens": "applied"})
    (service,) = services_of(Overview.of(MeshStatus("hellas", 1, "", [node], services=facts)))
    assert (str(service.versions), service.as_json()["version"]) == ("1.0, 8.2", "8.2, 1.0")
