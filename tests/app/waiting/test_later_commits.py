"""A waiting command compares its commit with later deployments, which a real controller publishes."""

import pytest
from msgspec.structs import replace

from gitmesh.app.waiting.pushed_change import LaterCommits
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.expectation import Evidence
from tests.app.waiting.shop_mesh import NEW, reports
from tests.world import World, git

pytestmark = pytest.mark.integration


def write_service(world, name, *ports):
    requires = ", ".join(f"{each}: {{host: port, listens: {80 + n}}}" for n, each in enumerate(ports))
    container = f"{{image: '{NEW}', publish: [{', '.join(ports)}]}}"
    text = f"module: {name}\nrequires: {{{requires}}}\ncontainers: {{main: {container}}}\n"
    world.write(f"modules/{name}/module.yaml", text)
    world.write(f"assignments/athens/{name}.yaml", "{}\n")


def deploy(world):
    world.commit_push()
    assert not world.deploy().refusals
    return git(world.mesh, "rev-parse", "HEAD")


def test_a_later_service_does_not_take_the_port_that_a_change_was_allocated(tmp_path):
    world = World.begin(tmp_path)
    write_service(world, "shop", "http")
    deploy(world)
    git(world.mesh, "fetch", "-q", "origin")
    write_service(world, "shop", "http", "admin")
    later = LaterCommits(OperatorClone(world.mesh), deploy(world))
    write_service(world, "blog", "http")
    evidence = later.add_to(Evidence(replace(reports(), commit=deploy(world))))
    assert (evidence.is_descendant, evidence.replaced) == (True, [])
