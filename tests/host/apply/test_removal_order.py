"""Containers that leave a node stop before those that they depend on."""

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec
from gitmesh.host.apply.update import apply
from gitmesh.host.fill.holes import fill
from gitmesh.host.node.state import ACCEPTED, StateStore
from tests.host.apply.converging_nodes import SwitchingRuntime
from tests.host.sample_declaration import DECLARATION, VALUES
from tests.whole_documents import declaration_blob

# Neither alphabetical order nor its reverse is correct for these names.
CONTAINERS = {
    "beat": ContainerSpec("shop:1", plain={"after": ["worker"]}),
    "queue": ContainerSpec("redis:8"),
    "worker": ContainerSpec("shop:1", plain={"after": ["queue"]}),
}
SERVICES = {
    "postgres@athens": AssignmentSpec("postgres", containers={"postgres": ContainerSpec("postgres:17")}),
    "shop@athens": AssignmentSpec("shop", containers=CONTAINERS, needs=("postgres@athens",)),
}
STOPS = ["stop beat", "stop worker", "stop queue", "stop postgres"]


@pytest.fixture
def bundle(node):
    declaration = replace(DECLARATION, assignments=SERVICES)
    name = StateStore(node.root).accept(1, {"declaration.json": declaration_blob(declaration)})
    apply(node.root, fill(declaration, VALUES), node.runtime, now=1, bundle=name)
    node.runtime.take()
    return name


@pytest.mark.usefixtures("bundle")
@pytest.mark.parametrize("stopped", [[], ["postgres@athens"], list(SERVICES)])
def test_removed_and_stopped_services_stop_in_reverse_start_order(node, stopped):
    remaining = {id_: replace(SERVICES[id_], stopped=True) for id_ in stopped}
    node.apply(replace(DECLARATION, assignments=remaining))
    assert node.runtime.take() == STOPS


def test_damaged_bundle_does_not_block_a_removal(node, bundle):
    node.root.write(f"{ACCEPTED}/{bundle}/declaration.json", b"damaged")
    node.apply(replace(DECLARATION, assignments={}))
    assert sorted(node.runtime.take()) == sorted(STOPS)


def test_bundle_that_cannot_be_decoded_does_not_block_a_removal(node):
    name = StateStore(node.root).accept(1, {"declaration.json": b"{}"})
    apply(
        node.root, fill(replace(DECLARATION, assignments=SERVICES), VALUES), node.runtime, now=1, bundle=name
    )
    node.runtime.take()
    node.apply(replace(DECLARATION, assignments={}))
    assert sorted(node.runtime.take()) == sorted(STOPS)


@pytest.mark.usefixtures("bundle")
def test_container_that_an_update_removes_stops_after_those_that_used_it(node):
    shop = replace(SERVICES["shop@athens"], containers={"worker": ContainerSpec("shop:2")})
    node.apply(replace(DECLARATION, assignments=SERVICES | {"shop@athens": shop}))
    assert node.runtime.take() == ["stop beat", "stop worker", "stop queue", "start worker"]


@pytest.mark.parametrize(
    "earlier", [[(1, CONTAINERS)], [(1, {}), (2, CONTAINERS)]], ids=["at-the-switch", "during-a-drain"]
)
def test_start_first_update_keeps_the_stop_order_of_the_previous_version(node, earlier):
    runtime = SwitchingRuntime(node.root)
    runtime.busy = True
    deployments = [*earlier, (2, {"worker": ContainerSpec("shop:2")})]
    for number, (web_version, others) in enumerate(deployments, 1):
        web = ContainerSpec(f"shop:{web_version}", health={"tcp": 80}, plain={"update": "start-first"})
        shop = AssignmentSpec("shop", containers={"web": web, **others})
        declaration = replace(DECLARATION, assignments={"shop@athens": shop})
        name = StateStore(node.root).accept(number, {"declaration.json": declaration_blob(declaration)})
        apply(node.root, fill(declaration, VALUES), runtime, now=number, bundle=name)
    stops = [each for each in runtime.take() if each.startswith("stop ")]
    assert stops == ["stop beat", "stop worker", "stop queue"]
